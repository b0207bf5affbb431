"""A public record is a frozen, keyword-only dataclass that a program can extend."""

import dataclasses
import inspect

import pytest

from keel.record_types import public_record


@pytest.fixture
def record_type():
    @public_record
    class Lease:
        holder: str
        tags: list = dataclasses.field(default_factory=list)

    return Lease


def test_every_field_is_keyword_only(record_type):
    assert str(inspect.signature(record_type)) == "(*, holder: str, tags: list = <factory>) -> None"


def test_dataclasses_lists_the_fields(record_type):
    assert not hasattr(record_type, "tags")
    assert [field.name for field in dataclasses.fields(record_type)] == ["holder", "tags"]


@pytest.mark.parametrize("name", ["holder", "other"])
def test_a_record_is_frozen(record_type, name):
    lease = record_type(holder="a")
    with pytest.raises(dataclasses.FrozenInstanceError):
        setattr(lease, name, "b")
    with pytest.raises(dataclasses.FrozenInstanceError):
        delattr(lease, name)


def test_a_dataclass_can_extend_a_record(record_type):
    @dataclasses.dataclass(frozen=True)
    class Timed(record_type):
        seconds: int

    assert dataclasses.asdict(Timed(5, holder="a")) == {"holder": "a", "tags": [], "seconds": 5}


def test_a_plain_subclass_can_add_attributes_but_cannot_change_fields(record_type):
    class Noted(record_type):
        def __init__(self):
            super().__init__(holder="a")
            self.note = "n"

    noted = Noted()
    assert vars(noted) == {"holder": "a", "tags": [], "note": "n"}
    del noted.note
    with pytest.raises(dataclasses.FrozenInstanceError):
        noted.holder = "b"
