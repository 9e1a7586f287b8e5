"""The part of S3 that backups use, in memory and on loopback. It checks no signature."""

import http.server
import threading
import urllib.parse

OBJECTS: dict[str, bytes] = {}
PARTS: dict[str, dict[int, bytes]] = {}
FAILING_PREFIXES: set[str] = set()


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def log_message(self, format: str, *arguments: object) -> None:
        pass

    def do_GET(self) -> None:
        url = urllib.parse.urlsplit(self.path)
        key = urllib.parse.unquote(url.path).removeprefix("/backups/")
        query = dict(urllib.parse.parse_qsl(url.query, keep_blank_values=True))
        status, body = self.respond(key, query, self.rfile.read(int(self.headers["Content-Length"] or 0)))
        self.send_response(status)
        self.send_header("ETag", '"1"')
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_PUT = do_POST = do_DELETE = do_GET

    def respond(self, key: str, query: dict[str, str], body: bytes) -> tuple[int, bytes]:
        if query.get("prefix", key).startswith(tuple(FAILING_PREFIXES)):
            return 403, b"<Error><Code>AccessDenied</Code></Error>"
        match self.command, "uploadId" in query:
            case "GET", _ if "list-type" in query:
                entries = "".join(
                    f"<Contents><Key>{name}</Key><Size>{len(content)}</Size></Contents>"
                    for name, content in sorted(OBJECTS.items())
                    if name.startswith(query["prefix"]) and name > query.get("start-after", "")
                )
                return 200, f"<ListBucketResult><IsTruncated>false</IsTruncated>{entries}</ListBucketResult>".encode()
            case "GET", _:
                first, last = self.headers["Range"].removeprefix("bytes=").split("-")
                return (206, OBJECTS[key][int(first) : int(last) + 1]) if key in OBJECTS else (404, b"")
            case "POST", False:
                PARTS[key] = {}
                return 200, b"<Result><UploadId>1</UploadId></Result>"
            case "POST", True:
                OBJECTS[key] = b"".join(PARTS.pop(key).values())
                return 200, b"<Result><ETag>1</ETag></Result>"
            case "PUT", True:
                PARTS[key][int(query["partNumber"])] = body
            case "PUT", False:
                OBJECTS[key] = body
            case "DELETE", False:
                OBJECTS.pop(key, None)
        return 200, b""


def serve() -> dict[str, str]:
    """Starts the server, and returns the environment of its clients."""
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    url = f"http://127.0.0.1:{server.server_port}"
    return {"AWS_ENDPOINT_URL": url, "AWS_ACCESS_KEY_ID": "test-id", "AWS_SECRET_ACCESS_KEY": "test-key"}
