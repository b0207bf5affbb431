"""etcd's flows, one package for each subject.

Other programs import the names in `__all__` from here. keel.mesh.etcd_public defines them, and is
loaded on first use: it imports most of keel, which a command that needs one subject must not load.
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
