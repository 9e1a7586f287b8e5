#!/usr/bin/env python3
"""Runs the table of README.md on real daemons, and fails unless exactly the listed alerts fire.

Each row gets its own cluster. Its metrics are recorded before, during and after the incident, and a settled state is
repeated for as long as the rules wait. promtool then evaluates doc/alerts.yml. Needs promtool, cc, openssl, and the
binaries of `cargo build --workspace`, which can simulate a full disk. All rows take about ten minutes.
"""

import argparse
import re
import shutil
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path[1:1] = [str(Path(__file__).parents[1] / folder) for folder in ("python", "large")]

from harness import FAILURES
from monitored_cluster import Cluster, compile_fault_library
from scenarios import SCENARIOS


def expected_alerts() -> dict[str, set[str]]:
    """Reads the table of README.md, whose rows have at most one cause and one effect."""
    page = Path(__file__).with_name("README.md").read_text()
    rows = re.findall(r"^\| ([^|]+) \| (?:`(\S+)` )?\| (?:`(\S+)` )?\|$", page, re.MULTILINE)
    table = {title: set(alerts) - {""} for title, *alerts in rows}
    if unmatched := table.keys() ^ SCENARIOS.keys():
        sys.exit(f"these need both a row and a scenario: {sorted(unmatched)}")
    return table


def main() -> None:
    titles = {scenario.__name__: title for title, scenario in SCENARIOS.items()}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", type=Path)
    parser.add_argument("--only", nargs="+", choices=titles, default=list(titles), metavar="FUNCTION")
    parser.add_argument("--jobs", type=int, default=6, help="how many clusters run concurrently")
    arguments, table = parser.parse_args(), expected_alerts()
    root = Path(tempfile.mkdtemp(prefix="incidents-"))
    compile_fault_library(root / "machine.so")

    def passes(name: str) -> bool:
        title, folder = titles[name], root / name
        folder.mkdir()
        try:
            with Cluster(folder, arguments.binaries.resolve(), root / "machine.so") as cluster:
                SCENARIOS[title](cluster)
            fired = cluster.recording.fired_alerts(folder / "recording.json")
        except FAILURES as error:
            print(f"FAILED {title}: {error}", flush=True)
            return False
        verdict = "ok" if fired == table[title] else f"FAILED, expected {sorted(table[title])}"
        print(f"{title}: {', '.join(sorted(fired)) or 'no alert'}: {verdict}", flush=True)
        return fired == table[title]

    with ThreadPoolExecutor(arguments.jobs) as pool:
        results = list(pool.map(passes, arguments.only))
    if not all(results):
        sys.exit(f"the logs and recordings are in {root}")
    shutil.rmtree(root)


if __name__ == "__main__":
    main()
