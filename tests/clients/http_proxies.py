"""Tests doc/nginx.conf and doc/haproxy-http.cfg: no request is repeated, and a cut stream looks incomplete.

A client's disconnect also reaches the member.

Usage: http_proxies.py DIRECTORY_OF_THE_PROGRAMS
"""

import contextlib
import http.client
import http.server
import json
import ssl
import subprocess
import sys
import tempfile
import threading
from pathlib import Path

from balancer import DEADLINE, Backend, free_port, spawn, wait_for

HANDBOOK = Path(__file__).resolve().parents[2] / "doc"


class Proxy:
    """A proxy with the handbook's configuration. All its three servers are `address`."""

    def __init__(self, program, member, address, stack):
        self.port, self.trust = free_port(), ssl.create_default_context(cafile=member.state / "trust.pem")
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        certificate, key = ((member.state / f"cluster.{kind}").read_text() for kind in ("crt", "key"))
        (directory / "trust.pem").write_text((member.state / "trust.pem").read_text())
        (directory / "proxy.pem").write_text(certificate + key)
        file, own = directory / "configuration", f"127.0.0.1:{self.port}"
        if program == "nginx":
            kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
            paths = "".join(f"{kind}_temp_path {directory};" for kind in kinds)
            text = (HANDBOOK / "nginx.conf").read_text().replace("listen 443", f"listen {own}")
            text = f"daemon off; master_process off; pid pid; events {{}} http {{ access_log off; {paths}\n{text} }}"
            # Otherwise the test's failures would disable the servers.
            address, command = f"{address} max_fails=0", ["nginx", "-p", directory, "-e", "stderr", "-c", file]
        else:
            text = (HANDBOOK / "haproxy-http.cfg").read_text().replace("bind :443", f"bind {own}")
            text = "global\n    maxconn 100\n" + text.replace("port 8090", f"port {member.health}")
            command = ["haproxy", "-db", "-f", file]
        for number in (1, 2, 3):
            text = text.replace(f"10.0.0.{number}:9000", address)
        file.write_text(text.replace("/etc/microcluster", str(directory)))
        spawn(stack, command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        wait_for(f"{program} serves", self.serves)

    def serves(self):
        with contextlib.suppress(OSError):
            return self.send("GET", "/core/1.0").status == 200

    def send(self, method, path, body=None, token=None):
        connection = http.client.HTTPSConnection("127.0.0.1", self.port, context=self.trust, timeout=DEADLINE)
        connection.request(method, path, body, {"Authorization": f"Bearer {token}"} if token else {})
        return connection.getresponse()


class Failing(http.server.BaseHTTPRequestHandler):
    """Stands in for a member that executes a request, and then crashes or responds with 504."""

    def do_GET(self):
        self.send_response(200)
        self.end_headers()

    def do_POST(self):
        self.server.executions += 1
        if self.path == "/504":
            self.send_error(504)
        if self.path == "/poll":
            with contextlib.suppress(OSError):
                self.rfile.read(1)
            self.server.disconnected.set()

    do_PUT = do_PATCH = do_DELETE = do_POST

    def log_message(self, *_):
        pass


def nothing_is_repeated(program, member, stack):
    server = stack.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Failing))
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(member.state / "cluster.crt", member.state / "cluster.key")
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    stack.callback(server.shutdown)
    proxy = Proxy(program, member, f"127.0.0.1:{server.server_port}", stack)
    for method in ("POST", "PUT", "PATCH", "DELETE"):
        for status in (502, 504):
            server.executions = 0
            seen = proxy.send(method, f"/{status}").status, server.executions
            assert seen == (status, 1), f"{program}, {method}: the status and the executions are {seen}"
    a_disconnect_is_passed_on(program, proxy, server)


def a_disconnect_is_passed_on(program, proxy, server):
    server.executions, server.disconnected = 0, threading.Event()
    connection = http.client.HTTPSConnection("127.0.0.1", proxy.port, context=proxy.trust, timeout=DEADLINE)
    connection.request("POST", "/poll")
    wait_for(f"{program} forwards the poll", lambda: server.executions)
    connection.close()
    assert server.disconnected.wait(DEADLINE), f"{program} hides the disconnect of a client"


def main(programs):
    with tempfile.TemporaryDirectory() as name, contextlib.ExitStack() as stack:
        member = stack.enter_context(Backend(Path(name) / "c1", Path(programs)))
        member.initialise(member)
        token, streams = member.microctl("users", "token", "ann", "--group", "admins"), {}
        for program in ("nginx", "haproxy"):
            nothing_is_repeated(program, member, stack)
            proxy = Proxy(program, member, member.address, stack)
            large = json.dumps({"query": "SELECT length(?1)", "parameters": ["x" * 2_000_000]})
            assert b"2000000" in proxy.send("POST", "/core/internal/sql", large, token).read(), program
            role = proxy.send("PUT", "/core/1.0/cluster/c1/role", "[]", token)
            assert b"must be a JSON object" in role.read(), f"{program} loses the body of a PUT"
            streams[program] = proxy.send("GET", "/core/1.0/events", token=token)
            assert streams[program].status == 200, program
        member.kill()
        for program, stream in streams.items():
            with contextlib.suppress(http.client.IncompleteRead, ConnectionError):
                stream.read()
                raise AssertionError(f"a cut stream looks complete behind {program}")
            print(f"{program} in HTTP mode: ok")


if __name__ == "__main__":
    main(*sys.argv[1:])
