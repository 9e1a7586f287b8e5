"""The errors of the Rust client: their texts, and the predicates on which retry loops rest."""

import contextlib
import http.server
import itertools
import json
import socketserver
import threading
from collections.abc import Iterator
from pathlib import Path

from harness import DEADLINE
from observed_cluster import ObservedCluster

STATUSES = (400, 408, 409, 410, 429, 500, 502, 503, 504)
SENDERS = ("no key", "key", "once")


def errors_of_handlers(cluster: ObservedCluster) -> None:
    for status in STATUSES:
        call(cluster, "no key", f"/1.0/respond/none/error/{status}")
        for sender in SENDERS:
            call(cluster, sender, f"/1.0/tracked/none/error/{status}")
        for sender, step in itertools.product(("no key", "key"), ("closure", "after")):
            call(cluster, sender, f"/1.0/once/{step}/{status}")
        call(cluster, "no key", f"/1.0/relay/{status}", f"relayed-{status}")
        cluster.request("socket", f"POST /1.0/relay/{status}", "--json", f'"plain-{status}"')
    cluster.record_effects("errors of handlers")


def errors_of_the_daemon(cluster: ObservedCluster) -> None:
    for sender in SENDERS:
        call(cluster, sender, "/1.0/tracked/none/panic/200")
        call(cluster, sender, "/1.0/missing")
    large = {"query": "INSERT INTO effects VALUES ('keyed') RETURNING hex(zeroblob(5000))"}
    for path, body in (("/1.0/tracked/none/large/200", None), ("/core/internal/sql", large)):
        for label in ("first", "repeated"):
            call(cluster, "key", path, body, label=label)
        call(cluster, "key", path, {"query": "DELETE FROM effects"}, label="with another body")
    call(cluster, "once", "/1.0/echo")
    cluster.record_effects("errors of the daemon")


def errors_of_connections(cluster: ObservedCluster) -> None:
    call(cluster, "no key", "/1.0/echo", socket=cluster.root / "missing", label="without a daemon")
    with faulty_server(cluster.root / "faulty.socket") as socket:
        call(cluster, "no key", "/proxy", socket=socket)
        call(cluster, "no key", "/close", socket=socket)
        call(cluster, "no key", "/hang", socket=socket, timeout=0.2)


def call(
    cluster: ObservedCluster,
    sender: str,
    path: str,
    body: object = None,
    *,
    socket: Path | None = None,
    timeout: float = DEADLINE,
    label: str = "",
) -> None:
    description = {
        "socket": str(socket or cluster.members[0].state / "control.socket"),
        "path": path,
        "body": body,
        "key": None if sender == "no key" else sender + path,
        "is_once": sender == "once",
        "timeout_ms": int(timeout * 1000),
    }
    done = cluster.run(str(cluster.binaries / "probe"), variables={"PROBE_CALL": json.dumps(description)})
    assert done.returncode == 0, done.stderr
    cluster.record(f"client with {sender}: {path} {label}".strip(), json.loads(done.stdout))


class FaultyServer(http.server.BaseHTTPRequestHandler):
    """Fails like a proxy or a connection."""

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.path == "/hang":
            self.rfile.read()
        elif self.path == "/proxy":
            body = b"Bad Gateway"
            self.send_response_only(502)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)


@contextlib.contextmanager
def faulty_server(socket: Path) -> Iterator[Path]:
    with socketserver.ThreadingUnixStreamServer(str(socket), FaultyServer) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield socket
        finally:
            server.shutdown()


CLIENT_SCENARIOS = (errors_of_handlers, errors_of_the_daemon, errors_of_connections)
