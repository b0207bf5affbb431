"""Image layers of other systems, on which the commands of the manual have installed keel.

`past` has the software that an administrator has added to a server (netns.steps.past).

Appliances have no internet access, so the commands run before the first boot.
"""

from __future__ import annotations

import hashlib
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

from netns.images import image, sources, wheels
from netns.images.image import say
from netns.images.sandbox import run_in_layers

MANUAL = sources.CHECKOUT / "docs/install.md"
PIP_MANUAL = sources.CHECKOUT / "docs/pip.md"
PYTHON_OF_DEBIAN_12 = "3.11"
ANSWER_YES = """\
echo 'APT::Get::Assume-Yes "true";' > /tmp/apt.conf
export APT_CONFIG=/tmp/apt.conf
"""
UNPRIVILEGED = "setpriv --bounding-set=-sys_admin,-net_admin,-mknod"
OLD_LIBRARIES = ("cryptography==3.4.8", "requests==2.20.0", "urllib3==1.24.3")
"""keel does not work with these versions."""
ADD_NEEDRESTART = """\
apt-get update
apt-get install --no-install-recommends needrestart
rm -rf /var/lib/apt/lists/*
"""


def commands(heading: str, page: Path = MANUAL) -> str:
    """Return the first block of commands below a heading of the manual."""
    return page.read_text().split(f"# {heading}\n")[1].split("```\n")[1]


def debian_12() -> list[Path]:
    """Return the layers of Debian 12 with Debian 13's etcd, and with keel from pip."""

    def install(scratch: Path) -> None:
        script = "export PIP_NO_INDEX=1 PIP_FIND_LINKS=/run/work/wheels\ncd /run/work/keel\n"
        script += commands("Debian 12", PIP_MANUAL) + commands("Installing with pip", PIP_MANUAL)
        with tempfile.TemporaryDirectory() as work:
            _copy_sources(Path(work, "keel"))
            wheels.download(Path(work, "wheels"), PYTHON_OF_DEBIAN_12)
            _install("bookworm", script, Path(work), scratch)

    return [_made_once("bookworm", install) / "root", *image.roots("bookworm")]


def debian_testing() -> list[Path]:
    """Return the layers of Debian testing with the packages that a plain Debian 13 has built."""

    def install(scratch: Path) -> None:
        script = f"apt-get update\ncd /run/work\n{commands('Packages')}"
        _install("testing", script, plain_packages(), scratch)

    return [_made_once("testing", install) / "root", *image.roots("testing")]


def plain_packages() -> Path:
    """Build the packages as in a container without privileges, and return their directory."""

    def build(scratch: Path) -> None:
        say("building the packages in a plain Debian 13")
        _copy_sources(scratch / "keel")
        typed = shlex.quote(commands("Building without the lab"))
        run_in_layers(
            image.roots("plain"),
            f"{ANSWER_YES}cd /run/work/keel\n{UNPRIVILEGED} sh -euc {typed}",
            what="building the packages in a plain Debian 13",
            binds={scratch: "/run/work"},
            network=True,
            log=scratch / "log",
        )

    return _made_once("plain", build) / "keel/build"


def past() -> Path:
    """Return a tree with needrestart, and with old libraries from pip in /usr/local."""

    def install(scratch: Path) -> None:
        what = "installing needrestart and old Python libraries"
        say(what)
        root = scratch / "root"
        root.mkdir(mode=0o755)
        lower = image.roots("appliance")
        script = ANSWER_YES + ADD_NEEDRESTART
        run_in_layers(lower, script, what=what, upper=root, network=True, log=scratch / "log")
        target = root / f"usr/local/lib/python{wheels.PYTHON}/dist-packages"
        with tempfile.TemporaryDirectory() as venv:
            subprocess.run([sys.executable, "-m", "venv", venv], check=True)
            pip = [f"{venv}/bin/pip", "--quiet", "--disable-pip-version-check", "install"]
            options = ["--no-deps", "--no-compile", "--only-binary=:all:", f"--target={target}"]
            subprocess.run([*pip, *options, *OLD_LIBRARIES], check=True)

    facts = f"{OLD_LIBRARIES} {ADD_NEEDRESTART} {image.APPLIANCE.key()}"
    key = hashlib.sha256(facts.encode()).hexdigest()[:12]
    return image.made_once(image.cache() / "layers" / f"past-{key}", install) / "root"


def _install(base: str, script: str, work: Path, scratch: Path) -> None:
    what = f"installing keel on Debian {base}"
    say(what)
    (scratch / "root").mkdir(mode=0o755)
    run_in_layers(
        image.roots(base),
        ANSWER_YES + script,
        what=what,
        upper=scratch / "root",
        binds={work: "/run/work"},
        network=True,
        log=scratch / "log",
    )


def _copy_sources(target: Path) -> None:
    sources.copy(sources.CHECKOUT, sources.files(sources.CHECKOUT), target)


def _made_once(base: str, make: Callable[[Path], None]) -> Path:
    """Cache a result by its base and by the sources, which include the manual."""
    content = sources.digest(sources.CHECKOUT, sources.files(sources.CHECKOUT))
    key = hashlib.sha256(f"{content} {image.RECIPES[base].key()}".encode()).hexdigest()[:12]
    return image.made_once(image.cache() / "layers" / f"keel-on-{base}-{key}", make)
