"""`netns/build` builds the checkout's packages, and the image layer in which they are installed.

Both are cached: the packages by a hash of the sources, and the layer by a hash of the packages.
`netns/`, `tests/` and `.ci/` do not count as sources, so a changed scenario causes no rebuild.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import sys
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from netns.images import image, sources
from netns.images.image import say
from netns.images.sandbox import SandboxFailed, run_in_layers
from netns.images.sources import CHECKOUT, RELEASES, Release, digest

# The build runs in a copy, so the checkout does not change. Other targets run the tests.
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
    """Return the directory of the checkout's .debs, building them if needed.

    Returns None if the checkout has no debian/ directory.
    """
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


def released_packages(release: Release) -> Path:
    """Return the directory of an earlier release's .debs, building them from git if needed."""
    recipe = f"{release.commit} {image.RECIPES['build'].key()} {BUILD}"
    key = hashlib.sha256(recipe.encode()).hexdigest()
    target = image.cache() / "packages" / key[:12]
    unpack = partial(sources.unpack_commit, commit=release.commit)
    return image.made_once(target, partial(_build, unpack, BUILD))


def package_layer(base: str = "appliance") -> Path | None:
    """Return the layer with the checkout's packages, or None without packages.

    If the base is the image of an earlier release, the layer has that release's packages.
    """
    debs = released_packages(RELEASES[base]) if base in RELEASES else packages()
    if debs is None:
        return None
    content = digest(debs, [Path(path.name) for path in sorted(debs.glob("*.deb"))])
    # The layer hides dpkg's records of any other base, but the playbooks look for PostgreSQL's.
    below = image.DATABASE if base == image.DATABASE.name else image.APPLIANCE
    key = hashlib.sha256(f"{content} {below.key()} {INSTALL}".encode()).hexdigest()
    target = image.cache() / "layers" / f"packages-{key[:12]}"
    return image.made_once(target, lambda scratch: _install(debs, image.roots(below.name), scratch))


def appliance_layers(base: str, *, packages: bool) -> list[Path]:
    """Return the layers of an appliance, topmost first: the packages if wanted, then the base."""
    lower = image.roots("appliance" if base in RELEASES else base)
    if not packages or base == "bare":
        return lower
    layer = package_layer(base)
    return [layer / "root", *lower] if layer else lower


def installed_version(layers: Sequence[Path], package: str) -> str:
    """Return dpkg's version of a package in these layers, or "" if it is not installed."""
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
    """Build the packages, and print their paths."""
    if os.geteuid() != 0:
        sys.stderr.write("netns/build: error: the lab requires root\n")
        return 77
    try:
        debs = packages()
        package_layer()
    except (image.NoMirror, SandboxFailed) as error:
        sys.stderr.write(f"netns/build: error: {error}\n")
        return 1
    if debs is None:
        say("nothing to build: the checkout has no debian/ directory")
        return 0
    sys.stdout.writelines(f"{deb}\n" for deb in sorted(debs.glob("*.deb")))
    return 0
