"""Debian containers with systemd as their first process, on a private network.

Everything runs in new mount, network and PID namespaces, so no mount, link or process outlives the caller.
systemd-nspawn gives the containers a read-only /sys and /proc/sys, and no capability to set the clock.
"""

import contextlib
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

PACKAGES = "systemd,systemd-sysv,sudo,procps,ca-certificates,haproxy,iproute2"
# The address of this script on the private network.
GATEWAY = "10.0.0.100"
# The limit of every command and wait. It is generous, because debug binaries on a busy machine are slow.
DEADLINE_SECONDS = 180
PATH = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin"}
# Stands in for a device: a mount waits for it, and fails if it is not attached by then.
DEVICE_UNIT = """[Unit]
DefaultDependencies=no
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/bin/sh -c 'sleep 3; test ! -e /etc/detached-%i'
"""
MOUNT_UNIT = """[Unit]
DefaultDependencies=no
Requires=device@{name}.service
After=device@{name}.service
Conflicts=umount.target
Before=umount.target
[Mount]
What=/disks/{name}
Where=/{name}
Options=bind
[Install]
WantedBy=multi-user.target
"""


class Failure(Exception):
    """A command has failed, or an expectation does not hold."""


def run(*words: str | Path, stdin: str = "") -> str:
    """The standard output of a command that has to succeed."""
    done = subprocess.run(
        words, input=stdin, capture_output=True, text=True, timeout=DEADLINE_SECONDS, env=PATH, check=False
    )
    if done.returncode:
        raise Failure(f"`{' '.join(map(str, words))}` exited with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout.strip()


def eventually[T](what: str, attempt: Callable[[], T]) -> T:
    """Repeats `attempt` until it raises no `Failure`."""
    deadline = time.monotonic() + DEADLINE_SECONDS
    while True:
        try:
            return attempt()
        except Failure as failure:
            if time.monotonic() > deadline:
                raise Failure(f"timed out until {what}: {failure}") from None
        time.sleep(1)


def build_image(image: Path) -> None:
    """Installs Debian into a directory, unless an earlier run has done so."""
    installed = image / "rehearsal-packages"
    if not image.exists():
        partial = image.with_name(f"{image.name}.partial")
        subprocess.run(["rm", "-rf", "--one-file-system", partial], check=True)
        debootstrap = ["debootstrap", "--variant=minbase", f"--include={PACKAGES}", "bookworm", str(partial)]
        subprocess.run(["unshare", "--mount", "nice", *debootstrap], check=True, stdout=subprocess.DEVNULL)
        (partial / installed.name).write_text(PACKAGES)
        partial.rename(image)
    if not installed.exists() or installed.read_text() != PACKAGES:
        sys.exit(f"{image} lacks the current packages: pass another --image, or remove it if an earlier run made it")


def isolated() -> tuple[Path, Path]:
    """Runs this script again in new namespaces, and exits with it. There, returns a scratch directory and a cgroup."""
    if "REHEARSAL_SCRATCH" not in os.environ:
        hierarchy = Path(run("findmnt", "--types=cgroup2", "--first-only", "--noheadings", "--output=TARGET"))
        own = next(line[4:] for line in Path("/proc/self/cgroup").read_text().splitlines() if line.startswith("0::"))
        cgroup = Path(tempfile.mkdtemp(prefix="rehearsal-", dir=hierarchy / own))
        unshare = ["unshare", "--mount", "--net", "--pid", "--kill-child", "--mount-proc"]
        try:
            with tempfile.TemporaryDirectory() as scratch:
                variables = {"REHEARSAL_SCRATCH": scratch, "REHEARSAL_CGROUP": str(cgroup), "HIERARCHY": str(hierarchy)}
                sys.exit(subprocess.call([*unshare, sys.executable, *sys.argv], env=os.environ | variables))
        finally:
            eventually("the cgroups are empty", lambda: run("find", cgroup, "-depth", "-type", "d", "-delete"))
    directory = Path(os.environ["REHEARSAL_SCRATCH"])
    run("mount", "-t", "tmpfs", "-o", "size=8g,mode=755", "scratch", directory)
    # Hides the machine's own systemd.
    run("mount", "-t", "tmpfs", "-o", "mode=755", "run", "/run")
    # The containers get only the unified hierarchy, also on a machine with a hybrid one.
    run("mount", "--bind", os.environ["HIERARCHY"], "/sys/fs/cgroup")
    links = f"link set lo up\nlink add lan type bridge\naddress add {GATEWAY}/24 dev lan\nlink set lan up\n"
    run("ip", "-batch", "-", stdin=links)
    return directory, "/sys/fs/cgroup" / Path(os.environ["REHEARSAL_CGROUP"]).relative_to(os.environ["HIERARCHY"])


class Machine:
    """A container with the disks /data and /backup. Its files persist across boots."""

    def __init__(self, number: int, image: Path, scratch: Path, cgroup: Path) -> None:
        self.name, self.address = f"c{number}", f"10.0.0.{number}"
        self.dir, self.cgroup, self.shared = scratch / self.name, cgroup, scratch / "shared"
        self.root = self.dir / "root"
        self.boots = 0
        self.nspawn: subprocess.Popen[bytes] | None = None
        for part in ("root", "upper", "work", "disks/data", "disks/backup"):
            (self.dir / part).mkdir(parents=True)
        layers = f"lowerdir={image},upperdir={self.dir}/upper,workdir={self.dir}/work"
        run("mount", "-t", "overlay", "-o", layers, "overlay", self.root)
        self.write("/etc/machine-id", f"{number:032x}\n")
        self.write("/etc/hostname", f"{self.name}\n")
        self.write("/etc/hosts", f"127.0.0.1 localhost {self.name}\n")
        self.write("/etc/systemd/system/device@.service", DEVICE_UNIT)
        for disk in ("data", "backup"):
            run("mount", "-t", "tmpfs", "-o", "size=4g,mode=755", disk, self.dir / "disks" / disk)
            self.write(f"/etc/systemd/system/{disk}.mount", MOUNT_UNIT.format(name=disk))
        run("systemctl", f"--root={self.root}", "enable", "data.mount", "backup.mount")
        run("systemctl", f"--root={self.root}", "mask", "haproxy.service", "timers.target", "console-getty.service")
        run("ip", "netns", "add", self.name)
        run("ip", "link", "add", self.name, "up", "master", "lan", "type", "veth", "peer", "eth0", "netns", self.name)
        links = f"link set lo up\naddress add {self.address}/24 dev eth0\nlink set eth0 up\n"
        run("ip", "-netns", self.name, "-batch", "-", stdin=links)

    def write(self, path: str, text: str, mode: str = "w") -> None:
        file = self.root / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        with file.open(mode) as opened:
            opened.write(text)

    def power_on(self) -> None:
        self.boots += 1
        cgroup = self.cgroup / f"{self.name}-{self.boots}"
        cgroup.mkdir()
        words = ["sh", "-c", 'echo 0 > "$0/cgroup.procs" && exec "$@"', str(cgroup), "systemd-nspawn", "--boot"]
        words += ["--register=no", "--keep-unit", "--link-journal=no", "--resolv-conf=off", "--timezone=off"]
        words += [f"--directory={self.root}", f"--machine={self.name}", "--console=read-only"]
        words += [f"--network-namespace-path=/run/netns/{self.name}"]
        words += [f"--bind={self.dir}/disks:/disks", f"--bind-ro={self.shared}:/shared"]
        with (self.dir / "console").open("ab") as console:
            env = PATH | {"SYSTEMD_NSPAWN_UNIFIED_HIERARCHY": "1"}
            self.nspawn = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=console, stderr=console, env=env)

    def wait_for_systemd(self) -> None:
        eventually(f"{self.name} boots", lambda: self.sh("systemctl is-active basic.target"))

    def power_off(self) -> None:
        """Shuts the machine down in order."""
        if self.nspawn:
            self.nspawn.terminate()
            self.nspawn.wait(DEADLINE_SECONDS)
            self.nspawn = None

    def command(self, script: str) -> list[str]:
        """The words that run a shell script as root in the container."""
        if not self.nspawn or self.nspawn.poll() is not None:
            raise RuntimeError(f"{self.name} is not running:\n{(self.dir / 'console').read_text()[-2000:]}")
        init = run("pgrep", "--parent", str(self.nspawn.pid), "--exact", "systemd")
        limited = ["setpriv", "--bounding-set=-sys_time,-sys_module,-sys_rawio"]
        return ["nsenter", "--target", init, "--all", *limited, "sh", "-ec", script]

    def sh(self, script: str) -> str:
        return run(*self.command(script))

    def journal(self) -> str:
        """The end of the journal, to explain a failure."""
        with contextlib.suppress(Failure, RuntimeError):
            return self.sh("journalctl --no-pager --lines 30 --unit microclusterd --unit booking")
        return ""
