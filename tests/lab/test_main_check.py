"""`make check` prints one line for each part, and details only of a failure."""

import io
import sys

import pytest

from netns.commands.main_check import ERASE_LINE, Check, Stage


class Terminal(io.StringIO):
    def isatty(self):
        return True


def part(name, script="echo noise"):
    return ("sh", "-c", script, name)


def run(tmp_path, *stages, output=None):
    output = output or io.StringIO()
    return Check(tmp_path, output).run(stages), output.getvalue()


def test_a_passed_part_gets_one_line_and_keeps_its_output_in_a_log(tmp_path):
    loud = "printf 'no%sse' i"
    status, text = run(tmp_path, Stage([part("a", loud), part("b", loud)], 2))
    *parts, summary = text.splitlines()
    assert (status, [line.split()[0] for line in parts]) == (0, ["passed", "passed"])
    assert summary.startswith("2 of 2 parts passed")
    assert "noise" not in text
    assert (tmp_path / "a.log").read_text() == "noise"


def test_a_failure_shows_its_output_and_its_command_and_stops_the_later_stages(tmp_path):
    broken = part("broken", "printf 'cau%se' s >&2; exit 3")
    status, text = run(tmp_path, Stage([broken, part("b")], 1), Stage([part("later")], 1))
    assert status == 1
    assert "\n    cause\n" in text
    assert "1 of 3 parts passed, 1 failed, 1 did not run" in text
    assert text.endswith(f"run: {' '.join(broken)}\n")
    assert not (tmp_path / "later.log").exists()


def test_a_part_that_a_signal_ends_has_failed(tmp_path):
    assert run(tmp_path, Stage([part("killed", "kill -KILL $$")], 1))[0] == 1


def test_no_more_parts_run_at_once_than_the_stage_allows(tmp_path):
    alone = f"mkdir {tmp_path}/lock && sleep 0.3 && rmdir {tmp_path}/lock"
    assert run(tmp_path, Stage([part("a", alone), part("b", alone)], 1))[0] == 0


def test_a_closed_pipe_interrupts_the_running_parts_and_waits_for_them(tmp_path):
    class ClosedPipe(io.StringIO):
        def write(self, text):
            raise BrokenPipeError

    program = f"""
import pathlib, signal, time
signal.signal(signal.SIGINT, signal.default_int_handler)
try:
    pathlib.Path("{tmp_path}/ready").touch()
    time.sleep(60)
except KeyboardInterrupt:
    pathlib.Path("{tmp_path}/cleaned").touch()
"""
    first = part("first", f"until [ -e {tmp_path}/ready ]; do sleep 0.05; done")
    with pytest.raises(BrokenPipeError):
        run(
            tmp_path, Stage([first, (sys.executable, "-c", program, "lab")], 2), output=ClosedPipe()
        )
    assert (tmp_path / "cleaned").exists()


def test_only_a_terminal_shows_what_is_running(tmp_path):
    stage = Stage([part("a"), part("b")], 2)
    assert f"{ERASE_LINE}running: a 0:0" in run(tmp_path, stage, output=Terminal())[1]
    assert "running" not in run(tmp_path, stage)[1].replace(str(tmp_path), "")
