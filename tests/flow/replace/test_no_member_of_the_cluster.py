"""Every member of the cluster is lost. The manual's commands lead from there to a new cluster."""

import re

import pytest

from tests.conventions.docs_kit import REPOSITORY
from tests.flow.commands import document
from tests.flow.replace.replace_kit import die, join, key, run, three, tokens, until_voters

NAMES = {"berlin": "a", "oslo": "b", "paris": "c"}


def manual(world):
    page = (REPOSITORY / "docs/reference-recovery.md").read_text()
    section = page.partition("### No remaining member was in the cluster")[2].partition("\n#")[0]
    text = re.sub("|".join(NAMES), lambda found: NAMES[found[0]], section)
    return re.findall("`keel ([^`]+)`", text.replace("recovery.key", str(key(world))))


def test_the_manual_has_every_command(tmp_path):
    expected = (
        "mesh replace",
        "mesh join",
        "mesh trust add",
        "mesh etcd form",
        "mesh etcd restore",
    )
    lines = manual(three(tmp_path))
    assert all(line.startswith(start) for line, start in zip(lines, expected, strict=True))


@pytest.mark.simulated_hours
def test_the_steps_end_with_the_data_in_a_new_cluster(tmp_path):
    world = three(tmp_path)
    run(world, "b", "mesh etcd backup now")
    snapshot = document(world, "b", "mesh etcd backup list")[1]["snapshots"][0]["path"]
    die(world, "a")
    join(world, "d", document(world, "b", "mesh invite")[1]["token"])
    world.timers("b", "d")
    die(world, "bc")
    replace, _, trust, form, restore = manual(world)
    made = tokens(document(world, "d", f"{replace} --yes")[1])
    join(world, "e", made["a"])
    join(world, "f", made["b"])
    for host in "df":
        run(world, host, trust)
    run(world, "e", form)
    until_voters(world, "def")
    assert "recreated 1 key" in run(world, "e", restore.replace("FILE", f"{snapshot} --yes"))
