#!/usr/bin/env python3
"""Counts what one operation costs the leader and a follower. A busy machine hardly changes these counts.

Three members run under callgrind, on one CPU and on a clock that only this script advances. The counts do not show time
in the kernel, cache misses or waits. The `handler` workloads call an empty handler of an application without a log.
Their client offers an X25519 key; one that offers only a P-384 key makes a new connection much more expensive.

`cost.json` has the counts of version 0.3.0 for x86-64, with Rust 1.100 and glibc 2.36. The check fails at 2.5 % more
instructions outside the allocator, or at 5 % more in total. Forwarded writes and linearizable reads vary more, and have
three times these tolerances. After an intended rise or a change of the toolchain, replace the baseline with --save. A
rise also needs a line in the changelog.

Needs valgrind, cc, glibc's debug symbols, and a release build that has its symbols and uses glibc's allocator. Compare
only builds with the same compiler, C library and architecture. Exits with 1 if --check finds a count above its
tolerance, and with 2 if it cannot measure.
"""

import argparse
import contextlib
import json
import re
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
from collections import Counter
from dataclasses import dataclass, replace
from os import environ
from pathlib import Path

from counted_cluster import CountedCluster, connect, request
from run import FAILURES, Member

Counts = dict[str, float]


@dataclass
class Workload:
    body: object
    rounds: int
    clients: int = 1
    path: str = "/core/internal/sql"
    # The time between two rounds, on the members' clock.
    interval_us: int = 250
    writes: bool = True
    on_leader: bool = True
    # Over TLS, as a user with SQL permissions.
    with_token: bool = False
    # A GET for the empty handler of cost-daemon. A follower forwards it to the leader.
    to_handler: bool = False
    # Each request has its own connection.
    reconnects: bool = False
    # A factor for the tolerances, where the counts depend more on the order in which threads run.
    noise: int = 1


TEXT = "x" * 64
SCHEMA = f"""
CREATE TABLE t(id INTEGER PRIMARY KEY, n INTEGER, text TEXT);
WITH RECURSIVE r(n) AS (VALUES (1) UNION ALL SELECT n + 1 FROM r WHERE n < 1000)
INSERT INTO t(n, text) SELECT n, '{TEXT}' FROM r;
CREATE TABLE microctl_bench (id INTEGER PRIMARY KEY, n INTEGER);
INSERT INTO microctl_bench VALUES (1, 0);
"""
INSERT = {"query": "INSERT INTO t(n, text) VALUES (?1, ?2)", "parameters": [7, TEXT]}
READ = {"query": "SELECT text FROM t WHERE id = ?1", "parameters": [500]}
HANDLER = Workload(None, 40, path="/1.0/empty", interval_us=0, writes=False, to_handler=True)
WORKLOADS = {
    "insert": Workload(INSERT, 100),
    # The commit index travels alone.
    "insert-rare": Workload(INSERT, 24, interval_us=3000),
    "insert-64": Workload(INSERT, 8, clients=64),
    "literal-64": Workload({"query": f"INSERT INTO t(n, text) VALUES (7, '{TEXT}')"}, 8, clients=64),
    "forwarded-64": Workload(INSERT, 8, clients=64, on_leader=False, noise=3),
    # Each new thread of the blocking pool opens a connection once. Many rounds keep that out of the averages.
    "transaction": Workload(None, 200, path="/core/control/bench?row=1"),
    "token-insert": Workload(INSERT, 100, with_token=True),
    "read-local": Workload({**READ, "consistency": "local"}, 100, interval_us=0, writes=False),
    "read-linearizable": Workload(READ, 50, interval_us=0, writes=False, noise=3),
    "token-read": Workload(READ, 50, interval_us=0, writes=False, with_token=True, noise=3),
    "handler": HANDLER,
    "handler-token": replace(HANDLER, with_token=True),
    "handler-target": replace(HANDLER, on_leader=False),
    "handler-new-tls": replace(HANDLER, rounds=8, with_token=True, reconnects=True, noise=3),
}
# Each of these counts is the number of calls to the matching functions.
CALLS = {
    "allocations": "malloc|calloc|realloc|posix_memalign",
    "polls": "tokio::runtime::task::raw::poll(::<.*>)?",
    "statements": "sqlite3_reset",
    "prepares": "sqlite3_prepare(_v[23])?",
    # `write` wakes a thread through an eventfd.
    "futex+epoll": "syscall|epoll_wait|write|sched_yield",
    "socket-io": "recv|read|send|writev|sendmsg|recvmsg",
    "file-io": "(pwrite|pread|pwritev|fcntl|fstat|fstatat|statx)(64)?",
    "syncs": "fdatasync|fsync",
}
# The functions of glibc's allocator. Their instructions depend on which blocks the start has left free, and so differ
# between runs of one binary. Therefore the total has a wider tolerance than the other instructions.
ALLOCATOR = re.compile(r"((_int_)?(malloc|calloc|realloc|memalign|free)|malloc_consolidate|unlink_chunk)([.@'].*)?")
COLUMNS = ["instructions", "in-allocator", *CALLS]
# By how much a count may rise: a share of it, plus a number.
TOLERANCES = dict.fromkeys(CALLS, (0.02, 0.3)) | {
    "instructions": (0.05, 0),
    "instructions outside the allocator": (0.025, 0),
    "futex+epoll": (0.1, 1),
    "polls": (0.03, 0.3),
}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", type=Path, help="the directory with microclusterd, microctl and cost-daemon")
    parser.add_argument("--workload", action="append", choices=WORKLOADS, help="repeatable; the default is all")
    parser.add_argument("--runs", type=int, default=3, choices=range(1, 10), help="report the medians of so many runs")
    parser.add_argument("--save", type=Path, metavar="FILE", help="write the counts as a baseline")
    parser.add_argument("--check", type=Path, metavar="FILE", help="compare the counts with a baseline")
    parser.add_argument("--keep", type=Path, metavar="DIR", help="copy the logs and callgrind's files there")
    parser.add_argument("--timeout", type=int, default=600, metavar="SECONDS", help="for each run")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    try:
        if not shutil.which("valgrind"):
            raise RuntimeError("valgrind is not installed")
        baseline = json.loads(options.check.read_text()) if options.check else None
        runs = [run_once(options, False) | run_once(options, True) for _ in range(options.runs)]
    except (*FAILURES, subprocess.CalledProcessError, json.JSONDecodeError) as error:
        print("cannot measure:", error, file=sys.stderr)
        return 2
    results = {row: {name: statistics.median(run[row][name] for run in runs) for name in COLUMNS} for row in runs[0]}
    print(f"{'per operation':25}", *(f"{name:>12}" for name in COLUMNS))
    for row, counts in results.items():
        print(f"{row:25}", *(f"{counts[name]:12,.{2 if name in CALLS else 0}f}" for name in COLUMNS))
    if options.save:
        options.save.write_text(json.dumps(results, indent=1) + "\n")
    problems = [] if baseline is None else regressions(baseline, results)
    for problem in problems:
        print(problem)
    return 1 if problems else 0


def regressions(baseline: dict[str, Counts], results: dict[str, Counts]) -> list[str]:
    problems = []
    for row, result in results.items():
        if not baseline.get(row, {}).keys() >= set(COLUMNS):
            problems.append(f"{row}: the baseline lacks counts; write it again with --save")
            continue
        counts = comparable(result)
        for name, before in comparable(baseline[row]).items():
            share, number = TOLERANCES[name]
            if counts[name] > before * (1 + share * WORKLOADS[row.split()[0]].noise) + number:
                problems.append(f"{row}: {name} rose from {before} to {counts[name]}")
            elif name in ("allocations", "polls") and counts[name] == 0:
                problems.append(f"{row}: no {name} were counted; does the build have its symbols?")
    return problems


def comparable(counts: Counts) -> Counts:
    outside = round(counts["instructions"] - counts["in-allocator"])
    return {"instructions outside the allocator": outside} | {name: counts[name] for name in ("instructions", *CALLS)}


def run_once(options: argparse.Namespace, to_handler: bool) -> dict[str, Counts]:
    workloads = [name for name in options.workload or WORKLOADS if WORKLOADS[name].to_handler == to_handler]
    if not workloads:
        return {}
    program = "cost-daemon" if to_handler else "microclusterd"
    with contextlib.ExitStack() as cleanup:
        # In memory, so that a sync takes no time and the threads run in the same order.
        root = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="cost-", dir="/dev/shm")))
        if options.keep:
            ignore = shutil.ignore_patterns("c[123]", "vgdb*")
            cleanup.callback(shutil.copytree, root, options.keep / program, ignore=ignore, dirs_exist_ok=True)
        members = []
        for name in ("c1", "c2", "c3"):
            members.append(Member(root / name, options.binaries, dict(environ), 60, program=program))
            cleanup.callback(members[-1].kill)
        cluster = CountedCluster(root, members, options.timeout)
        cluster.leader.sql(SCHEMA)
        cluster.leader.microctl("users", "sql", "grant", "writers", "--write", "t")
        token = cluster.leader.microctl("users", "token", "writer", "--group", "writers")
        cluster.start_counting()
        for member in members:
            cluster.call(member, request("POST /core/internal/sql", INSERT))
        return {
            f"{name} {role}": counts
            for name in workloads
            for role, counts in measure(cluster, WORKLOADS[name], token).items()
        }


def measure(cluster: CountedCluster, workload: Workload, token: str) -> dict[str, Counts]:
    target = cluster.leader if workload.on_leader else cluster.followers[0]
    query = f"?target={cluster.leader.name}" if workload.to_handler and not workload.on_leader else ""
    line = f"{'GET' if workload.to_handler else 'POST'} {workload.path}{query}"
    message = request(line, workload.body, token if workload.with_token else "")
    clients = [connect(target, workload.with_token) for _ in range(workload.clients)]
    # The empty handler waits for no timer. If the clock ran while TCP delays a request, a heartbeat could be counted.
    step_us = 0 if workload.to_handler else 250

    def run_rounds(count: int) -> None:
        for _ in range(count):
            if workload.reconnects:
                clients[0].close()
                cluster.settle()
                clients[0] = connect(target, over_tls=True)
            send(cluster, target, clients, message)
            for client in clients:
                if not (response := cluster.receive(client, step_us)).startswith(b"HTTP/1.1 200"):
                    raise RuntimeError(f"a request failed: {response[-300:]!r}")
            cluster.settle()
            (cluster.pass_time if workload.interval_us > 1000 else cluster.advance)(workload.interval_us)
        # Lets the followers apply the last entry.
        for _ in range(2 if workload.writes else 0):
            cluster.pass_time(2000)

    # Every workload starts just after a heartbeat, and finishes before the next one.
    cluster.pass_time(100_000)
    cluster.pass_time(100_000)
    run_rounds(2 if workload.rounds < 50 else 12)
    with cluster.counting():
        run_rounds(workload.rounds)
    for client in clients:
        client.close()
    roles = {"leader": cluster.leader} | ({"follower": cluster.followers[0]} if workload.writes or query else {})
    operations = workload.clients * workload.rounds
    return {role: totals(cluster.profiles(member), operations) for role, member in roles.items()}


def send(cluster: CountedCluster, target: Member, clients: list[socket.socket], message: bytes) -> None:
    """Stops members to fix the batches: the first request gets one log entry, and the others share the next."""
    stopped = [] if len(clients) == 1 else cluster.followers if target is cluster.leader else [cluster.leader]
    for member in stopped:
        member.process.send_signal(signal.SIGSTOP)
    cluster.settle()
    clients[0].sendall(message)
    if stopped:
        cluster.settle()
        target.process.send_signal(signal.SIGSTOP)
        cluster.settle()
        for client in clients[1:]:
            client.sendall(message)
        target.process.send_signal(signal.SIGCONT)
        cluster.settle()
    for member in stopped:
        member.process.send_signal(signal.SIGCONT)


def totals(profiles: list[Path], operations: int) -> Counts:
    """Sums callgrind's files, without the instructions of the clock."""
    if not profiles:
        raise RuntimeError("callgrind has written nothing")
    patterns = {name: re.compile(rf"({pattern})(@.*|'\d+)?") for name, pattern in CALLS.items()}
    sums: Counter[str] = Counter()
    for profile in profiles:
        names: dict[tuple[str, str], str] = {}
        callee, is_clock, is_allocator, is_call = "", False, False, False
        for line in profile.read_text(errors="replace").splitlines(keepends=True):
            if line[0] in "0123456789+-*":
                # The line after a call repeats the callee's instructions.
                if not is_call and not is_clock:
                    instructions = int([*line.split(), "0"][1])
                    sums["instructions"] += instructions
                    sums["in-allocator"] += instructions if is_allocator else 0
                is_call = False
            elif found := re.match(r"c?(ob|fn)=(\(\d+\)) ?(.*)", line):
                callee = names.setdefault((found[1], found[2]), found[3])
                if line.startswith("ob="):
                    is_clock = callee.endswith("/clock.so")
                elif line.startswith("fn="):
                    is_allocator = bool(ALLOCATOR.fullmatch(callee))
            elif line.startswith("calls="):
                is_call, calls = True, int(line.removeprefix("calls=").split()[0])
                sums.update({name: calls for name, pattern in patterns.items() if pattern.fullmatch(callee)})
    return {name: round(sums[name] / operations, 2) for name in COLUMNS}


if __name__ == "__main__":
    sys.exit(main())
