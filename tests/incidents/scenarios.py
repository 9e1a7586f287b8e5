"""Causes each incident and each kind of planned work in the table of README.md."""

import contextlib
import shutil
import signal
import sqlite3
import subprocess
from collections.abc import Callable

import bucket
from harness import Member, free_port, wait_for
from monitored_cluster import Cluster, Setting
from relay import Network

Scenario = Callable[[Cluster], None]
SCENARIOS: dict[str, Scenario] = {}


def row(title: str) -> Callable[[Scenario], Scenario]:
    return lambda scenario: SCENARIOS.setdefault(title, scenario)


@row("a voter is down")
def voter_down(cluster: Cluster) -> None:
    outage(cluster, cluster.form()[:1])


@row("a voter is down, and a stand-by replaces it")
def voter_replaced(cluster: Cluster) -> None:
    outage(cluster, cluster.form(domains=[0] * 4)[1:2])


@row("one of three failure domains is down")
def domain_down(cluster: Cluster) -> None:
    outage(cluster, cluster.form(domains=[1, 2, 3, 1])[2:3])


@row("two voters are down")
def majority_down(cluster: Cluster) -> None:
    outage(cluster, cluster.form()[1:])


@row("all members crash")
def all_down(cluster: Cluster) -> None:
    outage(cluster, cluster.form())


@row("a voter is removed, and not replaced")
def voter_removed(cluster: Cluster) -> None:
    cluster.form()[0].microctl("cluster", "remove", cluster.members.pop().name, "--force")
    cluster.persist()


@row("a member crashes and restarts between two scrapes")
def brief_crash(cluster: Cluster) -> None:
    member = cluster.form()[2]
    member.kill()
    member.start()
    member.catch_up()
    cluster.recover()


@row("the network cuts a voter off")
def partition(cluster: Cluster) -> None:
    cluster.network = Network()
    cluster.network.isolated = {form_with_bucket(cluster)[2]}
    cluster.persist()
    cluster.network.isolated = set()
    cluster.recover()


@row("the network fails between two scrapes")
def brief_partition(cluster: Cluster) -> None:
    cluster.network = Network()
    cluster.network.isolated = set(cluster.form())
    cluster.pass_time(12)
    cluster.network.isolated = set()
    cluster.wait_until_healthy()
    cluster.recover()


@row("five leaders in a row freeze between two scrapes")
def elections(cluster: Cluster) -> None:
    members = {member.name: member for member in cluster.form()}
    for _ in range(5):
        leader = members[members["c1"].microctl("cluster", "leader")]
        leader.process.send_signal(signal.SIGSTOP)
        next(member for member in cluster.members if member is not leader).catch_up()
        leader.process.send_signal(signal.SIGCONT)
        cluster.wait_until_healthy()
    cluster.recover()


@row("a disk is nearly full")
def nearly_full_disk(cluster: Cluster) -> None:
    cluster.set_free_bytes(cluster.form()[2], 500_000_000)
    cluster.persist()


@row("a voter's disk is full")
def full_disk(cluster: Cluster) -> None:
    member = cluster.form()[2]
    cluster.set_free_bytes(member, 1000)
    cluster.persist()
    cluster.set_free_bytes(member)
    cluster.recover()


@row("two voters' disks are full")
def full_disks(cluster: Cluster) -> None:
    for member in cluster.form()[1:]:
        cluster.set_free_bytes(member, 1000)
    cluster.persist()


@row("a disk is full between two scrapes")
def briefly_full_disk(cluster: Cluster) -> None:
    member = cluster.form()[2]
    cluster.set_free_bytes(member, 1000)
    cluster.pass_time(8)
    cluster.set_free_bytes(member)
    cluster.wait_until_healthy()
    cluster.recover()


@row("a voter's disk hangs")
def hung_disk(cluster: Cluster) -> None:
    fault(cluster, Setting.DISK_HUNG, 1)


@row("a disk hangs between two scrapes")
def briefly_hung_disk(cluster: Cluster) -> None:
    brief_fault(cluster, Setting.DISK_HUNG)


@row("a voter cannot write its database file")
def blocked_apply(cluster: Cluster) -> None:
    fault(cluster, Setting.WAL_BYTES_MAX, 1)


@row("writes to a database file fail between two scrapes")
def briefly_blocked_apply(cluster: Cluster) -> None:
    brief_fault(cluster, Setting.WAL_BYTES_MAX)


@row("a member loses its Raft log")
def lost_log(cluster: Cluster) -> None:
    member = cluster.form()[2]
    member.stop()
    shutil.rmtree(member.state / "database/log")
    member.start()
    member.catch_up()
    cluster.set_free_bytes(member)
    cluster.recover()


@row("all replicas differ")
def replicas_differ(cluster: Cluster) -> None:
    for member in cluster.form()[1:]:
        member.stop()
        with contextlib.closing(sqlite3.connect(member.state_file(), isolation_level=None)) as database:
            database.execute("UPDATE t SET a = ?", [member.name])
        for checksums in member.files.glob("snapshot-sums-*"):
            checksums.unlink()
        member.start()
        member.microctl("cluster", "upgrade", "--wait", "100s", "--require-quorum")
    with contextlib.suppress(RuntimeError):
        cluster.members[0].microctl("cluster", "verify")
    cluster.persist()


@row("a clock is wrong")
def wrong_clock(cluster: Cluster) -> None:
    fault(cluster, Setting.CLOCK_AHEAD, 120)


@row("an application's check fails")
def failing_check(cluster: Cluster) -> None:
    cluster.program = "steppable-daemon"
    (cluster.form("--check")[2].state / "failing").touch()
    cluster.persist()


@row("an application's check fails every other minute")
def flapping_check(cluster: Cluster) -> None:
    cluster.program = "steppable-daemon"
    file = cluster.form("--check")[2].state / "failing"
    for change in [file.touch, file.unlink] * 4:
        change()
        cluster.scrape()
        cluster.recording.hold(1)
    cluster.recover()


@row("S3 rejects all requests")
def failing_bucket(cluster: Cluster) -> None:
    form_with_bucket(cluster)
    bucket.FAILING_PREFIXES.add(cluster.root.name)
    cluster.scrape(25)
    cluster.persist(40)


@row("scheduled backups cannot be written")
def failing_backups(cluster: Cluster) -> None:
    folder = cluster.root / "backups"
    cluster.form("--backup-dir", str(folder), "--backup-every", "10s")
    wait_for("a backup", lambda: folder.rename(cluster.root / "unmounted"))
    folder.touch()
    cluster.persist(40)


@row("an OIDC issuer is unreachable")
def failing_issuer(cluster: Cluster) -> None:
    file = cluster.root / "issuers.yaml"
    file.write_text(f"[{{name: corp, url: 'http://127.0.0.1:{free_port()}', audience: db, require: {{}}}}]")
    cluster.add("--issuers", str(file))
    cluster.persist()


@row("a user's token expires")
def expired_token(cluster: Cluster) -> None:
    cluster.form()[0].microctl("users", "token", "ci", "-g", "viewers", "-e", "365d")
    cluster.advance_clocks(days=364)
    cluster.persist(70)


@row("a certificate expires")
def expiring_certificate(cluster: Cluster) -> None:
    certificate, key = str(cluster.root / "own.crt"), str(cluster.root / "own.key")
    member = cluster.form()[2]
    request = "req -x509 -newkey rsa:2048 -nodes -days 10 -subj /CN=c3 -addext subjectAltName=DNS:c3"
    command = ["openssl", *request.split(), "-out", certificate, "-keyout", key]
    subprocess.run(command, capture_output=True, check=True)
    member.microctl("certificates", "set", "server", "--cert", certificate, "--key", key)
    cluster.advance_clocks(days=9)
    cluster.persist(70)


@row("an upgrade stays unfinished for more than an hour")
def unfinished_upgrade(cluster: Cluster) -> None:
    add_module(cluster, cluster.form()[2])
    cluster.persist(70)


@row("planned: a rolling upgrade that takes half an hour")
def rolling_upgrade(cluster: Cluster) -> None:
    first, *others = cluster.form()
    add_module(cluster, first)
    cluster.persist(30)
    for member in others:
        add_module(cluster, member)
    cluster.recover()


@row("planned: a rolling restart with a leader domain")
def rolling_restart(cluster: Cluster) -> None:
    members = cluster.form(domains=[1, 2, 3, 1, 2])
    members[0].microctl("cluster", "settings", "--leader-domain", "1")
    for member in members:
        cluster.restart(member)
    cluster.recover()


@row("planned: six leadership transfers")
def transfers(cluster: Cluster) -> None:
    for member in cluster.form()[::-1] * 2:
        member.microctl("cluster", "leader", member.name)
        cluster.scrape()
    cluster.recover()


@row("planned: all certificates are renewed, with backups to S3")
def renewal(cluster: Cluster) -> None:
    for member in form_with_bucket(cluster):
        member.microctl("certificates", "renew", "server")
    cluster.members[0].microctl("certificates", "renew", "cluster")
    # An upload counts as late after two minutes.
    cluster.scrape(25)
    cluster.persist(70)


@row("planned: a cluster grows from one member to four")
def joins(cluster: Cluster) -> None:
    cluster.form(domains=[1])
    for domain in (2, 3, 1):
        cluster.add(domain=domain)
        cluster.scrape(2)
        cluster.recording.hold(15)
    cluster.recover()


@row("planned: a backup and a restore")
def backup(cluster: Cluster) -> None:
    member = form_with_bucket(cluster)[1]
    for command in ("backup", "restore"):
        member.microctl(command, str(cluster.root / "backup.tar.gz"))
        cluster.scrape()
    cluster.persist(40)


def outage(cluster: Cluster, members: list[Member]) -> None:
    for member in members:
        member.kill()
    cluster.persist()
    for member in members:
        member.start()
    cluster.recover()


def fault(cluster: Cluster, setting: Setting, value: int) -> None:
    member = cluster.form()[2]
    cluster.set(member, setting, value)
    cluster.persist()
    cluster.set(member, setting, 0)
    cluster.recover()


def brief_fault(cluster: Cluster, setting: Setting) -> None:
    member = cluster.form()[2]
    cluster.set(member, setting, 1)
    cluster.pass_time(8)
    cluster.set(member, setting, 0)
    cluster.wait_until_healthy()
    cluster.recover()


def form_with_bucket(cluster: Cluster) -> list[Member]:
    cluster.environment |= bucket.serve()
    prefix = f"s3://backups/{cluster.root.name}"
    return cluster.form("--backup-to", prefix, "--backup-key", "none", "--backup-log-every", "2s")


def add_module(cluster: Cluster, member: Member) -> None:
    """An upgrade in which the upgraded members wait for the others."""
    cluster.restart(member, "--apiserver", f"127.0.0.1:{free_port()}")
