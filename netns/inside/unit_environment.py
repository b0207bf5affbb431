"""Starts a unit with the given settings, and reads the same settings with keel.

Argument: a JSON list of the drop-in, the files by path, and the unit's arguments. Prints as JSON
the variables and arguments that the unit's program got, and the variables that keel has found.
"""

import json
import subprocess
import sys
from pathlib import Path

from keel.api import local_host
from keel.spec import unit_environment

UNIT = "case.service"
UNIT_FILE = Path("/run/systemd/system", UNIT)
DROP_IN = Path(f"{UNIT_FILE}.d/case.conf")
PROGRAM, OUTPUT = Path("/run/case.py"), Path("/run/case.json")
RECORD = f"""\
import json, os, sys
# The cases have only short names, unlike the variables that systemd adds.
own = {{name: value for name, value in os.environ.items() if len(name) == 1}}
json.dump({{"systemd": own, "arguments": sys.argv[1:]}}, open("{OUTPUT}", "w"))
"""

drop_in, files, arguments = json.loads(sys.argv[1])
contents = {
    PROGRAM: RECORD,
    UNIT_FILE: f"[Service]\nType=oneshot\nExecStart=python3 {PROGRAM} {arguments}\n",
    DROP_IN: drop_in,
    **{Path(path): content for path, content in files.items()},
}
for path, content in contents.items():
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(content)
subprocess.run(["systemctl", "daemon-reload"], check=True)
subprocess.run(["systemctl", "start", UNIT], check=True)

host = local_host()
root = host.paths.root
shown = unit_environment.of_unit(host.files, root, host.units.state(UNIT).runs)
found = json.loads(OUTPUT.read_text())
print(json.dumps({**found, "shown": shown.variables}))
for path in (*contents, OUTPUT):
    path.unlink()
