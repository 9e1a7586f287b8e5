"""What the greedy clients and the modest one send."""

import enum
import json
from dataclasses import dataclass, field

from members import MIB

SQL, PIPELINE = "POST /core/internal/sql", "POST /v3/pipeline"
MAPS = "/api/v1/namespaces/default/configmaps"
JSON = {"Content-Type": "application/json"}


def numbers(count: int) -> str:
    return f"WITH RECURSIVE n(x) AS (VALUES (1) UNION ALL SELECT x + 1 FROM n LIMIT {count})"


# The loads overwrite the same rows and objects, so that the database leaves space for the modest client's writes.
SCHEMA = [
    "CREATE TABLE files (id INTEGER PRIMARY KEY, content); CREATE TABLE scratch (id INTEGER PRIMARY KEY, content)",
    "CREATE TABLE items (id INTEGER PRIMARY KEY, name); CREATE TABLE counter (n); INSERT INTO counter VALUES (0)",
    f"INSERT INTO files VALUES (1, randomblob({8 * MIB}))",
    f"{numbers(20_000)} INSERT INTO items SELECT x, hex(randomblob(50)) FROM n",
]


class Reading(enum.Enum):
    """What a client does after it has sent its request."""

    ALL = enum.auto()
    # It reads the status, and keeps the connection open.
    STATUS = enum.auto()
    # It closes the connection.
    NOTHING = enum.auto()
    # It has announced more bytes than it has sent, and keeps the connection open.
    UNFINISHED = enum.auto()


@dataclass
class Load:
    name: str
    request: str
    body: bytes | None = None
    reading: Reading = Reading.ALL
    headers: dict[str, str] = field(default_factory=lambda: JSON)


def sql(query: str, *parameters: object) -> bytes:
    return json.dumps({"query": query, "parameters": parameters}).encode()


def pipeline(*queries: str) -> bytes:
    return json.dumps({"requests": [{"type": "execute", "stmt": {"sql": query}} for query in queries]}).encode()


def config_map(name: str, size: int) -> bytes:
    fields = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"text": "x" * size}}
    return json.dumps(fields).encode()


def greedy() -> list[Load]:
    file, text = "SELECT content FROM files", "x" * (12 * MIB)
    sort = f"{numbers(2000)} SELECT length(b) FROM (SELECT randomblob({MIB}) AS b FROM n ORDER BY b LIMIT -1 OFFSET 1)"
    fill = f"{numbers(600)} INSERT INTO scratch SELECT NULL, zeroblob({MIB}) FROM n"
    stored = [{"type": "store_sql", "sql_id": number, "sql": "SELECT 1 -- " + "x" * 2000} for number in range(250)]
    steps = [{"stmt": {"sql": file}}] * 3
    zeros, objects = b"0," * (7 * MIB) + b"0", b'{"":0},' * (2 * MIB) + b"0"
    spec = b'{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"tree"},"x":[%b0]}' % (b'{"":0},' * 400_000)
    yaml, apply = {"Content-Type": "application/yaml"}, {"Content-Type": "application/apply-patch+yaml"}
    announced = {"Content-Length": str(16 * MIB)}
    unread, hang_up = Reading.STATUS, Reading.NOTHING
    return [
        Load("sql: large body", SQL, sql("SELECT length(?)", text)),
        Load("sql: many parameters", SQL, b'{"query":"SELECT 1","parameters":[%b]}' % zeros),
        Load("sql: many objects", SQL, b'{"query":"SELECT 1","parameters":[%b]}' % objects),
        Load("sql: shared parameter", SQL, sql("SELECT length(?1);" * 1000, "x" * MIB)),
        Load("sql: unfinished body", SQL, b'{"query":"' + text.encode(), Reading.UNFINISHED, announced),
        Load("sql: huge IN list", SQL, sql("SELECT 1 WHERE 1 IN (" + "1," * (7 * MIB) + "1)")),
        Load("sql: long script", SQL, sql("SELECT 1;" * 300_000)),
        Load("sql: wide row", SQL, sql("SELECT " + "content, " * 99 + "content FROM files")),
        Load("sql: many rows", SQL, sql(f"{numbers(500_000)} SELECT x FROM n")),
        Load("sql: escapes, unread", SQL, sql(f"SELECT CAST(zeroblob({4 * MIB}) AS TEXT)"), unread),
        Load("sql: large row, unread", SQL, sql(file), unread),
        Load("sql: sort", SQL, sql(sort)),
        Load("sql: large write", SQL, sql("REPLACE INTO scratch VALUES (1, ?)", text)),
        Load("sql: large write, hang-up", SQL, sql("REPLACE INTO scratch VALUES (1, ?)", text), hang_up),
        Load("sql: write beyond the disk", SQL, sql(fill)),
        Load("sql: RETURNING, unread", SQL, sql("UPDATE files SET id = 1 RETURNING content"), unread),
        Load("dump: whole, unread", "GET /core/internal/sql", None, unread),
        Load("dump: stream, unread", "GET /core/internal/sql?stream=1", None, unread),
        Load("core: backup, unread", "GET /core/1.0/backup", None, unread),
        Load("core: events, unread", "GET /core/1.0/events?after=0", None, unread),
        Load("core: forwarded, unread", "GET /core/1.0/metrics?target=m1", None, unread),
        Load("application: large write", "PUT /1.0/notes", json.dumps(["x" * MIB]).encode()),
        Load("application: many strings", "PUT /1.0/notes", b'[%b""]' % (b'"",' * (4 * MIB))),
        Load("application: rows, unread", "GET /1.0/notes?copies=8", None, unread),
        Load("application: many rows", "GET /1.0/notes?copies=1000"),
        Load("application: feed, unread", "GET /1.0/changes", None, unread),
        Load("hrana: large rows, unread", PIPELINE, pipeline(file, file), unread),
        Load("hrana: cursor, unread", "POST /v3/cursor", json.dumps({"batch": {"steps": steps}}).encode(), unread),
        Load("hrana: stored SQL", PIPELINE, json.dumps({"requests": stored}).encode()),
        Load("hrana: open read", PIPELINE, pipeline("BEGIN", "SELECT sum(length(name)) FROM items")),
        Load("hrana: open write", PIPELINE, pipeline("BEGIN IMMEDIATE", fill)),
        Load("kubernetes: large object", f"PUT {MAPS}/large-0", config_map("large-0", 1_000_000)),
        Load("kubernetes: apply", f"PATCH {MAPS}/large-1?fieldManager=a", config_map("large-1", 10**6), headers=apply),
        Load("kubernetes: many maps", f"POST {MAPS}?dryRun=All", spec),
        Load("kubernetes: many maps in YAML", f"POST {MAPS}?dryRun=All", b"x:\n" + b"- a:\n" * 600_000, headers=yaml),
        Load("kubernetes: list, unread", f"GET {MAPS}", None, unread),
        Load("kubernetes: YAML list, unread", f"GET {MAPS}", None, unread, {"Accept": "application/yaml"}),
        Load("kubernetes: watch, unread", f"GET {MAPS}?watch=1", None, unread),
    ]


def modest() -> list[Load]:
    return [
        Load("modest: read", SQL, sql("SELECT name FROM items WHERE id = ?", 7)),
        Load("modest: hrana", PIPELINE, pipeline("SELECT n FROM counter")),
        Load("modest: kubernetes", f"GET {MAPS}/small"),
        Load("modest: application", "GET /1.0/notes?copies=0"),
        Load("modest: status", "GET /core/1.0/cluster"),
        Load("modest: health", "GET /livez"),
    ]


MODEST_WRITE = Load("modest: write", SQL, sql("UPDATE counter SET n = n + 1"))
