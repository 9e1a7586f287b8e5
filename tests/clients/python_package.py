"""Tests the Python `kubernetes` package against a real daemon: list, patch, watch, informer and RBAC.

Usage: python_package.py DIRECTORY_OF_THE_PROGRAMS
"""

import logging
import queue
import sys
import tempfile
from pathlib import Path

from kubernetes import client, config, watch
from kubernetes.client.exceptions import ApiException
from kubernetes.dynamic import DynamicClient
from kubernetes.informer import SharedInformer

sys.path.append(str(Path(__file__).resolve().parents[1] / "python"))
from harness import Member, free_port

GROUP, VERSION, PLURAL = "fleet.example", "v1", "hosts"
DEADLINE = 60
DEFINITION = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": f"{PLURAL}.{GROUP}"},
    "spec": {
        "group": GROUP,
        "scope": "Namespaced",
        "names": {"plural": PLURAL, "singular": "host", "kind": "Host"},
        "versions": [
            {
                "name": VERSION,
                "served": True,
                "storage": True,
                "subresources": {"status": {}},
                "schema": {
                    "openAPIV3Schema": {
                        "type": "object",
                        "properties": {
                            "spec": {"type": "object", "properties": {"zone": {"type": "string"}}},
                            "status": {"type": "object", "properties": {"up": {"type": "boolean"}}},
                        },
                    }
                },
            }
        ],
    },
}


def host(name, zone="east"):
    return {"apiVersion": f"{GROUP}/{VERSION}", "kind": "Host", "metadata": {"name": name}, "spec": {"zone": zone}}


def refused(code, call, *args, **kwargs):
    """Calls the function, which must fail with this status."""
    try:
        call(*args, **kwargs)
    except ApiException as error:
        assert error.status == code, error
        return
    raise AssertionError(f"{call} succeeded instead of a {code}")


def objects():
    """Creates, reads, patches and watches objects of a kind that has just come."""
    client.ApiextensionsV1Api().create_custom_resource_definition(DEFINITION)
    hosts = client.CustomObjectsApi()
    place = (GROUP, VERSION, "a", PLURAL)
    for name in ("h1", "h2"):
        hosts.create_namespaced_custom_object(*place, host(name))
    refused(409, hosts.create_namespaced_custom_object, *place, host("h1"))
    refused(404, hosts.get_namespaced_custom_object, *place, "h3")
    listed = hosts.list_namespaced_custom_object(*place)
    assert [item["metadata"]["name"] for item in listed["items"]] == ["h1", "h2"]

    patched = hosts.patch_namespaced_custom_object(*place, "h1", {"spec": {"zone": "west"}})
    assert patched["spec"] == {"zone": "west"}
    operations = [{"op": "add", "path": "/metadata/labels", "value": {"rack": "r7"}}]
    hosts.patch_namespaced_custom_object(*place, "h1", operations, _content_type="application/json-patch+json")
    hosts.patch_namespaced_custom_object_status(*place, "h1", {"status": {"up": True}})
    old = listed["items"][0]
    refused(409, hosts.replace_namespaced_custom_object, *place, "h1", old)
    hosts.delete_namespaced_custom_object(*place, "h2")

    # All that has happened since the list, in order.
    stream = watch.Watch().stream(
        hosts.list_namespaced_custom_object,
        *place,
        resource_version=listed["metadata"]["resourceVersion"],
        timeout_seconds=DEADLINE,
    )
    seen = []
    for event in stream:
        seen.append((event["type"], event["object"]["metadata"]["name"]))
        if event["type"] == "DELETED":
            break
    assert seen == [("MODIFIED", "h1")] * 3 + [("DELETED", "h2")], seen


def dynamic():
    """Finds the kind through discovery."""
    hosts = DynamicClient(client.ApiClient()).resources.get(api_version=f"{GROUP}/{VERSION}", kind="Host")
    assert hosts.get(namespace="a", label_selector="rack=r7").items[0].status.up
    merge = "application/merge-patch+json"
    hosts.patch(host("h1", "north"), namespace="a", content_type=merge)
    assert hosts.get(name="h1", namespace="a").spec.zone == "north"
    hosts.delete(name="h1", namespace="a")


def informer():
    """Keeps a copy of all namespaces."""
    core, events = client.CoreV1Api(), queue.Queue()
    namespaces = SharedInformer(core.list_namespace)
    for kind in ("ADDED", "MODIFIED", "DELETED"):
        namespaces.add_event_handler(kind, lambda found, kind=kind: events.put((kind, found.metadata.name)))

    def wait_for(event):
        while events.get(timeout=DEADLINE) != event:
            pass

    core.create_namespace({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "before"}})
    namespaces.start()
    wait_for(("ADDED", "before"))
    core.create_namespace({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "after"}})
    wait_for(("ADDED", "after"))
    core.patch_namespace("after", {"metadata": {"labels": {"a": "b"}}}, _content_type="application/merge-patch+json")
    wait_for(("MODIFIED", "after"))
    core.delete_namespace("after")
    wait_for(("DELETED", "after"))
    # The package logs an error whenever it stops a watch.
    logging.disable()
    namespaces.stop()
    logging.disable(logging.NOTSET)
    assert namespaces.cache.get_by_key("before") and not namespaces.cache.get_by_key("after")


def rights():
    """Gives a user a role, and asks what the user may do."""
    roles = client.RbacAuthorizationV1Api()
    rule = {"apiGroups": [GROUP], "resources": [PLURAL], "verbs": ["list"]}
    roles.create_cluster_role({"metadata": {"name": "hosts:list"}, "rules": [rule]})
    binding = {
        "metadata": {"name": "ann"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "hosts:list"},
        "subjects": [{"kind": "User", "name": "ann", "apiGroup": "rbac.authorization.k8s.io"}],
    }
    roles.create_cluster_role_binding(binding)
    for verb, allowed in (("list", True), ("delete", False)):
        attributes = {"group": GROUP, "resource": PLURAL, "verb": verb}
        review = {"spec": {"user": "ann", "resourceAttributes": attributes}}
        answer = client.AuthorizationV1Api().create_subject_access_review(review)
        assert answer.status.allowed == allowed, answer


def main(programs):
    flags = ["--apiserver", f"127.0.0.1:{free_port()}"]
    with (
        tempfile.TemporaryDirectory() as directory,
        Member(Path(directory, "c1"), programs, flags=flags, host="127.0.0.1") as member,
    ):
        member.initialise(member)
        path = Path(directory, "kubeconfig")
        path.write_text(member.microctl("kubeconfig"))
        config.load_kube_config(str(path))
        for flow in (objects, dynamic, informer, rights):
            flow()
            print(f"{flow.__name__}: ok")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
