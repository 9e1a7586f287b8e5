"""Three members under callgrind, on one CPU, and on a clock that only the caller advances.

No heartbeat, election or deadline then depends on the machine's load.
"""

import contextlib
import json
import mmap
import os
import re
import socket
import ssl
import struct
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from run import Member, wait_for

# The fields of `shared` in cost_clock.c.
ELAPSED, ACTIVITY = 0, 3


def request(line: str, body: object = None, token: str = "") -> bytes:
    data = "" if body is None else json.dumps(body)
    headers = ["host: localhost", "content-type: application/json", f"content-length: {len(data)}"]
    headers += [f"authorization: Bearer {token}"] if token else []
    return "\r\n".join([f"{line} HTTP/1.1", *headers, "", data]).encode()


def connect(member: Member, over_tls: bool = False) -> socket.socket:
    client: socket.socket
    if over_tls:
        host, port = member.address.split(":")
        context = ssl.create_default_context(cafile=member.state / "trust.pem")
        # The default depends on the machine's OpenSSL, and the key exchange is most of a handshake's cost.
        context.set_ecdh_curve("X25519")
        client = context.wrap_socket(socket.create_connection((host, int(port)), member.limit), server_hostname=host)
    else:
        client = socket.socket(socket.AF_UNIX)
        client.connect(str(member.state / "control.socket"))
    client.setblocking(False)
    return client


def is_busy(member: Member) -> bool:
    try:
        threads = Path(f"/proc/{member.process.pid}/task").glob("*/stat")
        return any(thread.read_text().rpartition(") ")[2][0] in "RD" for thread in threads)
    except (OSError, IndexError):
        # A thread has just exited.
        return True


class CountedCluster:
    def __init__(self, root: Path, members: list[Member], seconds: int) -> None:
        """Forms the cluster on the real clock. `start_counting` restarts it."""
        self.root, self.members, self.dumps, self.deadline = root, members, 0, time.monotonic() + seconds
        self.leader, *self.followers = members
        for member in members:
            member.initialise(self.leader)
        wait_for("three voters", lambda: self.leader.microctl("cluster", "list", "-f", "csv").count(",voter,") == 3, 60)

    def start_counting(self) -> None:
        for member in self.members:
            member.kill()
        library, clock = self.root / "clock.so", self.root / "clock"
        source = Path(__file__).with_name("cost_clock.c")
        subprocess.run(["cc", "-O2", "-shared", "-fPIC", source, "-o", library], check=True)
        # A day ahead, so that the kernel does not end waits for an absolute time.
        clock.write_bytes(struct.pack("4q", 0, time.monotonic_ns() + 86400 * 10**9, time.time_ns(), 0))
        with clock.open("r+b") as file:
            self.clock = memoryview(mmap.mmap(file.fileno(), 0)).cast("q")
        for member in self.members:
            member.environment = {**member.environment, "CLOCK_FILE": str(clock)}
            member.start(wrapper=[
                "taskset", "--cpu-list", str(max(os.sched_getaffinity(0))), "chrt", "--batch", "0",
                "env", f"LD_PRELOAD={library}", "valgrind", "--tool=callgrind", "--instr-atstart=no", "--dump-line=no",
                "--separate-threads=yes", f"--callgrind-out-file={member.state}.out", f"--vgdb-prefix={self.root}/vgdb",
            ])
        while not self.find_leader():
            self.pass_time(50_000)
        # Lets the tasks that follow a start finish.
        for _ in range(25):
            self.pass_time(100_000)
        self.callgrind("instrumentation", "on")

    def find_leader(self) -> bool:
        try:
            metrics = {member: self.call(member, request("GET /core/1.0/metrics")) for member in self.members}
        except (ConnectionError, FileNotFoundError):
            return False
        leaders = [member for member, text in metrics.items() if b"\nmicrocluster_raft_is_leader 1" in text]
        if len(leaders) != 1 or not all(b"\nmicrocluster_raft_has_quorum 1" in text for text in metrics.values()):
            return False
        self.leader, self.followers = leaders[0], [member for member in self.members if member not in leaders]
        return True

    @contextlib.contextmanager
    def counting(self) -> Iterator[None]:
        self.callgrind("zero")
        yield
        self.callgrind("dump")
        self.dumps += 1

    def profiles(self, member: Member) -> list[Path]:
        """Callgrind's files of the last `counting`, one per thread."""
        return list(self.root.glob(f"{member.name}.out.{self.dumps}-*"))

    def call(self, member: Member, message: bytes) -> bytes:
        with connect(member) as client:
            client.sendall(message)
            return self.receive(client, 5000)

    def receive(self, client: socket.socket, step_us: int) -> bytes:
        """Reads a response. Whenever all members are idle without having sent it, the clock advances by a step."""
        data, has_settled = b"", False
        while True:
            try:
                part = client.recv(1 << 20)
            except (BlockingIOError, ssl.SSLWantReadError):
                if has_settled:
                    self.advance(step_us)
                    self.sleep(0.005)
                self.settle()
                has_settled = True
                continue
            if not part:
                raise ConnectionResetError("the member has closed the connection")
            data, has_settled = data + part, False
            head, end, body = data.partition(b"\r\n\r\n")
            if end and (length := re.search(rb"(?i)content-length: (\d+)", head)) and len(body) >= int(length[1]):
                return data

    def advance(self, microseconds: int) -> None:
        self.clock[ELAPSED] += microseconds * 1000

    def pass_time(self, microseconds: int) -> None:
        """Advances the clock, and waits until the members have handled their timers."""
        self.advance(microseconds)
        self.sleep(0.03)
        self.settle()

    def settle(self) -> None:
        """Waits until all members are idle."""
        idle = 0
        while idle < 2:
            before = self.clock[ACTIVITY]
            idle = 0 if any(map(is_busy, self.members)) or self.clock[ACTIVITY] != before else idle + 1
            self.sleep(0 if idle else 0.002)

    def sleep(self, seconds: float) -> None:
        if time.monotonic() > self.deadline:
            raise RuntimeError("out of time; raise --timeout")
        if any(member.process.poll() is not None for member in self.members):
            raise RuntimeError("a member has exited; --keep saves its log")
        time.sleep(seconds)

    def callgrind(self, *command: str) -> None:
        for member in (self.leader, self.followers[0]):
            vgdb = ["vgdb", f"--vgdb-prefix={self.root}/vgdb", f"--pid={member.process.pid}"]
            subprocess.run([*vgdb, *command], check=True, capture_output=True, timeout=60)
