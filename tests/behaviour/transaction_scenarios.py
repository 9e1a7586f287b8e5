"""Transactions of an application that has a function and a collation for reads."""

import json

from harness import wait_for
from observed_cluster import ObservedCluster
from request_scenarios import JSON

SCHEMA = """
    CREATE TABLE inbox (name TEXT);
    CREATE VIEW sorted AS SELECT name FROM hosts ORDER BY name COLLATE by_length;
    CREATE VIEW loud AS SELECT shout(name) AS name FROM hosts;
"""
MARK = "INSERT INTO effects VALUES ('mark')"


def functions_in_transactions(cluster: ObservedCluster) -> None:
    cluster.members[0].sql(SCHEMA)
    for statements in (
        ("SELECT shout(name) FROM hosts ORDER BY name",),
        (MARK, "SELECT name FROM loud ORDER BY name"),
        ("SELECT name FROM sorted", "INSERT INTO effects VALUES (?1)"),
        (MARK, "SELECT shout(name) FROM effects", "INSERT INTO effects VALUES (?1)"),
        ("INSERT INTO effects VALUES (slug('a b')) RETURNING slug(name || ' c')",),
        (MARK, "INSERT INTO effects VALUES (shout('a'))"),
        (MARK, "TRY INSERT INTO effects VALUES (shout('a'))", MARK),
        (MARK, "INSERT INTO effects VALUES ('a') RETURNING shout(name)"),
        (MARK, "DELETE FROM effects WHERE name = 'mark' COLLATE by_length"),
        (MARK, "INSERT INTO effects SELECT name FROM loud"),
        (MARK, "CREATE INDEX shouted ON inbox (shout(name))"),
        (MARK, "INSERT INTO effects VALUES (slug('a', 'b'))"),
        ("CREATE INDEX slugs ON inbox (slug(name))", "INSERT INTO inbox VALUES ('a b')", "DROP INDEX slugs", MARK),
        ("CREATE TABLE fresh (name TEXT)", "INSERT INTO fresh VALUES ('a')", "SELECT shout(name) FROM fresh", MARK),
        (MARK, "SAVEPOINT part", "INSERT INTO effects VALUES ('undone')", "ROLLBACK TO part", "RELEASE part"),
    ):
        cluster.record_effects(run_transaction(cluster, *statements))
    for command in ("cluster verify", "status --check"):
        cluster.microctl(cluster.members[0], f"{command}, after transactions", *command.split())


def collation_through_a_view(cluster: ObservedCluster) -> None:
    """This comes last in its sequence, because a version that logs such a write has diverged members afterwards."""
    c1, fill = cluster.members[0], "INSERT INTO effects SELECT name FROM sorted"
    cluster.microctl(c1, f"sql {fill}", "sql", fill)
    name = run_transaction(cluster, MARK, fill)
    # A diverged member rejects reads until it knows that all voters have diverged.
    wait_for("the effects", lambda: cluster.record_effects(name) is None)
    cluster.microctl(c1, "status --check, after a collation through a view", "status", "--check")


def run_transaction(cluster: ObservedCluster, *statements: str) -> str:
    body, label = json.dumps(statements), f"[{'; '.join(statements)}]"
    return cluster.request("socket", "POST /1.0/transaction", *JSON, "--data", body, label=label)


TRANSACTION_SCENARIOS = (functions_in_transactions, collation_through_a_view)
