"""Builds Debian 13's kernel source as User-Mode Linux, which is an ordinary program.

Debian's package `user-mode-linux` lacks WireGuard, most of nftables, and the virtual clock.
The result is cached by a hash of the options, the patch and the script.
"""

from __future__ import annotations

import hashlib
import os
from pathlib import Path

from netns.images import image, sources
from netns.images.sandbox import run_in_layers

HERE = Path(__file__).parent
INPUTS = (Path("options"), Path("kernel.patch"))
SOURCE = "linux-source-6.12"

# The tree of 2 GB is in memory, because a slow disk needs minutes to delete its files.
# Kconfig silently drops an option whose dependencies are missing, so the script checks the result.
# KCFLAGS and GLIBC_TUNABLES save the compiler's time, and do not change the code.
BUILD = f"""
apt-get update -q
apt-get install -q -y --no-install-recommends bc bison flex
mkdir /run/tree
cd /run/tree
apt-get download -q {SOURCE}
dpkg-deb --fsys-tarfile {SOURCE}_*.deb | tar -xO ./usr/src/{SOURCE}.tar.xz |
    tar -xJ --strip-components=1
patch -p1 < /run/inputs/kernel.patch
printf 'CONFIG_%s=y\\n' $(grep -v '^#' /run/inputs/options) > wanted
export ARCH=um KCFLAGS='-w -ftrack-macro-expansion=0' GLIBC_TUNABLES=glibc.malloc.hugetlb=1
make -s KCONFIG_ALLCONFIG=wanted allnoconfig
if grep -vxFf .config wanted; then
    echo 'the kernel has not accepted these options'
    exit 1
fi
make --jobs="$(nproc)" linux
cp linux /run/out/
"""


def directory() -> Path:
    """Return the directory that has the program `linux`, building it if needed."""
    facts = f"{sources.digest(HERE, INPUTS)} {image.BUILD.key()} {BUILD}"
    key = hashlib.sha256(facts.encode()).hexdigest()[:12]
    return image.made_once(image.cache() / "kernels" / key, _build)


def _build(scratch: Path) -> None:
    layers = image.roots(image.BUILD.name)
    log = scratch / "log"
    image.say("building the guest's kernel; this takes 15 to 20 minutes of CPU time, once")
    image.say(f"the progress is in {log}")
    before = sum(os.times()[:4])
    run_in_layers(
        layers,
        BUILD,
        what="building the guest's kernel",
        binds={HERE: "/run/inputs", scratch: "/run/out"},
        network=True,
        log=log,
    )
    image.say(f"built the guest's kernel in {sum(os.times()[:4]) - before:.0f} s of CPU time")
