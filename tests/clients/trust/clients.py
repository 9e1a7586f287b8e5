"""Third-party clients. Each reports whether it accepts a server's certificate; any other failure is an error."""

import contextlib
import http.client
import json
import os
import re
import socket
import ssl
import subprocess
import sys
from datetime import datetime
from pathlib import Path
from typing import Any

from harness import free_port, spawn, wait_for

CLUSTER_NAME = "cluster.microcluster"
REJECTION = re.compile(r"x509:|curl: \(60\)|ERR_TLS_CERT|_SIGNED_CERT|UNABLE_TO_|CertVerificationError|certificate")
NODE = "fetch(process.argv[1]).catch((error) => { console.error(error.cause.code); process.exit(1); })"
OPERATOR = """
import os, kopf

@kopf.on.login()
def only_the_kubeconfig(**arguments):
    return kopf.login_with_kubeconfig(**arguments)

@kopf.on.startup()
def fail_quickly(settings, **_):
    settings.networking.error_backoffs = []

@kopf.on.event("configmaps")
def has_listed(**_):
    os._exit(0)
"""


class Clients:
    """Clients that keep the CA file and the kubeconfig that they got at first."""

    def __init__(self, stack: contextlib.ExitStack, home: Path, trusted: str, kubeconfig: str) -> None:
        home.mkdir()
        self.stack, self.home, self.ca, self.kubeconfig = stack, home, home / "ca.pem", kubeconfig
        self.ca.write_text(trusted)
        (home / "handlers.py").write_text(OPERATOR)
        subprocess.run(["go", "build", "-C", Path(__file__).parent, "-buildvcs=false", "-o", home / "go"], check=True)

    def accepts(self, *command: str | Path, **variables: str) -> bool:
        # Without the caller's proxies, kubeconfig and remotes.
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.home), **variables}
        done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=60, check=False)
        if done.returncode and not REJECTION.search(done.stderr):
            raise AssertionError(f"{command[0]}: {done.stderr}")
        return done.returncode == 0

    def curl(self, address: str, name: str = "") -> bool:
        url = f"https://{name or address}/"
        return self.accepts("curl", "-sS", "--cacert", self.ca, "--connect-to", f"::{address}", url)

    def python(self, address: str, name: str = "", checks_name: bool = True) -> bool:
        context, (host, port) = ssl.create_default_context(cafile=self.ca), address.split(":")
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        context.check_hostname = checks_name
        with socket.create_connection((host, int(port)), 10) as stream:
            try:
                context.wrap_socket(stream, server_hostname=name or host).close()
            except ssl.SSLCertVerificationError:
                return False
        return True

    def go(self, address: str, name: str = "") -> bool:
        return self.accepts(self.home / "go", self.ca, address, name)

    def node(self, address: str) -> bool:
        return self.accepts("node", "-e", NODE, f"https://{address}/", NODE_EXTRA_CA_CERTS=str(self.ca))

    def kubectl(self, address: str, keeps_server_name: bool = False) -> bool:
        return self.accepts("kubectl", "get", "--raw", "/api", KUBECONFIG=self.config_for(address, keeps_server_name))

    def kopf(self, address: str) -> bool:
        command = [sys.executable, "-m", "kopf", "run", "--standalone", "--all-namespaces"]
        return self.accepts(*command, self.home / "handlers.py", KUBECONFIG=self.config_for(address, True))

    def config_for(self, address: str, keeps_server_name: bool) -> str:
        text = re.sub(r"https://[\w.:]+", f"https://{address}", self.kubeconfig)
        text = text if keeps_server_name else re.sub(r" *tls-server-name:.*\n", "", text)
        (self.home / "kubeconfig").write_text(text)
        return str(self.home / "kubeconfig")

    def start_prometheus(self, token: str, addresses: list[str], name: str = "") -> None:
        job = {
            "job_name": "db",
            "scheme": "https",
            "metrics_path": "/core/1.0/metrics",
            "authorization": {"credentials": token},
            "tls_config": {"ca_file": str(self.ca), "server_name": name},
            "static_configs": [{"targets": addresses}],
        }
        (self.home / "prometheus.yml").write_text(
            json.dumps({"global": {"scrape_interval": "3s"}, "scrape_configs": [job]})
        )
        self.web = f"127.0.0.1:{free_port()}"
        flags = ["--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address={self.web}"]
        spawn(self.stack, ["prometheus", *flags, "--log.level=error"], cwd=self.home)

    def prometheus(self, address: str, since: float) -> bool:
        """The result of the first scrape after `since` that has reached the server."""
        verdicts: list[bool] = []

        def has_verdict() -> bool:
            for target in self.targets():
                is_new = datetime.fromisoformat(target["lastScrape"]).timestamp() > since
                is_up = target["health"] == "up"
                if target["labels"]["instance"] == address and is_new and (is_up or "x509:" in target["lastError"]):
                    verdicts.append(is_up)
            return bool(verdicts)

        wait_for(f"a scrape of {address}", has_verdict, 60)
        return verdicts[0]

    def targets(self) -> Any:
        with contextlib.closing(http.client.HTTPConnection(self.web, timeout=10)) as connection:
            connection.request("GET", "/api/v1/targets")
            response = connection.getresponse()
            return json.load(response)["data"]["activeTargets"] if response.status == 200 else []
