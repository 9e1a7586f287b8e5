#!/usr/bin/env python3
"""Runs greedy clients on every route against three members with 512 MiB of memory and 256 MiB of disk each.

Fails if a member exits, a modest client is not served, a request gets no response, or the replicas differ at the end.
Needs root.

It also needs loop devices, and the memory controller of cgroup v1 or v2.
"""

import argparse
import collections
import contextlib
import http.client
import itertools
import json
import os
import shutil
import sys
import tempfile
import threading
import time
from pathlib import Path

import loads
from loads import Load, Reading
from members import MIB, TIMEOUT_SECONDS, LimitedMember

GREEDY_USERS = 4
# A greedy client keeps so many connections open, and then closes the oldest.
KEPT_MAX = 12
NO_RESPONSE = "no response"
IN_NAMESPACE = "GREEDY_IN_MOUNT_NAMESPACE"


class Run:
    def __init__(self, members: list[LimitedMember], pause: float) -> None:
        self.members, self.pause = members, pause
        self.is_over, self.lock = threading.Event(), threading.Lock()
        self.counts: dict[str, collections.Counter[str]] = collections.defaultdict(collections.Counter)
        self.examples: dict[tuple[str, str], str] = {}
        self.slowest: dict[str, float] = {}
        self.failures: list[str] = []

    def exchange(
        self, member: LimitedMember, token: str, load: Load, kept: collections.deque[http.client.HTTPSConnection]
    ) -> tuple[str, str]:
        """Sends one request and counts its outcome. Returns the outcome and the start of the response."""
        text = ""
        try:
            with contextlib.ExitStack() as stack:
                connection = member.send(token, load.request, load.body, load.headers)
                stack.callback(connection.close)
                outcome = "sent"
                if load.reading in (Reading.ALL, Reading.STATUS):
                    response = connection.getresponse()
                    outcome = str(response.status)
                    if load.reading == Reading.ALL or response.status != 200:
                        text = response.read().decode(errors="replace")
                if load.reading in (Reading.STATUS, Reading.UNFINISHED) and not text:
                    kept.append(connection)
                    stack.pop_all()
            if load.request == loads.PIPELINE and outcome == "200" and '"type":"error"' in text:
                error = next(result["error"] for result in json.loads(text)["results"] if "error" in result)
                outcome, text = error["code"], error["message"]
        except (OSError, http.client.HTTPException) as error:
            outcome, text = f"{NO_RESPONSE} ({type(error).__name__})", str(error)
        with self.lock:
            self.counts[load.name][outcome] += 1
            self.examples[load.name, outcome] = text[:400].strip()
        return outcome, text[:400]

    def be_greedy(self, token: str, load: Load, first: int) -> None:
        kept: collections.deque[http.client.HTTPSConnection] = collections.deque()
        for member in itertools.islice(itertools.cycle(self.members), first, None):
            outcome, text = self.exchange(member, token, load, kept)
            if outcome.startswith(NO_RESPONSE):
                self.failures.append(f"{load.name} on {member.name}: {outcome} {text}")
            if len(kept) > KEPT_MAX:
                kept.popleft().close()
            if self.is_over.wait(self.pause):
                break
        for connection in kept:
            connection.close()

    def be_modest(self, token: str, requests: list[Load]) -> None:
        for member, load in itertools.cycle(itertools.product(self.members, requests)):
            started_at = time.monotonic()
            while True:
                outcome, text = self.exchange(member, token, load, collections.deque())
                seconds = time.monotonic() - started_at
                # A busy cluster may elect a new leader.
                may_retry = outcome in ("503", "UNAVAILABLE") and "--memory-budget" not in text
                if not may_retry or seconds > TIMEOUT_SECONDS:
                    break
                time.sleep(1)
            self.slowest[load.name] = max(seconds, self.slowest.get(load.name, 0))
            if outcome != "200":
                self.failures.append(f"{load.name} on {member.name}: {outcome} {text}")
            if self.is_over.wait(0.1):
                return

    def watch_members(self, seconds: float) -> None:
        """Returns after this time, or when a member has exited."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline and self.measure():
            time.sleep(0.2)

    def measure(self) -> bool:
        running = [member for member in self.members if member.process.poll() is None]
        for member in running:
            member.measure()
        return len(running) == len(self.members)

    def check_members(self) -> None:
        for member in self.members:
            if member.process.poll() is not None or member.cgroup.oom_kills():
                kills = member.cgroup.oom_kills()
                self.failures.append(f"{member.name} exited with {member.process.poll()}, after {kills} OOM kills")
        try:
            print(self.members[0].microctl("cluster", "verify"))
        except RuntimeError as error:
            self.failures.append(str(error))

    def report(self, with_examples: bool) -> None:
        for name, counts in sorted(self.counts.items()):
            slowest = f"; slowest {self.slowest[name]:.1f} s" if name in self.slowest else ""
            print(f"{name:32}", ", ".join(f"{outcome}: {n}" for outcome, n in sorted(counts.items())) + slowest)
            for outcome in sorted(counts.keys() - {"200", "sent"}) if with_examples else []:
                print(f"    {outcome}: {self.examples[name, outcome]}")
        for member in self.members:
            resident, disk = member.peak_resident_bytes // MIB, member.peak_disk_bytes // MIB
            print(f"{member.name}: peak RSS {resident} MiB, peak disk use {disk} MiB")
        for failure in self.failures[:20]:
            print("FAILED:", failure)


def prepare(members: list[LimitedMember]) -> list[str]:
    """Forms the cluster and fills it. Returns the tokens of the modest user and the greedy ones."""
    first = members[0]
    for member in members:
        member.initialise(first)
    for statement in loads.SCHEMA:
        first.microctl("sql", statement)
    names = ["modest", *(f"greedy{number}" for number in range(GREEDY_USERS))]
    tokens = [first.microctl("users", "token", name, "--group", "admins") for name in names]
    for name, size in [("small", 10), *((f"large-{number}", 1_000_000) for number in range(8))]:
        body = loads.config_map(name, size)
        with contextlib.closing(first.send(tokens[0], f"POST {loads.MAPS}", body, loads.JSON)) as connection:
            response = connection.getresponse()
            if response.status != 201:
                raise RuntimeError(f"cannot create a ConfigMap: {response.read()!r}")
    return tokens


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", type=Path, help="the directory with all-routes-daemon and microctl")
    parser.add_argument("--seconds", type=float, default=600, help="how long the clients run (default: 600)")
    parser.add_argument("--clients", type=int, default=2, help="concurrent clients for each load (default: 2)")
    parser.add_argument("--pause", type=float, default=0.2, help="seconds between a client's requests (default: 0.2)")
    parser.add_argument("--only", action="append", metavar="TEXT", help="run the loads whose name contains this")
    parser.add_argument("--examples", action="store_true", help="show a response for each kind of error")
    options = parser.parse_args()
    greedy = [load for load in loads.greedy() if any(text in load.name for text in options.only or [""])]
    if not greedy:
        parser.error("--only matches no load; loads.py has their names")
    if os.geteuid() != 0:
        parser.error("run this as root, because it creates cgroups and mounts file systems")
    if IN_NAMESPACE not in os.environ:
        command = ["unshare", "--mount", "--propagation", "private", sys.executable, "-B", *sys.argv]
        os.execvpe(command[0], command, os.environ | {IN_NAMESPACE: "1"})

    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="greedy-", dir="/var/tmp")))
        members = [LimitedMember(options.binaries.resolve(), directory, f"m{number}", stack) for number in (1, 2, 3)]
        modest, *tokens = prepare(members)
        run = Run(members, options.pause)
        threads = [
            threading.Thread(target=run.be_modest, args=(modest, requests), daemon=True)
            for requests in (loads.modest(), [loads.MODEST_WRITE])
        ]
        for number, load in enumerate(load for load in greedy for _ in range(options.clients)):
            arguments = (tokens[number % len(tokens)], load, number % len(members))
            threads.append(threading.Thread(target=run.be_greedy, args=arguments, daemon=True))
        for thread in threads:
            thread.start()
        run.watch_members(options.seconds)
        run.is_over.set()
        for thread in threads:
            thread.join()
        run.measure()
        run.check_members()
        run.report(options.examples)
        if run.failures:
            logs = tempfile.mkdtemp(prefix="greedy-logs-")
            for member in members:
                shutil.copy(member.log, logs)
            print(f"The members' logs are in {logs}")
        return 1 if run.failures else 0


if __name__ == "__main__":
    sys.exit(main())
