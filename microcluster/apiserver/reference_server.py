"""Runs a real kube-apiserver and its etcd on loopback, for the scripts that record its verdicts."""

import contextlib
import http.client
import json
import secrets
import socket
import ssl
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

START_SECONDS = 180


class Server:
    """A connection to an API server on loopback, as an administrator."""

    def __init__(self, port: int, context: ssl.SSLContext, token: str = "") -> None:
        self.port, self.context, self.token = port, context, token
        self.connection = http.client.HTTPSConnection("127.0.0.1", port, context=context, timeout=60)
        self.headers = {"Content-Type": "application/json"} | ({"Authorization": f"Bearer {token}"} if token else {})

    def call(self, path: str, body: Any = None, user: str | None = None) -> tuple[int, Any]:
        return self.send("POST" if body else "GET", path, body, {"Impersonate-User": user} if user else {})

    def send(self, method: str, path: str, body: Any, headers: dict[str, str]) -> tuple[int, Any]:
        try:
            self.connection.request(method, path, None if body is None else json.dumps(body), self.headers | headers)
            response = self.connection.getresponse()
            return response.status, json.load(response)
        except OSError:
            self.connection.close()
            raise

    def expect(self, path: str, body: Any = None) -> Any:
        status, answer = self.call(path, body)
        if status >= 300:
            raise OSError(f"{path}: {status} {answer}")
        return answer


def free_port() -> int:
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        return int(listener.getsockname()[1])


def wait_for(what: str, attempt: Callable[[], Any]) -> Any:
    deadline, last = time.monotonic() + START_SECONDS, None
    while time.monotonic() < deadline:
        try:
            if result := attempt():
                return result
        except OSError as error:
            last = error
        time.sleep(0.5)
    sys.exit(f"timed out waiting for {what}: {last}")


def run(program: Path, stack: contextlib.ExitStack, *flags: str) -> None:
    process = subprocess.Popen([program, *flags], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    stack.callback(process.wait)
    stack.callback(process.kill)


def start(programs: Path, root: Path, stack: contextlib.ExitStack, *flags: str) -> Server:
    """Starts the servers in the directory `root`, which gets the certificate `apiserver.crt`."""
    etcd, peer = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
    run(programs / "etcd", stack, f"--data-dir={root}/etcd", f"--listen-client-urls={etcd}",
        f"--advertise-client-urls={etcd}", f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}",
        f"--initial-cluster=default={peer}", "--unsafe-no-fsync")
    port, token, key, certificate = free_port(), secrets.token_hex(16), root / "accounts.key", root / "apiserver.crt"
    (root / "tokens.csv").write_text(f"{token},root,root,system:masters\n")
    subprocess.run(["openssl", "genrsa", "-out", key, "2048"], check=True, capture_output=True)
    run(programs / "kube-apiserver", stack, f"--etcd-servers={etcd}", "--bind-address=127.0.0.1",
        "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", f"--secure-port={port}",
        f"--cert-dir={root}", "--authorization-mode=RBAC", f"--token-auth-file={root}/tokens.csv",
        "--service-cluster-ip-range=10.96.0.0/12", f"--service-account-key-file={key}",
        f"--service-account-signing-key-file={key}", "--service-account-issuer=https://127.0.0.1", *flags)
    context = wait_for("the certificate of kube-apiserver", lambda: ssl.create_default_context(cafile=certificate))
    server = Server(port, context, token)
    wait_for("kube-apiserver", lambda: server.expect("/apis/rbac.authorization.k8s.io/v1/clusterroles/view"))
    return server


def start_controllers(programs: Path, root: Path, stack: contextlib.ExitStack, server: Server, names: str) -> None:
    """Runs kube-controller-manager for the server that `start` has returned."""
    cluster = {"server": f"https://127.0.0.1:{server.port}", "certificate-authority": f"{root}/apiserver.crt"}
    (root / "kubeconfig").write_text(json.dumps({
        "apiVersion": "v1", "kind": "Config", "current-context": "c",
        "clusters": [{"name": "c", "cluster": cluster}], "users": [{"name": "u", "user": {"token": server.token}}],
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
    }))  # fmt: skip
    # With several workers, a foreground deletion can finish before the collector has seen a non-blocking dependent.
    run(programs / "kube-controller-manager", stack, f"--kubeconfig={root}/kubeconfig", f"--controllers={names}",
        "--secure-port=0", "--leader-elect=false", "--kube-api-qps=1000", "--kube-api-burst=1000",
        "--concurrent-gc-syncs=1")
