#!/usr/bin/env python3
"""Checks the built-in CA's names and its full mode against Java and the previous release.

Usage: names.py BINARIES BINARIES_OF_0.2.0

An upgrade must change no certificate, also if the cluster key has been converted to another form. In the full mode, a
trust store from keytool and a remote of 0.2.0 must accept every member. It needs java, keytool and openssl in the
PATH. All servers are on loopback.
"""

import contextlib
import os
import ssl
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "python"))
from harness import Member, wait_for


def upgrade(stack: contextlib.ExitStack, root: Path, binaries: Path, released: Path, converts_key: bool) -> None:
    members = [stack.enter_context(Member(root / f"c{number}", released)) for number in (1, 2)]
    first, second = members
    for member in members:
        member.initialise(first)
    first.microctl("certificates", "ca", "enable")
    run(root, "openssl", "ec", "-in", first.state / "cluster.key", "-out", "converted.key")
    install = "certificates", "set", "cluster", f"--cert={first.state}/cluster.crt", f"--key={root}/converted.key"
    if converts_key:
        first.microctl(*install)
        for member in members:
            member.restart()
    before = [certificates(member) for member in members]

    second.binaries = binaries
    second.restart()
    second.microctl("certificates", "ca", "enable")
    first.binaries = binaries
    first.restart()
    wait_for("the upgrade", lambda: first.microctl("cluster", "upgrade", "--check"))
    first.microctl(*install)
    assert [certificates(member) for member in members] == before
    print(f"converted key {converts_key}: the upgrade has changed no certificate")

    first.microctl("certificates", "ca", "--ca-mode", "full", "--add-names", "lb.example")
    assert first.microctl("certificates", "trust", "--ca") in before[0][1]
    check_full_mode(root, members, released)


def bootstrap(stack: contextlib.ExitStack, root: Path, binaries: Path, released: Path) -> None:
    members = [stack.enter_context(Member(root / f"c{number}", binaries)) for number in (1, 2)]
    members[0].initialise(members[0], "--built-in-ca")
    members[1].initialise(members[0])
    check_full_mode(root, members, released)


def check_full_mode(root: Path, members: list[Member], released: Path) -> None:
    trust = members[0].state / "trust.pem"
    run(root, "keytool", "-importcert", "-noprompt", "-file", trust, "-keystore", "trust.p12", "-storepass", "changeit")
    store = "-Djavax.net.ssl.trustStore=trust.p12", "-Djavax.net.ssl.trustStorePassword=changeit"
    urls = [f"https://{member.address}/core/1.0" for member in members]
    run(root, "java", *store, Path(__file__).resolve().with_name("Connect.java"), *urls)
    invitation = members[0].microctl("users", "add", "operator", "--group", "admins")
    run(root, released / "microctl", "remote", "add", "db", invitation)
    run(root, released / "microctl", "--remote", "db", "cluster", "list")
    print("full mode: Java and a remote of 0.2.0 accept the members")


def certificates(member: Member) -> tuple[str, str]:
    """The certificate that a member presents at its address, and its trust file."""
    presented = ssl.get_server_certificate((member.address.split(":")[0], member.port))
    return presented, member.microctl("certificates", "trust")


def run(home: Path, *command: str | Path) -> None:
    # Without the caller's proxies and remotes.
    environment = {"PATH": os.environ["PATH"], "HOME": str(home)}
    done = subprocess.run(command, cwd=home, env=environment, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    binaries, released = (Path(directory).resolve() for directory in sys.argv[1:])
    for converts_key in (False, True):
        with tempfile.TemporaryDirectory() as root, contextlib.ExitStack() as stack:
            upgrade(stack, Path(root), binaries, released, converts_key)
    with tempfile.TemporaryDirectory() as root, contextlib.ExitStack() as stack:
        bootstrap(stack, Path(root), binaries, released)


if __name__ == "__main__":
    main()
