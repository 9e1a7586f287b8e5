"""The harness of the Python tests: starts real daemons, and drives them with `microctl` and SQL."""

import contextlib
import http.client
import json
import socket
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Self

DEADLINE = 120
FAILURES = (RuntimeError, OSError, http.client.HTTPException, subprocess.TimeoutExpired)


def wait_for(what: str, condition: Callable[[], object], seconds: float = DEADLINE) -> None:
    deadline, reason = time.monotonic() + seconds, ""
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except FAILURES as error:
            reason = f": {error}"
        time.sleep(0.1)
    raise RuntimeError(f"timed out waiting for {what}{reason}")


def free_port(host: str = "127.0.0.1") -> int:
    """Reserves a port until this process ends. A server with SO_REUSEADDR can still listen on it."""
    reservation = socket.socket()
    reservation.bind((host, 0))
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    port = int(reservation.getsockname()[1])
    reservation.detach()
    return port


def spawn(stack: contextlib.ExitStack, command: Sequence[str | Path], **options: Any) -> subprocess.Popen[Any]:
    """Starts a process that is killed when the stack closes."""
    process = stack.enter_context(subprocess.Popen(command, **options))
    stack.callback(process.kill)
    return process


class Member:
    """A running daemon, named after its state directory. Leaving a `with` block kills it.

    The name ends in a digit, which selects a loopback address unless `host` is given. `limit` is the timeout of each
    command in seconds, and `flags` apply to every start.
    """

    def __init__(
        self,
        state: Path,
        binaries: Path,
        environment: dict[str, str] | None = None,
        limit: int = DEADLINE,
        *,
        program: str = "microclusterd",
        flags: Sequence[str] = ("--verbose",),
        host: str = "",
        wrapper: Sequence[str] = (),
        log: Path | None = None,
    ) -> None:
        self.name, self.state, self.files = state.name, state, state / "database/state"
        self.binaries, self.environment, self.limit = binaries, environment, limit
        self.program, self.flags, self.log = program, flags, log or state.with_suffix(".log")
        host = host or f"127.0.0.1{self.name[-1]}"
        self.port = free_port(host)
        self.address = f"{host}:{self.port}"
        self.start(wrapper=wrapper)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def start(self, *flags: str, wrapper: Sequence[str] = ()) -> None:
        command = [*wrapper, str(self.binaries / self.program), "--state-dir", str(self.state), *self.flags, *flags]
        with self.log.open("a") as log:
            self.process = subprocess.Popen(command, env=self.environment, stdout=log, stderr=log)

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait(self.limit)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def restart(self, *flags: str) -> None:
        self.stop()
        self.start(*flags)
        self.catch_up()

    def catch_up(self) -> None:
        wait_for(self.name, lambda: self.process.poll() is not None or self.sql("SELECT 1"), self.limit)
        if self.process.poll() is not None:
            raise RuntimeError(f"{self.name} has exited")

    def initialise(self, through: Member, *flags: str) -> None:
        self.microctl("waitready")
        how = ["--bootstrap"] if through is self else ["--token", through.microctl("tokens", "add", self.name)]
        self.microctl("init", self.name, self.address, *how, *flags)

    def microctl(self, *words: str) -> str:
        command = [str(self.binaries / "microctl"), "--state-dir", str(self.state), *words]
        done = subprocess.run(
            command, env=self.environment, input="", capture_output=True, text=True, timeout=self.limit, check=False
        )
        if done.returncode:
            raise RuntimeError(f"microctl {words[0]} on {self.name}: {done.stdout} {done.stderr}")
        return done.stdout.strip()

    def request(self, method: str, path: str, body: str | None = None, timeout: float | None = None) -> bytes:
        """The body of a response from the control socket."""
        with contextlib.closing(http.client.HTTPConnection("localhost")) as connection:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.settimeout(timeout or self.limit)
            connection.sock.connect(str(self.state / "control.socket"))
            connection.request(method, path, body)
            return connection.getresponse().read()

    def sql(self, query: str, *parameters: object) -> Any:
        """The rows of the last statement."""
        body = json.dumps({"query": query, "parameters": parameters})
        response = json.loads(self.request("POST", f"/core/internal/sql?timeout_ms={self.limit * 1000}", body))
        if response["error"]:
            raise RuntimeError(f"{self.name}: {response['error']}")
        return response["metadata"]["Results"][-1]["rows"]

    def state_file(self) -> Path:
        return self.files / (self.files / "current").read_text().split()[0]

    def take_peak_mib(self) -> int:
        """The highest RSS since the last call; 0 for a stopped member."""
        with contextlib.suppress(OSError, IndexError):
            process = Path(f"/proc/{self.process.pid}")
            peak = int((process / "status").read_text().split("VmHWM:")[1].split()[0]) >> 10
            (process / "clear_refs").write_text("5")
            return peak
        return 0


def form_cluster(members: Sequence[Member]) -> None:
    """Bootstraps the first of three members, joins the others, and waits until all vote."""
    for member in members:
        member.initialise(members[0])
    wait_for("three voters", lambda: members[0].microctl("cluster", "list", "-f", "csv").count(",voter,") == 3)
