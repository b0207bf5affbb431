"""Finds the manual of this installation, so that --help names pages that exist."""

from pathlib import Path

import keel

PACKAGED = "/usr/share/doc/keel/docs/"
"""Texts are written with the Debian package's directory, because they are also its man pages."""
PACKAGE = Path(keel.__file__).parent


def directory(package: Path = PACKAGE) -> Path:
    """Both dpkg and pip install the manual in PREFIX/share, and the code below PREFIX/lib."""
    if (package.parent / "docs/mesh.md").exists():  # keel runs from a clone
        return package.parent / "docs"
    installed = (prefix / "share/doc/keel/docs" for prefix in package.parents)
    return next(filter(Path.is_dir, installed), Path(PACKAGED))


def localize(text: str, package: Path = PACKAGE) -> str:
    """Replace the Debian package's directory of the manual with that of this installation."""
    if PACKAGED not in text:
        return text
    manual = directory(package)
    return text.replace(PACKAGED, "docs/" if manual.parent == package.parent else f"{manual}/")
