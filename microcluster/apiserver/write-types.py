#!/usr/bin/env python3
"""Generates src/wire/types/types.txt: the field names, numbers and types of the built-in kinds.

    write-types.py API APIMACHINERY APIEXTENSIONS AGGREGATOR

The arguments are the directories of the Go modules k8s.io/api, k8s.io/apimachinery, k8s.io/apiextensions-apiserver and
k8s.io/kube-aggregator. The table has the kinds that src/kind/crd/builtin/ lists, the types in OTHERS, and all
types within these.

src/kind/crd/fields.yaml has their defaults and published limits. To compare the result with Kubernetes' own objects:

    KUBERNETES_API=$API cargo test --workspace --lib the_objects_of_kubernetes -- --ignored
"""

import re
import sys
from pathlib import Path

HERE = Path(__file__).parent
META = "meta.k8s.io/v1"
# Bodies of requests and answers that are not stored.
OTHERS = {
    "v1": "Binding",
    "autoscaling/v1": "HorizontalPodAutoscaler Scale",
    "policy/v1": "Eviction",
    "authentication.k8s.io/v1": "SelfSubjectReview TokenRequest TokenReview",
    "authorization.k8s.io/v1": "LocalSubjectAccessReview SelfSubjectAccessReview SelfSubjectRulesReview "
    "SubjectAccessReview",
    META: "DeleteOptions ListMeta PartialObjectMetadata Status",
}
# Types of Go whose JSON is no object with their fields.
SCALARS = {
    "string": "text", "UID": "text", "NodeName": "text", "bool": "flag", "int32": "int32", "int64": "int64",
    "float64": "real", "Time": "time", "MicroTime": "microtime", "Quantity": "quantity", "IntOrString": "int-or-text",
    "RawExtension": "json", "FieldsV1": "json", "JSON": "json",
    "JSONSchemaPropsOrBool": "schema-or-flag", "JSONSchemaPropsOrArray": "schema-or-list",
    "JSONSchemaPropsOrStringArray": "unread",
}  # fmt: skip
STRUCT = re.compile(r"((?:^//.*\n|^\n)*)^type (\w+) struct \{\n((?:.*\n)*?)^\}", re.M)
IMPORT = re.compile(r'^(?:\t|import )(?:(\w+) )?"k8s.io/.*?(\w+)/(v\d\w*)"', re.M)
FIELD = re.compile(r"((?:^\s*//.*\n|^\n)*)^\t(?:\w+ +)?(\S+) +`(.*)`", re.M)


class Package:
    """The types of one group in one version."""

    def __init__(self, name):
        api, machinery, extensions, aggregator = map(Path, sys.argv[1:])
        group, _, version = name.rpartition("/")
        modules = {"meta": machinery, "apiextensions": extensions, "apiregistration": aggregator}
        short = group.split(".")[0] or "core"
        folder = (modules[short] / "pkg/apis" if short in modules else api) / short / version
        source = "".join(file.read_text() for file in sorted(folder.glob("types*.go")) if "_test" not in file.name)
        self.name = name
        self.structs = {name: (comment, body) for comment, name, body in STRUCT.findall(source)}
        self.structs.update((name, ("", "")) for name in re.findall(r"^type (\w+) struct\{\}", source, re.M))
        self.aliases = dict(re.findall(r"^type (\w+) (?:= )?(?!struct)(\S+)", source, re.M))
        self.imports = {
            alias or version: META if group == "meta" else version if group == "core" else f"{group}/{version}"
            for alias, group, version in IMPORT.findall(source)
        }


packages, table = {}, {}


def package(name):
    if name not in packages:
        packages[name] = Package(name)
    return packages[name]


def resolve(within, go_type, section):
    """The type as the table writes it in a section. Adds the types within it to the table."""
    if go_type == "[]byte":
        return "bytes"
    for prefix, shape in [(r"\*", "*"), (r"\[\]", "[]"), (r"map\[.*?\]", "{}")]:
        if match := re.match(prefix, go_type):
            return shape + resolve(within, go_type[match.end() :], section).lstrip("*")
    alias, _, name = go_type.rpartition(".")
    if name in SCALARS:
        return SCALARS[name]
    owner = package(within.imports[alias]) if alias else within
    if name in owner.aliases:
        return resolve(owner, owner.aliases[name], section)
    add(owner, name)
    return name if owner.name == section else f"{owner.name}.{name}"


def markers(comment, name):
    return re.findall(rf"// \+(?:k8s:)?{name}=(\S+)", comment)


def field(owner, comment, go_type, tag_text):
    tags = dict(re.findall(r'(\w+):"(.*?)"', tag_text))
    name, *options = tags.get("json", "-").split(",")
    if "protobuf" not in tags or name == "-" or go_type.endswith("TypeMeta"):
        return None
    value = resolve(owner, go_type, owner.name)
    # Protobuf has no lists in maps, so such a list is a message.
    value = value.replace("{}[]text", "{}texts")
    words = [tags["protobuf"].split(",")[1], name or "-", value]
    strategies = tags.get("patchStrategy", "").split(",")
    if name and "omitempty" not in options and value in ["text", "flag", "int32", "int64"]:
        words.append("always")
    if name and "omitempty" not in options and value[0] in "*[{":
        words.append("null")
    if "set" in markers(comment, "listType"):
        words.append("set")
    if keys := markers(comment, "listMapKey"):
        words.append("keys=" + ",".join(dict.fromkeys(keys)))
    if "atomic" in markers(comment, "mapType") + markers(comment, "structType"):
        words.append("atomic")
    if "merge" in strategies:
        words.append("merge=" + tags.get("patchMergeKey", ""))
    if "retainKeys" in strategies:
        words.append("retain")
    if "replace" in strategies:
        words.append("replace")
    return "  " + " ".join(words)


def add(owner, name):
    types = table.setdefault(owner.name, {})
    if name in types:
        return
    comment, body = owner.structs[name]
    types[name] = lines = [name + (" atomic" if "atomic" in markers(comment, "structType") else "")]
    lines.extend(filter(None, (field(owner, *match) for match in FIELD.findall(body))))


rows = "".join(file.read_text() for file in (HERE / "src/kind/crd/builtin").glob("*.yaml"))
roots = re.findall(r"^- type: (\S+)\.(\w+)$", rows, re.M)
for section, name in roots + [(section, name) for section, names in OTHERS.items() for name in names.split()]:
    add(package(section), name)
release = Path(sys.argv[1]).name.partition("@v0.")[2].partition(".")[0]
lines = [f"# The types of Kubernetes 1.{release}, written by write-types.py. types.rs explains the form."]
for section, types in sorted(table.items()):
    lines += ["", f"[{section}]"] + [line for name in sorted(types) for line in types[name]]
(HERE / "src/wire/types/types.txt").write_text("\n".join(lines) + "\n")
