"""What a member announces about its release."""

from functools import partial

from keel.mesh.channel import rpc
from keel.mesh.channel.exchange import HELLO, NO_CONFIRMATION, Hello, HelloAnswer
from keel.mesh.etcd.rotation import root_escrow
from keel.mesh.handlers import dispatch
from keel.mesh.membership.announced import KINDS_OF_MESSAGE
from tests.flow.arranged import given
from tests.flow.growing import three_voters
from tests.flow.held import says
from tests.flow.threats.threats_kit import admit_key, keep

world = given(three_voters)


def test_a_member_announces_every_word_that_the_previous_release_looks_for(world):
    words = world.member("a", "c").self_record.versions
    assert {"log-end.v1", "terms.v1", "commands.v1"} <= set(words)


class LaterAnswer(HelloAnswer, frozen=True, kw_only=True):
    NEW_FIELDS = ("weather",)
    weather: str | None = None


def hello(world, answer):
    ping = Hello(digest=NO_CONFIRMATION)
    host, node = world.host("b"), world.loaded("b")
    return rpc.call(host, node, world.member("b", "a"), HELLO, ping, answer).body


def test_an_answer_may_gain_a_field(world, monkeypatch):
    monkeypatch.setattr(dispatch, "HelloAnswer", partial(LaterAnswer, weather="fine"))
    assert hello(world, LaterAnswer).weather == "fine"
    assert hello(world, HelloAnswer).etcd == "voter"


def test_a_member_of_the_previous_release_gets_no_new_field(world, monkeypatch):
    monkeypatch.setattr(dispatch, "HelloAnswer", partial(LaterAnswer, weather="fine"))
    keep(world, "a", [says(world, "b", versions=KINDS_OF_MESSAGE, counter=1000)])
    assert hello(world, LaterAnswer).weather is None


def test_a_member_without_a_self_record_keeps_no_copy(world):
    keep(world, "a", [admit_key(world, "a", "x")])
    assert {member.name for member in root_escrow.keepers(world.loaded("a"))} == {"b", "c"}
