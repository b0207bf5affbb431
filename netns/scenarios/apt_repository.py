"""`make repository` publishes the packages, and servers use them by the manual's commands. A server
installs keel, members of the previous release are upgraded under a writer, and apt refuses a wrong
signature, a changed package, and another project's `keel`."""

import os
import re
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from netns.images import build, sources
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names, node
from netns.scenario import Report
from netns.steps import etcdcluster, mesh
from netns.steps.packaging import apt, pid
from netns.steps.repository import APT_SECONDS
from netns.steps.writer import Writer

NAME = "apt_repository"
LINK = "5ms,0ms,0%"
MEMBERS = 4
IMAGE = sources.PREVIOUS.image

A, B, C, D = names(4)
VOTERS = (A, B, C)
PACKAGES = ("keel", "keel-overlay-etcd")
SERVED = "/srv/www"
PORT = 8000
OWNER, STRANGER = "owner@example.org", "stranger@example.org"
MANUAL = sources.CHECKOUT / "docs/install.md"


@dataclass(frozen=True, slots=True)
class Publisher:
    """The machine that signs the repository. d is the web server."""

    lab: Lab
    scratch: Path

    @property
    def directory(self) -> Path:
        return self.scratch / "keel"

    def run(self, *argv: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        environment = os.environ | {"GNUPGHOME": str(self.scratch / "keys")}
        return subprocess.run(argv, env=environment, check=check, capture_output=True, text=True)

    def make(self, key: str, *debs: Path) -> subprocess.CompletedProcess[str]:
        variables = (
            f"KEY={key}",
            f"REPOSITORY={self.directory}",
            f"DEBS={' '.join(map(str, debs))}",
        )
        return self.run("make", "-C", str(sources.CHECKOUT), "repository", *variables, check=False)

    def publish(self, report: Report, key: str, *debs: Path) -> None:
        done = self.make(key, *debs)
        report.expect(done.returncode == 0, f"make repository KEY={key} {done.stderr[-300:]}")
        self.lab.put_tree(D, self.directory, f"{SERVED}/keel")

    def empty_package(self, name: str, version: str) -> Path:
        tree = self.scratch / f"{name}-{version}"
        (tree / "DEBIAN").mkdir(mode=0o755, parents=True)
        fields = f"Package: {name}\nVersion: {version}\nArchitecture: all\n"
        (tree / "DEBIAN/control").write_text(
            f"{fields}Maintainer: {STRANGER}\nDescription: empty\n"
        )
        self.run("dpkg-deb", "--build", str(tree), f"{tree}.deb")
        return Path(f"{tree}.deb")


def run(lab: Lab, report: Report) -> None:
    mesh.join_all(lab, VOTERS)
    with publishing(lab) as publisher:
        previous = sorted(build.released_packages(sources.PREVIOUS).glob("*.deb"))
        publisher.publish(report, OWNER, *previous)
        for name in (*VOTERS, D):
            add_repository(lab, name, (publisher.directory / "keel.asc").read_text())
        publisher.publish(report, OWNER)  # Without DEBS, the target adds the checkout's packages.
        version = install(lab, report)
        upgrade(lab, report, version)
        refusals_of_make(publisher, report)
        other_packages(publisher, report, version)
        changed_package(lab, report, version)
        wrong_signature(publisher, report, version)


@contextmanager
def publishing(lab: Lab) -> Iterator[Publisher]:
    lab.exec(D, ["mkdir", "-p", SERVED])
    server = ["python3", "-m", "http.server", "--directory", SERVED, str(PORT)]
    lab.exec(D, ["systemd-run", *server])
    asks = partial(lab.exec, A, ["curl", "--fail", url_of(lab, "")], check=False)
    lab.wait(lambda: asks().returncode == 0, PATIENCE_SECONDS, "the web server")
    with tempfile.TemporaryDirectory() as scratch:
        publisher = Publisher(lab, Path(scratch))
        (publisher.scratch / "keys").mkdir(mode=0o700)
        try:
            for owner in (OWNER, STRANGER):
                generate = ("--quick-generate-key", owner, "ed25519", "sign", "never")
                publisher.run("gpg", "--batch", "--passphrase=", *generate)
            yield publisher
        finally:
            publisher.run("gpgconf", "--kill", "all")


def url_of(lab: Lab, directory: str) -> str:
    ipv4 = next(host for host in node(D, lab.state().family).hosts if ":" not in host)
    return f"http://{ipv4}:{PORT}/{directory}"


def add_repository(lab: Lab, name: Name, key: str) -> None:
    """Run the manual's commands. Debian's sources are removed, because a lab cannot reach them."""
    (commands,) = re.findall(r"```\n(cat >/etc/apt/.*?)```", MANUAL.read_text(), flags=re.DOTALL)
    lab.put(name, "/etc/apt/sources.list", "")
    lab.put(name, "/etc/apt/keyrings/keel.asc", key)
    argv = ["env", f"URL={url_of(lab, 'keel')}", "sh", "-ec", commands]
    lab.exec(name, argv, timeout=APT_SECONDS)


def install(lab: Lab, report: Report) -> str:
    """Install keel on a server that has only the dependencies. Return the installed version."""
    apt(lab, D, "purge", *PACKAGES)
    lab.exec(D, ["test", "!", "-e", "/usr/bin/keel"])
    done = update(lab, D)
    report.expect(done.returncode == 0 and not done.stderr, f"apt has no warning {done.stderr}")
    apt(lab, D, "install", *PACKAGES)
    version = installed(lab, D)
    report.expect(version != sources.PREVIOUS.version, f"d has installed keel {version}")
    return version


def upgrade(lab: Lab, report: Report, version: str) -> None:
    writer = Writer(lab, A)
    for name in VOTERS:
        before = installed(lab, name), pid(lab, name, "etcd"), len(writer.acked())
        update(lab, name).check_returncode()
        apt(lab, name, "install", *PACKAGES)
        versions = before[0], installed(lab, name)
        report.expect(versions == (sources.PREVIOUS.version, version), f"{name}: keel {versions}")
        is_same = pid(lab, name, "etcd") == before[1]
        report.expect(is_same and len(writer.acked()) > before[2], "etcd kept accepting writes")
    writer.judge(report, VOTERS)
    mesh.wait_until_whole(lab, VOTERS)
    etcdcluster.expect_one_cluster(lab, report, VOTERS, "upgraded")


def refusals_of_make(publisher: Publisher, report: Report) -> None:
    before = {path: path.read_bytes() for path in publisher.directory.iterdir()}
    rebuilt = publisher.empty_package("keel", sources.PREVIOUS.version)
    added = publisher.empty_package("added", "1")
    weak = {
        "sha1": ("rsa2048", "SHA1"),
        "short": ("rsa1024", "SHA512"),
        "dsa": ("dsa2048", "SHA512"),
    }
    for name, (algorithm, digest) in weak.items():
        generate = ("--quick-generate-key", name, algorithm, "sign", "never")
        publisher.run("gpg", "--batch", "--passphrase=", "--cert-digest-algo", digest, *generate)
    for key, deb, expected in (
        *((name, added, "apt rejects the key") for name in weak),
        ("", rebuilt, "name the signing key"),
        ("nobody@example.org", rebuilt, "exactly one secret key"),
        ("example.org", rebuilt, "exactly one secret key"),
        (OWNER, MANUAL, "not a Debian package"),
        (OWNER, rebuilt, "with a different content"),
    ):
        done = publisher.make(key, deb)
        report.expect(done.returncode != 0 and expected in done.stderr, f"refused: {expected}")
    after = {path: path.read_bytes() for path in publisher.directory.iterdir()}
    report.expect(after == before, "the refusals have changed nothing")


def other_packages(publisher: Publisher, report: Report, version: str) -> None:
    """Another repository offers a newer `keel`, and keel's repository offers a newer `curl`."""
    lab = publisher.lab
    publisher.publish(report, OWNER, publisher.empty_package("curl", "99"))
    lab.put(D, "/srv/other/keel.deb", publisher.empty_package("keel", "99").read_bytes())
    lab.exec(D, ["sh", "-ec", "cd /srv/other; apt-ftparchive packages . >Packages"])
    lab.put(D, "/etc/apt/sources.list", "deb [trusted=yes] file:/srv/other ./\n")
    update(lab, D).check_returncode()
    for package in ("keel", "curl"):
        is_offered = " 99 " in lab.exec(D, ["apt-cache", "madison", package]).stdout
        report.expect(
            is_offered and candidate(lab, D, package) != "99", f"apt ignores {package} 99"
        )
    report.expect(candidate(lab, D, "keel") == version, f"apt keeps keel {version}")


def changed_package(lab: Lab, report: Report, version: str) -> None:
    overwrite = (
        f"printf changed | dd of={SERVED}/keel/keel_{version}_all.deb conv=notrunc bs=1 seek=999"
    )
    lab.exec(D, ["sh", "-ec", f"{overwrite}; apt-get clean"])
    done = lab.exec(D, ["apt-get", "install", "-y", "--reinstall", "keel"], check=False)
    is_refused = done.returncode != 0 and "Hash Sum mismatch" in done.stderr
    report.expect(is_refused, "apt refuses a package that was changed on the web server")


def wrong_signature(publisher: Publisher, report: Report, version: str) -> None:
    lab = publisher.lab
    publisher.publish(report, STRANGER, publisher.empty_package("keel", "98"))
    done = update(lab, A)
    is_refused = done.returncode != 0 and "signature" in done.stderr
    report.expect(is_refused, f"apt refuses another key's signature: {done.stderr[:120]}")
    report.expect(candidate(lab, A, "keel") == version, "apt does not offer that key's package")


def update(lab: Lab, name: Name) -> subprocess.CompletedProcess[str]:
    argv = ["apt-get", "update", "--error-on=any"]
    return lab.exec(name, argv, check=False, timeout=APT_SECONDS)


def installed(lab: Lab, name: Name) -> str:
    """Return the version that the program reports."""
    return mesh.version(lab, name).split()[-1]


def candidate(lab: Lab, name: Name, package: str) -> str:
    policy = lab.exec(name, ["apt-cache", "policy", package]).stdout
    return str(re.findall(r"Candidate: (\S+)", policy)[0])
