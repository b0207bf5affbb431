"""A pass or a command waits again for a dead member only if it needs the silence as proof."""

import pytest

from keel.mesh.channel import broadcast, rpc, silence
from keel.mesh.channel.exchange import ETCD_PATH, HELLO_PATH, ROSTER_PATH
from keel.mesh.etcdmsg import PROBE, Probe, ProbeAnswer
from tests.flow.arranged import given
from tests.flow.etcd.cluster.member_replacement_kit import lose
from tests.flow.replace import replace_kit
from tests.flow.replace.replace_kit import die, replace, run

five = given(replace_kit.five)


def duration(world, action):
    before = world.net.clock.monotonic()
    action()
    return world.net.clock.monotonic() - before


@pytest.mark.parametrize("dead", ["e", "de"])
def test_the_first_passes_of_the_signer_after_a_boot(five, dead):
    die(five, f"a{dead}")
    five.boot("a")
    assert duration(five, lambda: five.sync("a")) == 10
    assert duration(five, lambda: five.tend("a")) == 8 + 10  # one probe, and the alerts' ping


def test_recover_waits_for_its_dry_run_and_before_the_removal(five):
    die(five, "e")
    lose(five, "b")
    assert duration(five, lambda: run(five, "b", "mesh etcd recover")) == 8 + 8


@pytest.mark.parametrize("named", "ae")
def test_replace_asks_another_dead_member_for_its_records_and_in_the_survey(five, named):
    die(five, "ae")
    five.net.exchanges.clear()
    replace(five, "b", named)
    failed = [one for one in five.net.exchanges if one.outcome == "unreachable"]
    assert [one.path for one in failed if one.source == "b"] == [ROSTER_PATH, ETCD_PATH, HELLO_PATH]


def responds(world, host, seconds=8.0):
    """Whether e answers a probe from a."""
    node, asked = world.loaded("a"), [world.member("a", "e")]
    return bool(rpc.poll(host, node, asked, Probe(), PROBE, ProbeAnswer, timeout_seconds=seconds))


@pytest.mark.parametrize("event", ["time", "ping", "forget"])
def test_a_member_that_has_returned_is_asked_again(five, event):
    host = silence.remembering(five.host("a"))
    five.net.cut("a", "e")
    assert not responds(five, host)
    five.net.heal()
    assert not responds(five, host)
    if event == "time":
        five.net.clock.sleep(silence.MEMORY_SECONDS)
    elif event == "ping":
        assert broadcast.answered(broadcast.ping(host, five.loaded("a"), [five.member("a", "e")]))
    else:
        silence.forget(host)
    assert responds(five, host)


def test_a_slow_member_is_not_skipped(five):
    host = silence.remembering(five.host("a"))
    five.net.delay("a", "e", 6.0)
    assert not responds(five, host)
    assert responds(five, host, seconds=30.0)


def test_a_short_timeout_proves_nothing(five):
    host = silence.remembering(five.host("a"))
    five.net.cut("a", "e")
    assert not responds(five, host, seconds=3.0)
    five.net.heal()
    assert responds(five, host)
