"""A cluster whose metrics are recorded, and the faults that a scenario can inject."""

import contextlib
import enum
import os
import struct
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path

from harness import FAILURES, Member, free_port, wait_for
from recording import Recording
from relay import Network

# Shorter than the interval in the replay, so that transient states look longer than they are.
SCRAPE_PAUSE_SECONDS = 4
# Enough for a task to count as failing after 30 s, and for the next diagnosis.
SETTLING_SCRAPES = 13


class Setting(enum.IntEnum):
    """As in tests/src/machine.rs."""

    CLOCK_AHEAD = 0
    CLOCK_SPEED = 1
    DISK_HUNG = 3
    WAL_BYTES_MAX = 4


def compile_fault_library(library: Path) -> None:
    folder = Path(__file__).parents[1] / "src/machine"
    source = b"".join((folder / f"{name}.c").read_bytes() for name in ("settings", "clocks", "disk"))
    subprocess.run(["cc", "-shared", "-fPIC", "-x", "c", "-o", library, "-"], input=source, check=True)


class Cluster(contextlib.ExitStack):
    def __init__(self, root: Path, binaries: Path, library: Path) -> None:
        super().__init__()
        self.root, self.binaries, self.program = root, binaries, "microclusterd"
        self.environment = {"PATH": os.environ["PATH"], "LD_PRELOAD": str(library), "AWS_EC2_METADATA_DISABLED": "true"}
        self.members: list[Member] = []
        self.network: Network | None = None
        self.recording = Recording()

    def form(self, *flags: str, domains: Sequence[int] = (0, 0, 0)) -> list[Member]:
        """Starts the members, of which the first leads, and records their healthy state."""
        for domain in domains:
            self.add(*flags, domain=domain)
        self.members[0].sql("CREATE TABLE t (a)")
        self.wait_until_healthy()
        self.members[0].microctl("cluster", "leader", "c1")
        self.scrape(2)
        self.recording.hold(6)
        return list(self.members)

    def add(self, *flags: str, domain: int = 0) -> Member:
        state, port = self.root / f"c{len(self.members) + 1}", free_port()
        machine = state.with_suffix(".machine")
        machine.write_bytes((bytes(8 * Setting.CLOCK_SPEED) + struct.pack("q", 100)).ljust(4096, b"\0"))
        environment = self.environment | {"TEST_MACHINE": str(machine), "TEST_DISK_DIR": str(state)}
        flags += ("--verbose", "--heartbeat", "3s", *(["--listen", f"127.0.0.1:{port}"] if self.network else []))
        member = self.enter_context(Member(state, self.binaries, environment, program=self.program, flags=flags))
        if self.network:
            self.network.attach(member, port)
        self.members.append(member)
        member.initialise(self.members[0], "--failure-domain", str(domain))
        self.set_free_bytes(member)
        return member

    def scrape(self, count: int = 1) -> None:
        for _ in range(count):
            self.pass_time(SCRAPE_PAUSE_SECONDS)
            self.recording.scrape(self.members)

    def pass_time(self, seconds: int) -> None:
        """A client writes meanwhile."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            with contextlib.suppress(*FAILURES):
                self.members[0].request("POST", "/core/internal/sql", '{"query": "INSERT INTO t VALUES (1)"}', 1)
            time.sleep(1)

    def persist(self, minutes: int = 20) -> None:
        """Records until the state has settled, and lets it last."""
        self.scrape(SETTLING_SCRAPES)
        self.recording.hold(minutes)

    def recover(self) -> None:
        """Records the end of an incident, which must not fire further alerts."""
        self.scrape(2)
        self.wait_until_healthy()

        def has_no_problem() -> bool:
            self.scrape()
            return not any(series.startswith("microcluster_problems") for series in self.recording.scrapes[-1])

        wait_for("metrics without problems", has_no_problem)
        self.recording.hold(20)

    def wait_until_healthy(self) -> None:
        wait_for("a healthy cluster", lambda: self.members[0].microctl("status", "--check"))

    def restart(self, member: Member, *flags: str) -> None:
        """Follows doc/upgrades.md, with a scrape while the member is down."""
        member.stop()
        self.scrape()
        member.start(*flags)
        member.microctl("cluster", "upgrade", "--wait", "100s", "--require-quorum")
        self.scrape(2)

    def advance_clocks(self, days: int) -> None:
        self.recording.clock_ahead = days * 86400
        for member in self.members:
            self.set(member, Setting.CLOCK_AHEAD, self.recording.clock_ahead)

    def set_free_bytes(self, member: Member, count: int = 10**11) -> None:
        (member.state / "database/free-bytes").write_text(str(count))

    def set(self, member: Member, setting: Setting, value: int) -> None:
        with member.state.with_suffix(".machine").open("r+b") as file:
            os.pwrite(file.fileno(), struct.pack("q", value), 8 * setting)
