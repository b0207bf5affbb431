"""Spells `keel mesh replace` and `keel mesh remove` for every hint. Pure.

The functions take keys, and write exact names (keel.mesh.membership.succession). A plain name
that two machines have had could mean the dead machine on one member, and its successor on another.
"""

import shlex
from collections.abc import Iterable, Sequence

from keel.mesh.membership import succession
from keel.mesh.membership.members import View
from keel.values.types import SigningKey

KEY_OPTION = ("--key", "FILE")


def replace(view: View, keys: Iterable[SigningKey], options: Sequence[str] | None = None) -> str:
    """By default, the only option is the recovery key, if the mesh has one."""
    names = sorted({succession.of(view, key).exact_name for key in keys})
    return repeat_replace(names, _key_option(view) if options is None else options)


def repeat_replace(typed: Sequence[str], options: Sequence[str]) -> str:
    """Only for the member on which these names were typed, because it remembers their meaning."""
    return " ".join(("keel mesh replace", *typed, *map(shlex.quote, options)))


def remove(
    view: View, key: SigningKey, options: Sequence[str] | None = None, *, confirm: bool = False
) -> str:
    """The default is as in `replace`. Without the key, most nodes only block the member."""
    name = succession.of(view, key).exact_name
    member = view.by_key(key)
    shown = member.display if member else name
    options = _key_option(view) if options is None else options
    return remove_named(name, *options, confirm=shown if confirm else "")


def remove_named(exact_name: str, *options: str, confirm: str = "") -> str:
    """For a caller that has no view. `confirm` is the name that the status shows."""
    confirmation = ("--confirm", confirm) if confirm else ()
    return " ".join(("keel mesh remove", exact_name, *map(shlex.quote, options), *confirmation))


def _key_option(view: View) -> tuple[str, ...]:
    return () if view.recovery_key is None else KEY_OPTION
