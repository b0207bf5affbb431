"""etcd's flows, one package for each subject.

Other programs import the names in `__all__` from here. keel.mesh.etcd_public defines those names.
That module imports most of keel, so it is loaded only on first use. A command that needs just one
subject does not load it.
"""

from importlib import import_module

__all__ = [  # __init__.pyi has their types
    "JOIN",
    "LoadSpec",
    "doors",
    "after_create",
    "words",
    "enrolment",
    "before_confirmation",
    "after_join",
]


def __getattr__(name: str) -> object:
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module("keel.mesh.etcd_public"), name)
