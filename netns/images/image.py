"""The appliance images, which are layers of Debian 13 in a cache outside the checkout.

Each layer is named by a hash of its recipe.

    bare        Debian with systemd as PID 1 and the tools that every appliance has
    bookworm    like bare, but Debian 12 (netns.images.systems)
    testing     like bare, but Debian testing
    plain       the minimal Debian 13 of a container, without systemd
    appliance   on bare: the dependencies of `keel` and `keel-overlay-etcd`, so that installing them
                needs no network; the layer's `repo/` is an apt repository of those dependencies
    test        on appliance: the tools that run the unit tests with Debian's Python
    build       on appliance: the tools that build and lint packages
    mail        on appliance: a mail server; a scenario installs it from the layer's `repo/`
    monitoring  on appliance: Apprise and the Monitoring Plugins; installed from the layer's `repo/`
    patroni     on appliance: Debian's Patroni and PostgreSQL
    database    on patroni: the other packages that the playbook `postgresql` installs
    s3          on database: Moto, as an S3 server for backups
    vector      on database: the extension pgvector
    nextdatabase  on testing: keel's dependencies; its `repo/` has that release's PostgreSQL
    ufw         on appliance: the firewall; a scenario installs it from the layer's `repo/`
    bans        on appliance: sshguard and fail2ban; installed from the layer's `repo/`
    dnsmasq     on appliance: the name server; a scenario installs it from the layer's `repo/`
    managed     on appliance: what Ansible needs on a server; installed from the layer's `repo/`
    firewalld   on appliance: the firewall; a scenario installs it from the layer's `repo/`
    qrencode    on appliance: the QR code for a guest's phone; installed from the layer's `repo/`
    unattended  on appliance: unattended-upgrades; installed from the layer's `repo/`
    laptop      on bare: ansible-core, age and SSH, and no keel (netns.steps.laptop)
    linter      on laptop: ansible-lint
    engines     on appliance: podman, Docker and Compose (netns.steps.engines)
    clients     on appliance: HAProxy, nginx, wget, and what rootless podman needs; in its `repo/`
    nebula      on appliance: Nebula and iperf3, for the benchmark of throughput
    etcd3gw     on appliance: the client library, for the benchmark of keel's client
    venv        on appliance: python3-venv (netns.images.wheels)
    guest       on appliance: Debian's kernel, and the tools that run a lab in QEMU (`make vm`)
    uml         on appliance: the tools that run a lab in User-Mode Linux (netns.uml)
    newer       on appliance: no packages; its `repo/` has the newest etcd 3.5 of the next Debian
    next        on appliance: no packages; its `repo/` has a full upgrade to the next Debian
    older       on appliance: no packages; its `repo/` has etcd 3.4 of Debian 12

A layer's `root/` is an overlay's upper directory, or the whole tree if the layer has no parent.
Debian is downloaded from the mirror that apt uses on this machine.
"""

from __future__ import annotations

import contextlib
import fcntl
import hashlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from netns.images.sandbox import SHOWN_LOG, SandboxFailed, run_in_layers

SUITE = "trixie"
FORMAT = 1  # Increase this if a change to this module alters layers but not their recipes.


@dataclass(frozen=True, slots=True, kw_only=True)
class Recipe:
    """The content of a layer. The script `setup` runs in the layer after the installation."""

    name: str
    packages: tuple[str, ...]
    setup: str = ""
    parent: Recipe | None = None
    suite: str = SUITE  # Only a recipe without a parent can choose its suite.

    def key(self) -> str:
        """Return a hash of everything that determines the content, except Debian's updates."""
        parent = self.parent.key() if self.parent else ""
        facts = [FORMAT, self.suite, self.name, sorted(self.packages), self.setup, parent]
        return hashlib.sha256(json.dumps(facts).encode()).hexdigest()[:12]

    def chain(self) -> tuple[Recipe, ...]:
        """Return this recipe and its parents, topmost first, in the order that overlayfs needs."""
        return (self, *(self.parent.chain() if self.parent else ()))


def _with_suite(suite: str, script: str) -> str:
    """Return a `setup` script in which `apt-get $suite` uses another Debian release."""
    return f"""
        sed -n '1s/ {SUITE} / {suite} /p' /etc/apt/sources.list > /tmp/suite.list
        suite='-o Dir::Etc::SourceList=/tmp/suite.list -o Dir::Etc::SourceParts=/none'
        apt-get $suite -o Acquire::Check-Valid-Until=false update -q  # a mirror may be weeks behind
        {script}
        rm -rf /var/lib/apt/lists/* /tmp/suite.list
    """


BARE = Recipe(
    name="bare",
    packages=(
        *("systemd", "systemd-sysv", "dbus", "udev", "procps", "less", "apt-utils", "faketime"),
        *("iproute2", "iputils-ping", "nftables", "wireguard-tools", "wireguard-go", "tcpdump"),
        *("openssh-server", "curl", "openssl", "ca-certificates"),
    ),
    # A lab has no internet access, so units that need it are masked. All appliances share their SSH
    # host keys, which is harmless in a lab. Dozens of appliances share this machine's cores, so
    # they skip boot steps that a container does not need, and Go programs use one thread.
    setup="""
        for unit in apt-daily.timer apt-daily-upgrade.timer dpkg-db-backup.timer \\
                e2scrub_all.timer fstrim.timer systemd-networkd-wait-online.service \\
                getty.target console-getty.service ldconfig.service \\
                systemd-journal-catalog-update.service systemd-logind.service \\
                systemd-tmpfiles-setup-dev-early.service systemd-tmpfiles-setup-dev.service \\
                systemd-udev-load-credentials.service systemd-remount-fs.service \\
                systemd-sysusers.service systemd-update-done.service dev-hugepages.mount; do
            ln -sf /dev/null "/etc/systemd/system/$unit"
        done
        mkdir -p /etc/systemd/system-generators /etc/systemd/system.conf.d
        for name in debug getty gpt-auto hibernate-resume rc-local run ssh system-update sysv \\
                tpm2; do
            ln -s /dev/null "/etc/systemd/system-generators/systemd-$name-generator"
        done
        printf '[Manager]\\nDefaultEnvironment=GOMAXPROCS=1\\n' > /etc/systemd/system.conf.d/go.conf
        echo 'Acquire::Languages "none";' > /etc/apt/apt.conf.d/90lab
        mkdir -p /var/log/journal /etc/systemd/journald.conf.d
        printf '[Journal]\\nRateLimitIntervalSec=0\\n' > /etc/systemd/journald.conf.d/lab.conf
        rm -f /etc/hostname /etc/resolv.conf
        : > /etc/resolv.conf
        : > /etc/machine-id
    """,
)
BOOKWORM = Recipe(name="bookworm", suite="bookworm", packages=BARE.packages, setup=BARE.setup)
TESTING = Recipe(name="testing", suite="testing", packages=BARE.packages, setup=BARE.setup)
PLAIN = Recipe(name="plain", packages=("apt",))
APPLIANCE = Recipe(
    name="appliance",
    parent=BARE,
    packages=(
        *("python3", "python3-cryptography", "python3-nacl", "python3-requests"),
        *("python3-waitress", "python3-ruamel.yaml", "python3-msgspec", "python3-jinja2"),
        *("python3-prometheus-client", "python3-pyroute2", "etcd-server", "etcd-client", "age"),
    ),
)
TEST = Recipe(
    name="test",
    parent=APPLIANCE,
    packages=(
        *("python3-pytest", "python3-pytest-cov", "python3-pytest-xdist", "python3-hypothesis"),
        *("zlint", "make", "git", "shellcheck"),
    ),
)
BUILD = Recipe(
    name="build",
    parent=APPLIANCE,
    packages=(
        *("build-essential", "debhelper", "dh-python", "dh-sequence-python3", "fakeroot"),
        *("pybuild-plugin-pyproject", "python3-all", "python3-setuptools", "lintian", "git"),
    ),
)
MAIL = Recipe(name="mail", parent=APPLIANCE, packages=("dma",))
MONITORING = Recipe(
    name="monitoring", parent=APPLIANCE, packages=("apprise", "monitoring-plugins-basic")
)
PATRONI = Recipe(
    name="patroni",
    parent=APPLIANCE,
    packages=("patroni", "python3-etcd", "postgresql"),
    # PostgreSQL's default cluster would occupy the port, and takes up half of the image.
    setup="pg_dropcluster 17 main; rm -rf /usr/share/locale /usr/share/doc",
)
DATABASE = Recipe(
    name="database",
    parent=PATRONI,
    packages=("pgbackrest", "haproxy", "monitoring-plugins-basic"),
)
S3 = Recipe(name="s3", parent=DATABASE, packages=("python3-moto", "python3-flask-cors"))
VECTOR = Recipe(name="vector", parent=DATABASE, packages=("postgresql-17-pgvector",))
UFW = Recipe(name="ufw", parent=APPLIANCE, packages=("ufw",))
BANS = Recipe(name="bans", parent=APPLIANCE, packages=("sshguard", "fail2ban"))
DNSMASQ = Recipe(name="dnsmasq", parent=APPLIANCE, packages=("dnsmasq",))
MANAGED = Recipe(name="managed", parent=APPLIANCE, packages=("python3-apt", "sudo"))
FIREWALLD = Recipe(name="firewalld", parent=APPLIANCE, packages=("firewalld",))
UNATTENDED = Recipe(name="unattended", parent=APPLIANCE, packages=("unattended-upgrades",))
QRENCODE = Recipe(name="qrencode", parent=APPLIANCE, packages=("qrencode",))
LAPTOP = Recipe(name="laptop", parent=BARE, packages=("ansible-core", "age", "openssh-client"))
LINTER = Recipe(name="linter", parent=LAPTOP, packages=("ansible-lint",))
ENGINES = Recipe(
    name="engines",
    parent=APPLIANCE,
    packages=("podman", "crun", "aardvark-dns", "docker.io", "docker-cli", "docker-compose"),
    # Docker changes the firewall, so it runs only where a scenario enables it.
    setup="systemctl disable docker.socket docker containerd; rm -f /etc/systemd/system/*/podman*",
)
FOR_ROOTLESS = ("passt", "uidmap")  # codespell:ignore passt
CLIENTS = Recipe(
    name="clients", parent=APPLIANCE, packages=("haproxy", "nginx", "wget", *FOR_ROOTLESS)
)
NEBULA = Recipe(name="nebula", parent=APPLIANCE, packages=("nebula", "iperf3"))
ETCD3GW = Recipe(name="etcd3gw", parent=APPLIANCE, packages=("python3-etcd3gw",))
VENV = Recipe(name="venv", parent=APPLIANCE, packages=("python3-venv",))
GUEST = Recipe(
    name="guest",
    parent=APPLIANCE,
    packages=("linux-image-amd64", "tiny-initramfs", "kmod", "systemd-container"),
    # tiny-initramfs would otherwise include the modules for this machine's disk.
    setup="""
        version=$(ls /usr/lib/modules)
        mktirfs -o /boot/initrd -m no -M no --include-modules=virtio_pci,virtio_blk,ext4 "$version"
        ln "/boot/vmlinuz-$version" /boot/vmlinuz
    """,
)
UML = Recipe(
    name="uml", parent=APPLIANCE, packages=("systemd-container", "git", "strace", "e2fsprogs")
)
NEWER = Recipe(
    name="newer",
    parent=APPLIANCE,
    packages=(),
    setup=_with_suite(
        "forky",
        """
        cd /var/cache/apt/archives
        apt-get $suite download -q 'etcd-server=3.5.*' 'etcd-client=3.5.*'
        """,
    ),
)
NEXT = Recipe(
    name="next",
    parent=APPLIANCE,
    packages=(),
    setup=_with_suite(
        "forky", "apt-get $suite full-upgrade -q -y --no-install-recommends --download-only"
    ),
)
OLDER = Recipe(
    name="older",
    parent=APPLIANCE,
    packages=(),
    setup=_with_suite(
        "bookworm",
        """
        cd /var/cache/apt/archives
        apt-get $suite download -q 'etcd-server=3.4.*' 'etcd-client=3.4.*'
        """,
    ),
)
OLD_ANSIBLE = Recipe(
    name="oldansible",
    parent=LAPTOP,
    packages=(),
    setup=_with_suite(
        "bookworm",
        """
        (cd /tmp; apt-get $suite download -q 'ansible-core=2.14.*')
        dpkg-deb --extract /tmp/ansible-core_*.deb /opt/bookworm
        """,
    ),
)
NEXT_DATABASE = Recipe(
    name="nextdatabase",
    parent=TESTING,
    packages=(*APPLIANCE.packages, "sudo"),
    setup=f"""
        apt-get update -q
        apt-get install -q -y --no-install-recommends --download-only \\
            {" ".join((*PATRONI.packages, *DATABASE.packages))}
        rm -rf /var/lib/apt/lists/*
    """,
)
_ALL = (
    *(BOOKWORM, TESTING, PLAIN, VECTOR, NEXT_DATABASE, QRENCODE, NEXT),
    *(BARE, APPLIANCE, TEST, BUILD, MAIL, PATRONI, UFW, NEBULA, VENV, GUEST, NEWER, OLDER),
    *(MANAGED, FIREWALLD, LAPTOP, LINTER, MONITORING, DATABASE, S3, ENGINES, OLD_ANSIBLE),
    *(CLIENTS, UML, BANS, DNSMASQ, ETCD3GW, UNATTENDED),
)
RECIPES = {one.name: one for one in _ALL}


class NoMirror(Exception):
    def __str__(self) -> str:
        return (
            "apt's indexes on this machine name no Debian mirror\n"
            "hint: run `apt-get update`, or set KEEL_MIRROR to the URL of a mirror"
        )


def cache() -> Path:
    """Return the cache directory, creating it if needed."""
    path = Path(os.environ.get("KEEL_CACHE", "/var/cache/keel"))
    path.mkdir(parents=True, exist_ok=True)
    return path.resolve()


def say(text: str) -> None:
    sys.stderr.write(f"lab: {text}\n")


def layer(name: str) -> Path:
    """Return a layer's directory, building the layer if needed. Safe for concurrent processes."""
    return _ensure(RECIPES[name])


def roots(name: str) -> list[Path]:
    """Return the trees of a layer and of the layers below it, topmost first."""
    return [_ensure(recipe) / "root" for recipe in reversed(RECIPES[name].chain())][::-1]


def made_once(target: Path, make: Callable[[Path], None]) -> Path:
    """Return `target`. If it is missing, one process builds it under a temporary name first."""
    if target.exists():
        return target
    target.parent.mkdir(parents=True, exist_ok=True)
    with _locked(target.with_name(f".{target.name}.lock")):
        if not target.exists():
            scratch = Path(tempfile.mkdtemp(prefix=f".{target.name}.", dir=target.parent))
            try:
                scratch.chmod(0o755)
                make(scratch)
                scratch.rename(target)
            finally:
                shutil.rmtree(scratch, ignore_errors=True)
    return target


@contextlib.contextmanager
def one_at_a_time(what: str) -> Iterator[None]:
    """Hold a named lock across processes."""
    with _locked(_lock_of(what)):
        yield


def remove_lock(what: str) -> None:
    """Delete the file of a named lock that is no longer needed."""
    _lock_of(what).unlink(missing_ok=True)


def _lock_of(what: str) -> Path:
    return cache() / f".{what}.lock"


def parse_index_targets(text: str) -> dict[str, str]:
    """Map each archive label to its first mirror. The lines have the form `origin|label|uri`."""
    mirrors: dict[str, str] = {}
    for line in text.splitlines():
        origin, label, uri = line.split("|")
        if origin == "Debian":
            mirrors.setdefault(label, uri.rstrip("/"))
    return mirrors


def sources(mirrors: dict[str, str], suite: str = SUITE) -> str:
    """Return the image's sources.list for these mirrors."""
    if "Debian" not in mirrors:
        raise NoMirror
    if suite == TESTING.suite:  # Its index expires in a week, and a mirror may be further behind.
        return f"deb [check-valid-until=no] {mirrors['Debian']} {suite} main\n"
    lines = [f"deb {mirrors['Debian']} {name} main" for name in (suite, f"{suite}-updates")]
    if "Debian-Security" in mirrors:
        lines.append(f"deb {mirrors['Debian-Security']} {suite}-security main")
    return "".join(f"{line}\n" for line in lines)


def write_repository(directory: Path) -> None:
    """Turn a directory of .debs into an apt repository (`deb [trusted=yes] file:DIR ./`)."""
    stanzas = []
    for deb in sorted(directory.glob("*.deb")):
        control = subprocess.run(
            ["dpkg-deb", "--field", deb], check=True, capture_output=True, text=True
        ).stdout
        digest = hashlib.sha256(deb.read_bytes()).hexdigest()
        stanzas.append(
            f"{control}Filename: ./{deb.name}\nSize: {deb.stat().st_size}\nSHA256: {digest}\n"
        )
    (directory / "Packages").write_text("\n".join(stanzas))


def _ensure(recipe: Recipe) -> Path:
    target = cache() / "layers" / f"{recipe.name}-{recipe.key()}"
    return made_once(target, lambda scratch: _make(recipe, scratch))


def _make(recipe: Recipe, scratch: Path) -> None:
    if recipe.parent:
        roots(recipe.parent.name)
    say(f"building the image layer {recipe.name}; this takes a minute or two, once")
    if recipe.parent is None:
        _bootstrap(recipe, scratch)
    else:
        _extend(recipe, scratch)


def _bootstrap(recipe: Recipe, scratch: Path) -> None:
    log = scratch / "log"
    argv = ["mmdebstrap", "--variant=minbase", f"--include={','.join(recipe.packages)}"]
    argv += ["--dpkgopt=force-unsafe-io", recipe.suite, str(scratch / "root"), "-"]
    listed = sources(_mirrors(), recipe.suite).encode()
    with log.open("wb") as out:
        done = subprocess.run(argv, input=listed, stdout=out, stderr=out, check=False)
    if done.returncode != 0:
        sys.stderr.write(log.read_text(errors="replace")[-SHOWN_LOG:])
        raise SandboxFailed("mmdebstrap", done.returncode)
    subprocess.run(["chroot", scratch / "root", "sh", "-euc", recipe.setup], check=True)


def _extend(recipe: Recipe, scratch: Path) -> None:
    assert recipe.parent
    (scratch / "root").mkdir(mode=0o755)
    script = f"""
        apt-get update -q
        apt-get install -q -y --no-install-recommends -o APT::Keep-Downloaded-Packages=true \\
            {" ".join(recipe.packages)}
        rm -rf /var/lib/apt/lists/*
        {recipe.setup}
    """
    run_in_layers(
        roots(recipe.parent.name),
        script,
        what=f"building the image layer {recipe.name}",
        upper=scratch / "root",
        network=True,
        log=scratch / "log",
    )
    (scratch / "repo").mkdir()
    for deb in (scratch / "root/var/cache/apt/archives").glob("*.deb"):
        deb.rename(scratch / "repo" / deb.name)
    write_repository(scratch / "repo")


def _mirrors() -> dict[str, str]:
    if "KEEL_MIRROR" in os.environ:
        return {"Debian": os.environ["KEEL_MIRROR"]}
    argv = ["apt-get", "indextargets", "--format", "$(ORIGIN)|$(LABEL)|$(REPO_URI)"]
    return parse_index_targets(
        subprocess.run(argv, check=True, capture_output=True, text=True).stdout
    )


@contextlib.contextmanager
def _locked(path: Path) -> Iterator[None]:
    with path.open("w") as stream:
        fcntl.flock(stream, fcntl.LOCK_EX)
        yield
