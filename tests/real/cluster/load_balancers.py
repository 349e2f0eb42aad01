"""Starts HAProxy or nginx with its sample, and services behind it."""

import http.client
import shutil
import socket
import threading
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from tests.real.netns.namespace import ENV
from tests.support.http_nodes import host_of
from tests.support.needs import demand

SAMPLES = Path(__file__).parents[3] / "docs" / "samples"
PROGRAMS = {
    "haproxy": ("haproxy.cfg", "bind :", ("-db", "-f", "{folder}/haproxy.cfg")),
    "nginx": ("nginx.conf", "listen ", ("-c", "{folder}/main", "-e", "stderr")),
}
"""The sample of each program, the words before its port, and its options."""


def serve(node, stack):
    """Start the service of a node, which answers with the node's name, also when its agent is dead.

    The response repeats each header of the request as `Got-NAME`. After an upgrade the service echoes a line.
    """

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self):
            if (self.request_version, self.headers["Connection"]) == ("HTTP/1.1", "upgrade"):
                self.send_response(101)
                self.send_header("Upgrade", self.headers["Upgrade"])
                self.end_headers()
                self.wfile.write(self.rfile.readline())
                return
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            self.send_response(200)
            for name, value in self.headers.items():
                self.send_header(f"Got-{name}", value)
            self.send_header("Content-Length", len(node.name))
            self.end_headers()
            self.wfile.write(node.name.encode())

        def do_POST(self):
            self.do_GET()

        def log_message(self, *args):
            pass

    server = ThreadingHTTPServer((host_of(node), 8080), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    stack.callback(server.server_close)
    stack.callback(server.shutdown)


def start(program, nodes, folder, children):
    """Start a load balancer with its sample, and return its port and its process."""
    if shutil.which(program, path=ENV["PATH"]) is None:
        demand(f"there is no `{program}` here; `scripts/setup --all` installs it")
    name, listens, _ = PROGRAMS[program]
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    text = (SAMPLES / name).read_text()
    assert f"{listens}80" in text
    text = text.replace(f"{listens}80", f"{listens.rstrip(':')}127.0.0.1:{port}")
    for number, node in enumerate(nodes, 1):
        text = text.replace(f"10.0.0.{number}:", f"{host_of(node)}:")
    (folder / name).write_text(text)
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    temporary = "".join(f"{kind}_temp_path {folder}/{kind};" for kind in kinds)
    # A worker would run as another user, who cannot write to the folder.
    main = f"daemon off; master_process off; pid {folder}/pid; events {{}}"
    (folder / "main").write_text(f"{main} http {{ access_log off; {temporary} include {folder}/{name}; }}")
    return port, spawn(program, folder, children)


def spawn(program, folder, children, *more):
    """Start a process of a load balancer whose files `start` has written."""
    command = [program, *(option.format(folder=folder) for option in PROGRAMS[program][2]), *more]
    with (folder / f"{program}.log").open("a") as log:
        return children.spawn(command, env=ENV, stdout=log, stderr=log)


def connect(port, timeout_s=10):
    return closing(http.client.HTTPConnection("127.0.0.1", port, timeout=timeout_s))


def reached_by(connection):
    """Return the name of the node that answers a request, or what went wrong."""
    try:
        connection.request("GET", "/")
        response = connection.getresponse()
        text = response.read().decode()
        return text if response.status == 200 else f"{response.status} {text}"
    except (OSError, http.client.IncompleteRead) as error:  # HAProxy cuts off the previous holder's replies
        return f"{type(error).__name__}"


def reached(port, timeout_s=10):
    with connect(port, timeout_s) as connection:
        return reached_by(connection)
