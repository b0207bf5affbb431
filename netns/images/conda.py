"""Programs that Debian lacks. micromamba installs them from conda-forge into the lab's cache."""

from __future__ import annotations

import shutil
import subprocess
from functools import partial
from pathlib import Path

from netns.images import image

DOWNLOAD_SECONDS = 900.0


class Unavailable(Exception):
    """A program cannot be installed. The text ends with a hint."""


def executable(name: str, package: str, version: str) -> Path:
    """Return the path of a program that needs only libc. Installs its package once."""
    target = image.cache() / "conda" / f"{name}-{version}"
    return image.made_once(target, partial(_install, name, f"{package}=={version}")) / name


def _install(name: str, spec: str, scratch: Path) -> None:
    if shutil.which("micromamba") is None:
        raise Unavailable(
            f"micromamba is missing, so {name} cannot be installed from conda-forge\n"
            "hint: install micromamba in a directory of root's PATH"
        )
    image.say(f"installing {spec} from conda-forge; this takes a minute, once")
    prefix = scratch / "prefix"
    argv = ["micromamba", "create", "--yes", "--quiet", "--no-deps", "--prefix", str(prefix)]
    argv += ["--override-channels", "--channel", "conda-forge", spec]
    if subprocess.run(argv, timeout=DOWNLOAD_SECONDS, check=False).returncode != 0:
        raise Unavailable(
            f"micromamba could not install {spec}\n"
            f"hint: check the package with `micromamba search --channel conda-forge {spec}`"
        )
    (prefix / "bin" / name).rename(scratch / name)
    shutil.rmtree(prefix)
