#!/usr/bin/env python3
"""Runs three members as an aggregated API server behind a real Kubernetes control plane, on loopback.

Usage: rehearse-aggregation.py KUBERNETES MICROCLUSTER [COMMAND...]

KUBERNETES contains etcd, kube-apiserver, kube-controller-manager and kubectl, and MICROCLUSTER contains microclusterd
and microctl. The script also needs openssl and unshare. A TCP proxy takes the place of the Service's load balancer.
The member c3 runs with `--host-cluster in-cluster`, in a mount namespace that has a pod's service account.

COMMAND runs with a service account's kubeconfig in HOST_KUBECONFIG:
`cargo test --workspace --test contract host_cluster::`
"""

import contextlib
import http.client
import json
import os
import random
import shlex
import socket
import socketserver
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

WAIT_SECONDS = 240
MEMBERS = ["c1", "c2", "c3"]
HOSTS = "/apis/fleet.example/v1/namespaces/default/hosts"
POD = """
mount --no-mtab -t tmpfs tmpfs /var/run
mkdir -p /var/run/secrets/kubernetes.io/serviceaccount
ln -s "$PWD/host-ca.crt" /var/run/secrets/kubernetes.io/serviceaccount/ca.crt
ln -s "$PWD/fleet.token" /var/run/secrets/kubernetes.io/serviceaccount/token
exec env "$@"
"""
DEFINITION = {
    "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
    "metadata": {"name": "hosts.fleet.example"},
    "spec": {
        "group": "fleet.example", "scope": "Namespaced", "names": {"plural": "hosts", "kind": "Host"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {
            "type": "object", "properties": {"zone": {"type": "string", "description": "Where the host stands"}},
        }}}],
    },
}  # fmt: skip


class Failed(Exception):
    """A command or a check has failed."""


def unused_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


def expect(what: str, holds: object) -> None:
    if not holds:
        raise Failed(what)
    print(f"ok: {what}", flush=True)


def until(what: str, attempt: Callable[[], object]) -> None:
    deadline, last = time.monotonic() + WAIT_SECONDS, ""
    while time.monotonic() < deadline:
        try:
            if attempt():
                return expect(what, True)
        except (Failed, OSError) as error:
            last = str(error)
        time.sleep(1)
    raise Failed(f"{what}: timed out. {last}")


def relay(source: socket.socket, sink: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 16):
            sink.sendall(data)
    with contextlib.suppress(OSError):
        sink.shutdown(socket.SHUT_RDWR)


def balance(port: int, backends: list[int]) -> None:
    """Forwards each connection to a random member that accepts it."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            for backend in random.sample(backends, len(backends)):
                with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", backend)) as upstream:
                    threading.Thread(target=relay, args=(upstream, self.request), daemon=True).start()
                    return relay(self.request, upstream)

    server = socketserver.ThreadingTCPServer(("127.0.0.1", port), Handler)
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, daemon=True).start()


class Rehearsal:
    def __init__(self, kubernetes: Path, microcluster: Path, root: Path) -> None:
        self.kubernetes, self.microcluster, self.root = kubernetes, microcluster, root
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.host_port, self.balancer_port, self.etcd_port, self.peer_port, *rest = unused_ports(10)
        self.api_ports, self.cluster_ports = dict(zip(MEMBERS, rest[:3])), dict(zip(MEMBERS, rest[3:]))

    def run(self, program: Path | str, line: str, stdin: str = "") -> str:
        command = [str(program), *shlex.split(line)]
        done = subprocess.run(command, cwd=self.root, input=stdin, text=True, capture_output=True, check=False)
        if done.returncode != 0:
            raise Failed(f"{Path(program).name} {line}: {done.stderr.strip()}")
        return done.stdout.strip()

    def spawn(self, name: str, program: Path, line: str) -> None:
        with (self.root / f"{name}.log").open("a") as log:
            self.processes[name] = subprocess.Popen([program, *line.split()], cwd=self.root, stdout=log, stderr=log)

    def kill(self, name: str) -> None:
        process = self.processes.pop(name)
        process.kill()
        process.wait()

    def kubectl(self, line: str, stdin: str = "", config: str = "root.kc") -> str:
        flags = f"--kubeconfig {config} --cache-dir cache --request-timeout 30s"
        return self.run(self.kubernetes / "kubectl", f"{flags} {line}", stdin)

    def microctl(self, member: str, line: str) -> str:
        return self.run(self.microcluster / "microctl", f"--state-dir {member} {line}")

    def call(self, path: str, body: Any = None, user: str = "root", member: str = "") -> tuple[int, Any]:
        """A request to the host, or directly to a member. `user` is the name of a certificate, or a token."""
        context = ssl.create_default_context(cafile=self.root / ("c1/trust.pem" if member else "host-ca.crt"))
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        headers = {"Content-Type": "application/json"}
        if "." in user:
            headers["Authorization"] = f"Bearer {user}"
        else:
            context.load_cert_chain(self.root / f"{user}.crt", self.root / f"{user}.key")
        port = self.api_ports[member] if member else self.host_port
        with contextlib.closing(http.client.HTTPSConnection("127.0.0.1", port, context=context, timeout=40)) as client:
            client.request("POST" if body else "GET", path, body and json.dumps(body), headers)
            response = client.getresponse()
            text = response.read().decode()
        return response.status, json.loads(text) if text.startswith("{") else text

    def create(self, name: str, owner: Any = None, namespace: str = "default") -> tuple[int, Any]:
        metadata = {"name": name, "ownerReferences": [reference(owner)] if owner else []}
        body = {"apiVersion": "fleet.example/v1", "kind": "Host", "metadata": metadata}
        return self.call(HOSTS.replace("default", namespace), body)

    def create_map(self, name: str, owner: Any = None) -> Any:
        metadata = {"name": name, "ownerReferences": [reference(owner)] if owner else []}
        return self.call("/api/v1/namespaces/default/configmaps", {"metadata": metadata})[1]

    def certificate(self, name: str, subject: str, issuer: str = "", extension: str = "") -> None:
        key = f"-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key -subj {subject}"
        if not issuer:
            self.run("openssl", f"req -x509 {key} -out {name}.crt")
            return
        (self.root / "extension").write_text(extension or "extendedKeyUsage=clientAuth")
        sign = f"x509 -req -CA {issuer}.crt -CAkey {issuer}.key -extfile extension -out {name}.crt"
        self.run("openssl", sign, self.run("openssl", f"req {key}"))

    def kubeconfig(self, name: str, user: dict[str, str], namespace: str = "default") -> None:
        cluster = {"server": f"https://127.0.0.1:{self.host_port}", "certificate-authority": "host-ca.crt"}
        context = {"name": "host", "context": {"cluster": "host", "user": name, "namespace": namespace}}
        config = {"clusters": [{"name": "host", "cluster": cluster}], "users": [{"name": name, "user": user}]}
        (self.root / f"{name}.kc").write_text(json.dumps(config | {"contexts": [context], "current-context": "host"}))

    def start_host(self, proxy: str) -> None:
        self.certificate(f"{proxy}-ca", f"/CN={proxy}-ca")
        self.certificate(proxy, "/CN=front-proxy", f"{proxy}-ca")
        self.spawn("kube-apiserver", self.kubernetes / "kube-apiserver", f"""
            --etcd-servers http://127.0.0.1:{self.etcd_port} --bind-address 127.0.0.1 --advertise-address 127.0.0.1
            --secure-port {self.host_port} --tls-cert-file host.crt --tls-private-key-file host.key
            --client-ca-file host-ca.crt --authorization-mode RBAC --endpoint-reconciler-type none
            --service-cluster-ip-range 10.96.0.0/16 --service-account-issuer https://127.0.0.1
            --service-account-key-file accounts.key --service-account-signing-key-file accounts.key
            --requestheader-client-ca-file {proxy}-ca.crt --requestheader-allowed-names front-proxy
            --requestheader-username-headers X-Remote-User --requestheader-group-headers X-Remote-Group
            --requestheader-extra-headers-prefix X-Remote-Extra-
            --proxy-client-cert-file {proxy}.crt --proxy-client-key-file {proxy}.key""")
        until("kube-apiserver is ready", lambda: self.call("/readyz")[0] == 200)

    def start_member(self, name: str) -> None:
        daemon = self.microcluster / "microclusterd"
        flags = f"--state-dir {name} --apiserver 127.0.0.1:{self.api_ports[name]} --apiserver-audiences fleet"
        if name == "c3":
            (self.root / "pod.sh").write_text(POD)
            self.spawn(name, Path("unshare"), f"""
                --mount {"--map-root-user" if os.getuid() else ""} sh -e pod.sh
                KUBERNETES_SERVICE_HOST=127.0.0.1 KUBERNETES_SERVICE_PORT={self.host_port}
                {daemon} {flags} --host-cluster in-cluster""")
        else:
            self.spawn(name, daemon, f"{flags} --host-cluster fleet.kc")
        self.microctl(name, "waitready")

    def start(self) -> None:
        self.certificate("host-ca", "/CN=host-ca")
        self.certificate("host", "/CN=host", "host-ca", "subjectAltName=IP:127.0.0.1")
        self.certificate("root", "/CN=root/O=system:masters", "host-ca")
        self.certificate("ann", "/CN=ann/O=admins/O=viewers", "host-ca")
        self.run("openssl", "genrsa -out accounts.key 2048")
        self.kubeconfig("root", {"client-certificate": "root.crt", "client-key": "root.key"})
        # The account does not exist yet. The members pick up its token when the file changes.
        self.kubeconfig("fleet", {"tokenFile": "fleet.token"}, "kube-public")
        (self.root / "fleet.token").write_text("none")
        client, peer = (f"http://127.0.0.1:{port}" for port in [self.etcd_port, self.peer_port])
        self.spawn("etcd", self.kubernetes / "etcd", f"""
            --data-dir etcd --listen-client-urls {client} --advertise-client-urls {client}
            --listen-peer-urls {peer} --initial-advertise-peer-urls {peer} --initial-cluster default={peer}""")
        self.start_host("proxy")
        for name in MEMBERS:
            self.start_member(name)
            first = "--bootstrap --cert-names fleet.default.svc"
            how = first if name == "c1" else f"--token {self.microctl('c1', f'tokens add {name}')}"
            self.microctl(name, f"init {name} 127.0.0.1:{self.cluster_ports[name]} {how}")
        balance(self.balancer_port, list(self.api_ports.values()))

    def register(self) -> None:
        (self.root / "own.kc").write_text(self.microctl("c1", "kubeconfig"))
        self.kubectl("create -f -", json.dumps(DEFINITION), config="own.kc")
        objects = self.microctl("c1", f"apiservice fleet --external-name localhost --port {self.balancer_port}")
        self.kubectl("apply -f -", objects)
        (self.root / "fleet.token").write_text(self.kubectl("create token fleet"))
        for name in MEMBERS:
            until(f"{name} is ready", lambda: self.call("/readyz", member=name)[0] == 200)  # noqa: B023
        until("the APIService is available", lambda: self.call(HOSTS)[0] == 200)
        until("kubectl explains the kind", lambda: "stands" in self.kubectl("explain hosts.zone"))
        core = [json.dumps(self.call("/openapi/v3/api/v1")[1]) for _ in range(6)]
        expect("the host still serves its own OpenAPI", all("io.k8s.api.core.v1.PodSpec" in text for text in core))
        self.spawn("kube-controller-manager", self.kubernetes / "kube-controller-manager", """
            --kubeconfig root.kc --secure-port 0 --leader-elect=false --controllers garbagecollector,namespace""")

    def check_access(self) -> None:
        statuses = [self.call(HOSTS, user="ann", member=member)[0] for member in ["", "c2"]]
        expect("the host's groups admins and viewers get no access", statuses == [403, 403])
        self.kubectl("create role hosts --verb list --resource hosts.fleet.example")
        self.kubectl("create serviceaccount bot")
        self.kubectl("create rolebinding hosts --role hosts --user ann --serviceaccount default:bot")
        until("a role of the host grants access", lambda: self.call(HOSTS, user="ann")[0] == 200)
        queries = ["labelSelector=a%3Db&fieldSelector=metadata.name!%3Dc", "labelSelector=%28"]
        statuses = [self.call(f"{HOSTS}?{query}", user="ann")[0] for query in queries]
        expect("the host accepts reviews with selectors", statuses == [200, 400])
        token = self.kubectl("create token bot")
        expect("a token for another audience is rejected", self.call(HOSTS, user=token, member="c3")[0] == 401)
        token = self.kubectl("create token bot --audience fleet")
        expect("a token of the host works directly", self.call(HOSTS, user=token, member="c3")[0] == 200)
        expect("the host's admin cannot read local secrets", self.call("/api/v1/secrets", member="c1")[0] == 404)

    def check_controller(self, command: list[str]) -> None:
        self.kubectl("-n kube-public create role maps --verb list,watch,create,patch --resource configmaps")
        self.kubectl("-n kube-public create rolebinding maps --role maps --serviceaccount default:fleet")
        done = subprocess.run(command, env=os.environ | {"HOST_KUBECONFIG": str(self.root / "fleet.kc")}, check=False)
        expect("a controller watches the host", done.returncode == 0 and self.kubectl("-n kube-public get cm h1"))

    def check_namespaces(self) -> None:
        expect("a missing namespace is rejected", self.create("a", namespace="missing")[0] == 404)
        self.kubectl("create namespace shop")
        expect("an object is created in a new namespace", self.create("a", namespace="shop")[0] == 201)
        self.kubectl("delete namespace shop --wait=false")
        until("the namespace is gone", lambda: self.call("/api/v1/namespaces/shop")[0] == 404)
        expect("its object is gone", self.call(HOSTS.replace("default", "shop"))[1]["items"] == [])

    def check_collection(self, prefix: str) -> None:
        expect("an object is owned by a ConfigMap", self.create(f"{prefix}-owned", self.create_map(prefix))[0] == 201)
        self.kubectl(f"delete configmap {prefix}")
        until("the host collects it", lambda: self.call(f"{HOSTS}/{prefix}-owned")[0] == 404)
        for cascade, status in [("orphan", 200), ("foreground", 404)]:
            name = f"{prefix}-{cascade}"
            self.create_map(name, self.create(name)[1])
            self.kubectl(f"delete host {name} --cascade={cascade} --timeout {WAIT_SECONDS}s")
            dependent = self.call(f"/api/v1/namespaces/default/configmaps/{name}")
            expect(f"--cascade={cascade} applies to a dependent in the host", dependent[0] == status)

    def check_failover(self) -> None:
        leader = self.microctl("c1", "cluster leader")
        acknowledged: set[str] = set()
        failures, killed_at, recovered_at = 0, 0.0, 0.0
        deadline = time.monotonic() + WAIT_SECONDS
        while len(acknowledged) < 40 and time.monotonic() < deadline:
            if len(acknowledged) == 20 and not killed_at:
                self.kill(leader)
                killed_at = time.monotonic()
            name = f"write-{len(acknowledged)}-{failures}"
            if self.create(name)[0] == 201:
                acknowledged.add(name)
                recovered_at = recovered_at or (killed_at and time.monotonic())
            else:
                failures += 1
                time.sleep(0.2)
        stored = {item["metadata"]["name"] for item in self.call(HOSTS)[1]["items"]}
        expect(f"no write is lost after SIGKILL of the leader {leader}", len(acknowledged & stored) == 40)
        print(f"    {failures} writes failed, and the next one succeeded after {recovered_at - killed_at:.1f} s")
        self.check_collection("after")
        self.start_member(leader)

    def check_outage(self) -> None:
        self.kill("kube-controller-manager")
        self.kill("kube-apiserver")

        def is_denied() -> bool:
            status, failure = self.call(HOSTS, user="ann", member="c2")
            return status == 503 and "host cluster" in failure["message"]

        until("requests that need the host get a 503", is_denied)
        expect("the cluster's own admin can still read", self.kubectl("get host kept", config="own.kc"))
        self.start_host("rotated-proxy")
        until("the host's new proxy CA is accepted", lambda: self.call(HOSTS, user="ann")[0] == 200)

    def rehearse(self, command: list[str]) -> None:
        self.start()
        self.register()
        self.create("kept", self.create_map("owner"))
        self.check_access()
        if command:
            self.check_controller(command)
        self.check_namespaces()
        self.check_collection("before")
        self.check_failover()
        self.check_outage()
        expect("the object with a live owner in the host still exists", self.call(f"{HOSTS}/kept")[0] == 200)


def reference(owner: Any) -> dict[str, Any]:
    fields = {"name": owner["metadata"]["name"], "uid": owner["metadata"]["uid"], "blockOwnerDeletion": True}
    return {"apiVersion": owner["apiVersion"], "kind": owner["kind"], **fields}


def main() -> None:
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as root:
        rehearsal = Rehearsal(Path(sys.argv[1]).resolve(), Path(sys.argv[2]).resolve(), Path(root))
        try:
            rehearsal.rehearse(sys.argv[3:])
        except Failed as failure:
            for log in sorted(Path(root).glob("*.log")):
                print(f"--- {log.name}", *log.read_text().splitlines()[-10:], sep="\n", file=sys.stderr)
            sys.exit(f"FAILED: {failure}")
        finally:
            for name in list(rehearsal.processes):
                rehearsal.kill(name)


if __name__ == "__main__":
    main()
