"""Builds the static programs of a target, and tries them."""

import os
import platform
import shutil
import socket
import subprocess
import tempfile
from pathlib import Path
from typing import NamedTuple

from .files import ROOT, output

PROGRAMS = ("microclusterd", "microctl")
# How long a command may take, also in an emulator on a busy machine.
TIMEOUT_SECONDS = 300


class Target(NamedTuple):
    """A kind of machine: its name for Debian and OCI, and that for compilers."""

    arch: str
    machine: str

    @property
    def triple(self):
        return f"{self.machine}-unknown-linux-musl"

    @property
    def c_compiler(self):
        return f"{self.machine}-linux-musl-gcc"

    @property
    def emulator(self):
        """The words before a program of this target, to run it here."""
        return [] if platform.machine() == self.machine else [f"qemu-{self.machine}-static"]

    def missing_tools(self):
        """The commands that install what this machine lacks."""
        if not Path(output("rustc", "--print", "target-libdir", "--target", self.triple).strip()).exists():
            yield f"rustup target add {self.triple}"
        gcc = f"{self.machine}-linux-gnu-gcc"
        if not shutil.which(gcc):
            yield f"apt install gcc-{self.machine.replace('_', '-')}-linux-gnu"
        if not shutil.which(self.c_compiler):
            yield f"dpkg --add-architecture {self.arch} && apt update && apt install musl-dev:{self.arch}"
        if not all(map(shutil.which, self.emulator)):
            yield "apt install qemu-user-static"


TARGETS = {target.arch: target for target in (Target("amd64", "x86_64"), Target("arm64", "aarch64"))}


def build(target, profile, target_dir):
    """Returns the path of each program."""
    variable = target.triple.replace("-", "_")
    cargo_home = os.environ.get("CARGO_HOME", Path.home() / ".cargo")
    environment = os.environ | {
        f"CC_{variable}": target.c_compiler,
        # Rust's own linker and C library serve both targets.
        f"CARGO_TARGET_{variable.upper()}_LINKER": "rust-lld",
        # The messages of panics name files, which should not tell of the machine that built them.
        "CARGO_ENCODED_RUSTFLAGS": f"-Cstrip=symbols\x1f--remap-path-prefix={cargo_home}=cargo",
    }
    command = ["cargo", "build", "--locked", "-p", "microclusterd", "--profile", profile, "--target", target.triple]
    subprocess.run([*command, "--features", "mimalloc"], check=True, env=environment, cwd=ROOT)
    folder = target_dir / target.triple / ("debug" if profile == "dev" else profile)
    return {program: folder / program for program in PROGRAMS}


def try_out(target, built):
    """Begins a cluster of one with the programs, and writes a row."""
    with tempfile.TemporaryDirectory() as state_dir:

        def microctl(*arguments):
            command = [*target.emulator, built["microctl"], "--state-dir", state_dir, *arguments]
            subprocess.run(command, check=True, stdout=subprocess.DEVNULL, timeout=TIMEOUT_SECONDS)

        daemon = subprocess.Popen([*target.emulator, built["microclusterd"], "--state-dir", state_dir])
        try:
            microctl("waitready", "--timeout", f"{TIMEOUT_SECONDS}s")
            microctl("init", "c1", free_address(), "--bootstrap")
            microctl("sql", "CREATE TABLE t (a); INSERT INTO t VALUES (1)")
        finally:
            daemon.kill()
            daemon.wait()


def help_texts(target: Target, built: dict[str, Path]) -> dict[str, bytes]:
    """The manual pages and the shell completions, as the programs print them."""

    def printed(program: str, *arguments: str) -> bytes:
        command = [*target.emulator, str(built[program]), *arguments]
        # The help shows the values of the daemon's variables.
        return subprocess.check_output(command, env={"PATH": os.environ["PATH"]}, timeout=TIMEOUT_SECONDS)

    lines = printed("microclusterd", "--help").replace(b"\\", b"\\e").replace(b"-", b"\\-").splitlines()
    daemon = [b".TH MICROCLUSTERD 8", b".SH NAME", b"microclusterd \\- the microcluster daemon", b".SH DESCRIPTION"]
    daemon += [b".nf", *(b"\\&" + line for line in lines), b".fi", b".SH SEE ALSO", b".BR microctl (1)", b""]
    texts = {shell: printed("microctl", "completions", shell) for shell in ("bash", "zsh", "fish")}
    return texts | {"man": printed("microctl", "man"), "daemon": b"\n".join(daemon)}


def free_address():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return "{}:{}".format(*listener.getsockname())
