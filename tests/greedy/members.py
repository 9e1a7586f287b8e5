"""Members whose memory and disk are limited, and HTTP requests to them."""

import contextlib
import http.client
import os
import ssl
import subprocess
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "python"))
from harness import Member, free_port

MIB = 1 << 20
MEMORY_BYTES = 512 * MIB
DISK_BYTES = 256 * MIB
TIMEOUT_SECONDS = 120


class Cgroup:
    """A memory cgroup without swap, in version 1 or 2."""

    def __init__(self, name: str, stack: contextlib.ExitStack) -> None:
        lines = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
        own = {controller: path.lstrip("/") for _, controllers, path in lines for controller in controllers.split(",")}
        self.is_v1 = "memory" in own
        if self.is_v1:
            parent = Path("/sys/fs/cgroup/memory", own["memory"])
            limits = {"memory.limit_in_bytes": MEMORY_BYTES, "memory.memsw.limit_in_bytes": MEMORY_BYTES}
        else:
            # In version 2, a cgroup with processes cannot pass a controller on to its children.
            controls = [Path("/sys/fs/cgroup", path, "cgroup.subtree_control") for path in Path(own[""], "x").parents]
            parents = [control.parent for control in controls if "memory" in control.read_text().split()]
            if not parents:
                raise SystemExit("no cgroup above this process has the memory controller in cgroup.subtree_control")
            parent, limits = parents[0], {"memory.max": MEMORY_BYTES, "memory.swap.max": 0}
        self.path = parent / f"greedy-{os.getpid()}-{name}"
        self.path.mkdir()
        stack.callback(self.path.rmdir)
        (memory_file, memory), (swap_file, swap) = limits.items()
        (self.path / memory_file).write_text(str(memory))
        if (self.path / swap_file).exists():
            (self.path / swap_file).write_text(str(swap))

    def oom_kills(self) -> int:
        words = (self.path / ("memory.oom_control" if self.is_v1 else "memory.events")).read_text().split()
        return int(words[words.index("oom_kill") + 1])


def mount_disk(path: Path, stack: contextlib.ExitStack) -> None:
    """A loop device, because the pages of a tmpfs would count against the member's cgroup."""
    image = path.with_suffix(".img")
    with image.open("wb") as file:
        file.truncate(DISK_BYTES)
    path.mkdir()
    subprocess.run(["mkfs.ext4", "-q", "-m", "0", image], check=True)
    subprocess.run(["mount", "-o", "loop", image, path], check=True)
    stack.callback(lambda: subprocess.run(["umount", path], check=False))


class LimitedMember(Member):
    def __init__(self, binaries: Path, directory: Path, name: str, stack: contextlib.ExitStack) -> None:
        self.disk, self.kubernetes_port = directory / name, free_port()
        self.peak_resident_bytes = self.peak_disk_bytes = 0
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        # The member is this script's own, on loopback.
        self.tls.check_hostname, self.tls.verify_mode = False, ssl.CERT_NONE
        mount_disk(self.disk, stack)
        self.cgroup = Cgroup(name, stack)
        # The daemon has to be in its cgroup when it starts, because its default budget follows the limit.
        enter = ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(self.cgroup.path / "cgroup.procs")]
        super().__init__(
            self.disk / name,
            binaries,
            os.environ | {"SQLITE_TMPDIR": str(self.disk)},
            TIMEOUT_SECONDS,
            program="all-routes-daemon",
            flags=["--apiserver", f"127.0.0.1:{self.kubernetes_port}", "-v"],
            host="127.0.0.1",
            wrapper=enter,
            log=directory / f"{name}.log",
        )
        stack.enter_context(self).microctl("waitready")

    def send(
        self, token: str, request: str, body: bytes | None = None, headers: dict[str, str] | None = None
    ) -> http.client.HTTPSConnection:
        """Sends a request such as `GET /livez` on a new connection. Paths below /api go to the Kubernetes API."""
        method, path = request.split(" ")
        port = self.kubernetes_port if path.startswith("/api") else self.port
        connection = http.client.HTTPSConnection("127.0.0.1", port, context=self.tls, timeout=TIMEOUT_SECONDS)
        try:
            connection.request(method, path, body, {"Authorization": f"Bearer {token}", **(headers or {})})
        except OSError:
            connection.close()
            raise
        return connection

    def measure(self) -> None:
        """Notes the peaks so far. A process that has exited has no VmHWM."""
        for line in Path(f"/proc/{self.process.pid}/status").read_text().splitlines():
            if line.startswith("VmHWM:"):
                self.peak_resident_bytes = int(line.split()[1]) << 10
        disk = os.statvfs(self.disk)
        self.peak_disk_bytes = max(self.peak_disk_bytes, (disk.f_blocks - disk.f_bfree) * disk.f_frsize)
