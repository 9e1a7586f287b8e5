#!/usr/bin/env python3
"""Records what the roles view, edit and admin allow in Kubernetes, for the test `kube_client::roles`.

Usage: record-roles.py DIRECTORY > tests/contract/kube_client/roles.txt

DIRECTORY contains etcd, kube-apiserver and kube-controller-manager. They run on loopback until the script exits.
"""

import contextlib
import sys
import tempfile
from pathlib import Path
from typing import Any

import reference_server
from reference_server import Server, wait_for

RBAC = "/apis/rbac.authorization.k8s.io/v1"
ROLES = ["view", "edit", "admin"]
# Each user is named after its binding. `elsewhere` has all three roles, but in another namespace.
USERS = [f"{binding}-{role}" for binding in ["local", "global"] for role in ROLES] + ["elsewhere"]
VERBS = {
    "get": "g", "list": "l", "watch": "w", "create": "c", "update": "u", "patch": "p", "delete": "d",
    "deletecollection": "D", "impersonate": "i", "bind": "b", "escalate": "e", "approve": "a",
}  # fmt: skip


def start(programs: Path, stack: contextlib.ExitStack) -> Server:
    root = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    server = reference_server.start(programs, root, stack)
    reference_server.start_controllers(programs, root, stack, server, "clusterrole-aggregation")
    wait_for("the aggregated roles", lambda: is_aggregated(server))
    return server


def is_aggregated(server: Server) -> bool:
    def rules(name: str) -> list[Any]:
        return server.expect(f"{RBAC}/clusterroles/{name}").get("rules") or []

    parts = [rules(f"system:aggregate-to-{role}") for role in ROLES]
    wanted = {role: [rule for part in parts[: index + 1] for rule in part] for index, role in enumerate(ROLES)}
    return all(rule in found for role in ROLES for found in [rules(role)] for rule in wanted[role])


def bind(server: Server, namespace: str | None, role: str, subject: str, user: str | None = None) -> int:
    path = f"{RBAC}/namespaces/{namespace}/rolebindings" if namespace else f"{RBAC}/clusterrolebindings"
    binding = {
        "metadata": {"generateName": "b"},
        "roleRef": {"kind": "ClusterRole", "name": role},
        "subjects": [{"kind": "User", "name": subject}],
    }
    return server.call(path, binding, user)[0]


def resources(server: Server) -> dict[tuple[str, str], bool]:
    """Whether each resource and subresource is namespaced: those in discovery, and all others that the roles name."""
    found: dict[tuple[str, str], bool] = {}
    for rule in server.expect(f"{RBAC}/clusterroles/admin")["rules"]:
        found |= {(group, resource): True for group in rule["apiGroups"] for resource in rule["resources"]}
    paths = [("", "/api/v1")]
    for group in server.expect("/apis")["groups"]:
        paths += [(group["name"], f"/apis/{version['groupVersion']}") for version in group["versions"]]
    for group, path in paths:
        found |= {(group, resource["name"]): resource["namespaced"] for resource in server.expect(path)["resources"]}
    return found


def is_allowed(server: Server, user: str, verb: str, group: str, resource: str, is_namespaced: bool) -> bool:
    plural, _, subresource = resource.partition("/")
    has_name = bool(subresource) or verb not in ["list", "watch", "create", "deletecollection"]
    # A request for a namespace counts as one in that namespace.
    is_inside = is_namespaced or (plural == "namespaces" and has_name)
    attributes = {
        "verb": verb, "group": group, "resource": plural, "subresource": subresource,
        "namespace": "team" if is_inside else "", "name": "team" if has_name else "",
    }  # fmt: skip
    review = {"spec": {"user": user, "groups": ["system:authenticated"], "resourceAttributes": attributes}}
    return bool(server.expect("/apis/authorization.k8s.io/v1/subjectaccessreviews", review)["status"]["allowed"])


def record(server: Server) -> None:
    for name in ["team", "other"]:
        server.expect("/api/v1/namespaces", {"metadata": {"name": name}})
    for role in ROLES:
        for namespace, user in [("team", f"local-{role}"), (None, f"global-{role}"), ("other", "elsewhere")]:
            if bind(server, namespace, role, user) != 201:
                sys.exit(f"cannot bind {role} to {user}")
    wait_for("the bindings", lambda: all(is_allowed(server, user, "get", "", "pods", True) for user in USERS[:-1]))
    print(f"# Verdicts of kube-apiserver {server.expect('/version')['gitVersion']}, written by record-roles.py.")
    print("# Each column has the verbs that one user may use in the namespace `team`, or at the cluster scope.")
    print("verbs", *(f"{letter}={verb}" for verb, letter in list(VERBS.items())[:8]))
    print("verbs", *(f"{letter}={verb}" for verb, letter in list(VERBS.items())[8:]))
    print("users", *USERS)
    for (group, resource), is_namespaced in sorted(resources(server).items()):
        columns = [
            "".join(VERBS[verb] for verb in VERBS if is_allowed(server, user, verb, group, resource, is_namespaced))
            for user in USERS
        ]
        scope = "namespaced" if is_namespaced else "cluster"
        print(scope, group or "core", resource, *(column or "-" for column in columns))
    print("# The status when each user binds a role in `team`.")
    for role in [*ROLES, "cluster-admin"]:
        print("bind", role, *(bind(server, "team", role, "colleague", user) for user in USERS))


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    with contextlib.ExitStack() as processes:
        record(start(Path(sys.argv[1]), processes))
