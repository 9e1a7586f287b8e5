#!/usr/bin/env python3
"""Measures the CPU time that a fleet costs an API server, and checks that no client suffers from another.

Agents each watch their own object in the version that needs a conversion webhook, and patch its status and a lease.
Controllers have two candidates each. Of the tenants, one writes in bulk, and another is deleted. With three members, the
leader is killed halfway. The exit status is 1 if a lease was lost, a patch got 409, or a watch had a gap.
"""

import argparse
import asyncio
import base64
import contextlib
import multiprocessing
import os
import re
import ssl
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import fleet_clients
import reference_server
from fleet_clients import HOSTS, LEASES, Client, Fleet
from reference_server import free_port, wait_for

RBAC = "/apis/rbac.authorization.k8s.io/v1"
CONTROLLERS = 5
# The objects in the namespace that is deleted.
DOOMED_OBJECTS = 1_000


def start_members(programs: Path, count: int, root: Path, stack: contextlib.ExitStack) -> tuple[list[int], str]:
    """Returns the ports of the API servers, and an administrator's token."""
    ports = [free_port() for _ in range(count)]
    for number, port in enumerate(ports):
        flags = [f"--state-dir={root}/c{number}", f"--apiserver=127.0.0.1:{port}"]
        reference_server.run(programs / "microclusterd", stack, *flags)
        microctl(programs, root, number, "waitready")
        how = ["--token", microctl(programs, root, 0, "tokens", "add", f"c{number}")] if number else ["--bootstrap"]
        microctl(programs, root, number, "init", f"c{number}", f"127.0.0.1:{free_port()}", *how)
    wait_for("the voters", lambda: microctl(programs, root, 0, "cluster", "list", "-f", "csv").count("voter") == count)
    return ports, re.findall(r"mcu_[\w-]+", microctl(programs, root, 0, "kubeconfig"))[0]


def microctl(programs: Path, root: Path, member: int, *arguments: str) -> str:
    command = [str(programs / "microctl"), f"--state-dir={root}/c{member}", *arguments]
    return subprocess.run(command, check=True, capture_output=True, text=True, timeout=120).stdout.strip()


def servers() -> dict[int, tuple[str, str, float]]:
    """The name, the arguments and the CPU seconds of each server that this process has started."""
    found = {}
    for pid in Path(f"/proc/self/task/{os.getpid()}/children").read_text().split():
        name, rest = Path(f"/proc/{pid}/stat").read_text().split("(", 1)[1].rsplit(")", 1)
        ticks = sum(int(field) for field in rest.split()[11:13])
        if name.startswith(("microclusterd", "kube", "etcd")):
            found[int(pid)] = (name, Path(f"/proc/{pid}/cmdline").read_text(), ticks / os.sysconf("SC_CLK_TCK"))
    return found


def start_webhook(root: Path, stack: contextlib.ExitStack) -> dict[str, str]:
    port, key, certificate = free_port(), root / "webhook.key", root / "webhook.crt"
    options = "-x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=webhook -days 1"
    options += " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    command = ["openssl", "req", *options.split(), "-keyout", str(key), "-out", str(certificate)]
    subprocess.run(command, check=True, capture_output=True)
    process = multiprocessing.Process(target=fleet_clients.serve_webhook, args=(port, certificate, key))
    process.start()
    stack.callback(process.kill)
    return {"url": f"https://127.0.0.1:{port}/", "caBundle": base64.b64encode(certificate.read_bytes()).decode()}


def definition(webhook: dict[str, str]) -> dict[str, Any]:
    def version(name: str, field: str) -> dict[str, Any]:
        spec = {"type": "object", "properties": {field: {"type": "string"}}}
        status = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
        return {
            "name": name, "served": True, "storage": name == "v1", "subresources": {"status": {}},
            "selectableFields": [{"jsonPath": f".spec.{field}"}],
            "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec, "status": status}}},
        }  # fmt: skip

    conversion = {"strategy": "Webhook", "webhook": {"clientConfig": webhook, "conversionReviewVersions": ["v1"]}}
    spec = {"group": "fleet.example", "scope": "Namespaced", "names": {"plural": "hosts", "kind": "Host"}}
    versions = [version("v1", "node"), version("v2", "machine")]
    return {"metadata": {"name": "hosts.fleet.example"}, "spec": spec | {"versions": versions, "conversion": conversion}}


async def add_role(admin: Client, namespace: str, subject: dict[str, str]) -> None:
    metadata, rule = {"name": "owner"}, {"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}
    await admin.create(f"{RBAC}/namespaces/{namespace}/roles", {"metadata": metadata, "rules": [rule]})
    binding = {"metadata": metadata, "roleRef": {"kind": "Role", "name": "owner"}, "subjects": [subject]}
    await admin.create(f"{RBAC}/namespaces/{namespace}/rolebindings", binding)


async def account(admin: Client, namespace: str, name: str) -> str:
    accounts = f"/api/v1/namespaces/{namespace}/serviceaccounts"
    await admin.create(accounts, {"metadata": {"name": name}})
    return str((await admin.create(f"{accounts}/{name}/token", {"spec": {}}))["status"]["token"])


async def each(fleet: Fleet, token: str, count: int, work: Callable[[Client, int], Awaitable[Any]]) -> list[Any]:
    """Runs `work` for each number, on eight connections."""
    results: list[Any] = [None] * count

    async def share(first: int) -> None:
        admin = Client(fleet, token)
        for number in range(first, count, 8):
            results[number] = await work(admin, number)

    await asyncio.gather(*map(share, range(8)))
    return results


async def populate(fleet: Fleet, token: str, webhook: dict[str, str], options: argparse.Namespace) -> dict[str, Any]:
    """Creates all objects, and returns the tokens of the clients."""

    async def tenant(admin: Client, number: int) -> None:
        name = f"tenant-{number}"
        await admin.create("/api/v1/namespaces", {"metadata": {"name": name}})
        await add_role(admin, name, {"kind": "ServiceAccount", "name": "owner", "namespace": name})

    async def agent(admin: Client, number: int) -> str:
        host = {"apiVersion": "fleet.example/v1", "kind": "Host", "spec": {"node": f"m{number}"}}
        await admin.create(HOSTS.format("v1"), host | {"metadata": {"name": f"m{number}"}})
        await admin.create(LEASES, {"metadata": {"name": f"m{number}"}})
        return await account(admin, "default", f"m{number}")

    async def candidate(admin: Client, number: int) -> str:
        if number < CONTROLLERS:
            await admin.create(LEASES, {"metadata": {"name": f"controller-{number}"}, "spec": {}})
        return await account(admin, "default", f"candidate-{number}")

    async def doomed(admin: Client, number: int) -> None:
        await admin.create("/api/v1/namespaces/tenant-1/configmaps", {"metadata": {"name": f"m{number}"}})

    admin = Client(fleet, token)
    await admin.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition(webhook))
    await each(fleet, token, options.tenants, tenant)
    await each(fleet, token, DOOMED_OBJECTS, doomed)
    await add_role(admin, "default", {"kind": "Group", "name": "system:serviceaccounts:default"})
    return {
        "agents": await each(fleet, token, options.agents, agent),
        "candidates": await each(fleet, token, 2 * CONTROLLERS, candidate),
        "bulk": await account(admin, "tenant-0", "owner"),
    }


def cpu_since(before: dict[int, tuple[str, str, float]]) -> str:
    seconds: dict[str, float] = {}
    for pid, (name, _, total) in servers().items():
        seconds[name] = seconds.get(name, 0) + total - before[pid][2]
    return ", ".join(f"{name} {total:.1f} s" for name, total in seconds.items())


async def run(
    fleet: Fleet, token: str, webhook: dict[str, str], options: argparse.Namespace, halfway: Callable[[], None]
) -> None:
    before = servers()
    tokens = await populate(fleet, token, webhook, options)
    print(f"CPU time to create the objects: {cpu_since(before)}", flush=True)
    before, fleet.end = servers(), time.monotonic() + options.seconds

    async def fault() -> None:
        await asyncio.sleep(options.seconds / 2)
        await asyncio.to_thread(halfway)

    clients = asyncio.gather(
        fault(),
        fleet_clients.write_in_bulk(fleet, tokens["bulk"]),
        fleet_clients.delete_tenant(fleet, token, after=options.seconds / 3),
        *(fleet_clients.agent(fleet, it, number, options.agents) for number, it in enumerate(tokens["agents"])),
        *(fleet_clients.candidate(fleet, it, number, CONTROLLERS) for number, it in enumerate(tokens["candidates"])),
    )
    await asyncio.wait_for(clients, options.seconds + 2 * fleet_clients.PATIENCE)
    print(f"CPU time of the fleet: {cpu_since(before)}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the directory of microclusterd, or of kube-apiserver and etcd")
    parser.add_argument("--members", type=int, choices=(1, 3), default=1)
    parser.add_argument("--agents", type=int, default=500)
    parser.add_argument("--tenants", type=int, default=2_000)
    parser.add_argument("--seconds", type=int, default=80)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as name, contextlib.ExitStack() as stack:
        root, programs = Path(name), options.programs.resolve()
        webhook = start_webhook(root, stack)
        if (programs / "kube-apiserver").exists():
            server = reference_server.start(programs, root, stack)
            reference_server.start_controllers(programs, root, stack, server, "namespace,serviceaccount")
            ports, token, trust = [server.port], server.token, server.context
        else:
            ports, token = start_members(programs, options.members, root, stack)
            trust = ssl.create_default_context(cafile=root / "c0/trust.pem")

        def kill_leader() -> None:
            if len(ports) > 1:
                leader = microctl(programs, root, 0, "cluster", "leader")
                os.kill(next(pid for pid, (_, flags, _) in servers().items() if f"{root}/{leader}\0" in flags), 9)

        fleet = Fleet(ports, trust)
        asyncio.run(run(fleet, token, webhook, options, kill_leader))
    print(*(f"{count} {event}" for event, count in fleet.events.items()), sep=", ")
    for what, latencies in fleet.latencies.items():
        latencies.sort()
        print(f"{what}: p99 {latencies[len(latencies) * 99 // 100]:.3f} s, longest {latencies[-1]:.3f} s")
    sys.exit(f"faults: {dict(Counter(fleet.faults))}" if fleet.faults else 0)


if __name__ == "__main__":
    main()
