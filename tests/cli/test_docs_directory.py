"""--help names the manual where this installation has it."""

import pytest

from keel.cli import docs


@pytest.mark.parametrize(
    ("prefix", "library"),
    [("usr", "lib/python3/dist-packages"), ("opt/keel", "lib/python3.11/site-packages")],
)
def test_the_manual_is_below_the_prefix_of_the_code(tmp_path, prefix, library):
    manual = tmp_path / prefix / "share/doc/keel/docs"
    manual.mkdir(parents=True)
    text = docs.localize(f"See {docs.PACKAGED}mesh.md.", tmp_path / prefix / library / "keel")
    assert text == f"See {manual}/mesh.md."


def test_a_clone_names_its_own_manual():
    assert docs.localize(f"See {docs.PACKAGED}mesh.md.") == "See docs/mesh.md."
