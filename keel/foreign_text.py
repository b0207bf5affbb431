"""Makes the output of another program safe to quote in keel's own texts."""

MAX_TEXT = 300


def as_text(foreign: str) -> str:
    """Return one short, printable line. It has no backticks, because they mark keel's commands."""
    printable = "".join(char if char.isprintable() else " " for char in foreign[:MAX_TEXT])
    line = " ".join(printable.replace("`", "'").split())
    return line if len(foreign) <= MAX_TEXT else f"{line}..."
