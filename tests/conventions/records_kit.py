"""Finds the records that keel.formats.codec may have to decode."""

import ast
import importlib
import typing
from collections.abc import Iterator
from functools import reduce
from pathlib import Path

from msgspec import Struct, structs

import keel

PACKAGE = Path(keel.__file__).parent
NO_DECODERS = ("isinstance", "partial")


def decoded_records() -> list[type[Struct]]:
    """Return each record whose class is passed on as a value, and the records in its fields."""
    found: set[type[Struct]] = set()
    waiting = list(_classes())
    while waiting:
        kind = waiting.pop()
        waiting += typing.get_args(kind)
        if isinstance(kind, type) and issubclass(kind, Struct) and kind not in found:
            found.add(kind)
            waiting += (field.type for field in structs.fields(kind))
    return sorted(found, key=repr)


def _classes() -> Iterator[type]:
    for file in PACKAGE.rglob("*.py"):
        parts = file.relative_to(PACKAGE.parent).with_suffix("").parts
        module = importlib.import_module(".".join(parts).removesuffix(".__init__"))
        for node in _values(ast.parse(file.read_text())):
            if isinstance(node, ast.Name | ast.Attribute):
                names = ast.unparse(node).split(".")
                value = reduce(lambda at, name: getattr(at, name, None), names, module)
                if isinstance(value, type):
                    yield value


def _values(tree: ast.AST) -> Iterator[ast.expr]:
    for node in ast.walk(tree):
        if isinstance(node, ast.Dict):
            yield from node.values
        elif isinstance(node, ast.Call) and ast.unparse(node.func) not in NO_DECODERS:
            yield from node.args
            yield from (keyword.value for keyword in node.keywords)
