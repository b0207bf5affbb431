"""Runs the tour in a temporary directory, which also disappears if the reader leaves early."""

import os
import signal
import sys
import tempfile
from pathlib import Path

try:
    from tests.tour import story  # This takes a second, in which the reader may press Ctrl-C.

    with tempfile.TemporaryDirectory(prefix="keel-tour.") as directory:
        story.show(Path(directory))
    sys.stdout.flush()
except KeyboardInterrupt:
    sys.exit(128 + signal.SIGINT)
except BrokenPipeError:
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())  # Python flushes at its exit.
