"""The real apt, with its configuration, its state and one repository in a temporary directory."""

import subprocess
from pathlib import Path

STANZA = "Package: {}\nVersion: {}\nArchitecture: all\nMaintainer: none\nDescription: none\n"
IN_INDEX = "Filename: ./none.deb\nSize: 1\n"
INSTALLED = "Status: install ok installed\n"


def set_up(root: Path, *, installed: list[str], offered: list[str], preferences: str = "") -> str:
    """Return the variable that points apt to `root`. Each package is given as NAME=VERSION."""
    files = {
        "apt.conf": f'Dir "{root}/";\nDir::State::status "{root}/status";\n'
        'APT::Sandbox::User "root";\n',
        "etc/apt/sources.list": f"deb [trusted=yes] file:{root}/repository ./\n",
        "etc/apt/preferences.d/keel-etcd": preferences,
        "status": _stanzas(installed, INSTALLED),
        "repository/Packages": _stanzas(offered, IN_INDEX),
    }
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    for name in ("etc/apt/apt.conf.d", "var/lib/apt/lists/partial", "var/cache/apt/archives"):
        (root / name).mkdir(parents=True)
    variable = f"APT_CONFIG={root}/apt.conf"
    subprocess.run(["env", variable, "apt-get", "update"], check=True, capture_output=True)
    return variable


def _stanzas(packages: list[str], more: str) -> str:
    return "\n".join(STANZA.format(*package.split("=")) + more for package in packages)
