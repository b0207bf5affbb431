"""The commands of `make tour` show what its headings promise."""

import re

import pytest

from tests.tour import story


@pytest.mark.simulated_hours
def test_each_chapter_shows_its_event(tmp_path, capsys):
    story.show(tmp_path)
    output = capsys.readouterr().out
    introduction, created, joined, status, renewed, dead, replaced = re.split(
        r"\n\d\. .+\n=+", output
    )
    assert "simulated" in introduction
    assert "Created mesh" in created
    assert joined.count("Joined the mesh") == 2
    assert "All is well. 3 of 3" in status
    assert "Renewed" in renewed
    assert "keel mesh replace berlin" in dead
    assert "All is well. 3 of 3" in replaced
    assert "greeting=hello" in replaced
    assert str(tmp_path) not in output
