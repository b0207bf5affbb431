"""Every public variable without a prefix also has a name with `keel_`."""

import re

import pytest

from tests.collection.test_tasks import COLLECTION, FILES, load, mappings

CONDITIONS = ("when", "that", "until", "changed_when", "failed_when", "var")
TEXTS = {path: path.read_text() for path in [*FILES, *COLLECTION.glob("roles/*/templates/**/*.j2")]}
LOOKUP = r"(?:lookup|query)\('keel\.cluster\.variable', '(\w+)'"
RESOLVED = {name for text in TEXTS.values() for name in re.findall(LOOKUP, text)}


def expressions(path):
    """Yield the Jinja code of a file."""
    yield from re.findall(r"{[{%].*?[%}]}", TEXTS[path], re.DOTALL)
    for mapping in mappings(load(path)) if path.suffix == ".yml" else ():
        for value in (mapping.get(key, []) for key in CONDITIONS):
            yield from map(str, value if isinstance(value, list) else [value])


def test_each_default_is_resolved():
    names = {name for path in COLLECTION.glob("roles/*/defaults/*.yml") for name in load(path)}
    assert "postgresql_primary" in names
    assert {name for name in names if not name.startswith("keel_")} <= RESOLVED


@pytest.mark.parametrize("path", TEXTS, ids=lambda path: str(path.relative_to(COLLECTION)))
def test_no_short_name_is_read_directly(path):
    code = " ".join(expressions(path))
    assert re.findall(r"(?<![\w.'])(?:postgresql|credentials)_\w+", code) == []
    assert not RESOLVED & set(re.findall(r"attribute='(\w+)'", code))
