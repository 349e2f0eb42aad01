"""Agents of a local cluster that answer HTTP, each at the address of its Serf agent."""

import http.client
import json
import sys

PORT = 7380
_SCRIPT = f"""
config=$POLITY_STATE_DIR/polity.toml
printf '[http]\\nlisten = "%s:{PORT}"\\n' "${{SERF_RPC_ADDR%:*}}" >"$config"
POLITY_CONFIG=$config exec "$0" -m polity_cli agent
"""
AGENT_WITH_HTTP = ("/bin/sh", "-c", _SCRIPT, sys.executable)


def host_of(node):
    return node.rpc_addr.rpartition(":")[0]


def url_of(node):
    return f"http://{host_of(node)}:{PORT}/"


def ask(node, path, method="GET"):
    """Return the status and the data of an answer; 0 if there is none."""
    connection = http.client.HTTPConnection(host_of(node), PORT, timeout=15)
    try:
        connection.request(method, path)
        response = connection.getresponse()
        body = response.read()
        is_json = response.getheader("Content-Type") == "application/json"
        return response.status, json.loads(body) if body and is_json else None
    except OSError:
        return 0, None
    finally:
        connection.close()
