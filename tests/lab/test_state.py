import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from netns.machines import state


@pytest.fixture
def base(tmp_path, monkeypatch):
    monkeypatch.setattr(state, "BASE", tmp_path / "run")
    return tmp_path / "run"


def test_the_lock_is_exclusive_even_while_its_file_is_deleted(base):
    inside: list[int] = []
    most: list[int] = []
    together = threading.Barrier(8)

    def command(number):
        together.wait()
        for _ in range(50):
            with state.locked("x"):
                inside.append(number)
                most.append(len(inside))
                inside.remove(number)
                if number % 2:
                    state.forget("x")

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(command, range(8)))
    assert max(most) == 1
    with state.locked("x"):
        state.forget("x")
    assert not base.exists()


def test_forgetting_one_lab_leaves_another(base):
    state.directory("other").mkdir(parents=True)
    with state.locked("x"):
        state.forget("x")
    assert [path.name for path in base.iterdir()] == ["other"]


def test_an_unknown_lab_has_no_state(base):
    assert state.read("x") is None
    assert not base.exists()


def test_only_an_existing_process_has_a_start_time():
    assert state.started(1)
    assert state.started(2**22 + 1) == ""
