"""The last note of a command: what the operator has to do next."""

from collections.abc import Iterable
from pathlib import Path


def as_notes(steps: Iterable[str]) -> tuple[str, ...]:
    """A single step is a hint, and several steps are a numbered list."""
    listed = list(steps)
    if len(listed) < 2:
        return tuple(f"hint: {step}" for step in listed)
    lines = (f"  {number}. {step[0].upper()}{step[1:]}." for number, step in enumerate(listed, 1))
    return ("\n".join(("next steps:", *lines)),)


def delete_key(key: Path | None) -> tuple[str, ...]:
    """Return the step for a private key that the command has read. A pipe leaves no file."""
    file = key and key.resolve()
    if file is None or not file.is_file():
        return ()
    return (f"delete {file} here, but keep a copy outside the mesh",)
