"""Starts HAProxy or nginx with its sample, and services behind it."""

import http.client
import shutil
import socket
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from tests.netns.namespace import ENV
from tests.support.http_nodes import host_of
from tests.support.needs import demand

SAMPLES = Path(__file__).parents[2] / "docs" / "samples"
PROGRAMS = {
    "haproxy": ("haproxy.cfg", "bind :", ("-db", "-f", "{folder}/haproxy.cfg")),
    "nginx": ("nginx.conf", "listen ", ("-c", "{folder}/main", "-e", "stderr")),
}
"""The sample of each program, the words before its port, and its options."""


def serve(node, stack):
    """Start the service of a node, which answers with the node's name, also when its agent is dead."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.end_headers()
            self.wfile.write(node.name.encode())

        def log_message(self, *args):
            pass

    server = ThreadingHTTPServer((host_of(node), 8080), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    stack.callback(server.server_close)
    stack.callback(server.shutdown)


def start(program, nodes, folder, children):
    """Start a load balancer with its sample, and return the port at which it listens."""
    if shutil.which(program, path=ENV["PATH"]) is None:
        demand(f"there is no `{program}` here; `scripts/setup --dev` installs it")
    name, listens, options = PROGRAMS[program]
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    text = (SAMPLES / name).read_text()
    assert f"{listens}80" in text
    text = text.replace(f"{listens}80", f"{listens.rstrip(':')}127.0.0.1:{port}")
    for number, node in enumerate(nodes, 1):
        text = text.replace(f"10.0.0.{number}:", f"{host_of(node)}:")
    (folder / name).write_text(text)
    main = f"daemon off; pid {folder}/pid; events {{}} http {{ access_log off; include {folder}/{name}; }}"
    (folder / "main").write_text(main)
    command = [program, *(option.format(folder=folder) for option in options)]
    with (folder / f"{program}.log").open("w") as log:
        children.spawn(command, env=ENV, stdout=log, stderr=log)
    return port


def reached(port):
    """Return the name of the node that answers a request, or what went wrong."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=5)
    try:
        connection.request("GET", "/")
        response = connection.getresponse()
        text = response.read().decode()
        return text if response.status == 200 else f"{response.status} {text}"
    except OSError as error:
        return f"{type(error).__name__}"
    finally:
        connection.close()
