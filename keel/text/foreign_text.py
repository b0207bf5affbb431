"""Makes the output of another program safe to quote in keel's own texts."""

MAX_TEXT = 300


def as_text(foreign: str) -> str:
    """Return one short, printable line. It has no backticks, because they mark keel's commands."""
    printable = "".join(char if char.isprintable() else " " for char in foreign[:MAX_TEXT])
    line = " ".join(printable.replace("`", "'").split())
    return line if len(foreign) <= MAX_TEXT else f"{line}..."


def as_report_of(member: str, text: str) -> str:
    """Return another member's text for a reader on this node.

    The member may have cut the text. A part of a command is useless, so that sentence is left out.
    """
    if text.endswith("...") and text.count("`") % 2:
        before = text.rpartition("`")[0]
        text = before.rpartition(". ")[0] or f"{before.rstrip()}..."
    return as_text(text).replace("this node", member).replace("This node", member)
