#!/usr/bin/env python3
"""Compares this version with the previous release, and fails unless `differences.toml` lists exactly their differences.

Each directory has `probe` and `microctl` of one version; `.ci/release behaviour` builds them. Needs curl with HTTP/2,
and user namespaces. The same scenarios run on three members of each version.

Fix each difference, or add an entry to `differences.toml`. Its `step` quotes an upgrade step of the changelog, and its
`changes` are regular expressions for whole lines of the form `OBSERVATION: OLD -> NEW`. An expression that matches no
difference fails too. After changing a scenario, check that it is deterministic: pass one directory twice, with
`--differences /dev/null`.
"""

import argparse
import contextlib
import json
import re
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
sys.path.insert(1, str(HERE.parent / "python"))

from backup_scenarios import BACKUP_SCENARIOS
from client_scenarios import CLIENT_SCENARIOS
from command_line_scenarios import COMMAND_LINE_SCENARIOS
from lifecycle_scenarios import LIFECYCLE_SCENARIOS, plain_formation
from observed_cluster import ObservedCluster
from request_scenarios import QUICK_SCENARIOS, WAITING_SCENARIOS
from transaction_scenarios import TRANSACTION_SCENARIOS

ABSENT = "absent"
# Each sequence has its own cluster, so that their waits overlap.
SEQUENCES = (
    LIFECYCLE_SCENARIOS,
    (plain_formation, *QUICK_SCENARIOS, *COMMAND_LINE_SCENARIOS),
    (plain_formation, *CLIENT_SCENARIOS, *WAITING_SCENARIOS),
    (plain_formation, *BACKUP_SCENARIOS, *TRANSACTION_SCENARIOS),
)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("old", type=Path, help="the binaries of the previous release")
    parser.add_argument("new", type=Path, help="the binaries of this version")
    parser.add_argument("--differences", type=Path, default=HERE / "differences.toml", help="the expected differences")
    parser.add_argument("--save", type=Path, help="write the observations of both versions to this JSON file")
    arguments = parser.parse_args()
    for directory in (arguments.old, arguments.new):
        for program in ("probe", "microctl"):
            if not (directory / program).is_file():
                parser.error(f"{directory / program} is missing; `.ci/release behaviour` builds it")
    entries = tomllib.loads(arguments.differences.read_text()).get("difference", [])
    steps = subprocess.check_output([HERE.parents[1] / ".ci/upgrade-steps"], text=True)
    if problems := check_entries(entries, steps):
        sys.exit("\n".join(problems))
    with ThreadPoolExecutor() as pool:
        old, new = pool.map(observe, (arguments.old, arguments.new))
    if arguments.save:
        arguments.save.write_text(json.dumps({"old": old, "new": new}, indent=1))
    problems = compare(old, new, entries)
    print(*problems, f"{len(old)} observations, {len(problems)} problems", sep="\n")
    return int(bool(problems))


def observe(binaries: Path) -> dict[str, str]:
    with ThreadPoolExecutor() as pool:
        parts = pool.map(lambda scenarios: run_sequence(binaries, scenarios), SEQUENCES)
        return {name: value for part in parts for name, value in part.items()}


def run_sequence(binaries: Path, scenarios: Sequence[Callable[[ObservedCluster], None]]) -> dict[str, str]:
    with contextlib.ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="behaviour-")))
        cluster = ObservedCluster(stack, root, binaries.resolve())
        for scenario in scenarios:
            sys.stderr.write(f"{binaries}: {scenario.__name__}\n")
            try:
                scenario(cluster)
            except Exception as error:
                error.add_note(f"in the scenario {scenario.__name__} with {binaries}")
                raise
        return cluster.observations


def check_entries(entries: list[dict[str, Any]], steps: str) -> list[str]:
    """Each entry must quote an upgrade step of the changelog."""
    problems = []
    for entry in entries:
        if set(entry) != {"step", "changes"} or not all(entry.values()):
            problems.append(f"an entry needs exactly `step` and `changes`: {entry}")
        elif " ".join(entry["step"].split()) not in steps:
            problems.append(f"the newest section 'Before you upgrade' of CHANGELOG.md lacks: {entry['step']}")
    return problems


def compare(old: dict[str, str], new: dict[str, str], entries: list[dict[str, Any]]) -> list[str]:
    """Prints the listed differences. Returns those that are not listed, and the patterns that match none."""
    values = {name: (old.get(name, ABSENT), new.get(name, ABSENT)) for name in sorted(old | new)}
    changes = [f"{name}: {before} -> {after}" for name, (before, after) in values.items() if before != after]
    listed, problems = set(), []
    for entry in entries:
        matches = {pattern: set(filter(re.compile(pattern).fullmatch, changes)) for pattern in entry["changes"]}
        problems += [f"listed, but not observed: {pattern}" for pattern, found in matches.items() if not found]
        covered = set().union(*matches.values())
        print(f"{len(covered):4} {entry['step']}")
        listed |= covered
    return problems + [f"not listed: {change}" for change in changes if change not in listed]


if __name__ == "__main__":
    sys.exit(main())
