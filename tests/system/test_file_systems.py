"""keel.system.file_systems. The scenario data_disk causes the real faults."""

from pathlib import Path

import pytest

from keel.results.errors import DiskTrouble
from keel.system import file_systems
from tests.cases import cases

MOUNTS = r"""
21 1 8:1 / / ro,relatime shared:1 - ext4 /dev/sda1 rw,errors=remount-ro
22 21 8:2 / /my\040disk rw,relatime - ext4 /dev/sda2 rw,emergency_ro
23 21 0:9 / /srv rw - autofs systemd-1 rw,direct
24 23 8:3 / /srv rw - xfs /dev/sda3 ro
"""


@cases(
    "path, options",
    {
        "a read-only sandbox": ("/var/lib/keel", "rw,errors=remount-ro"),
        "a blank in the mount point": ("/my disk/keel", "rw,emergency_ro"),
        "the upper of two mounts": ("/srv", "ro"),
        "a similar name": ("/srv2", "rw,errors=remount-ro"),
    },
)
def test_the_options_are_those_of_the_paths_file_system(path, options):
    assert file_systems.options_of(Path(path), MOUNTS) == options.split(",")


@pytest.mark.parametrize("ask", [file_systems.check, file_systems.free_bytes])
def test_a_missing_directory_is_an_error_of_the_disk(ask, tmp_path):
    ask(tmp_path)
    with pytest.raises(DiskTrouble):
        ask(tmp_path / "missing")
