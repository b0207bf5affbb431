"""Tables of cases."""

from collections.abc import Mapping

import pytest


def cases(names: str, table: Mapping[str, object]) -> pytest.MarkDecorator:
    """Parametrize a test from a table of named rows: `@cases("text, size", {"empty": ("", 0)})`."""
    return pytest.mark.parametrize(names, table.values(), ids=table)
