"""Tests doc/haproxy.cfg: a rolling restart fails no request, and a hung member stops no client for long.

Usage: balancer.py DIRECTORY_OF_THE_PROGRAMS

The clients keep their connections, run interactive Hrana transactions, and retry nothing.
"""

import contextlib
import http.client
import itertools
import json
import select
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "python"))
from harness import DEADLINE, Member, form_cluster, free_port, spawn, wait_for

CONFIGURATION = Path(__file__).resolve().parents[2] / "doc/haproxy.cfg"
# The machine may be overloaded.
FLAGS = ["--hrana", "--shutdown-delay", "3s", "--transaction-idle-timeout", "10s", "--write-timeout", "60s"]


class Backend(Member):
    def __init__(self, state, programs):
        self.health = free_port()
        flags = ["--health-listen", f"127.0.0.1:{self.health}", *FLAGS]
        super().__init__(state, programs, flags=flags, host="127.0.0.1")


class Balancer:
    """HAProxy with the handbook's configuration, at the addresses of this test."""

    def __init__(self, members, directory, stack):
        self.port, self.socket = free_port(), directory / "haproxy.socket"
        text = CONFIGURATION.read_text().replace("bind :9000", f"bind 127.0.0.1:{self.port}")
        for number, member in enumerate(members, 1):
            text = text.replace(f"10.0.0.{number}:9000", f"{member.address} port {member.health}")
        (directory / "haproxy.cfg").write_text(f"global\n    maxconn 100\n    stats socket {self.socket}\n{text}")
        command = ["haproxy", "-db", "-f", directory / "haproxy.cfg"]
        spawn(stack, command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        wait_for("HAProxy starts", self.socket.exists)

    def column(self, name):
        with socket.socket(socket.AF_UNIX) as stats:
            stats.connect(str(self.socket))
            stats.sendall(b"show stat\n")
            header, *rows = (line.split(",") for line in stats.makefile().read().split("\n") if line)
        return {row[1]: row[header.index(name)] for row in rows}

    def wait_for(self, member, status):
        wait_for(f"{member.name} is {status}", lambda: self.column("status")[member.name] == status)


class Client(threading.Thread):
    def __init__(self, port, trust, token):
        super().__init__(daemon=True)
        self.connection = http.client.HTTPSConnection("127.0.0.1", port, context=trust, timeout=DEADLINE)
        self.token, self.commits, self.errors, self.baton = token, [], [], None

    def execute(self, sql, closes=False):
        # As every connection pool does, drops a connection that the server has closed.
        if self.connection.sock and select.select([self.connection.sock], [], [], 0)[0]:
            self.connection.close()
        requests = [{"type": "execute", "stmt": {"sql": sql}}, *[{"type": "close"}] * closes]
        body = json.dumps({"baton": self.baton, "requests": requests})
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        self.connection.request("POST", "/v2/pipeline", body, headers)
        response = self.connection.getresponse()
        reply = json.load(response)
        if response.status != 200 or reply["results"][0]["type"] != "ok":
            raise OSError(f"{sql}: {reply}")
        self.baton = reply["baton"]

    def run(self):
        while True:
            try:
                self.execute("BEGIN IMMEDIATE")
                self.execute("INSERT INTO t VALUES (1)")
                self.execute("COMMIT", closes=True)
                self.commits.append(time.monotonic())
            except (OSError, http.client.HTTPException) as error:
                self.errors.append(repr(error))
                self.baton = None
                self.connection.close()
            time.sleep(0.1)


def advance(clients):
    for client, count in [(client, len(client.commits) + 2) for client in clients]:
        wait_for("each client commits", lambda client=client, count=count: len(client.commits) >= count)


def restart(member, balancer, slow):
    # Without the lock, so that it delays nobody.
    slow.execute("BEGIN")
    member.process.terminate()
    balancer.wait_for(member, "NOLB")
    wait_for("the member has no client", lambda: balancer.column("scur")[member.name] == "0")
    # The transaction outlasts the delay, and continues through another member.
    time.sleep(2)
    slow.connection.close()
    slow.connection.port = balancer.port
    slow.execute("INSERT INTO t VALUES (2)")
    slow.execute("COMMIT", closes=True)
    slow.connection.close()
    assert member.process.wait(DEADLINE) == 0
    member.start()
    member.microctl("waitready")
    balancer.wait_for(member, "UP")


def hang(member, clients):
    started = time.monotonic()
    member.process.send_signal(signal.SIGSTOP)
    advance(clients)
    times = [[started, *(at for at in client.commits if at > started)] for client in clients]
    gap = max(later - earlier for one in times for earlier, later in itertools.pairwise(one))
    print(f"a hung leader: ok, and the longest pause of a client was {gap:.1f} s")


def main(programs):
    with tempfile.TemporaryDirectory() as name, contextlib.ExitStack() as stack:
        directory = Path(name)
        first, *_ = members = [stack.enter_context(Backend(directory / f"c{n}", Path(programs))) for n in (1, 2, 3)]
        form_cluster(members)
        first.microctl("sql", "CREATE TABLE t (a)")
        first.microctl("users", "sql", "grant", "shop", "--write", "t")
        token = first.microctl("users", "token", "shop", "--group", "shop")
        trust = ssl.create_default_context(cafile=first.state / "trust.pem")
        balancer = Balancer(members, directory, stack)
        clients = [Client(balancer.port, trust, token) for _ in range(6)]
        for client in clients:
            client.start()
        advance(clients)

        for member in members:
            restart(member, balancer, Client(member.port, trust, token))
            advance(clients)
        errors = [error for client in clients for error in client.errors]
        assert not errors, f"the rolling restart has failed requests: {errors}"
        print("a rolling restart: ok")

        # The last member has had no client since its restart.
        leader = next(member for member in members if int(balancer.column("scur")[member.name]) > 0)
        if first.microctl("cluster", "leader") != leader.name:
            first.microctl("cluster", "leader", leader.name)
        hang(leader, clients)


if __name__ == "__main__":
    main(*sys.argv[1:])
