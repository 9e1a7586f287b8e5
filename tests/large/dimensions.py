#!/usr/bin/env python3
"""Measures the CPU time of common operations on one member while one dimension, or a pair of them, grows tenfold.

Prints the ratio of each operation's cost after and before. It may be 12 if the operation has to touch the dimension,
and otherwise 1.5. The exit status is 1 if a ratio is higher; `!` marks it.

The dimension `records` has operations of its own: the 429 of a caller at its limit, and a page of a user's operations.
"""

import argparse
import contextlib
import http.client
import itertools
import json
import socket
import ssl
import statistics
import sys
import tempfile
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "python"))
from harness import Member

TOUCHED_MAX, UNTOUCHED_MAX = 12, 1.5
ROUNDS = 7
FEEDS = 10
# The limit of each caller, and the number of callers that have a tenth of it, and then all of it.
RECORDS, RECORD_OWNERS = 1000, 10
NAMES = itertools.count()


class Client(http.client.HTTPConnection):
    def __init__(self, directory):
        super().__init__("localhost", timeout=120)
        self.directory, self.baton = directory, None

    def connect(self):
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.connect(f"{self.directory}/control.socket")

    def call(self, method, path, body=None):
        self.request(method, path, body and json.dumps(body), {"Content-Type": "application/json"})
        response = self.getresponse()
        text = response.read()
        assert response.status == 200, (path, response.status, text[:300])
        return text

    def sql(self, query, *parameters):
        self.call("POST", "/core/internal/sql?timeout_ms=100000", {"query": query, "parameters": parameters})

    def session(self, *statements):
        requests = [{"type": "execute", "stmt": {"sql": sql}} for sql in statements]
        reply = json.loads(self.call("POST", "/v2/pipeline", {"baton": self.baton, "requests": requests}))
        assert all(result["type"] == "ok" for result in reply["results"]), reply
        self.baton = reply["baton"]


class UserClient(http.client.HTTPSConnection):
    def __init__(self, member: Member) -> None:
        trust = ssl.create_default_context(cafile=member.state / "trust.pem")
        super().__init__(member.address, timeout=120, context=trust)
        self.token = member.microctl("users", "token", f"user-{next(NAMES)}", "--group", "callers")

    def call(self, method: str, path: str, status: int = 200) -> None:
        headers = {"Authorization": f"Bearer {self.token}", "Idempotency-Key": f"key-{next(NAMES)}"}
        self.request(method, path, headers=headers)
        response = self.getresponse()
        text = response.read()
        assert response.status == status, (path, response.status, text[:300])


class MeasuredMember(Member):
    def __init__(self, programs, stack, feeds):
        state = Path(stack.enter_context(tempfile.TemporaryDirectory()), "c1")
        flags = ["--hrana", f"--feeds={feeds}", f"--operation-record-count={RECORDS}"]
        super().__init__(state, Path(programs), program="transaction-daemon", flags=flags)
        stack.enter_context(self).initialise(self)
        self.client, self.value, self.open = Client(self.state), "x" * 100, []
        self.users: list[UserClient] = []
        self.client.sql("CREATE TABLE item (id INTEGER PRIMARY KEY, value, n); INSERT INTO item VALUES (1, '', 0)")

    def cost(self, operation, repeats):
        # Other transactions begin and end all the time, so each round has new ones.
        for client in self.open:
            client.session("BEGIN", "SELECT n FROM item WHERE id = 1")
        operation(self)
        clock = (~self.process.pid << 3) | 2
        before = time.clock_gettime(clock)
        for _ in range(repeats):
            operation(self)
        spent = time.clock_gettime(clock) - before
        for client in self.open:
            client.session("COMMIT")
        return spent / repeats


def add_tables(member, count, column="parent INTEGER"):
    table = "CREATE TABLE t{0} (id INTEGER PRIMARY KEY, name TEXT NOT NULL, {1});"
    member.client.sql("".join(table.format(next(NAMES), column) for _ in range(count)))


def add_deferred(member, count):
    add_tables(member, count, "parent REFERENCES owner DEFERRABLE INITIALLY DEFERRED")


def add_indexes(member, count):
    member.client.sql("CREATE TABLE IF NOT EXISTS other (a, b)")
    member.client.sql("".join(f"CREATE INDEX i{next(NAMES)} ON other (a, b);" for _ in range(count)))


def new_token(member):
    member.client.call("POST", "/core/1.0/users", {"name": f"user-{next(NAMES)}", "groups": ["viewers"], "token": True})


def add_users(member, count):
    for _ in range(count):
        new_token(member)


def add_grants(member, count):
    for _ in range(count):
        member.client.call("PUT", f"/core/1.0/sql-grants/group-{next(NAMES)}", {"read": ["item"]})


def add_transactions(member, count):
    member.open += [Client(member.state) for _ in range(count)]


def add_bytes(member, count):
    member.value += "x" * count


def add_records(member: MeasuredMember, count: int) -> None:
    """The full caller comes last, so that the records of all others expire before its own."""
    for records in [count] * RECORD_OWNERS + [RECORDS]:
        user = UserClient(member)
        for _ in range(records):
            user.call("POST", "/1.0/keyed")
        member.users.append(user)


def change_schema(member):
    member.client.sql("CREATE TABLE scratch (a)")
    member.client.sql("DROP TABLE scratch")


TRANSACTION = ["BEGIN", "SELECT n FROM item WHERE id = 1", "UPDATE item SET n = n + 1 WHERE id = 1", "COMMIT"]
# Each with how often a round repeats it, and the dimensions that it has to touch.
OPERATIONS = {
    "read": (lambda member: member.client.sql("SELECT n FROM item WHERE id = ?", 1), 100, []),
    "insert": (lambda member: member.client.sql("INSERT INTO item (value) VALUES (?)", member.value), 40, ["bytes"]),
    "transaction": (lambda member: member.client.session(*TRANSACTION), 25, []),
    "schema": (change_schema, 2, ["tables", "deferred", "indexes", "feeds"]),
    "token": (new_token, 3, []),
    "scrape": (lambda member: member.client.call("GET", "/core/1.0/metrics"), 5, ["users"]),
    "status": (lambda member: member.microctl("status"), 2, ["users"]),
}
RECORD_OPERATIONS = {
    "429": (lambda member: member.users[-1].call("POST", "/1.0/keyed", 429), 40, []),
    "page": (lambda member: member.users[0].call("GET", "/core/1.0/operations?limit=20"), 40, []),
}
# Each with its smaller size.
DIMENSIONS = {
    "tables": (add_tables, 200),
    "deferred": (add_deferred, 50),
    "indexes": (add_indexes, 100),
    # The daemon gets them when it starts.
    "feeds": (lambda member, count: None, FEEDS),
    "users": (add_users, 100),
    "grants": (add_grants, 20),
    "transactions": (add_transactions, 10),
    "bytes": (add_bytes, 10_000),
    "records": (add_records, RECORDS // 10),
}
PAIRS = [("tables", "transactions"), ("deferred", "bytes"), ("users", "grants"), ("tables", "feeds")]


def ratios(programs, dimensions):
    with contextlib.ExitStack() as stack:
        members = [MeasuredMember(programs, stack, FEEDS * factor * ("feeds" in dimensions)) for factor in (1, 10)]
        for member, factor in zip(members, (1, 10)):
            for add, size in (DIMENSIONS[name] for name in dimensions):
                add(member, size * factor)
        # The daemon closes idle connections, and growing may have taken long. The next call opens a new one.
        for client in (client for member in members for client in [member.client, *member.users]):
            client.close()
        operations = OPERATIONS | (RECORD_OPERATIONS if "records" in dimensions else {})
        for name, (operation, repeats, touched) in operations.items():
            # In turns, so that a change of the machine's speed affects both.
            rounds = [[member.cost(operation, repeats) for member in members] for _ in range(ROUNDS)]
            limit = TOUCHED_MAX if set(touched) & set(dimensions) else UNTOUCHED_MAX
            yield name, statistics.median(large / small for small, large in rounds), limit


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", help="the directory of a release build")
    parser.add_argument("dimensions", nargs="*", help="such as `tables` or `users+grants` [default: all]")
    options = parser.parse_args()
    has_exception = False
    print(f"{'':22}" + "".join(f"{name:>12} " for name in OPERATIONS | RECORD_OPERATIONS))
    for dimensions in [it.split("+") for it in options.dimensions] or [[name] for name in DIMENSIONS] + PAIRS:
        found = list(ratios(options.programs, dimensions))
        has_exception |= any(ratio > limit for _, ratio, limit in found)
        cells = (f"{ratio:12.1f}{'!' if ratio > limit else ' '}" for _, ratio, limit in found)
        print(f"{'+'.join(dimensions):22}{''.join(cells)}", flush=True)
    sys.exit(has_exception)


if __name__ == "__main__":
    main()
