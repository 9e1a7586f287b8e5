#!/usr/bin/env python3
"""Runs a light mixed load with failovers on three members of the example `kvd`, and shows what grows on one of them.

The member c1 never restarts. OUTPUT gets its samples (`samples.csv`), its memory map and metrics every ten minutes,
the failed operations and the members' logs. A failed operation is counted, and the run continues. The run fails if c1
exits, if the replicas differ, or if c1's memory, descriptors or threads still grow in the last third of the run.

It needs glibc and nm.
"""

import argparse
import collections
import contextlib
import csv
import http.client
import json
import os
import random
import signal
import socket
import ssl
import statistics
import subprocess
import sys
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import bucket
import run

KEYS = 400
FILES = ("wal", "state", "log")
SAMPLE_SECONDS = 20
DETAILS_SECONDS = 600
FAILOVER_SECONDS = 120
SUBSCRIPTION_SECONDS = 45
BACKUP_FLAGS = [
    "--backup-to", "s3://backups/soak", "--backup-key", "none", "--backup-every", "10m", "--backup-keep", "2",
]
CREATE_NOTES = "CREATE TABLE IF NOT EXISTS notes (id INTEGER PRIMARY KEY, text)"
# By how much the median of the last sixth of the run may exceed that of the sixth before it.
GROWTH_MAX = {"private_kib": 2048, "heap_used_kib": 1024, "descriptors": 8, "threads": 4}
FAILURES = (*run.FAILURES, ValueError, LookupError)


class KvMember(run.Member):
    @contextlib.contextmanager
    def response(self, method: str, path: str, body: object = None, **headers: str) -> Iterator[Any]:
        """Over TLS if the request has a token, and over the control socket otherwise."""
        connection: http.client.HTTPConnection
        if "Authorization" in headers:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            connection = http.client.HTTPSConnection(self.address, timeout=self.limit, context=context)
        else:
            connection = http.client.HTTPConnection("localhost")
            connection.sock = socket.socket(socket.AF_UNIX)
        with contextlib.closing(connection):
            if connection.sock:
                connection.sock.settimeout(self.limit)
                connection.sock.connect(str(self.state / "control.socket"))
            headers = {name.replace("_", "-"): value for name, value in headers.items()}
            text = None if body is None else json.dumps(body)
            connection.request(method, path, text, {"Content-Type": "application/json", **headers})
            with connection.getresponse() as response:
                if response.status != 200:
                    raise RuntimeError(f"{self.name}: {method} {path}: {response.status} {response.read()[:300]}")
                yield response

    def call(self, method: str, path: str, body: object = None, **headers: str) -> Any:
        with self.response(method, path, body, **headers) as response:
            return json.load(response)["metadata"]

    def metrics(self) -> str:
        with self.response("GET", "/core/1.0/metrics") as response:
            return response.read().decode()

    def cpu_seconds(self) -> float:
        fields = Path(f"/proc/{self.process.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


class Load:
    """Each operation is a method. `WEIGHTS` says how often it runs."""

    WEIGHTS = (("transaction", 45), ("write", 20), ("read", 24), ("scan", 4), ("user", 2), ("token", 2), ("events", 3))

    def __init__(self, members: list[KvMember], output: Path) -> None:
        self.members, self.output, self.random = members, output, random.Random(1)
        self.counts: collections.Counter[str] = collections.Counter()

    def attempt(self, operation: Callable[..., None], *arguments: object) -> None:
        try:
            operation(*arguments)
            self.counts[operation.__name__] += 1
        except FAILURES as error:
            self.counts["failed"] += 1
            with (self.output / "failures.log").open("a") as log:
                print(time.strftime("%T"), operation.__name__, repr(error), file=log)

    def step(self) -> None:
        names, weights = zip(*self.WEIGHTS)
        member = self.random.choice([self.members[0], *self.members])
        self.attempt(getattr(self, self.random.choices(names, weights)[0]), member)

    def value(self) -> str:
        """Large enough to fill the caches early in the run."""
        return self.random.randbytes(50).hex() * self.random.randrange(1, 160)

    def transaction(self, member: KvMember) -> None:
        member.call("PUT", f"/1.0/kv/key-{self.random.randrange(KEYS)}", {"value": self.value()})

    def write(self, member: KvMember) -> None:
        """Each statement has another text, which tests the statement caches."""
        statements = [
            {"query": f"REPLACE INTO notes VALUES ({self.random.randrange(KEYS)}, ?1)", "parameters": [self.value()]},
            {"query": f"DELETE FROM notes WHERE id = {self.random.randrange(KEYS)}"},
        ]
        member.call("POST", "/core/internal/sql", {"statements": statements}, Idempotency_Key=str(uuid.uuid4()))

    def read(self, member: KvMember) -> None:
        member.sql(f"SELECT * FROM kv WHERE key = 'key-{self.random.randrange(KEYS)}'")

    def scan(self, member: KvMember) -> None:
        member.call("GET", f"/1.0/kv?prefix=key-{self.random.randrange(10, 40)}")

    def user(self, member: KvMember) -> None:
        request = {"name": f"user-{uuid.uuid4()}", "groups": ["viewers"], "token": True, "expire_after": 60 * 10**9}
        token = member.call("POST", "/core/1.0/users", request)
        member.call("GET", "/core/1.0/cluster", Authorization=f"Bearer {token}")

    def token(self, member: KvMember) -> None:
        member.call("POST", "/core/1.0/tokens", {"name": f"joiner-{uuid.uuid4()}", "expire_after": 60 * 10**9})

    def events(self, member: KvMember) -> None:
        member.call("GET", "/core/1.0/events?newest=10")

    def subscription(self, member: KvMember, path: str) -> None:
        deadline = time.monotonic() + SUBSCRIPTION_SECONDS
        with member.response("GET", path) as response:
            while response.readline() and time.monotonic() < deadline:
                pass

    def transfer(self) -> None:
        self.members[0].call("PUT", f"/core/1.0/leader/{self.random.choice(self.members).name}")

    def kill(self) -> None:
        leader = self.random.choice(self.members[1:])
        try:
            leader.call("PUT", f"/core/1.0/leader/{leader.name}")
        finally:
            leader.kill()
            time.sleep(5)
            for member in self.members[1:]:
                if member.process.poll() is not None:
                    member.start()
        leader.catch_up()


class Sampler:
    def __init__(self, member: KvMember, load: Load, output: Path) -> None:
        self.member, self.load, self.output = member, load, output
        self.process = Path(f"/proc/{member.process.pid}")
        self.started_at = self.details_at = time.monotonic()
        symbols = subprocess.run(["nm", member.binaries / "kvd"], capture_output=True, text=True, check=True).stdout
        # The first field of this variable is the value of `sqlite3_memory_used()`. A stripped binary has no symbols.
        offsets = [int(line.split()[0], 16) for line in symbols.splitlines() if line.endswith(" sqlite3Stat")]
        self.sqlite_offset = offsets[0] if offsets else None

    def sqlite_bytes(self) -> int:
        if self.sqlite_offset is None:
            return 0
        base = next(line for line in (self.process / "maps").read_text().splitlines() if line.endswith("/kvd"))
        with (self.process / "mem").open("rb", buffering=0) as memory:
            memory.seek(int(base.split("-")[0], 16) + self.sqlite_offset)
            return int.from_bytes(memory.read(8), sys.byteorder)

    def sample(self) -> None:
        elapsed, text = time.monotonic() - self.started_at, self.member.metrics()
        metrics = dict(line.rsplit(" ", 1) for line in text.splitlines() if line and not line.startswith("#"))
        status = dict(line.split(":", 1) for line in (self.process / "status").read_text().splitlines())
        used, free = map(int, (self.output / "heap").read_text().split())
        targets = []
        for descriptor in (self.process / "fd").iterdir():
            with contextlib.suppress(FileNotFoundError):
                targets.append(str(descriptor.readlink()))
        counts = self.load.counts.copy()
        row = {
            "minute": round(elapsed / 60, 1),
            "private_kib": int(status["RssAnon"].split()[0]),
            "heap_used_kib": used >> 10,
            "heap_free_kib": free >> 10,
            "sqlite_kib": self.sqlite_bytes() >> 10,
            "connections": sum(target.endswith(".db-wal") for target in targets),
            "descriptors": len(targets),
            "threads": int(status["Threads"]),
            **{f"{file}_kib": int(float(metrics[f"microcluster_{file}_bytes"])) >> 10 for file in FILES},
            "entries": int(float(metrics["microcluster_raft_applied_index"])),
            "operations": counts.total() - counts["failed"],
            "failed": counts["failed"],
            "cpu_percent": round(100 * cpu_seconds(self.load.members) / max(elapsed, 60), 1),
        }
        with (self.output / "samples.csv").open("a") as file:
            writer = csv.DictWriter(file, list(row))
            if not file.tell():
                writer.writeheader()
            writer.writerow(row)
        if time.monotonic() >= self.details_at:
            self.details_at += DETAILS_SECONDS
            (self.output / f"metrics-{elapsed // 60:03.0f}").write_text(text)
            (self.output / f"smaps-{elapsed // 60:03.0f}").write_text((self.process / "smaps").read_text())


def cpu_seconds(members: list[KvMember]) -> float:
    """Of this script, the running members and all children that have exited."""
    total = sum(os.times()[:4])
    for member in members:
        with contextlib.suppress(OSError):
            total += member.cpu_seconds()
    return total


def report(output: Path) -> bool:
    """Prints the medians of each twelfth of the samples, and returns whether the growth has ended."""
    with (output / "samples.csv").open() as file:
        rows = list(csv.DictReader(file))

    def medians(part: int, parts: int) -> dict[str, float]:
        start = len(rows) * part // parts
        chosen = rows[start : max(start + 1, len(rows) * (part + 1) // parts)]
        return {column: statistics.median(float(row[column]) for row in chosen) for column in rows[0]}

    print(*rows[0])
    for part in range(12):
        print(*(f"{value:{len(column)}.0f}" for column, value in medians(part, 12).items()))
    before, last = medians(4, 6), medians(5, 6)
    growing = [column for column, limit in GROWTH_MAX.items() if last[column] - before[column] > limit]
    print(f"still growing: {', '.join(growing) or 'nothing'}")
    return not growing


def start_cluster(options: argparse.Namespace, stack: contextlib.ExitStack) -> list[KvMember]:
    output, library = options.output, options.output / "heap.so"
    source = Path(__file__).with_name("soak_heap.c")
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source], check=True)
    environment = bucket.serve() | {"HOME": str(output), "TMPDIR": str(output), "AWS_EC2_METADATA_DISABLED": "true"}
    observed = {"LD_PRELOAD": " ".join([str(library), *options.preload]), "SOAK_HEAP": str(output / "heap")}
    members: list[KvMember] = []
    for name in "c1", "c2", "c3":
        variables = environment | ({} if members else observed)
        members.append(KvMember(output / name, options.binaries, variables, 60, program="kvd", flags=BACKUP_FLAGS))
        stack.callback(members[-1].kill)
        members[-1].environment = environment
        members[-1].initialise(members[0])
    run.wait_for("a table", lambda: members[0].sql(CREATE_NOTES) or True, 120)
    return members


def soak(options: argparse.Namespace, stack: contextlib.ExitStack) -> bool:
    members = start_cluster(options, stack)
    load, steady = Load(members, options.output), members[0]
    sampler = Sampler(steady, load, options.output)
    ends_at, failover = time.monotonic() + options.minutes * 60, threading.Lock()

    def fail_over() -> None:
        with failover:
            if time.monotonic() < ends_at:
                load.attempt(load.kill if load.random.random() < 1 / 3 else load.transfer)

    run.repeat(lambda: load.attempt(sampler.sample), SAMPLE_SECONDS, stack)
    run.repeat(fail_over, FAILOVER_SECONDS, stack)
    run.repeat(lambda: load.attempt(load.subscription, steady, "/1.0/watch"), 1, stack)
    run.repeat(lambda: load.attempt(load.subscription, load.random.choice(members), "/1.0/watch"), 5, stack)
    run.repeat(lambda: load.attempt(load.subscription, steady, "/core/1.0/events"), 5, stack)
    while time.monotonic() < ends_at and steady.process.poll() is None:
        for _ in range(5):
            load.step()
        # The CPU budget sets the pace. The upper bound keeps some load on a cluster that exceeds it when idle.
        due_at = sampler.started_at + cpu_seconds(members) * 100 / options.cpu_percent
        time.sleep(min(max(due_at - time.monotonic(), 0.05), 8))
    with failover:
        print(dict(load.counts))
        is_flat = report(options.output)
        if steady.process.poll() is not None:
            print("c1 has exited")
            return False
        run.wait_for("equal replicas", lambda: print(steady.microctl("cluster", "verify")) is None, 180)
    return is_flat


def main(stack: contextlib.ExitStack) -> bool:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("output", type=Path, help="new directory for the results and the members' state")
    source = parser.add_mutually_exclusive_group(required=True)
    source.add_argument("--binaries", type=Path, help="directory with kvd and microctl, linked with glibc")
    source.add_argument("--report", action="store_true", help="only summarise the samples in OUTPUT")
    parser.add_argument("--minutes", type=float, default=120, help="duration (default: 120)")
    parser.add_argument("--cpu-percent", type=float, default=7, help="share of one core for everything (default: 7)")
    parser.add_argument("--preload", action="append", default=[], help="library for c1, such as a heap profiler")
    options = parser.parse_args()
    if options.report:
        return report(options.output)
    options.output = options.output.resolve()
    options.output.mkdir()
    return soak(options, stack)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with contextlib.ExitStack() as cleanup:
        sys.exit(0 if main(cleanup) else 1)
