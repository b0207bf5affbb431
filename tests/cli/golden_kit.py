"""Helpers that test_golden.py shares with other tests."""

from dataclasses import dataclass, field


@dataclass
class Part:
    head: str
    body: list[str] = field(default_factory=list)

    @property
    def text(self):
        return "".join(f"{line}\n" for line in self.body)


def parse(text):
    """Split a script into the comment at the top and its parts."""
    comment: list[str] = []
    parts: list[Part] = []
    for line in text.splitlines():
        if line.startswith("--- "):
            parts.append(Part(line.removeprefix("--- ")))
        elif parts:
            parts[-1].body.append(line)
        else:
            comment.append(line)
    return comment, parts
