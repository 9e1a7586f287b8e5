#!/usr/bin/env python3
"""Checks with third-party clients that one trust file verifies all members, and that older clients keep working.

Usage: run.py growth BINARIES
       run.py upgrade BINARIES BINARIES_OF_0.2.0
       run.py own-ca BINARIES BINARIES_OF_0.2.0

growth   Three members grow to five, one moves, and all crash. The clients keep the files of the first day.
upgrade  The table of clients in doc/certificates.md: on 0.2.0, after the upgrade, and with the built-in CA.
own-ca   The same upgrade with an operator's certificate.

It needs curl, go, kubectl, node, openssl and prometheus in the PATH, and a Python with kopf. All servers are on
loopback.
"""

import contextlib
import json
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "python"))
from clients import CLUSTER_NAME, Clients
from harness import Member, form_cluster, free_port, wait_for

ADVERTISED = "api.example"


class ApiMember(Member):
    """Its API server falls back to the cluster certificate."""

    def __init__(self, state: Path, binaries: Path, *flags: str, host: str = "") -> None:
        ip = "127.0.0.1" if host else f"127.0.0.1{state.name[-1]}"
        port = free_port(ip)
        self.api = f"{host or ip}:{port}"
        super().__init__(state, binaries, flags=["--apiserver", f"{ip}:{port}", *flags], host=host)

    def read(self, name: str) -> str:
        return (self.state / name).read_text()


def growth(stack: contextlib.ExitStack, root: Path, binaries: Path) -> None:
    members = [ApiMember(root / f"c{number}", binaries) for number in (1, 2, 3)]
    members.append(ApiMember(root / "c4", binaries, host="localhost"))
    members.append(ApiMember(root / "c5", binaries, "--apiserver-advertise", f"{ADVERTISED}:443"))
    first, mover, *_ = map(stack.enter_context, members)
    moved, moved_api = (f"127.0.0.19:{free_port('127.0.0.19')}" for _ in range(2))
    first.initialise(first)
    clients = Clients(stack, root / "first-day", first.read("trust.pem"), first.microctl("kubeconfig"))
    clients.start_prometheus(metrics_token(first), [moved] + [member.address for member in members])

    for member in members[1:3]:
        member.initialise(first)
    verify_names("three members", clients, members[:3])
    for member in members[3:]:
        member.initialise(first)
    verify_names("two have joined", clients, members[3:])
    mover.address, mover.api = moved, moved_api
    mover.microctl("cluster", "readdress", moved)
    mover.microctl("servers", "set", f"apiserver={moved_api}")
    verify_names("one has moved", clients, [mover])
    crash(members)
    verify_names("all have crashed", clients, members)
    for client in (clients.curl, clients.python, clients.go):
        assert client(members[4].api, ADVERTISED) and not client(members[4].api, "other.example"), client
    print("the advertised name verifies, and no other")

    first.microctl("certificates", "renew", "cluster")
    crash([mover])
    verify_names("after a renewal", clients, [mover], expected=False)


def upgrade(stack: contextlib.ExitStack, root: Path, binaries: Path, released: Path) -> None:
    members = [stack.enter_context(ApiMember(root / f"c{number}", released)) for number in (1, 2, 3)]
    form_cluster(members)
    members[0].microctl("certificates", "ca", "disable")
    first, certificate = members[0], members[0].read("cluster.crt")
    old = Clients(stack, root / "old", certificate, first.microctl("kubeconfig"))
    old.start_prometheus(metrics_token(first), [member.address for member in members], CLUSTER_NAME)
    remote = add_remote(old, first, released)
    tokens = {name: first.microctl("tokens", "add", name) for name in ("c4", "c5")}

    def has_fingerprint(member: ApiMember) -> bool:
        return ssl.get_server_certificate((member.address.split(":")[0], member.port)) == certificate

    # All work at an address in the cluster certificate. The flags are for other addresses, without and with the CA.
    table: list[tuple[str, Callable[[ApiMember], bool], bool, bool]] = [
        ("remote, this version", lambda member: remote(binaries, member), True, True),
        ("remote, 0.2.0", lambda member: remote(released, member), True, True),
        ("Go, by the cluster's name", lambda member: old.go(member.address, CLUSTER_NAME), True, True),
        ("Prometheus, by the cluster's name", lambda member: old.prometheus(member.address, time.time()), True, True),
        ("kubectl", lambda member: old.kubectl(member.api, keeps_server_name=True), True, True),
        ("fingerprint", has_fingerprint, True, False),
        ("Python, no name check", lambda member: old.python(member.address, checks_name=False), True, False),
        ("Python", lambda member: old.python(member.address), False, False),
        ("curl", lambda member: old.curl(member.address), False, False),
        ("Node", lambda member: old.node(member.api), False, False),
        ("kopf", lambda member: old.kopf(member.api), False, False),
    ]

    def run_table(stage: str, has_ca: bool) -> None:
        print(f"{stage:40}listed address, other address")
        for name, accepts, without_ca, with_ca in table:
            results = accepts(first), accepts(members[1])
            print(f"  {name:38}{results}")
            assert results == (True, with_ca if has_ca else without_ca), name

    def join(name: str) -> None:
        members.append(stack.enter_context(ApiMember(root / name, binaries)))
        members[-1].microctl("waitready")
        members[-1].microctl("init", name, members[-1].address, "--token", tokens[name])
        print(f"{name} has joined with a token from 0.2.0")

    run_table("0.2.0", has_ca=False)
    roll(members, binaries)
    wait_for("the upgrade", lambda: first.microctl("cluster", "upgrade", "--check"))
    run_table("upgraded", has_ca=False)
    join("c4")
    new = Clients(stack, root / "new", first.read("trust.pem"), first.microctl("kubeconfig"))
    first.microctl("certificates", "ca", "enable")
    new.start_prometheus(metrics_token(first), [member.address for member in members])
    crash(members[:2])
    run_table("with the built-in CA", has_ca=True)
    verify_names("with the new files", new, members)
    # Only members with certificates from the CA remain.
    first.stop()
    join("c5")


def own_ca(stack: contextlib.ExitStack, root: Path, binaries: Path, released: Path) -> None:
    members = [stack.enter_context(ApiMember(root / f"c{number}", released)) for number in (1, 2, 3)]
    form_cluster(members)
    first = members[0]
    for name, options in [
        ("ca", "-addext keyUsage=keyCertSign"),
        ("db", "-CA ca.crt -CAkey ca.key -addext subjectAltName=DNS:db.example -addext basicConstraints=CA:FALSE"),
    ]:
        command = f"openssl req -x509 -nodes -subj /CN={name} -keyout {name}.key -out {name}.crt {options}"
        subprocess.run(command.split(), cwd=root, check=True, capture_output=True)
    files = f"--cert={root}/db.crt", f"--key={root}/db.key", f"--ca={root}/ca.crt"
    first.microctl("certificates", "set", "cluster", *files)
    clients = Clients(stack, root / "old", first.read("cluster.ca"), first.microctl("kubeconfig"))
    remote = add_remote(clients, first, released)

    def verify(stage: str) -> None:
        for member in members:
            assert clients.curl(member.address, "db.example") and clients.python(member.address, checks_name=False)
            assert clients.kubectl(member.api, keeps_server_name=True) and remote(released, member)
        print(f"{stage}: curl, Python, kubectl and a remote accept all members")

    verify("0.2.0")
    roll(members, binaries)
    wait_for("the upgrade", lambda: first.microctl("cluster", "upgrade", "--check"))
    check_ca_is_rejected(first, "inactive")
    assert first.read("trust.pem") == first.read("cluster.ca")
    verify("upgraded")


def verify_names(stage: str, clients: Clients, members: list[ApiMember], expected: bool = True) -> None:
    since = time.time()
    for member in members:
        for client in (clients.curl, clients.python, clients.go, clients.node):
            assert client(member.address) == client(member.api) == expected, (stage, member.name, client)
        assert clients.kubectl(member.api) == clients.kopf(member.api) == expected, (stage, member.name)
        assert clients.prometheus(member.address, since) == expected, (stage, member.name)
    assert "not valid for" not in members[0].microctl("status")
    print(f"{stage}: all seven clients {'accept' if expected else 'reject'}", *(member.address for member in members))


def add_remote(clients: Clients, first: Member, released: Path) -> Callable[[Path, Member], bool]:
    """Returns a check of whether a version of `microctl` accepts one member, with a remote that 0.2.0 has stored."""
    invitation = first.microctl("users", "add", "operator", "--group", "admins")
    assert clients.accepts(released / "microctl", "remote", "add", "db", invitation)
    path = clients.home / ".config/microcluster/remotes/db/remote.json"
    stored = json.loads(path.read_text())

    def accepts(binaries: Path, member: Member) -> bool:
        path.write_text(json.dumps({**stored, "addresses": [member.address]}))
        return clients.accepts(binaries / "microctl", "--remote", "db", "cluster", "list")

    return accepts


def metrics_token(member: Member) -> str:
    return member.microctl("users", "token", "prometheus", "--group", "viewers")


def check_ca_is_rejected(member: Member, reason: str) -> None:
    try:
        member.microctl("certificates", "ca", "enable")
    except RuntimeError as error:
        if reason not in str(error):
            raise
    else:
        raise AssertionError("the CA was enabled")


def roll(members: list[ApiMember], binaries: Path) -> None:
    for member in members:
        member.binaries = binaries
        member.restart()


def crash(members: list[ApiMember]) -> None:
    for member in members:
        member.kill()
        member.start()
    for member in members:
        member.catch_up()


def main() -> None:
    scenarios: dict[str, Callable[..., None]] = {"growth": growth, "upgrade": upgrade, "own-ca": own_ca}
    name, *directories = sys.argv[1:] or [""]
    if name not in scenarios or len(directories) != (1 if name == "growth" else 2):
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as root, contextlib.ExitStack() as stack:
        scenarios[name](stack, Path(root), *(Path(directory).resolve() for directory in directories))


if __name__ == "__main__":
    main()
