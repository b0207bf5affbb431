"""Builds the packages from the checkout and makes the layer in which they are installed;
`netns/build` is its command.

Both are kept in the cache, the packages under a hash of the sources, the layer under a hash of the
packages. `netns/`, `tests/` and `.ci/` are no sources: a change of a scenario builds nothing again.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import sys
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from netns import image, sources
from netns.image import say
from netns.sandbox import SandboxFailed, run_in_layers
from netns.sources import CHECKOUT, PREVIOUS_RELEASE, digest

# The copy is writable and the checkout is not touched. Tests have their own ways to run.
BUILD = """
mkdir /build
cp -a /run/source /build/source
cd /build/source
chown -R root:root .
DEB_BUILD_OPTIONS=nocheck dpkg-buildpackage -us -uc -b
cp ../*.deb /run/out/
"""
LINT = "lintian --allow-root --fail-on error,warning --info --color never ../*.changes"
INSTALL = """
apt-get install -q -y --no-install-recommends /run/packages/*.deb
rm -rf /var/log/apt /var/log/dpkg.log /var/lib/apt/lists/*
"""


def packages(checkout: Path = CHECKOUT) -> Path | None:
    """The directory of the checkout's .debs, built if need be; None while there is no debian/."""
    if not (checkout / "debian" / "control").exists():
        return None
    names = sources.files(checkout)
    key = hashlib.sha256(
        f"{digest(checkout, names)} {image.RECIPES['build'].key()} {BUILD}{LINT}".encode()
    ).hexdigest()
    target = image.cache() / "packages" / key[:12]
    return image.made_once(
        target, partial(_build, partial(sources.copy, checkout, names), BUILD + LINT)
    )


def released_packages() -> Path:
    """The directory of the previous release's .debs, built from the history if need be."""
    recipe = f"{PREVIOUS_RELEASE} {image.RECIPES['build'].key()} {BUILD}"
    key = hashlib.sha256(recipe.encode()).hexdigest()
    target = image.cache() / "packages" / key[:12]
    return image.made_once(target, partial(_build, sources.unpack_commit, BUILD))


def package_layer(base: str = "appliance") -> Path | None:
    """The layer over `appliance` with the checkout's packages, if there are any. For the base
    `released` it has those of the previous release."""
    debs = released_packages() if base == "released" else packages()
    if debs is None:
        return None
    content = digest(debs, [Path(path.name) for path in sorted(debs.glob("*.deb"))])
    key = hashlib.sha256(f"{content} {image.APPLIANCE.key()} {INSTALL}".encode()).hexdigest()
    target = image.cache() / "layers" / f"packages-{key[:12]}"
    return image.made_once(
        target, lambda scratch: _install(debs, image.roots("appliance"), scratch)
    )


def appliance_layers(base: str, *, packages: bool) -> list[Path]:
    """The trees of an appliance, topmost first: the packages, if wanted and any, on the base."""
    lower = image.roots("appliance" if base == "released" else base)
    if not packages or base == "bare":
        return lower
    layer = package_layer("released" if base == "released" else "appliance")
    return [layer / "root", *lower] if layer else lower


def installed_version(layers: Sequence[Path], package: str) -> str:
    """The version of a package in those trees, as dpkg has it; empty when it isn't installed."""
    status = next(path for layer in layers if (path := layer / "var/lib/dpkg/status").exists())
    for stanza in status.read_text().split("\n\n"):
        fields = dict(
            line.split(": ", 1) for line in stanza.splitlines() if ": " in line and line[0] != " "
        )
        if fields.get("Package") == package and fields.get("Status", "").endswith(" installed"):
            return fields["Version"]
    return ""


def _build(fill: Callable[[Path], object], script: str, scratch: Path) -> None:
    image.layer("build")
    say("building the packages")
    source = scratch / "source"
    source.mkdir()
    fill(source)
    (scratch / "out").mkdir()
    log = scratch / "log"
    run_in_layers(
        image.roots("build"),
        script,
        what="building the packages",
        binds={source: "/run/source", scratch / "out": "/run/out"},
        log=log,
    )
    for deb in (scratch / "out").iterdir():
        deb.rename(scratch / deb.name)
    (scratch / "out").rmdir()
    shutil.rmtree(source)
    image.write_repository(scratch)


def _install(debs: Path, lower: Sequence[Path], scratch: Path) -> None:
    say("installing the packages into the image")
    (scratch / "root").mkdir(mode=0o755)
    log = scratch / "log"
    run_in_layers(
        lower,
        INSTALL,
        what="installing the packages",
        upper=scratch / "root",
        binds={debs: "/run/packages"},
        log=log,
    )


def main() -> int:
    """Build, print the .debs' names."""
    if os.geteuid() != 0:
        sys.stderr.write("netns/build: error: needs root\n")
        return 77
    try:
        debs = packages()
        package_layer()
    except SandboxFailed as error:
        sys.stderr.write(f"netns/build: error: {error}\n")
        return 1
    if debs is None:
        say("there is no debian/ yet: nothing to build")
        return 0
    sys.stdout.writelines(f"{deb}\n" for deb in sorted(debs.glob("*.deb")))
    return 0
