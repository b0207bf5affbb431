"""A mesh in which only a has the mesh-wide settings."""

import io
import re
from pathlib import Path

from tests.cli.typed import Typed, streams
from tests.flow.arranged import arranged
from tests.flow.commands import typed
from tests.flow.growing import three_voters
from tests.flow.replace.replace_kit import run

HOOK = "https://hooks.example/s3cret"
RANGE = "10.77.0.0/16"
SETTINGS = f"""\
monitor:
  heartbeat: https://beat.example/s3cret
  channels:
    - {{type: webhook, url: "{HOOK}"}}
    - {{type: command, argv: [/usr/bin/tell, s3cret]}}
backup:
  keep: 30
  copies:
    - {{type: directory, path: /mnt/nas/keel}}
etcd: {{quota_mb: 512}}
"""


def configure(world, name):
    spec = world.host(name).paths.spec
    text = spec.read_text().replace("network:\n", f"network:\n  ipv4_range: {RANGE}\n")
    spec.write_text(text + SETTINGS)
    run(world, name, "spec apply")
    world.timers()


@arranged
def configured(scratch):
    world = three_voters(scratch)
    configure(world, "a")
    return world


def said(world, name):
    return "\n".join(world.host(name).console.said)


def on_terminal(world, name, line, answers):
    """Return the exit status, the output with the notes, and the questions."""
    screen = Typed()
    with streams(answers if isinstance(answers, io.StringIO) else Typed(answers), screen):
        status, out, err = typed(world, name, line)
    return status, "\n".join((out, *err)), screen.getvalue()


def with_pasted_token(world, name, line, answers):
    """Like `on_terminal`, for a join whose token comes from the terminal instead of its file."""
    option = re.search(r" --token-file (\S+)", line)
    terminal = answers if isinstance(answers, io.StringIO) else Typed(answers)
    terminal.buffer = io.BytesIO(Path(option[1]).read_bytes())
    return on_terminal(world, name, line.replace(option[0], ""), terminal)


def assert_copied(world, name):
    spec = world.spec(name)
    assert [channel.url for channel in spec.monitor.channels] == [HOOK]
    assert [copy.path for copy in spec.backup.copies] == ["/mnt/nas/keel"]
    assert (spec.monitor.heartbeat, spec.backup.keep, spec.etcd.quota_mb) == (None, 30, 512)
    assert str(world.loaded(name).me.ipv4_range) == RANGE
