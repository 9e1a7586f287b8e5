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
# The errors of a member with 0.1.16, which marks an outcome without saying which.
OLD_ERRORS = {
    "/own/410": "the offer has expired",
    "/own/500": "the disk has failed",
    "/own/429": "the pool is busy",
    "/interrupted/500": "operation 7 was interrupted on c1, because its member has restarted",
    "/lost/410": "operation 7 has finished with the status 200, but its response was a stream or too large",
}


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
    with old_member(cluster.root / "old.socket") as socket:
        for path, sender in itertools.product(OLD_ERRORS, SENDERS):
            call(cluster, sender, path, socket=socket, label="on 0.1.16")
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


class OldMember(http.server.BaseHTTPRequestHandler):
    """Sends `OLD_ERRORS`, and fails like a proxy or a connection."""

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.path == "/hang":
            self.rfile.read()
        elif self.path == "/proxy":
            self.respond(502, b"Bad Gateway", {})
        elif self.path in OLD_ERRORS:
            status = int(self.path[-3:])
            envelope = {"type": "error", "error_code": status, "error": OLD_ERRORS[self.path]}
            self.respond(status, json.dumps(envelope).encode(), {"Microcluster-Operation": "7"})

    def respond(self, status: int, body: bytes, headers: dict[str, str]) -> None:
        self.send_response_only(status)
        for name, value in (headers | {"Content-Length": str(len(body))}).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)


@contextlib.contextmanager
def old_member(socket: Path) -> Iterator[Path]:
    with socketserver.ThreadingUnixStreamServer(str(socket), OldMember) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield socket
        finally:
            server.shutdown()


CLIENT_SCENARIOS = (errors_of_handlers, errors_of_the_daemon, errors_of_connections)
