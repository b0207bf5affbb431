"""The image layer in which pip has installed keel's wheel into virtual environments.

The wheel is built from the checkout. netns.images.build creates that layer for the packages.
"""

from __future__ import annotations

import hashlib
import platform
import shlex
import shutil
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Sequence
from pathlib import Path

from netns.images import image, sources
from netns.images.image import say
from netns.images.sandbox import run_in_layers

PYTHON = "3.13"  # The version in Debian 13.
LIBC = ("2_17", "2_28", "2_34")
PLACES = ("/opt/keel", "/root/my keel")
"""The second path is hidden by the units' sandbox, and contains a space."""
INSTALL = f"""
python3 -m venv "{PLACES[0]}"
python3 -m venv --without-pip "{PLACES[1]}"
export PIP_NO_INDEX=1 PIP_FIND_LINKS=/run/wheels
"{PLACES[0]}/bin/pip" wheel -q --no-deps --wheel-dir /run/wheels /run/wheels/source
for place in {shlex.join(PLACES)}; do
    "{PLACES[0]}/bin/pip" --python "$place" install -q keel
done
"""


def layers(checkout: Path = sources.CHECKOUT) -> list[Path]:
    """Return the layers of an appliance with keel in both PLACES, and no Debian package of keel."""
    names = sources.files(checkout)
    facts = f"{sources.digest(checkout, names)} {image.RECIPES['venv'].key()} {PYTHON} {INSTALL}"
    key = hashlib.sha256(facts.encode()).hexdigest()[:12]
    target = image.cache() / "layers" / f"wheels-{key}"
    layer = image.made_once(target, lambda scratch: _make(checkout, names, scratch))
    return [layer / "root", *image.roots("venv")]


def _make(checkout: Path, names: Sequence[Path], scratch: Path) -> None:
    lower = image.roots("venv")
    say("building keel's wheel, and installing it with pip")
    (scratch / "root").mkdir(mode=0o755)
    wheels = scratch / "wheels"
    download(wheels, PYTHON, checkout)
    sources.copy(checkout, names, wheels / "source")
    run_in_layers(
        lower,
        INSTALL,
        what="installing with pip",
        upper=scratch / "root",
        binds={wheels: "/run/wheels"},
        log=scratch / "log",
    )
    shutil.rmtree(wheels)


def download(wheels: Path, python: str, checkout: Path = sources.CHECKOUT) -> None:
    """Download what pip needs to build and install keel without a network, for this Python."""
    project = tomllib.loads((checkout / "pyproject.toml").read_text())
    needs = [*project["build-system"]["requires"], *project["project"]["dependencies"]]
    tags = [f"--platform=manylinux_{libc}_{platform.machine()}" for libc in LIBC]
    target = ["--dest", str(wheels), "--only-binary=:all:", f"--python-version={python}", *tags]
    with tempfile.TemporaryDirectory() as venv:
        subprocess.run([sys.executable, "-m", "venv", venv], check=True)
        pip = [f"{venv}/bin/python", "-m", "pip", "--quiet", "--disable-pip-version-check"]
        subprocess.run([*pip, "download", *target, *needs], check=True)
