"""A public record is a frozen dataclass, whichever use of the class comes first."""

import dataclasses
import inspect
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from keel.record_types import public_record


@pytest.fixture
def unused():
    @public_record
    class Lease:
        holder: str
        tags: list = dataclasses.field(default_factory=list)

    return Lease


def test_the_signature_is_complete_before_the_first_instance(unused):
    assert str(inspect.signature(unused)) == "(*, holder: str, tags: list = <factory>) -> None"


def test_the_fields_are_complete_before_the_first_instance(unused):
    assert not hasattr(unused, "tags")
    assert [field.name for field in dataclasses.fields(unused)] == ["holder", "tags"]


@pytest.mark.parametrize("name", ["holder", "other"])
def test_the_first_instance_is_frozen(unused, name):
    lease = unused(holder="a")
    with pytest.raises(dataclasses.FrozenInstanceError):
        setattr(lease, name, "b")
    with pytest.raises(dataclasses.FrozenInstanceError):
        delattr(lease, name)


def test_a_dataclass_can_extend_an_unused_record(unused):
    @dataclasses.dataclass(frozen=True)
    class Timed(unused):
        seconds: int

    assert dataclasses.asdict(Timed(5, holder="a")) == {"holder": "a", "tags": [], "seconds": 5}


def test_a_plain_subclass_can_add_attributes_but_cannot_change_fields(unused):
    class Noted(unused):
        def __init__(self):
            super().__init__(holder="a")
            self.note = "n"

    noted = Noted()
    assert vars(noted) == {"holder": "a", "tags": [], "note": "n"}
    del noted.note
    with pytest.raises(dataclasses.FrozenInstanceError):
        noted.holder = "b"


def test_several_threads_can_create_the_first_instances(unused):
    barrier = threading.Barrier(8)

    def create(_number):
        barrier.wait()
        return unused(holder="a")

    with ThreadPoolExecutor(8) as pool:
        assert list(pool.map(create, range(8))) == [unused(holder="a")] * 8
