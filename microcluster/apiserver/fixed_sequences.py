#!/usr/bin/env python3
"""Records the sequences that random edits do not reach: a change of the storage version, and null items in lists.

Prints them in the format of sequences.py. tests/contract/sequences.rs replays them.

Usage: fixed_sequences.py /tmp/kubernetes/bin > tests/contract/fixed_sequences.jsonl
"""

import argparse
import base64
import contextlib
import http.server
import json
import ssl
import subprocess
import tempfile
import threading
import time
from pathlib import Path
from typing import Any

import reference_server
from mutants import Manifest
from sequences import APPLY, JSON_PATCH, MERGE, STRATEGIC, Recorder, Sequence, named

CRD = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/hosts.fleet.example"
OLD, NEW = (f"/apis/fleet.example/{version}/namespaces/default/hosts" for version in ["v1", "v2"])
# kube-apiserver applies a change of a CRD in the background, and does not report when it has.
CRD_SECONDS = 3


class Webhook(http.server.BaseHTTPRequestHandler):
    """Converts as `convert` in tests/contract/selectors.rs does."""

    def do_POST(self) -> None:
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        request = review.pop("request")
        for host in request["objects"]:
            host["apiVersion"], labels = request["desiredAPIVersion"], host["metadata"].setdefault("labels", {})
            spec = host.get("spec", {})
            if host["apiVersion"].endswith("v2") and "node" in spec:
                spec["machine"] = labels["machine"] = spec.pop("node")
            elif "machine" in spec:
                spec["node"] = spec.pop("machine")
                labels.pop("machine", None)
        response = {"uid": request["uid"], "result": {"status": "Success"}, "convertedObjects": request["objects"]}
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(review | {"response": response}).encode())

    def log_message(self, format: str, *args: Any) -> None:
        pass


def start_webhook(root: Path, stack: contextlib.ExitStack) -> dict[str, str]:
    """Returns its `clientConfig`."""
    key, certificate = root / "webhook.key", root / "webhook.crt"
    subprocess.run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", key, "-out", certificate,
                    "-subj", "/CN=webhook", "-addext", "subjectAltName=IP:127.0.0.1"],
                   check=True, capture_output=True)  # fmt: skip
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    server = stack.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Webhook))
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    stack.callback(server.shutdown)
    bundle = base64.b64encode(certificate.read_bytes()).decode()
    return {"url": f"https://127.0.0.1:{server.server_port}/", "caBundle": bundle}


def versions(stored: str) -> list[Manifest]:
    def version(name: str, field: str) -> Manifest:
        spec = {"type": "object", "properties": {field: {"type": "string"}}}
        return {
            "name": name, "served": True, "storage": name == stored,
            "selectableFields": [{"jsonPath": f".spec.{field}"}],
            "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}},
        }  # fmt: skip

    return [version("v1", "node"), version("v2", "machine")]


def change_storage_version(sequence: Sequence, client_config: dict[str, str]) -> None:
    def write_crd(method: str, body: Manifest, form: str) -> None:
        if not sequence.send(method, CRD, body, form):
            raise OSError(f"cannot write the CRD: {sequence.rounds[-1][-1]['response']}")
        # Its status depends on timing.
        sequence.rounds[-1][-1]["response"] = None
        time.sleep(CRD_SECONDS)

    def create(name: str, node: str) -> None:
        sequence.send("POST", f"{OLD}/{name}", named("fleet.example/v1", "Host", name) | {"spec": {"node": node}})

    webhook: dict[str, Any] = {"clientConfig": client_config, "conversionReviewVersions": ["v1"]}
    spec = {
        "group": "fleet.example", "scope": "Namespaced", "names": {"plural": "hosts", "kind": "Host"},
        "versions": versions("v1"), "conversion": {"strategy": "Webhook", "webhook": webhook},
    }  # fmt: skip
    crd = named("apiextensions.k8s.io/v1", "CustomResourceDefinition", "hosts.fleet.example")
    write_crd("POST", crd | {"spec": spec}, "json")
    # The replay has a webhook of its own.
    webhook["clientConfig"] = "CLIENT_CONFIG"
    create("old-drop", "drop")
    create("old-keep", "keep")
    write_crd("PATCH", {"spec": {"versions": versions("v2")}}, MERGE)
    create("new-drop", "drop")
    create("new-keep", "keep")
    for path in [
        f"{NEW}?fieldSelector=spec.machine%3Dkeep",
        f"{NEW}?labelSelector=machine%3Dkeep",
        f"{OLD}?fieldSelector=spec.node%3Dkeep",
        f"{OLD}?labelSelector=machine",
    ]:
        sequence.send("GET", path)
    sequence.send("DELETE", f"{NEW}?fieldSelector=spec.machine%21%3Dkeep")
    sequence.send("GET", OLD)


def null_item_sequences(recorder: Recorder) -> list[Sequence]:
    """One sequence for each way to write, so that a difference in one does not hide the others."""
    sequences: list[Sequence] = []

    def start(manifest: Manifest) -> tuple[Sequence, str]:
        sequences.append(sequence := Sequence(recorder, len(sequences) + 1))
        manifest["metadata"]["name"] = f"s{sequence.seed}"
        return sequence, sequence.path(manifest)

    def deployment(**fields: Any) -> Manifest:
        labels, pod = {"app": "a"}, {"containers": [{"name": "a", "image": "a:1"}]} | fields
        spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}
        return named("apps/v1", "Deployment", "") | {"spec": spec}

    for manifest in [
        deployment(imagePullSecrets=[None]),
        deployment(imagePullSecrets=[{"name": "registry"}, None]),
        deployment(containers=[None]),
        deployment(containers=[{"name": "a", "image": "a:1", "args": [None]}]),
        deployment(containers=[{"name": "a", "image": "a:1", "env": [None]}]),
        deployment(tolerations=[None]),
        deployment(volumes=[None]),
        named("v1", "ServiceAccount", "") | {"imagePullSecrets": [None]},
    ]:
        sequence, path = start(manifest)
        sequence.send("POST", path, manifest)
    pod = {"imagePullSecrets": [None]}
    for form, patch in [
        (MERGE, {"spec": {"template": {"spec": pod}}}),
        (STRATEGIC, {"spec": {"template": {"spec": pod}}}),
        (JSON_PATCH, [{"op": "add", "path": "/spec/template/spec/imagePullSecrets", "value": [None]}]),
        (APPLY, deployment(**pod) | {"metadata": {}}),
    ]:
        sequence, path = start(manifest := deployment())
        sequence.create(manifest)
        sequence.send("PATCH", path, patch, form, "editor")
    return sequences


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", type=Path, help="the directory with etcd and Kubernetes' servers")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as root, contextlib.ExitStack() as stack:
        recorder = Recorder(reference_server.start(arguments.programs, Path(root), stack))
        storage = Sequence(recorder, 0)
        change_storage_version(storage, start_webhook(Path(root), stack))
        for sequence in [storage, *null_item_sequences(recorder)]:
            sequence.print()


if __name__ == "__main__":
    main()
