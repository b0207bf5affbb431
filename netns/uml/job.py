"""The guest's main program. It calls the host's function, and stores the result for the host."""

from __future__ import annotations

import pickle
from pathlib import Path

DIRECTORY = Path("/job")
FUNCTION, RESULT = "function", "result"


def main() -> None:
    function = pickle.loads((DIRECTORY / FUNCTION).read_bytes())
    (DIRECTORY / RESULT).write_bytes(pickle.dumps(function()))


if __name__ == "__main__":
    main()
