"""Rules that the collection's tasks must follow."""

from pathlib import Path

import pytest
from ruamel.yaml import YAML

COLLECTION = Path(__file__).parents[2] / "ansible"
FILES = sorted([*COLLECTION.glob("playbooks/**/*.yml"), *COLLECTION.glob("roles/*/*/*.yml")])
ARGUMENTS = {"ansible_become", *(f"keel_credentials_{one}" for one in ("name", "owner", "run"))}
"""Public variables that the collection sets for a single task."""


def load(path):
    return YAML(typ="safe").load(path)


def mappings(node):
    """Yield every mapping of a document, in the order of the text."""
    if isinstance(node, dict):
        yield node
        yield from mappings(list(node.values()))
    elif isinstance(node, list):
        for item in node:
            yield from mappings(item)


def assigned_variables(path):
    document = load(path)
    if path.parent.name == "vars":
        yield from document
    for mapping in mappings(document):
        yield from mapping.get("vars", {}).keys() - ARGUMENTS
        yield from mapping.get("ansible.builtin.set_fact", {})
        yield from (mapping[key] for key in ("register", "loop_var") if key in mapping)


def test_no_task_overwrites_a_variable_of_the_user():
    names = {name for path in FILES for name in assigned_variables(path)}
    assert "_keel_pg_host" in names
    assert {name for name in names if not name.startswith("_keel_")} == set()


@pytest.mark.parametrize(
    ("file", "step"),
    [
        ("playbooks/reboot.yml", "Reboot"),
        ("roles/postgresql/tasks/update_host.yml", "Install the updates"),
        ("roles/postgresql/tasks/update_limits.yml", "Restart PostgreSQL on the primary"),
        ("roles/postgresql/tasks/update_restart.yml", "Hand over to a standby"),
        ("roles/postgresql/tasks/update_restart.yml", "Restart Patroni and PostgreSQL"),
    ],
)
def test_the_last_question_before_a_host_goes_away_is_whether_it_is_spare(file, step):
    """The scenario postgresql_maintenance shows the refusals with a real database."""
    tasks = list(mappings(load(COLLECTION / file)))
    earlier = tasks[: [task.get("name") for task in tasks].index(step)]
    questions = [one["_keel_pg_question"] for one in earlier if "_keel_pg_question" in one]
    assert questions[-1] == "spare"
