#!/usr/bin/env python3
"""Times the operations of three members with a large database under a steady write load, and prints a Markdown table.

A step fails if it reports an error, leaves a temporary file, or takes a member above 200 MiB. The run needs free disk
space in TMPDIR for 7 times the database, and memory for a backup in its S3 server.
Rows are JSON documents with random IDs.
"""

import argparse
import contextlib
import datetime
import shutil
import signal
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import bucket

sys.path.append(str(Path(__file__).resolve().parents[1] / "python"))
from harness import FAILURES, Member, wait_for

STEPS = ["upgrade", "restart", "join", "rebuild", "verify", "backup", "pitr", "restore", "index", "vacuum"]
BUCKET = "s3://backups/large"
ROW_BYTES = 2048
# An order with 15 items. Two of them fill a page.
ITEM = '{"sku":"%s","name":"Replacement part %05d","quantity":%d,"status":"shipped","currency":"EUR"}'
ITEMS = [f"format('{ITEM}', hex(randomblob(20)), random() & 65535, random() & 7)"] * 15
DOCUMENT = f"'[' || concat_ws(',', {', '.join(ITEMS)}) || ']'"
BATCH_ROWS = 10_000
WRITE_INTERVAL_SECONDS = 0.02
RESIDENT_MIB_MAX = 200
COPIES_AT_PEAK = 7


class Drill:
    """Each step is a method, which times its main part with `measured`."""

    def __init__(self, root: Path, members: list[Member], binaries: Path, size: int) -> None:
        self.root, self.members, self.binaries, self.rows = root, members, binaries, size // ROW_BYTES
        self.first, self.last, self.limit = members[0], members[-1], members[0].limit
        self.archive = root / "backup.tar.gz"
        self.seconds, self.pause, self.peak_mib, self.written_at = 0.0, 0.0, 0, 0.0

    def run(self, step: str) -> bool:
        self.seconds, self.peak_mib, result = 0.0, 0, "ok"
        self.longest_pause = 0.0
        try:
            getattr(self, step)()
            # The next member's turn to vacuum may have begun.
            wait_for("the removal of temporary files", self.is_clean, self.limit if step == "vacuum" else 60)
            if self.peak_mib > RESIDENT_MIB_MAX:
                raise RuntimeError(f"a member has used more than {RESIDENT_MIB_MAX} MiB")
        except FAILURES as error:
            result = "FAILED: " + " ".join(str(error).replace("|", " ").split())[-500:]
        figures = f"{self.seconds:.1f} s | {self.longest_pause:.1f} s | {self.peak_mib} MiB"
        print(f"| {step} | {figures} | {result} |", flush=True)
        # The members keep these copies on purpose, but the next step needs their space.
        shutil.rmtree(self.last.state / "database.damaged", ignore_errors=True)
        for kept in self.first.files.glob("replaced.*"):
            kept.unlink()
        return result == "ok"

    @contextlib.contextmanager
    def measured(self) -> Iterator[None]:
        """Includes the time until all members have caught up."""
        started_at = time.monotonic()
        self.pause, self.written_at = 0.0, started_at
        try:
            yield
            self.catch_up()
        finally:
            self.seconds = time.monotonic() - started_at
            self.longest_pause = max(self.pause, time.monotonic() - self.written_at)
            self.sample_memory()

    def catch_up(self) -> None:
        for member in self.members:
            member.catch_up()

    def is_clean(self) -> bool:
        patterns = ["c?/database/state/snapshot-[0-9]*", "c?/database/state/restore-*", "tmp/*", ".*", "*.tmp"]
        left = [path for pattern in patterns for path in self.root.glob(pattern)]
        left += [path for one in self.members for path in one.files.glob("state-*.db") if path != one.state_file()]
        if left:
            raise RuntimeError(", ".join(str(path.relative_to(self.root)) for path in left))
        return True

    def write(self) -> None:
        """One write through the first member that accepts it."""
        for member in self.members:
            with contextlib.suppress(*FAILURES):
                member.sql("INSERT INTO steady VALUES (?1)", "x" * 200)
                now = time.monotonic()
                self.pause, self.written_at = max(self.pause, now - self.written_at), now
                return

    def sample_memory(self) -> None:
        peaks = [member.take_peak_mib() for member in self.members]
        self.peak_mib = max(self.peak_mib, *peaks)

    def in_batches(self, statement: str, rows: int) -> None:
        for first in range(0, rows, BATCH_ROWS):
            self.first.sql(statement, first, min(first + BATCH_ROWS, rows) - 1)
            self.catch_up()

    def load(self) -> None:
        numbers = "WITH RECURSIVE n(i) AS (SELECT ?1 UNION ALL SELECT i + 1 FROM n WHERE i < ?2)"
        with self.measured():
            row = f"i, i * 2654435761 % 4294967296, {DOCUMENT}"
            self.in_batches(f"{numbers} INSERT INTO big SELECT {row} FROM n", self.rows)
        # These statements are short. Without a compacted log, a joiner would replay them instead of getting a snapshot.
        for _ in range(40):
            self.first.sql("UPDATE mark SET value = length(?1)", "x" * (1 << 20))

    def upgrade(self) -> None:
        with self.measured():
            for member in reversed(self.members):
                member.binaries = self.binaries
                member.restart()
                member.microctl("cluster", "upgrade", "--wait", f"{self.limit}s")
            wait_for("the upgrade", lambda: self.first.microctl("cluster", "upgrade", "--check"), self.limit)

    def restart(self) -> None:
        with self.measured():
            self.last.restart()

    def join(self) -> None:
        self.last.stop()
        self.first.microctl("cluster", "remove", self.last.name, "--force")
        shutil.rmtree(self.last.state)
        self.last.start()
        with self.measured():
            self.last.initialise(self.first)
        self.expect_snapshot()

    def rebuild(self) -> None:
        self.last.stop()
        with self.last.state_file().open("r+b") as file:
            file.write(b"corrupt!" * 8192)
        with self.measured():
            self.last.start()
        self.expect_snapshot()
        if not (self.last.state / "database.damaged").exists():
            raise RuntimeError("the member has not noticed the corruption")

    def expect_snapshot(self) -> None:
        if self.last.state_file().name != "state-2.db":
            raise RuntimeError(f"expected exactly one snapshot, but the member has {self.last.state_file().name}")

    def verify(self) -> None:
        with self.measured():
            self.first.microctl("cluster", "verify")

    def backup(self) -> None:
        self.first.sql("UPDATE mark SET value = 'kept'")
        with self.measured():
            self.first.microctl("backup", str(self.archive))

    def pitr(self) -> None:
        """Times the download and the replay. The step `restore` then loads and checks the result."""
        self.first.sql("UPDATE mark SET value = 'too early'")
        try:
            self.restart_all("--backup-to", BUCKET, "--backup-key", "none")
            self.first.microctl("backup", "flush")
            self.first.sql("UPDATE mark SET value = 'kept'")
            time.sleep(1)
            moment = datetime.datetime.now(datetime.UTC).isoformat()
            time.sleep(1)
            self.first.sql("UPDATE mark SET value = 'too late'")
            self.first.microctl("backup", "flush")
        finally:
            self.restart_all()
        with self.measured():
            self.first.microctl("backup", "fetch", BUCKET, str(self.archive), "--at", moment, "--yes")

    def restart_all(self, *flags: str) -> None:
        for member in self.members:
            member.stop()
        for member in self.members:
            member.start(*flags)
        self.catch_up()

    def restore(self) -> None:
        if not self.archive.exists():
            self.backup()
        self.first.sql("UPDATE mark SET value = 'not restored'")
        with self.measured():
            self.first.microctl("restore", str(self.archive), "--yes")
        found = self.last.sql("SELECT value, (SELECT max(id) + 1 FROM big) FROM mark")
        if found != [["kept", self.rows]]:
            raise RuntimeError(f"the restored tables have {found}")

    def index(self) -> None:
        with self.measured():
            self.first.sql("CREATE INDEX by_key ON big (key)")

    def vacuum(self) -> None:
        """Times the member whose turn it is. It starts within a minute once 64 MiB and a quarter are unused."""
        before, deleted = [member.state_file() for member in self.members], self.rows * 26 // 100
        self.first.sql("DROP INDEX IF EXISTS by_key; CREATE TABLE filler (value)")
        for _ in range(0, (72 << 20) - deleted * ROW_BYTES, 8 << 20):
            self.first.sql("INSERT INTO filler VALUES (zeroblob(8 << 20))")
        self.in_batches("DELETE FROM big WHERE id BETWEEN ?1 AND ?2", deleted)
        self.first.sql("DROP TABLE filler")

        def is_done() -> bool:
            return before != [member.state_file() for member in self.members]

        wait_for("a vacuum", lambda: is_done() or list(self.root.glob("c?/database/state/snapshot-[0-9]*")), 150)
        with self.measured():
            wait_for("the smaller file", is_done, self.limit)


def repeat(action: Callable[[], None], seconds: float, stack: contextlib.ExitStack) -> None:
    stopped = threading.Event()
    stack.callback(stopped.set)

    def loop() -> None:
        while not stopped.wait(seconds):
            action()

    threading.Thread(target=loop, daemon=True).start()


def main(stack: contextlib.ExitStack) -> bool:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", type=Path, help="directory with microclusterd and microctl")
    parser.add_argument("--gigabytes", type=float, default=1, help="size of the database (default: 1)")
    parser.add_argument("--old", type=Path, help="directory with the previous release; adds the step upgrade")
    parser.add_argument("--only", nargs="+", choices=STEPS, default=STEPS, help="steps to run")
    parser.add_argument("--limit", type=int, default=600, help="seconds that one command may take (default: 600)")
    parser.add_argument("--logs", type=Path, help="directory in which to keep the members' logs")
    options = parser.parse_args()
    steps = [step for step in STEPS if step in options.only and (options.old or step != "upgrade")]
    root, size = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="large-"))), int(options.gigabytes * 1e9)
    if shutil.disk_usage(root).free < size * COPIES_AT_PEAK:
        parser.error(f"{root.parent} needs {options.gigabytes * COPIES_AT_PEAK:.0f} GB of free space; set TMPDIR")
    (root / "tmp").mkdir()
    environment = bucket.serve() | {"HOME": str(root), "TMPDIR": str(root / "tmp")}
    binaries = options.old if "upgrade" in steps else options.binaries
    members: list[Member] = []
    for name in "c1", "c2", "c3":
        if options.logs:
            options.logs.mkdir(exist_ok=True)
            (root / f"{name}.log").symlink_to(options.logs.resolve() / f"{name}.log")
        members.append(Member(root / name, binaries, environment, options.limit))
        stack.callback(members[-1].kill)
        members[-1].initialise(members[0])
    members[0].sql(
        "CREATE TABLE big (id INTEGER PRIMARY KEY, key, value); CREATE TABLE steady (value); "
        "CREATE TABLE mark (value); INSERT INTO mark VALUES (0)"
    )
    drill = Drill(root, members, options.binaries, size)
    repeat(drill.write, WRITE_INTERVAL_SECONDS, stack)
    repeat(drill.sample_memory, 0.2, stack)
    print(f"| step at {options.gigabytes:g} GB | time | longest write pause | peak RSS | result |\n{'|---' * 5}|")
    results = [drill.run(step) for step in ["load", *steps]]
    return all(results)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with contextlib.ExitStack() as cleanup:
        sys.exit(0 if main(cleanup) else 1)
