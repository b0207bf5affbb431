"""etcd's flows, one package for each subject.

Other programs get the functions of docs/python.md from here. Those functions import most of keel,
so they are loaded only on first use.
"""

from importlib import import_module
from typing import Any

_HOOKS = {
    "after_create": "after_create",
    "words": "token_info",
    "enrolment": "enrolment",
    "before_confirmation": "before_confirmation",
    "after_join": "after_join",
}
__all__ = list(_HOOKS)


def __getattr__(name: str) -> Any:
    if name not in _HOOKS:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module("keel.mesh.etcd_hooks"), _HOOKS[name])
