#!/usr/bin/env python3
"""Mutates manifests field by field, and compares this server's verdicts with those of kube-apiserver.

A recording has one JSON value per line. An object is a manifest, and each array after it is one of its mutants:
[operation, JSON pointer, new value or null to remove it, kube-apiserver's reason for a rejection or ""].

The checks of built-in kinds are the tables in src/kind/validation/tables/. This needs PyYAML and openssl:

    ./mutants.py record /tmp/kubernetes/bin DIRECTORY_WITH_MANIFESTS > /tmp/all.jsonl
    microctl envtest -- ./mutants.py replay /tmp/all.jsonl

CI replays one mutant for each of Kubernetes' reasons, and a sample of valid ones. To record them again:

    ./mutants.py record /tmp/kubernetes/bin tests/contract/mutants.yaml --count 20000 > /tmp/all.jsonl
    ./mutants.py compact /tmp/all.jsonl > tests/contract/mutants.jsonl
"""

import argparse
import base64
import collections
import contextlib
import copy
import json
import os
import random
import re
import ssl
import sys
import tempfile
import urllib.parse
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import reference_server
import yaml
from reference_server import Server

CLUSTER_KINDS = ["ClusterRole", "ClusterRoleBinding", "IngressClass", "PersistentVolume", "StorageClass"]
KINDS = [
    *CLUSTER_KINDS, "CronJob", "DaemonSet", "Deployment", "EndpointSlice", "Endpoints", "HorizontalPodAutoscaler",
    "Ingress", "Job", "NetworkPolicy", "PersistentVolumeClaim", "Pod", "PodDisruptionBudget", "PodTemplate",
    "ReplicaSet", "ReplicationController", "Role", "RoleBinding", "Service", "StatefulSet",
]  # fmt: skip
# Maps whose keys are data, not field names.
MAPS = ["annotations", "capacity", "labels", "limits", "matchLabels", "nodeSelector", "parameters", "requests"]
# The subresources through which these parts of a manifest are written.
PARTS = {"status": "/status", "ephemeralcontainers": "/spec/ephemeralContainers"}
JSON_PATCH = {"Content-Type": "application/json-patch+json"}

Manifest = dict[str, Any]
Mutant = list[Any]
Recording = list[tuple[Manifest, list[Mutant]]]


def read_manifests(paths: list[Path]) -> Iterator[Manifest]:
    """The distinct objects of the covered kinds. Files that are not YAML, such as templates, are skipped."""
    seen: set[str] = set()
    for file in sorted(file for path in paths for file in (path.rglob("*.y*ml") if path.is_dir() else [path])):
        try:
            documents = list(yaml.load_all(file.read_bytes(), yaml.CSafeLoader))
            documents = json.loads(json.dumps(documents, default=str))
        except (yaml.YAMLError, OSError, TypeError):
            continue
        for found in documents:
            if not isinstance(found, dict) or found.get("kind") not in KINDS or json.dumps(found) in seen:
                continue
            version, kind, metadata = found.get("apiVersion"), found["kind"], found.get("metadata")
            if not re.fullmatch(r"([a-z0-9.]+/)?v[12]", str(version)) or not isinstance(metadata, dict):
                continue
            seen.add(json.dumps(found))
            metadata.pop("namespace", None)
            namespace = f"m{len(seen)}"
            if kind in CLUSTER_KINDS:
                namespace, metadata["name"] = "", f"{metadata.get('name')}-{len(seen)}"
            yield {"collection": collection_path(found, namespace), "object": found, "parts": take_parts(found)}


def collection_path(found: dict[str, Any], namespace: str) -> str:
    version, kind = found["apiVersion"], found["kind"]
    plural = {"Endpoints": "endpoints"}.get(kind) or re.sub("ys$", "ies", re.sub("s$", "se", kind) + "s")
    root = "/api/v1" if version == "v1" else f"/apis/{version}"
    return f"{root}{namespace and f'/namespaces/{namespace}'}/{plural.lower()}"


def take_parts(found: dict[str, Any]) -> dict[str, Any]:
    """Removes the parts that need a subresource from an object, and returns the merge patches that write them."""
    parts = {}
    if status := found.pop("status", None):
        parts["status"] = {"status": status}
    if containers := (found.get("spec") or {}).pop("ephemeralContainers", None):
        parts["ephemeralcontainers"] = {"spec": {"ephemeralContainers": containers}}
    return parts


def places(value: Any, path: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], Any]]:
    if isinstance(value, dict | list):
        for step, inner in value.items() if isinstance(value, dict) else enumerate(value):
            yield (*path, str(step)), inner
            yield from places(inner, (*path, str(step)))


def field_name(path: Iterable[str], length: int) -> str:
    """The last steps of a path, without indexes and map keys."""
    steps = list(path)
    named = ["*" if step.isdigit() or before in MAPS else step for before, step in zip(["", *steps], steps)]
    return ".".join(named[-length:])


def variants(value: Any, name: str, donors: list[Any], rng: random.Random) -> Iterator[tuple[str, list[str], Any]]:
    """Each mutation of a value: a label, further steps of the path, and the new value. The JSON type is kept."""
    yield "remove", [], None
    others = [donor for donor in donors if type(donor) is type(value) and donor != value]
    for index, donor in enumerate(rng.sample(others, min(3, len(others)))):
        yield f"swap {index}", [], donor
    changed: list[Any] = []
    if isinstance(value, bool):
        changed = [not value]
    elif name.lower().endswith("nodeport"):
        # A dry run of kube-apiserver accepts node ports that it could not allocate.
        changed = [0]
    elif isinstance(value, int):
        changed = [-1, 0, value + 1, 101, 70000]
        changed += [str(value), "150%"] if re.search("^(port|targetPort|max[SU].*|minAvailable)$", name) else []
    elif isinstance(value, str) and re.fullmatch(r"[0-9.]+(m|[KMGT]i?)?", value):
        changed = ["0", f"-{value}", "1m", f"9000{value}"]
    elif isinstance(value, str):
        changed = ["", value.swapcase(), f"{value}x", f"{value}_x", f"{value}.x", f"{value}:x", f"{value} "]
        changed += [f"/{value}", f"../{value}", value[1:], f"1{value}", value.ljust(64, "x"), value.ljust(254, "x")]
    elif isinstance(value, list) and value:
        changed = [[]]
        yield "repeat", ["-"], value[-1]
        yield from (("extend", ["-"], rng.choice(donor)) for donor in others[:1] if donor)
    elif isinstance(value, dict):
        changed = [{}]
        if name in MAPS and value:
            for key in ["other", "a b", "a/b/c", "example.com/other", "hugepages-2Mi", "k" * 64]:
                yield key, [key], next(iter(value.values()))
        else:
            grafts = {key: inner for donor in rng.sample(others, len(others)) for key, inner in donor.items()}
            yield from ((key, [key], inner) for key, inner in grafts.items() if key not in value and inner is not None)
    yield from ((str(index), [], new) for index, new in enumerate(changed) if new != value)


def mutate(manifests: list[Manifest], count: int, updates: float) -> Recording:
    """Draws mutants so that each mutation of each field is used once before any is used again."""
    rng, donors = random.Random(1), collections.defaultdict(dict)  # type: ignore[var-annotated]

    def fields(manifest: Manifest) -> Iterator[tuple[str, tuple[str, ...], Any, str]]:
        for operation, body in [("create", manifest["object"]), *manifest["parts"].items()]:
            for path, value in places(body):
                pointer = "/" + "/".join(path)
                if pointer not in ["/apiVersion", "/kind"] and pointer.startswith(PARTS.get(operation, "")):
                    name = field_name([manifest["object"]["kind"], *path], 2 if len(path) > 2 else 3)
                    yield operation, path, value, name

    for manifest in manifests:
        for _, _, value, name in fields(manifest):
            donors[name][json.dumps(value)] = value
    pools = {name: rng.sample(list(values.values()), min(40, len(values))) for name, values in donors.items()}
    candidates = []
    for index, manifest in enumerate(manifests):
        for operation, path, value, name in fields(manifest):
            for label, further, new in variants(value, path[-1], pools[name], rng):
                pointer = "".join("/" + step.replace("~", "~0").replace("/", "~1") for step in [*path, *further])
                candidates.append((index, (name, label, operation), [operation, pointer, new]))
                if operation == "create" and path != ("metadata", "name") and rng.random() < updates:
                    group = (name, label, manifest["object"]["kind"])
                    candidates.append((index, group, ["update", pointer, new]))
    rng.shuffle(candidates)
    uses: collections.Counter[tuple[str, str, str]] = collections.Counter()
    ranked = []
    for index, group, mutant in candidates:
        uses[group] += 1
        ranked.append((uses[group], index, mutant))
    recording: Recording = [(manifest, []) for manifest in manifests]
    for _, index, mutant in sorted(ranked, key=lambda entry: entry[0])[:count]:
        recording[index][1].append(mutant)
    for _, mutants in recording:
        mutants.sort(key=lambda mutant: (mutant[0] != "create", mutant[:2]))
    return recording


def patched(original: Any, pointer: str, value: Any) -> Any:
    result = parent = copy.deepcopy(original)
    *parents, last = [step.replace("~1", "/").replace("~0", "~") for step in pointer.split("/")[1:]]
    for step in parents:
        parent = parent[int(step) if isinstance(parent, list) else step]
    if isinstance(parent, list) and last == "-":
        parent.append(value)
    elif value is None:
        del parent[int(last) if isinstance(parent, list) else last]
    else:
        parent[int(last) if isinstance(parent, list) else last] = value
    return result


def reason(response: tuple[int, Any]) -> str:
    status, body = response
    causes = [f"{cause.get('field')}: {cause.get('message')}" for cause in body.get("details", {}).get("causes", [])]
    return "" if status < 300 else "; ".join(causes) if causes and status < 500 else f"{status} {body.get('message')}"


def dry_run(server: Server, method: str, path: str, body: Any) -> str:
    try:
        return reason(server.send(method, f"{path}?dryRun=All", body, JSON_PATCH if method == "PATCH" else {}))
    except ConnectionError:
        # kube-apiserver panics on a few mutants.
        return "500 the server closed the connection"


def create(server: Server, manifest: Manifest) -> tuple[str, str]:
    """Stores a manifest with its parts. Returns its path, and the reason if it is rejected."""
    response = server.call(manifest["collection"], manifest["object"])
    path = f"{manifest['collection']}/{response[1].get('metadata', {}).get('name')}"
    for part, patch in manifest["parts"].items():
        if not reason(response):
            response = server.send("PATCH", f"{path}/{part}", patch, {"Content-Type": "application/merge-patch+json"})
    return path, reason(response)


def verdicts(server: Server, manifest: Manifest, mutants: list[Mutant]) -> tuple[str, list[str]]:
    """The verdicts on a manifest and, by dry runs, on its mutants."""
    collection, found = manifest["collection"], []
    if namespace := re.search("/namespaces/([^/]+)/", collection):
        server.call("/api/v1/namespaces", {"metadata": {"name": namespace[1]}})
    for _, pointer, value, *_ in (mutant for mutant in mutants if mutant[0] == "create"):
        found.append(dry_run(server, "POST", collection, patched(manifest["object"], pointer, value)))
    path, own = create(server, manifest)
    for operation, pointer, value, *_ in mutants[len(found) :]:
        verb = "remove" if value is None else "replace" if pointer.rpartition("/")[2].isdigit() else "add"
        target = path if operation == "update" else f"{path}/{operation}"
        patch = [{"op": verb, "path": pointer, "value": value}]
        found.append(own or dry_run(server, "PATCH", target, patch))
    if collection.endswith("/services"):
        # Another manifest may ask for the same address or node port.
        server.send("DELETE", path, None, {})
    return own, found


def record(arguments: argparse.Namespace) -> None:
    with tempfile.TemporaryDirectory() as root, contextlib.ExitStack() as stack:
        # The flags of controller-runtime's envtest.
        flags = ["--disable-admission-plugins=ServiceAccount", "--allow-privileged=true"]
        server = reference_server.start(arguments.programs, Path(root), stack, *flags)
        manifests = list(read_manifests(arguments.manifests))
        for manifest, mutants in mutate(manifests, arguments.count, arguments.updates):
            manifest["reason"], found = verdicts(server, manifest, mutants)
            pairs = [] if manifest["reason"] else zip(mutants, found)
            # A malformed body or patch, a name that is taken and a panic say nothing about validation.
            unrelated = re.compile("400 |409 |422 |500 |patch: ")
            write(manifest, [[*mutant, why] for mutant, why in pairs if not unrelated.match(why)])


def write(manifest: Manifest, mutants: list[Mutant]) -> None:
    for line in [manifest, *mutants]:
        print(json.dumps(line, separators=(",", ":")))


def read(path: Path) -> Recording:
    recording: Recording = []
    for line in map(json.loads, path.read_text().splitlines()):
        if isinstance(line, dict):
            recording.append((line, []))
        else:
            recording[-1][1].append(line)
    return recording


def signature(why: str) -> str:
    """The first reason, without what differs between mistakes of the same sort."""
    field, _, message = re.sub(r"\[[^]]*\]", "", why).partition(": ")
    message = re.sub(r'"(\\.|[^"\\])*"|\{.*\}|-?[0-9]+', "_", message).split("; ")[0]
    return f"{'.'.join(field.split('.')[-2:])}: {message[:110]}"


def connect() -> Server:
    config = json.loads(Path(os.environ["KUBECONFIG"]).read_text())
    cluster, user = config["clusters"][0]["cluster"], config["users"][0]["user"]
    address = urllib.parse.urlsplit(cluster["server"])
    if address.hostname != "127.0.0.1":
        sys.exit("a replay creates objects, so it needs a test server: run it with `microctl envtest --`")
    context = ssl.create_default_context(cadata=base64.b64decode(cluster["certificate-authority-data"]).decode())
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    if "token" not in user:
        with tempfile.NamedTemporaryFile(buffering=0) as pem:
            pem.write(b"\n".join(base64.b64decode(user[f"client-{part}-data"]) for part in ["certificate", "key"]))
            context.load_cert_chain(pem.name)
    return Server(address.port or 443, context, user.get("token", ""))


def replay(arguments: argparse.Namespace) -> None:
    server, differences = connect(), collections.defaultdict(list)
    counts: collections.Counter[tuple[str, bool, bool]] = collections.Counter()
    for manifest, mutants in read(arguments.recording):
        own, found = verdicts(server, manifest, mutants)
        for (operation, pointer, value, wanted), why in zip([["manifest", "", None, manifest["reason"]], *mutants],
                                                            [own, *found]):
            counts[operation, bool(wanted), bool(wanted) == bool(why)] += 1
            if bool(wanted) != bool(why):
                verdict = f"accepted: {signature(wanted)}" if wanted else f"REJECTED: {signature(why)}"
                differences[verdict].append(f"{operation} {manifest['collection']} {pointer} {json.dumps(value)[:100]}")
    for verdict, cases in sorted(differences.items(), key=lambda entry: -len(entry[1])):
        print(f"{len(cases)} {verdict}\n    {cases[0]}")
    for operation in sorted({operation for operation, _, _ in counts}):
        same, wrong = ([counts[operation, bad, is_same] for bad in [True, False]] for is_same in [True, False])
        invalid, valid = same[0] + wrong[0], same[1] + wrong[1]
        print(f"{operation}: rejected {same[0]} of {invalid} invalid and {wrong[1]} of {valid} valid")


def compact(arguments: argparse.Namespace) -> None:
    seen, rng = set(), random.Random(1)
    for manifest, mutants in read(arguments.recording):
        kept = []
        for operation, pointer, value, why in mutants:
            # A mutant with several mistakes would still be rejected if one check were missing.
            is_single = len(re.findall(r"(^|; )[\w.\[\]/-]+: [A-Z]", why)) <= 1
            if why and is_single and signature(why) not in seen:
                seen.add(signature(why))
                kept.append([operation, pointer, value, why.partition(": ")[0]])
            elif not why and rng.random() < 0.05:
                kept.append([operation, pointer, value, ""])
        write(manifest, kept)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    commands = parser.add_subparsers(required=True)
    command = commands.add_parser("record", help="print a recording of kube-apiserver's verdicts")
    command.add_argument("programs", type=Path, help="the directory with etcd and kube-apiserver")
    command.add_argument("manifests", type=Path, nargs="+", help="YAML files, or directories with them")
    command.add_argument("--count", type=int, default=10000, help="the number of mutants")
    command.add_argument("--updates", type=float, default=0.15, help="the share of mutations also tried as updates")
    command.set_defaults(run=record)
    for run, text in [
        (replay, "compare a recording with the test server in $KUBECONFIG, and list the differences by frequency"),
        (compact, "print one mutant for each reason in a recording, and some of the valid ones"),
    ]:
        command = commands.add_parser(run.__name__, help=text)
        command.add_argument("recording", type=Path)
        command.set_defaults(run=run)
    arguments = parser.parse_args()
    arguments.run(arguments)


if __name__ == "__main__":
    main()
