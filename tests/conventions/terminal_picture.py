"""`make screenshot` writes docs/status.svg: the status of a simulated mesh, in a terminal."""

import re
import sys
import tempfile
from html import escape
from pathlib import Path

from keel.cli.command_types import Color
from tests.flow.commands import typed
from tests.page.screenshot import SEEN_FROM, five_members

COLUMNS = 80
CELL_WIDTH, LINE_HEIGHT, MARGIN = 9, 21, 18  # in pixels
FILLS = {Color.RED: "#ff7b72", Color.GREEN: "#56d364", Color.YELLOW: "#e3b341"}
# A colored text, or words up to a gap between columns. Each such run gets its own position and
# length, so that the columns line up whichever font the reader has.
RUN = re.compile(r"\x1b\[([\d;]+)m(.*?)\x1b\[0m|[^\s\x1b]+(?: [^\s\x1b]+)*")
ESCAPE = re.compile(r"\x1b\[[\d;]+m")


def text_elements(row, line):
    for run in RUN.finditer(line):
        text = run[2] if run[1] else run[0]
        fill = f' fill="{FILLS[Color(run[1])]}"' if run[1] else ""
        x = MARGIN + CELL_WIDTH * len(ESCAPE.sub("", line[: run.start()]))
        y = MARGIN + LINE_HEIGHT * row + 15  # the baseline
        length = CELL_WIDTH * len(text)
        yield f'<text x="{x}" y="{y}" textLength="{length}"{fill}>{escape(text)}</text>'


def svg(lines):
    width, height = 2 * MARGIN + CELL_WIDTH * COLUMNS, 2 * MARGIN + LINE_HEIGHT * len(lines)
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}"'
        f' viewBox="0 0 {width} {height}" font-family="monospace" font-size="15" fill="#e6edf3">',
        f'<rect width="{width}" height="{height}" rx="8" fill="#161b22"/>',
        *(element for row, line in enumerate(lines) for element in text_elements(row, line)),
        "</svg>\n",
    ]
    return "\n".join(parts)


def status_picture(scratch):
    status, output, _ = typed(five_members(scratch), SEEN_FROM, "mesh status --color always")
    assert status == 0
    return svg([f"root@{SEEN_FROM}:~# keel mesh status", *output.splitlines()])


def main(target):
    with tempfile.TemporaryDirectory() as scratch:
        Path(target).write_text(status_picture(Path(scratch)))


if __name__ == "__main__":
    main(*sys.argv[1:])
