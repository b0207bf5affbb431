"""Finds the manual of this installation, so that --help names pages that exist."""

from pathlib import Path

import keel

PACKAGED = "/usr/share/doc/keel/docs/"
"""Texts are written with the Debian package's directory, because they are also its man pages."""


def localize(text: str, package: Path = Path(keel.__file__).parent) -> str:
    """Replace the Debian package's directory of the manual with that of this installation.

    Both dpkg and pip install the manual in PREFIX/share, and the code below PREFIX/lib.
    """
    if PACKAGED not in text:
        return text
    if (package.parent / "docs/mesh.md").exists():  # keel runs from a clone
        return text.replace(PACKAGED, "docs/")
    for prefix in package.parents:
        manual = prefix / "share/doc/keel/docs"
        if manual.is_dir():
            return text.replace(PACKAGED, f"{manual}/")
    return text
