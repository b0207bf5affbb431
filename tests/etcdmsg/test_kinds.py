"""Each kind of message about etcd has one handler."""

import ast
import inspect

from keel.mesh.handlers import etcd


def test_no_two_handlers_have_the_same_kind():
    """The kinds are constants of many modules, and a dict keeps only the last of two equal keys."""
    source = ast.parse(inspect.getsource(etcd.kinds))
    (table,) = (node for node in ast.walk(source) if isinstance(node, ast.Dict))
    assert len(etcd.kinds()) == len(table.keys)
