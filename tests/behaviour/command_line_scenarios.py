"""Applications that embed the commands of `microctl` or the options of the daemon, and have a flag of their own."""

import itertools
import json
import re
import shlex

from observed_cluster import ObservedCluster

PARSERS = ("cli", "clap")
# A description for `PROBE_FLAG`, the flag as a user types it, and the commands that have an argument of that name.
COLLISIONS = (
    ({"long": "format", "kind": "text"}, "--format json", ("cluster list",)),
    ({"long": "force", "short": "f", "kind": "switch"}, "--force", ("cluster list", "cluster remove c9")),
    ({"long": "force", "kind": "built-switch"}, "--force", ("cluster remove c9",)),
    ({"long": "timeout", "kind": "number"}, "--timeout 20", ("waitready", "query /1.0/echo")),
    ({"long": "name", "kind": "text"}, "--name c9", ("cluster show c2",)),
    ({"long": "mode", "kind": "text"}, "--mode full", ("certificates ca",)),
    ({"long": "dry-run", "kind": "switch"}, "--dry-run", ("certificates ca",)),
    ({"long": "dry-run", "kind": "text"}, "--dry-run server", ("certificates ca",)),
    ({"long": "ca", "kind": "path"}, "--ca own.pem", ("certificates trust",)),
    ({"long": "project", "short": "p", "kind": "text"}, "-p other", ("status", "sql 'SELECT 1'", "users list")),
)


def own_target_flag(cluster: ObservedCluster) -> None:
    commands = ("own", "status", "sql 'SELECT 1'", "log", "cluster list", "query /1.0/echo")
    for parser, command in itertools.product(PARSERS, commands):
        for kind in ("text", "name", "path"):
            run_tool(cluster, parser, {"long": "target", "kind": kind}, f"--target c2 {command}")
        run_tool(cluster, parser, {"long": "target", "kind": "text"}, command)
        run_tool(cluster, parser, {"long": "target", "kind": "text", "default": "all"}, command)
        run_tool(cluster, parser, {"long": "target", "kind": "name", "default": "c2"}, command)
    for parser, kind in itertools.product(PARSERS, ("text", "name", "path")):
        run_tool(cluster, parser, {"long": "target", "kind": kind}, "query /1.0/echo --target c2")


def other_own_flags(cluster: ObservedCluster) -> None:
    for parser, (flag, typed, commands) in itertools.product(PARSERS, COLLISIONS):
        run_tool(cluster, parser, flag, f"own {typed}")
        for command in commands:
            for line in (command, f"{typed} {command}", f"{command} {typed}"):
                run_tool(cluster, parser, flag, line)


def own_daemon_flags(cluster: ObservedCluster) -> None:
    """A new option of the daemon can have the name of a flag that an application already has."""
    # The daemon exits after it has parsed its flags, because it cannot create this directory.
    state = ("--state-dir", "/dev/null/state")
    for name in ("zone", "hook-timeout", "operation-retention", "operation-records", "operation-bytes"):
        variables = {"PROBE_FLAG": json.dumps({"long": name, "kind": "number"})}
        run_probe(cluster, f"daemon with --{name}: unset", variables, *state)
        run_probe(cluster, f"daemon with --{name}: set", variables, *state, f"--{name}", "60")


def run_tool(cluster: ObservedCluster, parser: str, flag: dict[str, str], line: str) -> None:
    long, *details = flag.values()
    name = f"tool of {parser} with --{long} ({', '.join(details)}): {line}"
    variables = {"PROBE_TOOL": parser, "PROBE_FLAG": json.dumps(flag)}
    run_probe(cluster, name, variables, "--state-dir", str(cluster.members[0].state), *shlex.split(line))


def run_probe(cluster: ObservedCluster, name: str, variables: dict[str, str], *words: str) -> None:
    """Records one value, so that the list of differences can tell a former panic from a run that has changed."""
    done = cluster.run(str(cluster.binaries / "probe"), *words, variables=variables)
    own, _, output = done.stdout.decode().partition("\n")
    facts = [f"exit {done.returncode}", own]
    if "/1.0/echo" in words:
        facts += [f"on {member}" for member in re.findall(r'"member": *"(\w+)"', output)]
    elif output.startswith(("[", "{")):
        facts.append("JSON")
    cluster.record(name, ", ".join(filter(None, facts)))


COMMAND_LINE_SCENARIOS = (own_target_flag, other_own_flags, own_daemon_flags)
