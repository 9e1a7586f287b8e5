"""Records the metrics of real members, and evaluates doc/alerts.yml on them with promtool."""

import json
import re
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path

from harness import FAILURES, Member

RULES = Path(__file__).resolve().parents[2] / "doc/alerts.yml"
USED_METRICS = set(re.findall(r"(?:microcluster|process)_\w+", RULES.read_text()))
# The time between two scrapes, as Prometheus sees it.
INTERVAL_SECONDS = 15


class Recording:
    def __init__(self) -> None:
        self.scrapes: list[dict[str, float]] = []
        self.clock_ahead = 0
        self.times: dict[float, float] = {0: 0}

    def scrape(self, members: Sequence[Member]) -> None:
        samples: dict[str, float] = {}
        for member in members:
            try:
                lines = [*member.request("GET", "/core/1.0/metrics", timeout=10).decode().splitlines(), "up 1"]
            except FAILURES:
                lines = ["up 0"]
            for line in lines:
                series, _, value = line.rpartition(" ")
                name, _, labels = series.removesuffix("}").partition("{")
                if name == "up" or name in USED_METRICS:
                    number = self.replay_time(float(value)) if "_timestamp_" in name else float(value)
                    samples[f'{name}{{job="db",instance="{member.name}",{labels}}}'] = number
        self.scrapes.append(samples)

    def replay_time(self, unix_time: float) -> float:
        """The clock of promtool starts at 0. A timestamp keeps its distance from the scrape that first saw it."""
        distance = round(unix_time - time.time()) - self.clock_ahead
        return self.times.setdefault(unix_time, distance + len(self.scrapes) * INTERVAL_SECONDS)

    def hold(self, minutes: int) -> None:
        """Lets the last state last."""
        self.scrapes += self.scrapes[-1:] * (minutes * 60 // INTERVAL_SECONDS)

    def fired_alerts(self, file: Path) -> set[str]:
        """The alerts that have fired at any time, without their prefix. `HasProblem` has its kind after a colon."""
        inputs = [
            {"series": series, "values": " ".join(str(scrape.get(series, "stale")) for scrape in self.scrapes)}
            for series in sorted(set().union(*self.scrapes))
        ]
        # No sample is expected, so promtool prints those that it finds.
        query = {
            "expr": 'group by (alertname, kind) (max_over_time(ALERTS{alertstate="firing"}[1d]))',
            "eval_time": f"{(len(self.scrapes) - 1) * INTERVAL_SECONDS}s",
        }
        test = {"interval": f"{INTERVAL_SECONDS}s", "input_series": inputs, "promql_expr_test": [query]}
        file.write_text(json.dumps({"rule_files": [str(RULES)], "evaluation_interval": "30s", "tests": [test]}))
        done = subprocess.run(["promtool", "test", "rules", file], capture_output=True, text=True, check=False)
        found = re.findall(r'{alertname="Microcluster(\w+)"(?:, kind="(\w+)")?} 1', done.stdout + done.stderr)
        if done.returncode and not found:
            raise RuntimeError(done.stdout + done.stderr)
        return {f"{name}:{kind}" if kind else name for name, kind in found}
