"""Tests libSQL drivers against one cluster of three members, and across a failover.

Usage: run.py DIRECTORY_OF_THE_PROGRAMS DIRECTORY_OF_THE_PACKAGES [SCHEMA_TOOL | NAME=COMMAND]...

Each driver's program checks its features against one member (MEMBER_URL), and then runs transactions through a load
balancer (BALANCER_URL) until it is killed. Transaction N inserts the rows (NAME, N, 1) and (NAME, N, 2) into `ledger`,
and the program prints N once it is committed.
"""

import contextlib
import http.client
import http.server
import itertools
import os
import shlex
import ssl
import subprocess
import sys
import tempfile
import threading
from pathlib import Path

import schema_tools

sys.path.append(str(Path(__file__).resolve().parents[2] / "python"))
from harness import DEADLINE, Member, form_cluster, spawn, wait_for

# The machine may be overloaded. A killed driver's transaction blocks the others for the idle timeout.
FLAGS = ["--hrana", "--transaction-idle-timeout", "10s", "--write-timeout", "60s"]


class Driver:
    def __init__(self, name, command, environment, stack):
        self.name, self.committed = name, []
        self.process = spawn(stack, shlex.split(command), env=os.environ | environment, stdout=subprocess.PIPE)
        self.reader = threading.Thread(target=lambda: self.committed.extend(map(int, self.process.stdout)), daemon=True)
        self.reader.start()

    def wait_for(self, count):
        def has_committed():
            assert self.process.poll() is None, f"{self.name} has exited with {self.process.returncode}"
            return len(self.committed) >= count

        wait_for(f"{self.name} commits {count} transactions", has_committed)


def start_balancer(members):
    """Sends each request to the next member that accepts a connection, so that batons arrive at other members."""
    certificate, key = members[0].state / "cluster.crt", members[0].state / "cluster.key"
    trust, turns = ssl.create_default_context(cafile=members[0].state / "trust.pem"), itertools.cycle(members)

    class Balancer(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def do_POST(self):
            body = self.rfile.read(int(self.headers["Content-Length"]))
            for member in itertools.islice(turns, DEADLINE):
                backend = http.client.HTTPSConnection(member.address, context=trust, timeout=DEADLINE)
                with contextlib.suppress(OSError):
                    backend.connect()
                    break
            with contextlib.closing(backend):
                backend.request("POST", self.path, body, dict(self.headers))
                response = backend.getresponse()
                body = response.read()
            self.send_response(response.status)
            self.send_header("Content-Type", response.headers["Content-Type"])
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_):
            pass

    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Balancer)
    # A killed member or driver closes its connections.
    server.handle_error = lambda *_: None
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"127.0.0.1:{server.server_port}"


def test(members, installed, tests, stack):
    first = members[0]
    first.microctl("users", "sql", "grant", "shop", "--schema", "*")
    environment = {
        "TOKEN": first.microctl("users", "token", "shop", "--group", "shop"),
        "MEMBER_URL": f"libsql://{members[1].address}",
        "BALANCER_URL": f"libsql://{start_balancer(members)}",
        "SSL_CERT_FILE": str(first.state / "trust.pem"),
        "NODE_EXTRA_CA_CERTS": str(first.state / "trust.pem"),
    }
    for tool in (name for name in tests if "=" not in name):
        schema_tools.test(tool, installed, environment, lambda script: first.sql(script) or [])
        print(f"{tool}: ok")

    first.sql("CREATE TABLE ledger (driver TEXT, number INTEGER, part INTEGER)")
    drivers = [Driver(*driver.split("=", 1), environment, stack) for driver in tests if "=" in driver]
    for driver in drivers:
        driver.wait_for(3)
        print(f"{driver.name}: ok")

    leader = first.microctl("cluster", "leader")
    next(member for member in members if member.name == leader).process.kill()
    for driver, count in [(driver, len(driver.committed)) for driver in drivers]:
        driver.wait_for(count + 3)
    for driver in drivers:
        driver.process.kill()
        driver.reader.join(DEADLINE)

    survivor = next(member for member in members if member.name != leader)
    rows = survivor.sql("SELECT driver, number, count(*) FROM ledger GROUP BY driver, number")
    assert all(parts == 2 for *_, parts in rows), f"a transaction was not atomic: {rows}"
    for driver in drivers:
        lost = set(driver.committed) - {number for name, number, _ in rows if name == driver.name}
        assert not lost, f"{driver.name} has lost the committed transactions {lost}"
        print(f"{driver.name} across a failover: ok")


def main(programs, installed, *tests):
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
        states = [Path(directory, name) for name in ("c1", "c2", "c3")]
        members = [stack.enter_context(Member(it, Path(programs), flags=FLAGS, host="127.0.0.1")) for it in states]
        form_cluster(members)
        test(members, Path(installed).resolve(), tests, stack)


if __name__ == "__main__":
    main(*sys.argv[1:])
