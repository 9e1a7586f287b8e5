#!/usr/bin/env python3
"""Records how Kubernetes handles seeded sequences of writes and deletions. tests/contract/sequences.rs replays them.

Prints one sequence per line, after one that sets the server up. A sequence consists of rounds of requests with their
responses. The garbage collector and the namespace controller finish their work between two rounds.

Those two controllers can race, so if a deletion differs, record its seed again first. CI replays a fixed set of seeds.

    ./sequences.py /tmp/kubernetes/bin --first 1000 --count 2500 > /tmp/sequences.jsonl
    SEQUENCES=/tmp/sequences.jsonl cargo test --workspace --test contract sequences:: -- --nocapture
"""

import argparse
import contextlib
import copy
import json
import random
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import manifest_edits
import reference_server
import yaml
from manifest_edits import LAST_APPLIED, Differ, Editor
from mutants import CLUSTER_KINDS, Manifest, collection_path, take_parts
from reference_server import Server, wait_for

MANIFESTS = Path(__file__).parent / "tests/contract"
APPLY, JSON_PATCH, MERGE = "apply-patch+yaml", "json-patch+json", "merge-patch+json"
STRATEGIC = f"strategic-{MERGE}"
HOLD = "shop.example/hold"
FINALIZERS: list[list[str]] = [[], [], [], [HOLD], [HOLD], [HOLD], ["orphan"], ["foregroundDeletion", HOLD]]
POLICIES: list[dict[str, Any]] = [
    *({"propagationPolicy": policy} for policy in ["Background", "Foreground", "Orphan"] * 3),
    {}, {}, {}, {"orphanDependents": True}, {"orphanDependents": False},
]  # fmt: skip
# Every so many sequences delete their namespace, which costs Kubernetes as much as ten other sequences.
NAMESPACE_PERIOD = 33


class Recorder:
    """The server and the manifests that all sequences share."""

    def __init__(self, server: Server) -> None:
        self.server, self.local = server, threading.local()
        self.crd, *self.everyday = yaml.safe_load_all((MANIFESTS / "sequences.yaml").read_text())
        self.others = list(yaml.safe_load_all((MANIFESTS / "mutants.yaml").read_text()))
        for manifest in self.others:
            take_parts(manifest)
            # Many copies of each object exist together.
            spec = manifest.get("spec", {})
            for part in [manifest["metadata"], *([spec] if "clusterIPs" in spec else []), *spec.get("ports", [])]:
                for field in ["generateName", *manifest_edits.ALLOCATED]:
                    part.pop(field, None)
        self.editor = Editor(self.everyday + self.others)
        self.differ = Differ(server.expect("/openapi/v2")["definitions"])

    def connection(self) -> Server:
        if not hasattr(self.local, "server"):
            self.local.server = Server(self.server.port, self.server.context, self.server.token)
        return self.local.server

    def record(self, seeds: list[int], quiet_seconds: int) -> None:
        sequences = [Sequence(self, seed) for seed in seeds]
        running = [sequence.run() for sequence in sequences]
        with ThreadPoolExecutor(12) as pool:
            while running:
                continues = list(pool.map(lambda rounds: next(rounds, False), running))
                if running := [rounds for rounds, has_more in zip(running, continues) if has_more]:
                    self.settle(quiet_seconds)
        for sequence in sequences:
            sequence.print()

    def settle(self, quiet_seconds: int) -> None:
        """Waits until the collector has reached the end of its queue, and nothing has been written for a while."""
        maps, server = "/api/v1/namespaces/kube-public/configmaps", self.server
        server.connection.close()
        owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": "absent", "uid": "absent"}
        server.expect(maps, {"metadata": {"name": "garbage", "ownerReferences": [owner]}})
        wait_for("the garbage collector", lambda: not server.expect(maps)["items"])
        version, since = "", time.monotonic()
        while time.monotonic() < since + quiet_seconds:
            time.sleep(0.5)
            if (newest := server.expect(maps)["metadata"]["resourceVersion"]) != version:
                version, since = newest, time.monotonic()


class Sequence:
    """The life of one object and its dependents."""

    def __init__(self, recorder: Recorder, seed: int) -> None:
        self.recorder, self.seed, self.rng = recorder, seed, random.Random(seed)
        self.namespace = f"n{seed}" if seed % NAMESPACE_PERIOD == 0 else "default"
        self.rounds: list[list[Any]] = [[]]
        # The objects that exist, by their paths.
        self.stored: dict[str, Manifest] = {}

    def run(self) -> Iterator[bool]:
        """Yields at the end of each round but the last."""
        rng, has_namespace = self.rng, self.namespace != "default"
        if has_namespace:
            spec = {"finalizers": rng.choice([[], [], [HOLD], ["kubernetes", HOLD]])}
            namespace = self.create(named("v1", "Namespace", self.namespace) | {"spec": spec})
        path = self.write_repeatedly()
        if not has_namespace and rng.random() < 0.6:
            return
        self.send("PATCH", path, {"metadata": {"finalizers": rng.choice(FINALIZERS)}}, MERGE)
        self.add_dependents(path)
        for count in range(5):
            yield True
            self.rounds.append([])
            for known in [*self.stored] if count else []:
                self.send("GET", known)
            held = [known for known, found in self.stored.items() if "deletionTimestamp" in found["metadata"]]
            if count == 4 or (count and not held and path not in self.stored):
                return
            # One request per round, because a second one would race with the controllers.
            if has_namespace and not count:
                self.send("DELETE", namespace, rng.choice(POLICIES))
            elif held and (has_namespace or rng.random() < 0.25 * count):
                self.release(held[-1] if has_namespace else rng.choice(held))
            else:
                grace = rng.choice([{}, {}, {}, {"gracePeriodSeconds": 0}, {"gracePeriodSeconds": 3600}])
                target = path if path in self.stored and rng.random() < 0.8 else rng.choice([*self.stored])
                self.send("DELETE", target, rng.choice(POLICIES) | grace)

    def write_repeatedly(self) -> str:
        rng, editor = self.rng, self.recorder.editor
        manifest = copy.deepcopy(rng.choice(self.recorder.everyday if rng.random() < 0.6 else self.recorder.others))
        manifest["metadata"]["name"] = f"s{self.seed}"
        path, writers = self.path(manifest), [self.replace, self.apply_on_client, self.apply_on_server]
        usual, first = rng.choice(writers), editor.edited(manifest, rng)
        if manifest["kind"] == "Pod":
            # This server would mount the token of the default account, under a random name.
            manifest["spec"]["serviceAccountName"] = first["spec"]["serviceAccountName"] = "shop"
        if usual(path, first):
            manifest = first
        elif not usual(path, manifest):
            self.create(manifest)
        for _ in range(rng.randint(2, 4)):
            if rng.random() < 0.45:
                self.change(path)
                continue
            new = manifest_edits.exported(self.stored[path], rng) if rng.random() < 0.25 else manifest
            new = editor.edited(new, rng) if rng.random() < 0.9 else new
            if (usual if rng.random() < 0.6 else rng.choice(writers))(path, new):
                manifest = new
        self.send("GET", path)
        return path

    def replace(self, path: str, manifest: Manifest) -> bool:
        if path not in self.stored:
            return self.send("POST", path, manifest)
        version = {"resourceVersion": self.stored[path]["metadata"]["resourceVersion"]}
        return self.send("PUT", path, manifest | {"metadata": version | manifest["metadata"]})

    def apply_on_client(self, path: str, manifest: Manifest) -> bool:
        new, manager = copy.deepcopy(manifest), "kubectl-client-side-apply"
        annotations = new["metadata"]["annotations"] = new["metadata"].get("annotations") or {}
        annotations[LAST_APPLIED] = json.dumps(new, separators=(",", ":"), sort_keys=True) + "\n"
        if not (live := self.stored.get(path)):
            return self.send("POST", path, new, manager=manager)
        last, schema = json.loads(live["metadata"].get("annotations", {}).get(LAST_APPLIED, "{}")), self.schema(live)
        patch = self.recorder.differ.patch(schema, last, live, new)
        return self.send("PATCH", path, patch, STRATEGIC if schema else MERGE, manager)

    def apply_on_server(self, path: str, manifest: Manifest) -> bool:
        manager = self.rng.choice(["kubectl", "kubectl", "operator"]) + self.rng.choice(["", "&force=true"])
        return self.send("PATCH", path, manifest, APPLY, manager)

    def change(self, path: str) -> None:
        """Edits the stored object, with an update or one of the three kinds of patch."""
        live, rng = self.stored[path], self.rng
        new, schema = self.recorder.editor.edited(live, rng), self.schema(live)
        form = rng.choice(["json", JSON_PATCH, MERGE, *([STRATEGIC] * 2 if schema else [])])
        if form == "json":
            self.send("PUT", path, new, manager="editor")
        elif form == JSON_PATCH:
            self.send("PATCH", path, manifest_edits.json_patch(live, new), form, "editor")
        else:
            patch = self.recorder.differ.patch(schema if form == STRATEGIC else {}, live, live, new, rng.random() < 0.4)
            self.send("PATCH", path, patch, form, "editor")

    def add_dependents(self, path: str) -> None:
        rng, tree = self.rng, [path]
        for index in range(rng.randint(1, 3)):
            name, owners = f"s{self.seed}-{index}", [rng.choice(tree)]
            if rng.random() < 0.15:
                owners.append(self.create(named("v1", "ConfigMap", f"{name}-owner")))
            dependent = named(*rng.choice([("v1", "ConfigMap"), ("shop.example/v1", "Widget")]), name)
            dependent["metadata"]["finalizers"] = rng.choice(FINALIZERS) if rng.random() < 0.5 else []
            dependent["metadata"]["ownerReferences"] = [
                {"apiVersion": owner["apiVersion"], "kind": owner["kind"], "blockOwnerDeletion": rng.random() < 0.6}
                | {field: owner["metadata"][field] for field in ["name", "uid"]}
                for owner in (self.stored[owner] for owner in owners)
            ]
            tree.append(self.create(dependent))

    def release(self, path: str) -> None:
        """Removes this script's finalizer from a terminating object."""
        live = self.stored[path]
        part = "spec" if live["kind"] == "Namespace" else "metadata"
        kept = {"finalizers": [name for name in live[part].get("finalizers", []) if name != HOLD]}
        if part == "spec":
            self.send("PUT", f"{path}/finalize", live | {part: kept})
        elif self.rng.random() < 0.3:
            self.send("PUT", path, live | {part: live[part] | kept})
        else:
            self.send("PATCH", path, {part: kept}, MERGE)

    def create(self, manifest: Manifest) -> str:
        if not self.send("POST", path := self.path(manifest), manifest):
            raise OSError(f"cannot create {path}: {self.rounds[-1][-1]['response']}")
        return path

    def send(self, method: str, path: str, body: Any = None, form: str = "json", manager: str = "author") -> bool:
        # In other requests for built-in kinds, Kubernetes rejects 3.0 as an integer. This server accepts it.
        if ("/widgets/" in path or form in [APPLY, STRATEGIC]) and method != "DELETE" and self.rng.random() < 0.2:
            body = manifest_edits.with_floats(body)
        url = path.rpartition("/")[0] if method == "POST" else path
        url += "" if method in ["DELETE", "GET"] else f"?fieldManager={manager}"
        step = {"method": method, "url": url, "form": f"application/{form}", "body": body}
        try:
            status, response = self.recorder.connection().send(method, url, body, {"Content-Type": step["form"]})
        except ConnectionError:
            status, response = 500, {"message": "kube-apiserver panicked"}
        self.rounds[-1].append(step | {"status": status, "response": response if status < 300 else response["message"]})
        if status == 404:
            self.stored.pop(path, None)
        elif status < 300 and method != "DELETE":
            self.stored[path.removesuffix("/finalize")] = response
        return status < 300

    def path(self, manifest: Manifest) -> str:
        is_global = manifest["kind"] in [*CLUSTER_KINDS, "CustomResourceDefinition", "Namespace", "Node"]
        return f"{collection_path(manifest, '' if is_global else self.namespace)}/{manifest['metadata']['name']}"

    def schema(self, manifest: Manifest) -> manifest_edits.Schema:
        return self.recorder.differ.kinds.get((manifest["apiVersion"], manifest["kind"]), {})

    def print(self) -> None:
        print(json.dumps({"seed": self.seed, "rounds": self.rounds}, separators=(",", ":")))


def named(version: str, kind: str, name: str) -> Manifest:
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", type=Path, help="the directory with etcd and Kubernetes' servers")
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    parser.add_argument("--count", type=int, default=100, help="the number of sequences")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as root, contextlib.ExitStack() as stack:
        # The lease of the server's identity would be a write every ten seconds. The second gate is on in 1.37.
        flags = ["--feature-gates=APIServerIdentity=false,MaxUnavailableStatefulSet=true",
                 "--enable-priority-and-fairness=false", "--disable-admission-plugins=ServiceAccount",
                 "--allow-privileged=true"]  # fmt: skip
        server = reference_server.start(arguments.programs, Path(root), stack, *flags)
        recorder = Recorder(server)
        setup = Sequence(recorder, -1)
        setup.create(recorder.crd)
        setup.create(named("v1", "Node", "node-1"))
        setup.print()
        wait_for("the CRD", lambda: "shop.example" in [group["name"] for group in server.expect("/apis")["groups"]])
        reference_server.start_controllers(arguments.programs, Path(root), stack, server, "garbagecollector,namespace")
        seeds = range(arguments.first, arguments.first + arguments.count)
        recorder.record([seed for seed in seeds if seed % NAMESPACE_PERIOD], 3)
        # The namespace controller looks at a namespace every eight seconds.
        recorder.record([seed for seed in seeds if not seed % NAMESPACE_PERIOD], 14)


if __name__ == "__main__":
    main()
