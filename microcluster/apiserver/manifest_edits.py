"""Edits manifests as people and their tools do, and turns the edits into patches. sequences.py sends them."""

import collections
import copy
import itertools
import random
import re
from typing import Any

from mutants import Manifest, field_name, places

LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
IDENTITY = [("apiVersion",), ("kind",), ("metadata",), ("metadata", "name"), ("metadata", "namespace")]
SERVER_METADATA = ["creationTimestamp", "generation", "managedFields", "resourceVersion", "uid"]
# Each server allocates other values, so an edited one could be free on only one of them.
ALLOCATED = {"clusterIP", "clusterIPs", "healthCheckNodePort", "nodePort"}

Schema = dict[str, Any]


class Editor:
    """Makes random edits. New fields and list items come from the same place in other manifests."""

    def __init__(self, manifests: list[Manifest]) -> None:
        self.donors = collections.defaultdict(list)
        for manifest in manifests:
            for path, value in places(manifest):
                self.donors[place_name(manifest, path)].append(value)

    def edited(self, original: Manifest, rng: random.Random) -> Manifest:
        manifest = copy.deepcopy(original)
        for _ in range(rng.randint(1, 3)):
            found = [(path, value) for path, value in places(manifest) if is_editable(path)]
            weights = [5 if isinstance(value, list) else 2 if isinstance(value, dict) else 1 for _, value in found]
            (path, value), draw = rng.choices(found, weights)[0], rng.random()
            parent: Any = manifest
            for step in path[:-1]:
                parent = parent[int(step) if isinstance(parent, list) else step]
            key = int(path[-1]) if isinstance(parent, list) else path[-1]
            if draw < 0.6 or path in [("metadata",), ("spec",)]:
                donors = [donor for donor in self.donors[place_name(manifest, path)] if type(donor) is type(value)]
                parent[key] = changed(value, copy.deepcopy(rng.choice(donors or [value])), rng)
            elif draw < 0.8 or isinstance(parent, list) or value is None:
                del parent[key]
            else:
                parent[key] = None if draw < 0.9 else type(value)()
        return manifest


def place_name(manifest: Manifest, path: tuple[str, ...]) -> str:
    is_shared = len(path) > 2 or path[0] == "metadata"
    return field_name(path, 2) if is_shared else f"{manifest['apiVersion']} {manifest['kind']} {path}"


def is_editable(path: tuple[str, ...]) -> bool:
    is_servers = path[0] == "metadata" and len(path) > 1 and path[1] in SERVER_METADATA
    return path == ("metadata",) or not (path in IDENTITY or is_servers or {LAST_APPLIED, *ALLOCATED} & {*path})


def changed(value: Any, donor: Any, rng: random.Random) -> Any:
    if isinstance(value, bool):
        return not value
    if isinstance(value, int | float):
        return value + 1
    if isinstance(value, str):
        return donor if donor != value else re.sub("[0-9]$", "7", value) if ":" in value else value.replace("e", "a")
    if isinstance(value, dict):
        missing = [key for key in donor if key not in value and key not in ALLOCATED]
        return value | {key: donor[key] for key in rng.sample(missing, min(2, len(missing)))}
    if not value:
        return donor
    item = copy.deepcopy(rng.choice(donor if donor and rng.random() < 0.6 else value))
    if isinstance(item, dict) and item in value:
        # The same port for another protocol, the same variable with another value, or a renamed copy.
        if "containerPort" in item or "port" in item:
            item["protocol"] = "TCP" if item.get("protocol") == "UDP" else "UDP"
        field = "value" if "value" in item else "name"
        if isinstance(item.get(field), str) and rng.random() < 0.8:
            item[field] += "2"
    if len(value) > 1 and rng.random() < 0.3:
        return rng.sample(value, len(value))
    index = rng.randint(0, len(value))
    return [*value[:index], item, *value[index:]]


def exported(stored: Manifest, rng: random.Random) -> Manifest:
    """The output of `kubectl get`, more or less cleaned up."""
    manifest = copy.deepcopy(stored)
    metadata = manifest["metadata"]
    for field in SERVER_METADATA:
        if field == "managedFields" or rng.random() < 0.9:
            metadata.pop(field, None)
    metadata.get("annotations", {}).pop(LAST_APPLIED, None)
    if rng.random() < 0.3:
        metadata["creationTimestamp"] = None
    if rng.random() < 0.6:
        manifest.pop("status", None)
    return manifest


def with_floats(value: Any) -> Any:
    """The value from a language that writes 3 as 3.0."""
    if isinstance(value, dict):
        return {key: inner if key == "metadata" else with_floats(inner) for key, inner in value.items()}
    if isinstance(value, list):
        return [with_floats(item) for item in value]
    return float(value) if type(value) is int else value


def json_patch(old: Any, new: Any, pointer: str = "") -> list[Any]:
    if old == new:
        return []
    if isinstance(old, dict) and isinstance(new, dict):
        operations: list[Any] = []
        for key in old | new:
            path = f"{pointer}/{key.replace('~', '~0').replace('/', '~1')}"
            if key in old and key in new:
                operations += json_patch(old[key], new[key], path)
            else:
                operation = {"op": "add", "value": new[key]} if key in new else {"op": "remove"}
                operations.append({"path": path} | operation)
        return operations
    if isinstance(old, list) and isinstance(new, list):
        if len(old) == len(new):
            return [step for at, item in enumerate(new) for step in json_patch(old[at], item, f"{pointer}/{at}")]
        for at in range(max(len(old), len(new))):
            if old == new[:at] + new[at + 1 :]:
                return [{"op": "add", "path": f"{pointer}/{at if at < len(old) else '-'}", "value": new[at]}]
            if new == old[:at] + old[at + 1 :]:
                return [{"op": "remove", "path": f"{pointer}/{at}"}]
    test = [{"op": "test", "path": pointer, "value": old}] if isinstance(old, str) else []
    return [*test, {"op": "replace", "path": pointer, "value": new}]


class Differ:
    """Computes three-way patches as `kubectl apply` does. With an empty schema, the result is a JSON merge patch."""

    def __init__(self, definitions: dict[str, Schema]) -> None:
        self.definitions = definitions
        self.kinds = {
            (f"{kind['group']}/{kind['version']}".lstrip("/"), kind["kind"]): schema
            for schema in definitions.values()
            for kind in schema.get("x-kubernetes-group-version-kind", [])
        }

    def patch(self, schema: Schema, last: Any, live: Manifest, new: Manifest, has_order: bool = True) -> Manifest:
        """Removes what only `last` has, and sets what differs from `live`. People write patches without an order."""
        last = last if isinstance(last, dict) else {}
        fields = self.definitions.get(schema.get("items", schema).get("$ref", "").rpartition("/")[2], schema)
        patch: Manifest = {name: None for name in last if name not in new}
        for name, value in new.items():
            field, present = fields.get("properties", {}).get(name, {}), live.get(name)
            is_merged = "merge" in field.get("x-kubernetes-patch-strategy", "")
            if isinstance(value, dict) and isinstance(present, dict):
                if inner := self.patch(field, last.get(name), present, value, has_order):
                    patch[name] = inner
            elif isinstance(value, list) and isinstance(present, list) and is_merged:
                patch |= self.list_patch(field, name, (last.get(name) or [], present, value), has_order)
            elif name not in live or value != present:
                patch[name] = value
        if patch and has_order and "retainKeys" in schema.get("x-kubernetes-patch-strategy", ""):
            patch["$retainKeys"] = sorted(name for name, value in new.items() if value is not None)
        return patch

    def list_patch(self, field: Schema, name: str, lists: tuple[Any, Any, Any], has_order: bool) -> Manifest:
        (last, live, new), key = lists, field.get("x-kubernetes-patch-merge-key")
        if not key:
            removed = [item for item in last if item not in new]
            patch = {name: [item for item in new if item not in live], f"$deleteFromPrimitiveList/{name}": removed}
            order, is_moved = new, new != live
        elif any(item.get(key) is None for item in itertools.chain(*lists)):
            return {name: new}
        else:
            last, unpaired, items = [*last], [*live], []
            for item in new:
                before, present = take(last, key, item), take(unpaired, key, item)
                if inner := self.patch(field, before, present, item, has_order) if present else item:
                    items.append({key: item[key]} | inner)
            patch = {name: items + [{key: item[key], "$patch": "delete"} for item in last]}
            order = [{key: item[key]} for item in new]
            is_moved = order != [{key: item[key]} for item in live]
        if has_order and (is_moved or any(patch.values())):
            patch[f"$setElementOrder/{name}"] = order
        return {directive: value for directive, value in patch.items() if value}


def take(items: list[Any], key: str, wanted: Manifest) -> Any:
    """Removes and returns the first item with the same key."""
    return next((items.pop(index) for index, item in enumerate(items) if item[key] == wanted[key]), None)
