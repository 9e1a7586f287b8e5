"""The clients and the conversion webhook of fleet-benchmark.py."""

import asyncio
import json
import random
import secrets
import ssl
import time
from collections import Counter, defaultdict
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

HOSTS = "/apis/fleet.example/{}/namespaces/default/hosts"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
# In seconds: the kubelet's heartbeat, and the leader election of controller-runtime.
HEARTBEAT, RETRY_PERIOD, RENEW_DEADLINE, LEASE_DURATION = 10, 2, 10, 15
# After so many seconds without a response, the benchmark ends.
PATIENCE = 120
BULK_WRITERS, BULK_BYTES, BULK_INTERVAL = 4, 100_000, 0.4
LOST = (OSError, EOFError)


class Fleet:
    """The servers, and what the clients have observed."""

    def __init__(self, ports: list[int], trust: ssl.SSLContext) -> None:
        self.ports, self.trust, self.end, self.connections = ports, trust, 0.0, 0
        self.faults: list[str] = []
        self.events: Counter[str] = Counter()
        self.latencies: defaultdict[str, list[float]] = defaultdict(list)

    async def ticks(self, interval: float, offset: float = 0) -> AsyncIterator[int]:
        """Counts from 1 on. A late tick is made up for, so that every server gets the same requests."""
        start = time.monotonic() + offset
        for count in range(int((self.end - start) / interval) + 1):
            await asyncio.sleep(start + count * interval - time.monotonic())
            yield count + 1


class Client:
    """One connection through a load balancer, which chooses another server after a failure."""

    def __init__(self, fleet: Fleet, token: str) -> None:
        self.fleet, self.token = fleet, token
        self.stream: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    async def request(self, method: str, path: str, body: Any = None) -> tuple[int, AsyncIterator[bytes]]:
        """The status, and the chunks of the body."""
        if self.stream is None:
            self.fleet.connections += 1
            port = self.fleet.ports[self.fleet.connections % len(self.fleet.ports)]
            self.stream = await asyncio.open_connection("127.0.0.1", port, ssl=self.fleet.trust)
        (reader, writer), data = self.stream, b"" if body is None else json.dumps(body).encode()
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        head = f"{method} {path} HTTP/1.1\r\nHost: fleet\r\nAuthorization: Bearer {self.token}\r\n"
        writer.write(f"{head}Content-Type: {kind}\r\nContent-Length: {len(data)}\r\n\r\n".encode() + data)
        status, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().lower().split("\r\n")
        length = next((int(line.split()[1]) for line in lines if line.startswith("content-length:")), None)

        async def chunks() -> AsyncIterator[bytes]:
            if length is not None:
                yield await reader.readexactly(length)
            while length is None and (size := int(await reader.readuntil(b"\r\n"), 16)):
                yield (await reader.readexactly(size + 2))[:-2]
            if length is None:
                await reader.readexactly(2)

        return int(status.split()[1]), chunks()

    def close(self) -> None:
        if self.stream:
            self.stream[1].close()
        self.stream = None

    async def call(self, method: str, path: str, body: Any = None) -> tuple[int, Any]:
        """Repeats a request after a lost connection, a 429 or a server error. Like client-go, it waits a second."""
        async with asyncio.timeout(PATIENCE):
            while True:
                try:
                    status, chunks = await self.request(method, path, body)
                    text = b"".join([chunk async for chunk in chunks])
                    if status < 500 and status != 429:
                        return status, json.loads(text)
                    self.fleet.events[f"retries after {status}"] += 1
                except LOST:
                    self.fleet.events["reconnections"] += 1
                    self.close()
                await asyncio.sleep(1)

    async def create(self, path: str, body: Any) -> Any:
        status, created = await self.call("POST", path, body)
        if status != 201:
            raise RuntimeError(f"{path}: {status} {created}")
        return created

    async def write(self, what: str, method: str, path: str, body: Any) -> None:
        started = time.monotonic()
        status, _ = await self.call(method, path, body)
        self.fleet.latencies[what].append(time.monotonic() - started)
        self.fleet.events[what] += 1
        if status != 200:
            self.fleet.faults.append(f"{what} with {status}")


async def watch(client: Client, name: str, version: str, beats: list[int]) -> None:
    """Collects the heartbeats of a host. It resumes from its last version, and never lists again."""
    while True:
        query = f"watch=1&allowWatchBookmarks=true&fieldSelector=spec.machine%3D{name}&resourceVersion={version}"
        try:
            (status, chunks), unread = await client.request("GET", f"{HOSTS.format('v2')}?{query}"), b""
            async for chunk in chunks:
                *lines, unread = (unread + chunk).split(b"\n")
                for event in map(json.loads, lines if status == 200 else []):
                    if event["type"] not in ("MODIFIED", "BOOKMARK"):
                        client.fleet.faults.append(f"a watch got {event['type']} {event['object'].get('code')}")
                        return
                    version = event["object"]["metadata"]["resourceVersion"]
                    beats.extend([event["object"]["status"]["beat"]] if event["type"] == "MODIFIED" else [])
        except LOST:
            pass
        client.fleet.events["resumed watches"] += 1
        client.close()
        await asyncio.sleep(random.uniform(0.8, 1.6))


async def agent(fleet: Fleet, token: str, number: int, count: int) -> None:
    client, name, sent = Client(fleet, token), f"m{number}", []
    beats: list[int] = []
    # They start over three heartbeats, because their TLS handshakes alone would take two cores in one.
    await asyncio.sleep(HEARTBEAT * (number / count + number % 3))
    _, listed = await client.call("GET", f"{HOSTS.format('v2')}?fieldSelector=spec.machine%3D{name}")
    if [host["metadata"]["name"] for host in listed["items"]] != [name]:
        fleet.faults.append("a list had other objects")
    watching = asyncio.create_task(watch(Client(fleet, token), name, listed["metadata"]["resourceVersion"], beats))
    for beat in range(1, round((fleet.end - time.monotonic()) / HEARTBEAT + number / count) + 1):
        due = time.monotonic() + HEARTBEAT
        status = {"status": {"beat": beat, "report": secrets.token_hex(500)}}
        await client.write("status patches", "PATCH", f"{HOSTS.format('v2')}/{name}/status", status)
        await client.write("lease patches", "PATCH", f"{LEASES}/{name}", {"spec": {"leaseTransitions": beat}})
        sent.append(beat)
        await asyncio.sleep(min(due, fleet.end) - time.monotonic())
    deadline = time.monotonic() + PATIENCE
    while len(beats) < len(sent) and time.monotonic() < deadline and not watching.done():
        await asyncio.sleep(0.2)
    watching.cancel()
    if beats != sent:
        fleet.faults.append("a watch had a gap or a repetition")


async def candidate(fleet: Fleet, token: str, number: int, controllers: int) -> None:
    """Takes part in a leader election as client-go does. The first candidate must keep the lease."""
    client, path = Client(fleet, token), f"{LEASES}/controller-{number % controllers}"
    seen, seen_at, renewed_at = None, time.monotonic(), time.monotonic()
    async for count in fleet.ticks(RETRY_PERIOD, offset=number / 10):
        _, lease = await client.call("GET", path)
        if lease["spec"] != seen:
            seen, seen_at = dict(lease["spec"]), time.monotonic()
        if number >= controllers:
            if time.monotonic() - seen_at > LEASE_DURATION:
                fleet.faults.append("a lease has expired")
            continue
        lease["spec"] = {"holderIdentity": f"candidate-{number}", "leaseTransitions": count}
        # A renewal that is repeated after a failover can conflict with itself.
        if (await client.call("PUT", path, lease))[0] == 200:
            fleet.latencies["time between renewals"].append(time.monotonic() - renewed_at)
            renewed_at = time.monotonic()
        if max([time.monotonic() - renewed_at, *fleet.latencies["time between renewals"][-1:]]) > RENEW_DEADLINE:
            fleet.faults.append("a leader has missed its deadline")


async def write_in_bulk(fleet: Fleet, token: str) -> None:
    async def writer(number: int) -> None:
        client, maps = Client(fleet, token), "/api/v1/namespaces/tenant-0/configmaps"
        await client.create(maps, {"metadata": {"name": f"bulk-{number}"}})
        async for _ in fleet.ticks(BULK_INTERVAL):
            patch = {"data": {"text": secrets.token_hex(BULK_BYTES // 2)}}
            await client.write("bulk patches", "PATCH", f"{maps}/bulk-{number}", patch)

    await asyncio.gather(*map(writer, range(BULK_WRITERS)))


async def delete_tenant(fleet: Fleet, token: str, after: float) -> None:
    client, path = Client(fleet, token), "/api/v1/namespaces/tenant-1"
    await asyncio.sleep(after)
    started = time.monotonic()
    await client.write("deleted tenants", "DELETE", path, None)
    while (await client.call("GET", path))[0] != 404:
        if time.monotonic() > started + PATIENCE:
            return fleet.faults.append("the tenant was not deleted")
        await asyncio.sleep(0.5)
    fleet.latencies["deleted tenants"] = [time.monotonic() - started]


class Webhook(asyncio.Protocol):
    """`spec.node` of v1 is `spec.machine` in v2. Python's own HTTP server would be the bottleneck of the benchmark."""

    def connection_made(self, transport: Any) -> None:
        self.transport, self.unread = transport, b""

    def data_received(self, data: bytes) -> None:
        self.unread += data
        head, has_head, body = self.unread.partition(b"\r\n\r\n")
        if not has_head or len(body) < int(head.lower().split(b"content-length:")[1].split()[0]):
            return
        review, self.unread = json.loads(body), b""
        request = review.pop("request")
        field = "machine" if request["desiredAPIVersion"].endswith("v2") else "node"
        for host in request["objects"]:
            host["apiVersion"], host["spec"] = request["desiredAPIVersion"], {field: next(iter(host["spec"].values()))}
        response = {"uid": request["uid"], "result": {"status": "Success"}, "convertedObjects": request["objects"]}
        body = json.dumps(review | {"response": response}).encode()
        head = b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n" % len(body)
        self.transport.write(head + body)


def serve_webhook(port: int, certificate: Path, key: Path) -> None:
    tls, loop = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), asyncio.new_event_loop()
    tls.load_cert_chain(certificate, key)
    loop.run_until_complete(loop.create_server(Webhook, "127.0.0.1", port, ssl=tls, backlog=1_024))
    loop.run_forever()
