"""Three daemons of the probe, with the means to record what their clients see."""

import contextlib
import json
import os
import re
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from harness import DEADLINE, Member

# Values that differ between any two runs or versions.
VOLATILE = (
    (r"\d{4}-\d\d-\d\dT[\d:.]+Z|\w{3}, \d\d \w{3} \d{4} [\d:]{8} GMT", "TIME"),
    (r"(127\.0\.0\.\d+):\d+", r"\1:PORT"),
    (r"operation \d+", "operation ID"),
    (r"mcu_[\w-]+", "TOKEN"),
    (r"microcluster-client/[\d.]+", "microcluster-client/VERSION"),
    (r"[0-9a-f]{64}", "FINGERPRINT"),
)
VOLATILE_HEADERS = ("etag", "x-request-id")


class ObservedCluster:
    def __init__(self, stack: contextlib.ExitStack, root: Path, binaries: Path) -> None:
        self.root, self.binaries, self.token = root, binaries, ""
        self.observations: dict[str, str] = {}
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(root)}
        self.members = [
            stack.enter_context(Member(root / name, binaries, self.environment, program="probe"))
            for name in ("c1", "c2", "c3")
        ]

    def record(self, name: str, value: object) -> None:
        """Records each field of a dictionary separately, so that a listed difference cannot hide another."""
        if isinstance(value, dict) and value:
            for key, field in value.items():
                self.record(f"{name} {key}", field)
            return
        text = json.dumps(value, ensure_ascii=False).replace(str(self.root), "ROOT")
        for pattern, replacement in VOLATILE:
            name, text = re.sub(pattern, replacement, name), re.sub(pattern, replacement, text)
        assert name not in self.observations, f"two observations have the name {name}"
        self.observations[name] = text

    def request(self, via: str, line: str, *options: str, label: str = "") -> str:
        """Sends "METHOD PATH" to c1 with curl's options, and records the response. Returns the observation's name."""
        name, member, (method, path) = f"{via} {line} {label}".strip(), self.members[0], line.split(" ")
        if via == "forwarded":
            path += ("&" if "?" in path else "?") + "target=c2"
        if via == "socket":
            target = ["--unix-socket", str(member.state / "control.socket"), f"http://localhost{path}"]
        else:
            target = ["--insecure", "--http2" if via == "http2" else "--http1.1", f"https://{member.address}{path}"]
            # Loading the system's CA certificates would take most of the time.
            target += ["--cacert", str(member.state / "cluster.crt")]
        if via not in ("socket", "anonymous"):
            target += ["--oauth2-bearer", self.token]
        verb = ["--head"] if method == "HEAD" else ["--include", "--request", method]
        done = self.run("curl", "--silent", "--globoff", "--path-as-is", *verb, *target, *options)
        self.record(name, {"curl": done.returncode, **parse_response(done.stdout, method)})
        return name

    def raw_request(self, name: str, *parts: bytes, pause: float = 0) -> None:
        """Sends bytes that curl would not send, with a pause between the parts."""
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(DEADLINE)
            connection.connect(str(self.members[0].state / "control.socket"))
            with contextlib.suppress(ConnectionError):
                for position, part in enumerate(parts):
                    time.sleep(pause if position else 0)
                    connection.sendall(part)
            response = b""
            with contextlib.suppress(ConnectionResetError):
                while chunk := connection.recv(1 << 16):
                    response += chunk
        self.record(f"raw {name}", parse_response(response))

    def record_effects(self, name: str) -> None:
        rows = self.members[0].sql("SELECT name FROM effects ORDER BY rowid") or []
        self.record(f"{name} effects", [effect for (effect,) in rows])
        if rows:
            self.members[0].sql("DELETE FROM effects")

    def microctl(self, member: Member, name: str, *words: str, has_stable_output: bool = False) -> None:
        done = self.run(str(self.binaries / "microctl"), "--state-dir", str(member.state), *words)
        self.record(f"microctl {name} exit", done.returncode)
        if has_stable_output:
            self.record(f"microctl {name} output", done.stdout.decode())

    def run(self, *command: str, variables: dict[str, str] | None = None) -> subprocess.CompletedProcess[bytes]:
        environment = self.environment | (variables or {})
        return subprocess.run(
            command, cwd=self.root, env=environment, input=b"", capture_output=True, timeout=DEADLINE, check=False
        )


def parse_response(response: bytes, method: str = "") -> dict[str, object]:
    head, _, content = response.removeprefix(b"HTTP/1.1 100 Continue\r\n\r\n").partition(b"\r\n\r\n")
    status, *lines = head.decode(errors="replace").split("\r\n")
    headers: dict[str, str] = {}
    for line in lines:
        name, _, value = line.partition(":")
        name, value = name.lower(), value.strip()
        if name in VOLATILE_HEADERS or (name == "content-length" and (method == "HEAD" or value == str(len(content)))):
            value = "present"
        headers[name] = f"{headers[name]}, {value}" if name in headers else value
    try:
        body = json.loads(content)
    except ValueError:
        body = content.decode(errors="replace")
    return {"status": int(status.split()[1]) if status else None, "header": headers, "body": body}


def journal(member: Member, prefix: str = "") -> list[str]:
    """The calls of hooks and jobs on a member."""
    return [line for line in member.state.with_suffix(".journal").read_text().splitlines() if line.startswith(prefix)]


@contextlib.contextmanager
def fault(member: Member, hook_or_job: str, kind: str = "fail") -> Iterator[None]:
    file = member.state.with_suffix(f".{hook_or_job}")
    file.write_text(kind)
    yield
    file.unlink()
