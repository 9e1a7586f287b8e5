"""Hooks, jobs and the exit codes of `microctl`, from the bootstrap to the shutdown. The scenarios run in order."""

import json
import shlex
import time
from typing import Any

from harness import DEADLINE, Member, form_cluster, wait_for
from observed_cluster import ObservedCluster, fault, journal

HEALTH_COMMANDS = ("status", "status --check", "cluster list", "cluster upgrade --check", "waitready --timeout 2")


def plain_formation(cluster: ObservedCluster) -> None:
    form_cluster(cluster.members)
    cluster.token = cluster.members[0].microctl("users", "token", "user", "--group", "staff")


def formation(cluster: ObservedCluster) -> None:
    c1, c2, c3 = cluster.members
    for member in cluster.members:
        member.microctl("waitready")
    run_commands(cluster, "uninitialised", *HEALTH_COMMANDS, "sql 'SELECT 1'")
    for path in ("open", "echo", "router"):
        cluster.request("socket", f"GET /1.0/{path}", label="uninitialised")
    for hook, kind in (("pre_init", "fail"), ("pre_init", "hang"), ("post_bootstrap", "panic")):
        with fault(c1, hook, kind):
            cluster.microctl(c1, f"init, {hook}: {kind}", "init", "c1", c1.address, "--bootstrap")
    c1.initialise(c1, "--config", "zone=a")
    c2.initialise(c1)
    join = ("init", "c3", c3.address, "--token", c1.microctl("tokens", "add", "c3"))
    for hook in ("pre_join", "on_joining"):
        with fault(c3, hook):
            cluster.microctl(c3, f"init, {hook}: fail", *join)
    c3.microctl(*join)
    wait_for("three voters", lambda: c1.microctl("cluster", "list", "-f", "csv").count(",voter,") == 3)
    record_hooks(cluster, "formation")


def commands(cluster: ObservedCluster) -> None:
    run_commands(
        cluster,
        "healthy",
        *HEALTH_COMMANDS,
        *("--version", "missing", "status --missing", "status -f missing", "status --details", "events", "log"),
        *("cluster show c2", "cluster show c9", "cluster remove c9", "cluster leader c9", "cluster label c2 a=b"),
        *("cluster verify", "cluster upgrade --wait 30s", "servers list", "users list", "users remove missing"),
        *("tokens add c4", "tokens add c4 --expire-after 1h", "tokens add 'a b'", "tokens revoke c4"),
        *("tokens revoke c9", "backup saved", "backup ./saved", "backup check saved", "restore --check saved"),
        *("restore saved", "restore --yes missing", "reset", "certificates set cluster missing missing"),
    )
    for command in (
        *(f"sql -f {form} 'SELECT * FROM hosts'" for form in ("table", "csv", "json")),
        *("sql 'SELECT x'", "sql 'DELETE FROM core_cluster_members'", "query /1.0/hosts", "query /1.0/missing"),
        *("query -d {} /1.0/echo", "query -d {} -H 'Idempotency-Key: k' /1.0/echo", "query -d {} /1.0/router/echo"),
        *("query --target c2 /1.0/echo", "query --target c2 /1.0/local", "query /1.0/respond/none/cut-stream/200"),
        *(f"query -X POST /1.0/respond/write/{form}" for form in ("unit/200", "error/409", "error/503")),
        "query -X POST --timeout 1s /1.0/respond/slow/empty/200",
    ):
        cluster.microctl(cluster.members[0], command, *shlex.split(command), has_stable_output=True)
    time.sleep(2)
    cluster.record_effects("microctl query")


def runner_jobs(cluster: ObservedCluster) -> None:
    c1, c2, _ = cluster.members
    move_jobs(c1)
    for kind in ("fail", "panic", "hang"):
        with fault(c1, "job-frequent", kind):
            wait_for("a failure", lambda: "error" in job_status(c1, "frequent"))
            cluster.record(f"job error, {kind}", job_status(c1, "frequent")["error"])
            run_commands(cluster, f"job: {kind}", "status --check")
        wait_for("a success", lambda: "error" not in job_status(c1, "frequent"))
    cluster.request("socket", "POST /1.0/beat")
    wait_for("an absence", lambda: journal(c1, "job-absent"))
    cluster.record("job absences", journal(c1, "job-absent"))
    before = {job: len(journal(c2, f"job-{job}")) for job in ("daily", "task")}
    with fault(c2, "job-daily"):
        move_jobs(c2)
        # Longer than the first delays of a backoff.
        time.sleep(4)
        for job, count in before.items():
            cluster.record(f"job {job} runs after a failover", len(journal(c2, f"job-{job}")) - count)
            cluster.record(f"job {job} status", dict.fromkeys(job_status(c2, job), "present"))
    move_jobs(c1)


def member_jobs(cluster: ObservedCluster) -> None:
    c1, c2, _ = cluster.members
    cluster.request("socket", "POST /1.0/wait/missing")
    for kind in ("fail", "panic", "none"):
        with fault(c2, "job-hosts", kind):
            c1.sql("UPDATE hosts SET rack = rack + 1")
            cluster.request("socket", "POST /1.0/wait/hosts", label=kind)
            run_commands(cluster, f"member job: {kind}", "status --check")
    with fault(c2, "job-hosts", "hang"):
        c1.sql("UPDATE hosts SET rack = rack + 1")
        cluster.request("socket", "POST /1.0/wait/hosts", label="hang")
        time.sleep(2)
        run_commands(cluster, "member job: hang", "status --check")


def outages(cluster: ObservedCluster) -> None:
    c1, c2, c3 = cluster.members
    for member, label in ((c2, "one member down"), (c3, "no quorum")):
        member.kill()
        # Longer than the election timeout.
        time.sleep(3)
        cluster.request("socket", "POST /1.0/wait/hosts", label=label)
        cluster.request("socket", "POST /1.0/echo?target=c2", label=label)
        cluster.request("socket", "POST /1.0/echo", label=label)
        run_commands(cluster, label, *HEALTH_COMMANDS, "sql --local 'SELECT 1'")
    with fault(c2, "on_start"):
        c3.start()
        c2.start()
        cluster.record("daemon exit, on_start: fail", c2.process.wait(DEADLINE))
    c2.start()
    for member in (c1, c2, c3):
        member.microctl("waitready")
    move_jobs(c1)


def removal_and_shutdown(cluster: ObservedCluster) -> None:
    c1, c2, c3 = cluster.members
    with fault(c3, "pre_remove"):
        run_commands(cluster, "pre_remove: fail", "cluster remove c3")
    run_commands(cluster, "healthy", "cluster remove c3")
    wait_for("post_remove", lambda: journal(c3, "post_remove"))
    c2.stop()
    run_commands(cluster, "running", "shutdown")
    cluster.record("daemon exit", {"shutdown": c1.process.wait(DEADLINE), "SIGTERM": c2.process.returncode})
    run_commands(cluster, "stopped", *HEALTH_COMMANDS, "shutdown")
    record_hooks(cluster, "shutdown")


def run_commands(cluster: ObservedCluster, situation: str, *commands: str) -> None:
    for command in commands:
        cluster.microctl(cluster.members[0], f"{command}, {situation}", *shlex.split(command))


def record_hooks(cluster: ObservedCluster, stage: str) -> None:
    for member in cluster.members:
        calls = [line for line in journal(member) if not line.startswith("job-")]
        cluster.record(f"hooks of {member.name} until the {stage}", calls)


def job_status(member: Member, job: str) -> Any:
    return json.loads(member.request("GET", "/core/1.0/daemon/status"))["metadata"].get("jobs", {}).get(job, {})


def move_jobs(member: Member) -> None:
    wait_for("a leadership transfer", lambda: member.microctl("cluster", "leader", member.name) is not None)
    wait_for("the job runner", lambda: job_status(member, "daily").get("member") == member.name)


LIFECYCLE_SCENARIOS = (formation, commands, runner_jobs, member_jobs, outages, removal_and_shutdown)
