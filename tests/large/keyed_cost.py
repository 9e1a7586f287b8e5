#!/usr/bin/env python3
"""Compares a handler that inserts one row with the same write under `Once` and under `tracked()`.

One client calls the leader of three members on its control socket. The kinds take turns, so that other load on the
machine affects them alike. The CPU time is that of all members.
"""

import argparse
import contextlib
import http.client
import json
import os
import socket
import statistics
import sys
import tempfile
import time
import uuid
from dataclasses import dataclass, field
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "python"))
from harness import DEADLINE, Member, form_cluster

ROUNDS, REQUESTS = 5, 200


@dataclass
class Kind:
    title: str
    path: str
    has_key: bool
    latencies: list[float] = field(default_factory=list)
    entries: int = 0
    cpu_seconds: float = 0


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", type=Path, help="the directory with microctl and cost-daemon")
    binaries = parser.parse_args().binaries
    kinds = [
        Kind("plain write", "/1.0/plain", False),
        Kind("Once without a key", "/1.0/once", False),
        Kind("Once with a key", "/1.0/once", True),
        Kind("tracked plain write", "/1.0/tracked", True),
    ]
    with contextlib.ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="keyed-cost-")))
        members = [stack.enter_context(Member(root / f"c{n}", binaries, program="cost-daemon")) for n in (1, 2, 3)]
        form_cluster(members)
        members[0].sql("CREATE TABLE t (n)")
        for kind in kinds * ROUNDS:
            measure(kind, members)
    print(f"{'per request':20} {'log entries':>12} {'median ms':>10} {'CPU ms':>8}")
    for kind in kinds:
        count, median = len(kind.latencies), statistics.median(kind.latencies) * 1e3
        print(f"{kind.title:20} {kind.entries / count:12.2f} {median:10.2f} {kind.cpu_seconds / count * 1e3:8.2f}")


def measure(kind: Kind, members: list[Member]) -> None:
    index, cpu = log_index(members[0]), cpu_seconds(members)
    with contextlib.closing(http.client.HTTPConnection("localhost")) as connection:
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.settimeout(DEADLINE)
        connection.sock.connect(str(members[0].state / "control.socket"))
        for _ in range(REQUESTS):
            headers = {"Idempotency-Key": uuid.uuid4().hex} if kind.has_key else {}
            started_at = time.monotonic()
            connection.request("POST", kind.path, headers=headers)
            if error := json.load(connection.getresponse())["error"]:
                raise RuntimeError(error)
            kind.latencies.append(time.monotonic() - started_at)
    kind.cpu_seconds += cpu_seconds(members) - cpu
    kind.entries += log_index(members[0]) - index


def log_index(leader: Member) -> int:
    database = json.loads(leader.request("GET", "/core/1.0/daemon/status"))["metadata"]["database"]
    if database["state"] != "leader":
        raise RuntimeError("the leader has changed; run this on a quieter machine")
    return int(database["last_log_index"])


def cpu_seconds(members: list[Member]) -> float:
    stats = [Path(f"/proc/{member.process.pid}/stat").read_text().rpartition(")")[2].split() for member in members]
    return sum(int(stat[11]) + int(stat[12]) for stat in stats) / os.sysconf("SC_CLK_TCK")


if __name__ == "__main__":
    main()
