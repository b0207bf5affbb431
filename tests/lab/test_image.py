import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from netns.images.build import installed_version
from netns.images.image import NoMirror, made_once, parse_index_targets, sources

TARGETS = """\
Elsewhere|Elsewhere|http://elsewhere.example/apt/
Debian|Debian|http://mirror.example/debian/
Debian|Debian|http://second.example/debian/
Debian|Debian-Security|http://mirror.example/security/
"""


def test_the_image_comes_from_the_mirror_that_apt_uses():
    assert sources(parse_index_targets(TARGETS)) == (
        "deb http://mirror.example/debian trixie main\n"
        "deb http://mirror.example/debian trixie-updates main\n"
        "deb http://mirror.example/security trixie-security main\n"
    )


def test_the_security_archive_is_optional():
    assert "security" not in sources({"Debian": "http://mirror.example/debian"})


def test_the_error_for_a_missing_mirror_has_a_hint():
    with pytest.raises(NoMirror, match="hint: run `apt-get update`"):
        sources(parse_index_targets("Elsewhere|Elsewhere|http://elsewhere.example/apt/\n"))


def test_concurrent_requests_build_a_layer_once(tmp_path):
    made: list[Path] = []
    together = threading.Barrier(4)

    def want():
        together.wait()
        return made_once(tmp_path / "one", made.append)

    with ThreadPoolExecutor(4) as pool:
        found = [future.result() for future in [pool.submit(want) for _ in range(4)]]
    assert found == [tmp_path / "one"] * 4
    assert len(made) == 1


def test_a_failed_build_leaves_no_layer(tmp_path):
    def make(scratch):
        (scratch / "half").write_text("x")
        raise OSError("no space")

    with pytest.raises(OSError, match="no space"):
        made_once(tmp_path / "one", make)
    assert [path.name for path in tmp_path.iterdir()] == [".one.lock"]


def test_an_installed_packages_version_is_read_from_the_topmost_tree(tmp_path):
    status = """\
Package: etcd-server
Status: install ok installed
Version: {}
Description: a store
 Version: not this one

Package: keel
Status: deinstall ok config-files
Version: 9
"""
    for layer, number in (("upper", "3.5.16-4"), ("lower", "3.4")):
        (tmp_path / layer / "var/lib/dpkg").mkdir(parents=True)
        (tmp_path / layer / "var/lib/dpkg/status").write_text(status.format(number))
    (tmp_path / "empty").mkdir()
    layers = [tmp_path / "empty", tmp_path / "upper", tmp_path / "lower"]
    assert installed_version(layers, "etcd-server") == "3.5.16-4"
    assert installed_version(layers, "keel") == ""
    assert installed_version(layers, "absent") == ""
