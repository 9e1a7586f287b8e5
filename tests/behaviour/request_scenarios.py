"""Ordinary and odd requests to a healthy cluster."""

import itertools
import time
from concurrent.futures import ThreadPoolExecutor

from observed_cluster import ObservedCluster

TRANSPORTS = ("socket", "http1", "http2", "forwarded")
JSON = ("--header", "Content-Type: application/json")


def routing_and_access(cluster: ObservedCluster) -> None:
    for via, path in itertools.product(TRANSPORTS, ("/1.0/echo", "/1.0/router/echo")):
        for method in ("GET", "HEAD", "POST", "PATCH", "DELETE", "OPTIONS"):
            cluster.request(via, f"{method} {path}?a=%2F+b", "--header", "X-Probe: 1", "--header", "X-Probe: 2")
    for via in ("anonymous", "http1"):
        for path in ("open", "echo", "members", "group", "router", "missing"):
            cluster.request(via, f"GET /1.0/{path}")
        for path in ("/layered/respond/none/empty/200", "/layered/router/echo", "/1.0/router/upload"):
            preflight = ("--header", "Origin: https://example.com", "--header", "Access-Control-Request-Method: POST")
            cluster.request(via, f"OPTIONS {path}", *preflight)
    cluster.request("anonymous", "GET /1.0/open", "--oauth2-bearer", "wrong", label="with a wrong token")
    cluster.request("http1", "POST /1.0/leader")
    for path in ("", "echo/", "/echo", "ECHO", "x/../echo", "%65cho", "router/", "router/missing", "routerx"):
        cluster.request("socket", f"GET /1.0/{path}")
    for route, target in itertools.product(("echo", "local"), ("", "c1", "c2", "c%32", "c9", "%ff", "c2&target=c3")):
        cluster.request("socket", f"GET /1.0/{route}?target={target}")


def extractors(cluster: ObservedCluster) -> None:
    for path in ("a/1", "a%2Fb+c/1", "%C3%A9/1", "%ff/1", "%/1", "../1", "a/256", "/1"):
        cluster.request("socket", f"GET /1.0/path/{path}")
    for query in (
        *("", "&&", "=", "text", "text=", "text=a+b%20c", "text=%ff", "text=%", "text=a=b;c", "text=a&text=b"),
        *("te%78t=a", "number=-1", "number=", "number=300", "flag=true", "flag=1", "list=a&list=b", "other=1"),
    ):
        cluster.request("socket", f"GET /1.0/query?{query}")
    for query in ("", "limit=1", "limit=2", "limit=0", "limit=x", "after=a+b", "rack=1&limit=1", "name=e%2Bf", "x=1"):
        cluster.request("socket", f"GET /1.0/hosts?{query}")
    valid = '{"name": "a", "rack": 1}'
    bodies = {"valid": valid, "empty": "", "cut": "{", "mistyped": '{"name": 1}', "padded": valid + " " * 100}
    for via, path in itertools.product(("socket", "forwarded"), ("/1.0/json", "/1.0/router/json")):
        for label, body in bodies.items():
            cluster.request(via, f"POST {path}", *JSON, "--data", body, label=label)
        cluster.request(via, f"POST {path}", "--data", valid, label="as a form")
    (cluster.root / "upload").write_bytes(b"x" * (1 << 20))
    for via, path in itertools.product(TRANSPORTS, ("/1.0/upload", "/1.0/router/upload")):
        cluster.request(via, f"POST {path}", "--data-binary", "@upload")


def responses(cluster: ObservedCluster) -> None:
    (cluster.root / "download").write_text("0123456789")
    for via in TRANSPORTS:
        for form in (
            *("empty/200", "empty/204", "empty/304", "json/201", "json/409", "text/404", "unit/200", "stream/200"),
            *("cut-stream/200", "file/200", "panic/200", "error/400", "error/500"),
        ):
            cluster.request(via, f"GET /1.0/respond/none/{form}")
        for span in ("2-4", "20-"):
            cluster.request(via, "GET /1.0/respond/none/file/200", "--range", span, label=span)
        for effect in ("conflict", "bad-sql"):
            cluster.request(via, f"POST /1.0/respond/{effect}/empty/200")


def failures_after_effects(cluster: ObservedCluster) -> None:
    routes = (
        ("http1", "POST /1.0/respond"),
        ("http1", "POST /1.0/declared"),
        ("http1", "POST /1.0/router/respond"),
        ("forwarded", "POST /1.0/respond"),
        ("socket", "GET /1.0/respond"),
    )
    forms = ("error/408", "error/409", "error/429", "error/503", "json/503")
    for (via, route), effect, form in itertools.product(routes, ("none", "write", "empty-write", "peer"), forms):
        cluster.record_effects(cluster.request(via, f"{route}/{effect}/{form}"))


def own_idempotency_keys(cluster: ObservedCluster) -> None:
    """An application may implement this header itself."""
    for via, (label, key) in itertools.product(TRANSPORTS, (("key", "k"), ("same key", "k"), ("odd key", "a b" * 200))):
        for path in ("/1.0/echo", "/1.0/router/echo", "/1.0/respond/write/empty/200"):
            name = cluster.request(via, f"POST {path}", "--header", f"Idempotency-Key: {key}", label=label)
            cluster.record_effects(name)
    cluster.request("anonymous", "GET /1.0/open", "--header", "Idempotency-Key: k", label="key")


def timeouts(cluster: ObservedCluster) -> None:
    disconnect = ("--max-time", "1")
    for route, options in (
        ("POST /1.0/timed", ()),
        ("POST /layered/respond", ()),
        ("POST /1.0/respond", disconnect),
        ("GET /1.0/respond", disconnect),
        ("POST /1.0/router/respond", disconnect),
    ):
        name = cluster.request("socket", f"{route}/slow/empty/200", *options)
        # Only time shows that a handler does not continue.
        time.sleep(2)
        cluster.record_effects(name)


def framing(cluster: ObservedCluster) -> None:
    def head(path: str, header: str) -> bytes:
        return f"POST /1.0/{path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{header}\r\n\r\n".encode()

    cluster.raw_request("not HTTP", b"hello\r\n\r\n")
    cluster.raw_request("HTTP/1.0", b"GET /1.0/echo HTTP/1.0\r\n\r\n")
    paths = ("json", "upload", "router/upload")
    for path in paths:
        chunked = head(path, "Transfer-Encoding: chunked")
        cluster.raw_request(f"{path} chunked", chunked + b"2\r\n{}\r\n0\r\n\r\n")
        cluster.raw_request(f"{path} invalid chunk", chunked + b"x\r\n")
        cluster.raw_request(f"{path} too large", head(path, f"Content-Length: {(1 << 20) + 1}"))

    def send_late(path: str) -> None:
        """Exceeds the default body timeout."""
        cluster.raw_request(f"{path} late body", head(path, "Content-Length: 2"), b"{}", pause=33)

    with ThreadPoolExecutor() as pool:
        list(pool.map(send_late, paths))


def core_api(cluster: ObservedCluster) -> None:
    for path in (
        *("ready", "ready?target=c2", "ready?target=c9", "whoami", "settings", "cluster/c9", "cluster/a%2Fb"),
        *("tokens", "tickets", "missing", "daemon/servers"),
    ):
        for via in ("socket", "anonymous"):
            cluster.request(via, f"GET /core/1.0/{path}")
    for query in ("", "timeout_ms=9000", "timeout_ms=x", "timeout_ms=", "timeout_ms=9000&timeout_ms=x", "other=%ff"):
        cluster.request("socket", f"POST /core/internal/sql?{query}", "--data", '{"query": "SELECT * FROM hosts"}')


QUICK_SCENARIOS = (routing_and_access, extractors, responses, failures_after_effects, own_idempotency_keys, core_api)
WAITING_SCENARIOS = (timeouts, framing)
