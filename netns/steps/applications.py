"""Runs the programs of docs/applications.md, with the commands and settings of that page.

Each program stores small numbers by name, in its own way, so a scenario can treat all alike.
This module adds only settings that do not concern etcd.
"""

from __future__ import annotations

import json
import re
import shlex
from abc import ABC, abstractmethod
from typing import Any

from netns.images import conda, sources
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.steps import etcdcluster

MANUAL = sources.CHECKOUT / "docs/applications.md"
CURL = ("curl", "--silent", "--fail", "--max-time", "30")
APPLY = ["keel", "spec", "apply"]
UNIT = """\
[Service]
User={name}
StateDirectory={name}
AmbientCapabilities=CAP_NET_BIND_SERVICE
ExecStart=/usr/local/bin/{name} {arguments}
"""
"""The unit has no Restart=, which would hide a crash."""


class Program(ABC):
    """One program on one member."""

    title: str  # its heading in the manual
    name: str  # its executable, user, unit and certificate
    package: str  # in conda-forge

    def __init__(self, lab: Lab, member: Name) -> None:
        self.lab = lab
        self.member = member
        page = MANUAL.read_text()
        section = page.split(f"\n### {self.title}\n")[1].split("\n##")[0]
        blocks = re.findall(r"^```(?:yaml)?\n(.*?)^```$", section, re.MULTILINE | re.DOTALL)
        self.declaration = blocks[0].partition("services:\n")[2]
        self.credentials_command = APPLY if self.declaration else shlex.split(blocks[0])
        self.settings: str = blocks[1]
        (self.version,) = re.findall(rf"^\| \[{self.title}\]\S+ ([\d.]+) ", page, re.MULTILINE)

    @abstractmethod
    def configure(self) -> list[str]:
        """Write the program's files, and return its arguments."""

    @abstractmethod
    def write(self, key: str, value: int) -> bool:
        """Store a number from 1 to 254, and return whether the write was acknowledged."""

    @abstractmethod
    def read(self, key: str) -> int | None:
        """Return the number that the program serves, if any."""

    @abstractmethod
    def delete(self, key: str) -> None: ...

    def install(self) -> None:
        binary = conda.executable(self.name, self.package, self.version)
        self.lab.put_tree(self.member, binary.parent, "/usr/local/bin")
        self.run("useradd", "--system", "--home-dir", f"/var/lib/{self.name}", self.name)
        unit = UNIT.format(name=self.name, arguments=shlex.join(self.configure()))
        self.lab.put(self.member, f"/etc/systemd/system/{self.name}.service", unit)

    def start(self) -> None:
        self.run("systemctl", "start", self.name)

    def process(self) -> int:
        """Return the program's process ID, or 0."""
        return int(self.run("systemctl", "show", "--value", "--property=MainPID", self.name))

    def certificate(self) -> str:
        return self.run("cat", f"/etc/keel/credentials/{self.name}/cert.pem")

    def run(self, *argv: str) -> str:
        return self.lab.exec(self.member, argv).stdout

    def request(self, method: str, url: str, body: object, *options: str) -> Any:
        """Send an HTTP request. Return the parsed response, or None after an error."""
        argv = [*CURL, "--request", method, *options, url]
        if body is not None:
            argv += ["--json", "@-"]
        done = self.lab.exec(self.member, argv, input=json.dumps(body), check=False)
        return json.loads(done.stdout or "{}") if done.returncode == 0 else None


class Kubernetes(Program):
    """A number is a ConfigMap."""

    title = name = "kube-apiserver"
    package = "kubernetes-server"

    def configure(self) -> list[str]:
        self.lab.put(self.member, "/etc/kubernetes/accounts.key", self.run("openssl", "genrsa"))
        self.lab.put(self.member, "/etc/kubernetes/tokens", "lab,lab,1,system:masters\n")
        return [
            *self.settings.split(),
            "--bind-address=::",
            f"--advertise-address={self.lab.address(self.member)}",
            f"--cert-dir=/var/lib/{self.name}",
            "--service-cluster-ip-range=10.96.0.0/24",
            "--service-account-issuer=https://localhost",
            "--service-account-key-file=/etc/kubernetes/accounts.key",
            "--service-account-signing-key-file=/etc/kubernetes/accounts.key",
            "--token-auth-file=/etc/kubernetes/tokens",
        ]

    def write(self, key: str, value: int) -> bool:
        body = {"metadata": {"name": key}, "data": {"value": str(value)}}
        return bool(self.api("POST", "", body) or self.api("PUT", f"/{key}", body))

    def read(self, key: str) -> int | None:
        """Read from the watch cache, as controllers do. Only a live watch on etcd updates it."""
        found = self.api("GET", f"/{key}?resourceVersion=0")
        return int(found["data"]["value"]) if found else None

    def delete(self, key: str) -> None:
        self.api("DELETE", f"/{key}")

    def resource_version(self, key: str) -> int:
        return int(self.api("GET", f"/{key}")["metadata"]["resourceVersion"])

    def api(self, method: str, path: str, body: object = None) -> Any:
        url = f"https://localhost:6443/api/v1/namespaces/default/configmaps{path}"
        trust = f"/var/lib/{self.name}/apiserver.crt"
        return self.request(method, url, body, "--cacert", trust, "--oauth2-bearer", "lab")


class Vault(Program):
    """A number is a secret. Vault caches reads, but acknowledges a write only after etcd has."""

    title = "Vault"
    name = package = "vault"

    URL = "http://127.0.0.1:8200"
    HEADER_FILE = "/root/vault-header"
    KEY_FILE = "/root/vault-key"

    def configure(self) -> list[str]:
        own = f'disable_mlock = true\napi_addr = "{self.URL}"\n'
        own += 'listener "tcp" { tls_disable = true }\n'
        self.lab.put(self.member, "/etc/vault.hcl", self.settings + own)
        self.lab.put(self.member, self.HEADER_FILE, "")
        return ["server", "-config=/etc/vault.hcl"]

    def start(self) -> None:
        """Start Vault for the first time."""
        super().start()
        self._wait_for("sys/seal-status")
        made = self.api("PUT", "sys/init", {"secret_shares": 1, "secret_threshold": 1})
        header = f"X-Vault-Token: {made['root_token']}\n"
        self.lab.put(self.member, self.HEADER_FILE, header, mode=0o600)
        self.lab.put(self.member, self.KEY_FILE, made["keys"][0], mode=0o600)
        self.unseal()
        self.api("POST", "sys/mounts/secret", {"type": "kv"})

    def restart(self) -> None:
        self.run("systemctl", "restart", self.name)
        self._wait_for("sys/seal-status")

    def unseal(self) -> None:
        self.api("PUT", "sys/unseal", {"key": self.run("cat", self.KEY_FILE)})
        self._wait_for("sys/health")  # succeeds only on the active server

    def write(self, key: str, value: int) -> bool:
        return self.api("PUT", f"secret/{key}", {"value": value}) is not None

    def read(self, key: str) -> int | None:
        found = self.api("GET", f"secret/{key}")
        return int(found["data"]["value"]) if found else None

    def delete(self, key: str) -> None:
        self.api("DELETE", f"secret/{key}")

    def api(self, method: str, path: str, body: object = None) -> Any:
        url = f"{self.URL}/v1/{path}"
        return self.request(method, url, body, "--header", f"@{self.HEADER_FILE}")

    def _wait_for(self, path: str) -> None:
        self.lab.wait(lambda: bool(self.api("GET", path)), PATIENCE_SECONDS, f"Vault's {path}")


class Traefik(Program):
    """A number is a route that adds a header to the response."""

    title = "Traefik"
    name = package = "traefik"

    def configure(self) -> list[str]:
        own = "global: {checkNewVersion: false}\nping: {manualRouting: true}\n"
        own += 'entryPoints: {web: {address: ":80"}}\n'
        self.lab.put(self.member, "/etc/traefik.yml", self.settings + own)
        return ["--configFile=/etc/traefik.yml"]

    def write(self, key: str, value: int) -> bool:
        route = {
            f"middlewares/{key}/headers/customResponseHeaders/Value": str(value),
            f"routers/{key}/rule": f"Path(`/{key}`)",
            f"routers/{key}/middlewares/0": key,
            f"routers/{key}/service": "ping@internal",
        }
        return all(
            etcdcluster.put(self.lab, self.member, f"traefik/http/{path}", text)
            for path, text in route.items()
        )

    def read(self, key: str) -> int | None:
        argv = [*CURL, "--output", "/dev/null", "--write-out", "%header{value}", f"127.0.0.1/{key}"]
        value = self.lab.exec(self.member, argv, check=False).stdout
        return int(value) if value else None

    def delete(self, key: str) -> None:
        for kind in ("routers", "middlewares"):
            prefix = f"traefik/http/{kind}/{key}/"
            etcdcluster.etcdctl(self.lab, self.member, "del", "--prefix", prefix)


class CoreDNS(Program):
    """A number is the last byte of a name's address."""

    title = "CoreDNS"
    name = package = "coredns"

    ZONE = "/skydns/internal/example"

    def configure(self) -> list[str]:
        self.lab.put(self.member, "/etc/Corefile", self.settings)
        self.lab.put(self.member, "/etc/resolv.conf", "nameserver 127.0.0.1\noptions attempts:1\n")
        return ["-conf", "/etc/Corefile"]

    def write(self, key: str, value: int) -> bool:
        record = json.dumps({"host": f"192.0.2.{value}"})
        return etcdcluster.put(self.lab, self.member, f"{self.ZONE}/{key}", record)

    def read(self, key: str) -> int | None:
        argv = ["getent", "ahostsv4", f"{key}.example.internal."]
        found = re.match(r"192\.0\.2\.(\d+)", self.lab.exec(self.member, argv, check=False).stdout)
        return int(found[1]) if found else None

    def delete(self, key: str) -> None:
        etcdcluster.etcdctl(self.lab, self.member, "del", f"{self.ZONE}/{key}")
