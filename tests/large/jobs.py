#!/usr/bin/env python3
"""Times ordinary jobs on a small and a large input, next to the `sqlite3` shell or another baseline.

A cost is the CPU time of one member and of `microctl`, in milliseconds, so syncs and replication do not count. The
follower's read is the exception: it is a latency, in a cluster of three. The aim is a ratio of at most 2.
"""

import argparse
import contextlib
import http.client
import itertools
import json
import re
import resource
import shutil
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "python"))
from harness import Member, form_cluster, free_port, wait_for

COLUMNS = "zone TEXT, load REAL, note TEXT"
HOSTS = f"CREATE TABLE hosts (id INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE, {COLUMNS});"
SCHEMA = f"""{HOSTS}
    CREATE TABLE watched (id INTEGER PRIMARY KEY, name TEXT, {COLUMNS});
    CREATE TABLE fed (name TEXT PRIMARY KEY, {COLUMNS});
    CREATE TABLE keys (key TEXT PRIMARY KEY, uses INTEGER NOT NULL);"""
NOTE = "INSERT INTO changes (at, key, row) VALUES (unixepoch('subsec'), json_quote({}.name), {})"
ROW = "json_object('name', NEW.name, 'zone', NEW.zone, 'load', NEW.load, 'note', NEW.note)"
# The least that a change feed has to do.
TRIGGERS = f"""CREATE TABLE changes (number INTEGER PRIMARY KEY, at, key, row);
    CREATE TRIGGER inserted AFTER INSERT ON fed BEGIN {NOTE.format("NEW", ROW)}; END;
    CREATE TRIGGER updated AFTER UPDATE ON fed BEGIN {NOTE.format("NEW", ROW)}; END;
    CREATE TRIGGER deleted AFTER DELETE ON fed BEGIN {NOTE.format("OLD", "NULL")}; END;"""
# The daemon overwrites deleted rows.
SETTINGS = "PRAGMA synchronous = NORMAL; PRAGMA foreign_keys = ON; PRAGMA secure_delete = ON"
NAMES = itertools.count()

# What was measured, its cost, the baseline's name, and the baseline's cost.
type Results = Iterator[tuple[str, float, str, float]]


class Site:
    """The members and files of one job."""

    def __init__(self, programs: Path, stack: contextlib.ExitStack) -> None:
        self.programs, self.stack, self.members = programs, stack, list[Member]()
        self.root = Path(stack.enter_context(tempfile.TemporaryDirectory()))

    def daemon(self, *flags: str, program: str = "transaction-daemon") -> Member:
        state = self.root / f"c{len(self.members) + 1}"
        self.members.append(self.stack.enter_context(Member(state, self.programs, program=program, flags=flags)))
        self.members[-1].microctl("waitready")
        return self.members[-1]

    def cluster(self, *flags: str, program: str = "transaction-daemon") -> Member:
        member = self.daemon(*flags, program=program)
        member.initialise(member)
        return member

    def plain(self, script: str) -> Path:
        file = self.root / f"plain{next(NAMES)}.db"
        sqlite(file, f"PRAGMA journal_mode = WAL; BEGIN; {script}; COMMIT;")
        return file


def fill(table: str, rows: int) -> str:
    values = "printf('host-%08d', n), 'zone-' || n % 7, n % 1000 / 8.0, 'a note about machine number ' || n"
    numbers = f"WITH RECURSIVE s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < {rows})"
    return f"{numbers} INSERT INTO {table} (name, zone, load, note) SELECT {values} FROM s"


def sqlite(file: Path, script: str) -> str:
    script = f".output /dev/null\n{SETTINGS};\n.output\n{script}\n"
    return subprocess.check_output(["sqlite3", "-bail", str(file)], input=script, text=True)


def cost(member: Member | None, work: Callable[..., object], *arguments: object, repeats: int = 1) -> float:
    def spent() -> float:
        commands = resource.getrusage(resource.RUSAGE_CHILDREN)
        daemon = time.clock_gettime((~member.process.pid << 3) | 2) if member else 0
        return commands.ru_utime + commands.ru_stime + daemon

    before = spent()
    for _ in range(repeats):
        work(*arguments)
    return (spent() - before) * 1000 / repeats


def hrana(member: Member, sql: str) -> None:
    requests = [{"type": "execute", "stmt": {"sql": sql}}, {"type": "close"}]
    response = json.loads(member.request("POST", "/v2/pipeline", json.dumps({"requests": requests})))
    assert response["results"][0]["type"] == "ok", response


def connect(member: Member, address: str) -> Callable[[str, str, dict[str, str]], None]:
    """Returns a function that posts a body to a path, with headers."""
    trust = ssl.create_default_context(cafile=member.state / "trust.pem")
    trust.check_hostname = False
    connection = http.client.HTTPSConnection(address, timeout=60, context=trust)

    def post(path: str, body: str, headers: dict[str, str]) -> None:
        connection.request("POST", path, body, headers)
        response = connection.getresponse()
        text = response.read()
        assert response.status // 100 == 2, (response.status, text[:300])

    return post


def export(site: Site, rows: int) -> Results:
    member, file = site.cluster("--hosts"), site.plain(SCHEMA + fill("hosts", rows))
    member.sql(fill("hosts", rows))
    for form in "csv", "json":
        spent = cost(member, member.microctl, "sql", "-f", form, "SELECT * FROM hosts")
        yield f"export, {form}", spent, "SQLite", cost(None, sqlite, file, f".mode {form}\nSELECT * FROM hosts;")


def follower_read(site: Site, rows: int) -> Results:
    members = [site.daemon("--hosts") for _ in range(3)]
    form_cluster(members)
    name = members[0].microctl("cluster", "leader")
    leader, follower, other = sorted(members, key=lambda member: member.name != name)
    leader.sql(fill("hosts", rows))

    def slowest_read(member: Member) -> float:
        follower.catch_up()
        other.catch_up()
        slowest, applied = 0.0, "SELECT count(*) FROM hosts WHERE id = 1"
        with ThreadPoolExecutor() as pool:
            write = pool.submit(lambda: (leader.sql("UPDATE hosts SET name = name || 'x'"), follower.sql(applied)))
            # The follower applies the write after it has returned.
            until = time.monotonic() + 1
            while time.monotonic() < until:
                started = time.monotonic()
                member.sql("SELECT count(*) FROM keys")
                slowest = max(slowest, time.monotonic() - started)
                until = until if write.done() else time.monotonic() + 1
                time.sleep(0.01)
            write.result()
        return slowest * 1000

    yield "slowest read on a follower during an UPDATE", slowest_read(follower), "leader", slowest_read(leader)


def member_job(site: Site, rows: int) -> Results:
    member = site.cluster("--hosts")
    member.sql(f"{fill('hosts', rows)}; {fill('watched', rows)}")
    time.sleep(3)

    def write(table: str) -> None:
        member.sql(f"UPDATE {table} SET load = load + 1 WHERE id = 1")
        time.sleep(0.5)

    without = cost(member, write, "hosts", repeats=10)
    yield "member job, two writes a second", cost(member, write, "watched", repeats=24), "no job", without


def feed(site: Site, rows: int) -> Results:
    member, file = site.cluster("--hosts"), site.plain(SCHEMA + TRIGGERS)
    statements = {"INSERT": fill("fed", rows), "UPDATE": "UPDATE fed SET zone = 'other'", "DELETE": "DELETE FROM fed"}
    for verb, sql in statements.items():
        yield f"{verb} with a feed", cost(member, member.sql, sql), "one trigger", cost(None, sqlite, file, sql)
        # The retention is not part of the next statement.
        time.sleep(2)


def create_table(site: Site, rows: int) -> Results:
    table = f"CREATE TABLE t{{0}} (id INTEGER PRIMARY KEY, name TEXT, {COLUMNS}); CREATE INDEX i{{0}} ON t{{0}} (name);"
    script = "".join(table.format(number) for number in range(rows // 100))
    creations = [f"CREATE TABLE new{number} (a);" for number in range(100)]
    file = site.plain(script)
    base = (cost(None, sqlite, file, "".join(creations)) - cost(None, sqlite, file, "SELECT * FROM t0")) / 100
    for name, flags in ("no feed", []), ("a feed", ["--hosts"]):
        member = site.cluster(*flags)
        member.sql(script)
        spent = sum(cost(member, member.sql, creation) for creation in creations[:20]) / 20
        yield f"CREATE TABLE among size/100 tables, {name}", spent, "SQLite", base


def new_user(site: Site, rows: int) -> Results:
    member = site.cluster()

    def add(pause: float) -> None:
        user = {"name": f"user-{next(NAMES)}", "groups": ["viewers"], "token": True}
        assert b"mcu_" in member.request("POST", "/core/1.0/users", json.dumps(user))
        time.sleep(pause)

    base = cost(member, add, 0.2, repeats=10)
    with ThreadPoolExecutor(32) as pool:
        list(pool.map(add, [0] * min(rows // 33, 9000)))
    time.sleep(1)
    yield "one more user among size/33", cost(member, add, 0.2, repeats=10), "first users", base


def restore(site: Site, rows: int) -> Results:
    file, script = site.plain(SCHEMA + fill("hosts", rows)), site.root / "dump.sql"
    script.write_text(sqlite(file, ".dump"))
    copy = f"ATTACH '{file}' AS old; PRAGMA old.integrity_check; INSERT INTO hosts SELECT * FROM old.hosts;"
    copied = cost(None, sqlite, site.plain(SCHEMA), copy)
    loaded = cost(None, sqlite, site.plain(""), f".read {script}")
    for kind, source, name, base in ("SQLite file", file, "check, copy", copied), ("script", script, "SQLite", loaded):
        member = site.cluster("--hosts")
        yield f"restore, {kind}", cost(member, member.microctl, "restore", "--yes", str(source)), name, base
        member = site.daemon("--hosts")
        spent = cost(member, member.initialise, member, "--restore", str(source))
        yield f"init --restore with a hook, {kind}", spent, name, base


def csv_import(site: Site, rows: int) -> Results:
    member, csv = site.cluster("--hosts"), site.root / "hosts.csv"
    csv.write_text(sqlite(site.plain(SCHEMA + fill("hosts", rows)), ".mode csv\n.headers on\nSELECT * FROM hosts;"))
    for name, table, option in ("existing", "hosts", "--skip 1"), ("new", "other", ""):
        base = cost(None, sqlite, site.plain(SCHEMA), f".import --csv {option} {csv} {table}")
        spent = cost(member, member.microctl, "sql", "--import", str(csv), table)
        yield f"CSV import, {name} table", spent, "SQLite", base


def authenticator(site: Site, rows: int) -> Results:
    member = site.cluster("--hosts", "--hrana")
    member.sql(f"{fill('hosts', rows)}; INSERT INTO keys SELECT name, 0 FROM hosts")
    post, read = connect(member, member.address), "SELECT zone FROM hosts WHERE id = 1"
    token = {"Authorization": f"Bearer {member.microctl('users', 'token', 'admin', '--group', 'admins')}"}
    write = json.dumps({"query": "UPDATE keys SET uses = uses + 1 WHERE key = ?", "parameters": ["first"]})
    count = cost(member, post, "/core/internal/sql", write, token, repeats=200)
    pipeline = {"requests": [{"type": "execute", "stmt": {"sql": read}}, {"type": "close"}]}
    for name, path, body in ("REST", "/core/internal/sql", {"query": read}), ("Hrana", "/v2/pipeline", pipeline):
        base = cost(member, post, path, json.dumps(body), token, repeats=200) + count
        spent = cost(member, post, path, json.dumps(body), {"X-Key": "host-00000001"}, repeats=200)
        yield f"read with a writing authenticator, {name}", spent, "read, write", base


def yaml_body(site: Site, rows: int) -> Results:
    address = f"127.0.0.1:{free_port()}"
    member = site.cluster("--apiserver", address, program="microclusterd")
    token = re.findall(r"mcu_[\w-]+", member.microctl("kubeconfig"))[0]
    post, data = connect(member, address), {f"key-{n}": f"value number {n}" for n in range(rows // 20)}
    header = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "map-"}}
    lines = [f"{key}: {json.dumps(value)}" for key, value in header.items()]
    lines += ["data:", *(f"  {key}: {value}" for key, value in data.items())]
    costs = []
    for form, body in ("yaml", "\n".join(lines)), ("json", json.dumps(header | {"data": data})):
        headers = {"Authorization": f"Bearer {token}", "Content-Type": f"application/{form}"}
        costs.append(cost(member, post, "/api/v1/namespaces/default/configmaps", body, headers, repeats=20))
    yield "ConfigMap with size/20 keys as YAML", costs[0], "JSON", costs[1]


def status(site: Site, rows: int) -> Results:
    member, folder = site.cluster("--hosts"), site.root / "backups"
    member.sql(fill("hosts", rows))
    base = cost(member, member.microctl, "status", repeats=20)
    member.restart("--backup-dir", str(folder), "--backup-keep", "10000")
    wait_for("a backup", lambda: list(folder.glob("[!.]*.gz")))
    [backup] = folder.glob("[!.]*.gz")
    for year in range(2000 - rows // 1000, 2000):
        (folder / re.sub(r"20\d\d", str(year), backup.name, count=1)).hardlink_to(backup)
    yield "status with size/1000 backups", cost(member, member.microctl, "status", repeats=20), "no folder", base


def delete(site: Site, rows: int) -> Results:
    member, sql = site.cluster("--hosts", "--hrana"), "DELETE FROM hosts WHERE id > 0"
    base = cost(None, sqlite, site.plain(SCHEMA + fill("hosts", rows)), sql)
    ways: dict[str, Callable[[], object]] = {
        "REST": lambda: member.sql(sql),
        "microctl": lambda: member.microctl("sql", sql),
        "Hrana": lambda: hrana(member, sql),
    }
    for name, way in ways.items():
        member.sql(fill("hosts", rows))
        time.sleep(1)
        yield f"DELETE, {name}", cost(member, way), "SQLite", base


JOBS = [export, follower_read, member_job, feed, create_table, new_user]
JOBS += [restore, csv_import, authenticator, yaml_body, status, delete]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the directory of a release build")
    parser.add_argument("jobs", nargs="*", choices=[job.__name__ for job in JOBS], help="[default: all]")
    parser.add_argument("--sizes", type=int, nargs="+", default=[10_000, 300_000], help="the numbers of rows")
    options = parser.parse_args()
    if not shutil.which("sqlite3"):
        sys.exit("the baselines need the sqlite3 shell; install it")
    print("| job | size | cost | baseline | its cost | ratio |\n|---|---|---|---|---|---|")
    for job in (job for job in JOBS if job.__name__ in options.jobs or not options.jobs):
        for size in options.sizes:
            with contextlib.ExitStack() as stack:
                for name, spent, baseline, base in job(Site(options.programs.resolve(), stack), size):
                    cells = name, f"{size:,}", f"{spent:.2f}", baseline, f"{base:.2f}", f"{spent / base:.1f}"
                    print(f"| {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
