#!/usr/bin/env python3
"""Records how Kubernetes reads YAML, for the test `yaml::tests::values_are_those_of_kubernetes`.

Usage: record-yaml.py DIRECTORY > src/wire/request/yaml/recorded.jsonl

DIRECTORY contains etcd and kube-apiserver. They run on loopback until the script exits. Each line of the output has a
YAML text and its value, or only the text if Kubernetes rejects it.
"""

import contextlib
import json
import sys
import tempfile
from pathlib import Path
from typing import Any

import reference_server
from reference_server import Server, wait_for

SAMPLES = "/apis/example.com/v1/samples"
START = "apiVersion: example.com/v1\nkind: Sample\nmetadata: {name: a}\nspec:\n  value: "
DEFINITION = {
    "metadata": {"name": "samples.example.com"},
    "spec": {
        "group": "example.com", "scope": "Cluster", "names": {"plural": "samples", "kind": "Sample"},
        "versions": [{
            "name": "v1", "served": True, "storage": True,
            "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}},
        }],
    },
}  # fmt: skip
SCALARS = """
    y Y yes Yes YES yEs n N no No NO nO on On ON oN off Off OFF true True TRUE tRUE false False FALSE t
    ~ null Null NULL nULL 0 -0 +7 0400 -0755 00 08 0189 0o17 0O17 0x1f 0X1F -0x1f 0x 0xg 0x-1 0b101 -0b11 0b2 0b-1 --1
    1_000 1__0 1_ _1 0_7 0x_ff 1_0.5 .5_0 ._5 9223372036854775807 9223372036854775808 -9223372036854775809
    100000000000000000000 0xffffffffffffffff 0x1ffffffffffffffff 1.50 3.0 -0.0 1. .5 -.5 +.5 . 1e3 1E+3 1e-7 1.e2 1e
    1.2345678901234567e18 1e21 12e45678 .1e999 1e-999 00.5 0x1p2 .inf -.Inf +.INF .nan .NaN -.nan .iNF inf -inf NaN
    1:30 190:20:30.15 1,000 1.2.3 2024-01-01 2024-01-01T10:00:00Z 500m 1Gi = << 'yes' "0400" '' "~"
"""
TEXTS = [
    *SCALARS.split(),
    "", "|\n    yes\n", ">-\n    1\n", "|\n    no line break", ">+\n    a", "a\r\n    b\r\n", "2024-01-01 10:00:00",
    "!!str 5", "!!str yes", "!!str", "!!int '0400'", "!!int 1.5", "!!int x", "!!float 1", "!!float '1.5'", "!!float x",
    "!!bool 'on'", "!!bool 1", "!!null ''", "!!null x", "!!binary aGk=", "!!binary /w==", "!!binary '*'",
    "!!binary |\n    aG\n    k=\n", "!!timestamp 2024-01-01", "!local 5", "! 5", "!local [1]", "!!set {a, b}",
    "{on: 1, n: 2}", "{'on': 1}", "{0400: a, 0x10: b, 1_0: c}", "{1.50: a, 3.0: b, 1e3: c}", "{.inf: a, .nan: b}",
    "{1e6: a, 123456.0: b, 0.0001: c, 0.00001: d, 3.14159265358979: e, 1e21: f, -1e300: g}", "{2024-01-01: a}",
    "{~: a}", "{[a]: b}", "{9223372036854775808: a}", "{a: 1, a: 2}", "{yes: 1, true: 2}",
    "[&a 0400, *a, &a [no], *a]", "[&a k, {*a : 1}]", "&a [*a]", "*missing",
    "[&a {p: 1, q: 1}, {<<: *a, q: 2}, {q: 2, <<: *a}]", "[&a {p: 1}, &b {p: 2, q: 2}, {<<: [*a, *b]}]",
    "{<<: {p: 1}, <<: {p: 2}}", "{'<<': {p: 1}}", "{!!merge <<: {p: 1}}", "{<<: 1}", "{<<: [1]}", "{<<: ~}",
    "1\n---\nspec: 2\n", "1\n---\n[\n", "[", "[a,\nb]", "\ta", "[a:b, c: d]", '"\\x41\\u00e9\\e"', "a # b",
]  # fmt: skip


def read(server: Server, method: str, path: str, media_type: str, text: str) -> list[Any]:
    headers = server.headers | {"Content-Type": media_type}
    server.connection.request(method, f"{path}?dryRun=All&fieldManager=a", START + text, headers)
    response = server.connection.getresponse()
    body = json.load(response)
    if response.status not in (201, 400, 500):
        sys.exit(f"{text!r}: {body}")
    return [text, body["spec"]["value"]] if response.status == 201 else [text]


def main() -> None:
    if len(sys.argv) != 2 or sys.argv[1].startswith("-"):
        sys.exit(__doc__)
    with contextlib.ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        server = reference_server.start(Path(sys.argv[1]), root, stack)
        server.expect("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", DEFINITION)
        wait_for("the CRD", lambda: any(group["name"] == "example.com" for group in server.expect("/apis")["groups"]))
        for text in TEXTS:
            created = read(server, "POST", SAMPLES, "application/yaml", text)
            applied = read(server, "PATCH", f"{SAMPLES}/a", "application/apply-patch+yaml", text)
            if applied != created:
                print(f"server-side apply gives {applied} instead of {created}", file=sys.stderr)
            print(json.dumps(created))


if __name__ == "__main__":
    main()
