"""Runs SQL with an idempotency key, and follows the event feed. See doc/clients.md."""

import http.client
import itertools
import json
import os
import ssl
import time
import urllib.error
import urllib.request
import uuid
from collections.abc import Callable, Iterable
from typing import Any

members = itertools.cycle(os.environ["MEMBERS"].split())
tls = ssl.create_default_context(cafile=os.environ["CLUSTER_CRT"])


def call(path: str, body: bytes | None, headers: dict[str, str], read: Callable[[Any], Any]) -> Any:
    """Tries each member in turn until `read` has consumed a complete response."""
    headers["Authorization"] = "Bearer " + os.environ["TOKEN"]
    for _ in range(10):
        request = urllib.request.Request(f"https://{next(members)}{path}", body, headers)
        try:
            return read(urllib.request.urlopen(request, timeout=45, context=tls))
        except (OSError, http.client.HTTPException) as error:
            if isinstance(error, urllib.error.HTTPError) and error.code not in (429, 503, 504):
                raise RuntimeError(json.load(error)["error"]) from error
        time.sleep(1)
    raise RuntimeError("no member responds")


def sql(query: str, *parameters: Any) -> Any:
    body = json.dumps({"query": query, "parameters": parameters}).encode()
    response = call("/core/internal/sql", body, {"Idempotency-Key": str(uuid.uuid4())}, json.load)
    return response["metadata"]["Results"][0]["rows"]


def follow(stream: Iterable[bytes]) -> None:
    for line in stream:
        if line.startswith(b"data:") and line.endswith(b"\n"):
            event = json.loads(line[5:])
            position["Last-Event-ID"] = str(event["number"])
            print(event["kind"], flush=True)


sql("CREATE TABLE IF NOT EXISTS orders (id INTEGER PRIMARY KEY, item TEXT)")
print("order", sql("INSERT INTO orders (item) VALUES (?1) RETURNING id", "tea")[0][0])
position = {"Last-Event-ID": "0"}
while True:
    call("/core/1.0/events", None, position, follow)
