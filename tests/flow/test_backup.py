"""Snapshots of the etcd cluster's data: one a day on every member, in turn; seven kept; one more
before a member goes."""

import contextlib
import errno
import json
from contextlib import ExitStack
from dataclasses import dataclass, field
from datetime import timedelta
from functools import partial
from pathlib import Path

import pytest

from keel.cli import etcdbackup
from keel.entrypoints.command import plan_command
from keel.errors import (
    BadSignature,
    BadValue,
    DeadlinePassed,
    DiskTrouble,
    EtcdError,
    Exit,
    Refused,
)
from keel.mesh.etcdbackup import compare, copies, daily, snapshots
from keel.mesh.etcdstate.state import State
from keel.mesh.monitoring import status, statusdocument
from keel.mesh.node import store
from keel.outcome import Result
from keel.ports import Completed
from keel.types import LOCALHOST
from tests.flow.arranged import given
from tests.flow.growing import three_in_a_cluster
from tests.raises import raises

DAY = 24 * 3600.0


world = given(three_in_a_cluster)


def taken(world, name="a"):
    return [one.taken for one in snapshots.stored(world.host(name))]


def step(world, name="a"):
    """The tend's part alone, and what it starts."""
    host = world.host(name)
    try:
        return daily.snapshot_daily(State(host, store.require(host)))
    finally:
        world.settle()


def pass_day(world, *, hours=24):
    for _ in range(hours):
        world.net.clock.sleep(3600)
        for name in "abc":
            with contextlib.suppress(Refused):
                step(world, name)


def test_every_member_takes_one_a_day_and_no_two_at_once(world):
    begun = {name: len(taken(world, name)) for name in "abc"}
    assert begun == {"a": 1, "b": 1, "c": 1}
    pass_day(world)
    pass_day(world)
    newest = [taken(world, name)[0] for name in "abc"]
    assert [len(taken(world, name)) for name in "abc"] == [3, 3, 3]
    assert min(abs(one - other) for one in newest for other in newest if one != other) > timedelta(
        hours=6
    )


def test_seven_are_kept_with_what_has_to_be_there_once_they_are_restored(world):
    host = world.host("a")
    etcd = host.etcd_at(LOCALHOST)
    for number in range(9):
        etcd.put(b"key %d" % number, b"value")
        daily.take(host, world.spec("a"))
        world.net.clock.sleep(60)
    times = taken(world)
    assert len(times) == 7
    note = snapshots.load_note(host, times[0])
    assert (note.keys, note.revision) == (9, etcd.count_keys().revision)
    names = {path.name for path in host.paths.snapshots.iterdir()}
    assert len(names) == 2 * 7  # the snapshots and their notes


def test_one_that_is_not_what_etcd_sent_is_never_kept(world):
    before = taken(world)
    for spoil in (lambda raw: bytes([raw[0] ^ 1]) + raw[1:], lambda raw: raw[:-512]):
        world.etcd.spoil_snapshot = spoil
        with pytest.raises(Refused, match="checksum") as caught:
            daily.take(world.host("a"), world.spec("a"))
        assert caught.value.rule == "snapshot-damaged"
    assert taken(world) == before


def test_one_that_etcd_itself_cannot_read_is_never_kept(world):
    host = world.host("a")
    proc = world.net.nodes["a"].proc
    proc.answers["etcdutl", "snapshot", "status"] = b'{"revision":0,"totalKey":0}'
    note = snapshots.load_note(host, daily.take(host, world.spec("a")))
    assert note.revision == host.etcd_at(LOCALHOST).count_keys().revision
    proc.answers["etcdutl", "snapshot", "status"] = b"{}"
    with pytest.raises(Refused, match="does not say"):
        daily.take(host, world.spec("a"))


def test_a_failure_is_a_warning_until_one_succeeds(world):
    world.net.nodes["a"].machine.free = 100 << 20
    pass_day(world)
    with pytest.raises(Refused, match="needs 512 MB of free disk"):
        step(world)
    world.tend("a")
    seen, etcd = status.collect_all(State(world.host("a"), spec=world.spec("a")))
    found = statusdocument.warnings(world.spec("a"), seen, etcd, world.net.clock.now())
    assert ("snapshot-failed", "warning") in [(one.code, one.severity) for one in found]
    world.net.nodes["a"].machine.free = 10 << 30
    pass_day(world, hours=1)
    assert step(world).result is Result.NOTHING


def test_on_a_full_disk_the_snapshot_s_own_refusal_is_raised(world, monkeypatch):
    def write(path, *_, **__):
        raise DiskTrouble(path, errno.ENOSPC)

    host, spec = world.host("a"), world.spec("a")
    world.net.nodes["a"].machine.free = 0
    monkeypatch.setattr(host.files, "write", write)
    with pytest.raises(Refused, match="needs 512 MB of free disk"):
        daily.take(host, spec)


def test_one_that_failed_is_tried_again_after_an_hour_and_not_with_each_pass(world):
    node = world.net.nodes["a"]
    node.machine.free = 100 << 20
    pass_day(world)
    failure = node.host.load(daily.Failure, node.host.paths.snapshot_failure)
    assert failure is not None
    for _ in range(5):
        world.net.clock.sleep(300)
        with pytest.raises(Refused):
            step(world)
    assert node.host.load(daily.Failure, node.host.paths.snapshot_failure) == failure
    pass_day(world, hours=1)
    again = node.host.load(daily.Failure, node.host.paths.snapshot_failure)
    assert again.time > failure.time


def test_while_etcd_calls_data_corrupt_no_old_one_goes(world):
    host = world.host("a")
    for _ in range(7):
        daily.take(host, world.spec("a"))
    kept = taken(world)
    world.etcd.corrupt.add("b")
    world.etcd.check()
    daily.take(host, world.spec("a"))
    assert set(kept) < set(taken(world))


def test_of_bad_data_none_is_taken(world):
    """The newest is what an operator restores."""
    before = taken(world)
    world.etcd.corrupt.add("a")
    world.etcd.check()
    with pytest.raises(Refused, match="this member is corrupt"):
        daily.take(world.host("a"), world.spec("a"))
    assert taken(world) == before


def test_what_a_cut_off_taking_left_goes_with_the_next(world):
    node = world.net.nodes["a"]
    before = taken(world)
    node.effects.crash_on = lambda text: text.startswith("run etcdutl")
    assert node.dies(lambda: daily.take(node.host, world.spec("a")))
    node.new_life()
    assert taken(world) == before
    (node.paths.snapshots / "notes of the operator").write_text("mine")
    daily.take(node.host, world.spec("a"))
    names = [path.name for path in node.paths.snapshots.iterdir()]
    assert not [name for name in names if name.endswith(".new")]
    assert "notes of the operator" in names


def test_what_a_cut_off_taking_left_keeps_no_room_from_the_next(world):
    node = world.net.nodes["a"]
    node.effects.crash_on = lambda text: text.startswith("run etcdutl")
    assert node.dies(lambda: daily.take(node.host, world.spec("a")))
    node.new_life()
    (left,) = node.paths.snapshots.glob("*.new")
    node.machine.free_bytes = lambda _: (100 << 20) if left.exists() else (10 << 30)
    assert daily.take(node.host, world.spec("a")) in taken(world)


def test_a_dry_run_that_is_refused_leaves_nothing_behind(world):
    host = world.host("a")
    host.files.remove(host.paths.snapshots)
    world.net.nodes["a"].machine.free = 100 << 20
    with pytest.raises(Refused, match="needs 512 MB of free disk"):
        world.plan("a", daily.take)
    assert host.load(daily.Failure, host.paths.snapshot_failure) is None
    assert not host.files.exists(host.paths.snapshots)


def test_a_member_is_removed_only_after_a_snapshot(world):
    before = taken(world)
    world.remove("a", "c")
    assert len(taken(world)) == len(before) + 1
    lines = world.net.nodes["a"].console.said
    assert any(text.startswith("etcd's current data is in ") for text in lines)


def test_a_removal_goes_on_without_one_and_says_so(world):
    world.net.nodes["a"].machine.free = 100 << 20
    world.remove("a", "c")
    lines = world.net.nodes["a"].console.said
    assert any("no snapshot of etcd was taken first, the last is of " in text for text in lines)
    assert world.loaded("a").view.by_address(world.loaded("c").address) is None


def test_a_node_without_an_etcd_has_nothing_to_keep(fresh):
    fresh.mesh("ab")
    assert step(fresh).text == "no etcd runs here yet"
    daily.before_change(fresh.host("a"))
    assert not fresh.host("a").files.exists(fresh.host("a").paths.snapshots)


def test_a_member_that_does_not_serve_takes_none(world):
    pass_day(world)
    before = taken(world)
    for name in "bc":
        world.net.nodes[name].power_off()
    world.net.clock.sleep(2 * DAY)
    assert step(world).result is Result.NOTHING
    assert taken(world) == before


def test_etcd_s_users_keep_it_from_taking_one_and_there_is_a_way_by_hand(world):
    world.etcd.users = True
    with raises(Refused, "snapshot-etcd-auth") as caught:
        etcdbackup.now.run(world.host("a"), if_due=False)
    assert "`etcdctl --user root snapshot save FILE`" in caught.value.remedy()


def test_without_a_leader_what_this_member_holds_is_better_than_nothing(world):
    for name in "bc":
        world.net.nodes[name].power_off()
    report = etcdbackup.now.run(world.host("a"), if_due=False)
    assert "the newest writes may be missing" in "".join(report.notes)
    world.net.nodes["a"].units.stop("etcd.service")
    with pytest.raises(EtcdError):
        daily.take(world.host("a"), world.spec("a"))


def test_the_commands(world):
    host = world.host("a")
    (step_,) = plan_command(host, partial(etcdbackup.now.run, if_due=False)).steps
    assert step_.action == "take-snapshot"
    made = etcdbackup.now.run(host, if_due=False).text
    assert Path(made).exists()
    found = etcdbackup.list_snapshots.run(host)
    newest = found.document["snapshots"][0]  # type: ignore[index]
    assert (newest["path"], newest["keys"]) == (made, 0)
    assert made in found.text
    note = snapshots.path(host, taken(world)[0], snapshots.NOTE)
    for damage in (lambda: note.write_bytes(b"{"), note.unlink):
        damage()
        assert "<none>" in etcdbackup.list_snapshots.run(host).text
    json.dumps(found.document)


SPEC = """\
installation: {{mode: cloud_advanced}}
node: {{name: a}}
backup: {backup}
"""


def wants(world, backup):
    """The operator's word on a."""
    world.net.nodes["a"].paths.spec.write_text(SPEC.format(backup=backup))
    return world.spec("a").backup


@dataclass
class Places:
    """What systemd-run starts for a copy: reads standard input, ends with the status wanted."""

    took: dict[str, bytes] = field(default_factory=dict)
    status: int = 0

    def run(self, call):
        name, file = (
            next(word.removeprefix(start) for word in call.argv if word.startswith(start))
            for start in ("--setenv=KEEL_SNAPSHOT=", "--property=StandardInput=file:")
        )
        if not self.status:
            self.took[name] = Path(file).read_bytes()
        return Completed(returncode=self.status, stdout=b"", stderr=b"no such host")


@pytest.fixture
def places(world):
    made = Places()
    world.net.nodes["a"].proc.answers["systemd-run",] = made.run
    return made


def test_the_spec_says_how_many_stay(world):
    wants(world, "{keep: 2}")
    for _ in range(3):
        daily.take(world.host("a"), world.spec("a"))
    assert len(taken(world)) == 2
    world.net.nodes["a"].paths.spec.write_text("{")  # nobody knows how many are wanted
    daily.take(world.host("a"), world.spec("a"))
    assert len(taken(world)) == 3


def test_each_new_one_is_copied_and_none_twice(world, places):
    wants(world, "{copies: [{type: directory, path: /mnt/far}]}")
    newest = snapshots.path(world.host("a"), taken(world)[0])
    assert step(world).result is Result.DONE
    assert places.took == {"a-thursday.db": newest.read_bytes()}
    places.took.clear()
    assert step(world).result is Result.NOTHING
    assert not plan_command(world.host("a"), etcdbackup.copy.run)
    assert etcdbackup.copy.run(world.host("a")).text == ""
    report = etcdbackup.now.run(world.host("a"), if_due=False)
    assert report.text.endswith("copied to /mnt/far")
    assert [*places.took] == ["a-thursday.db"]
    assert not plan_command(world.host("a"), partial(etcdbackup.now.run, if_due=True))
    assert etcdbackup.now.run(world.host("a"), if_due=True).text == ""


def test_a_snapshot_dated_ahead_keeps_no_later_one_from_being_copied(world, places):
    wants(world, "{copies: [{type: directory, path: /mnt/far}]}")
    node = world.net.nodes["a"]
    node.clock.wrong_by = timedelta(days=3)
    etcdbackup.now.run(node.host, if_due=False)
    node.clock.wrong_by = timedelta()
    etcdbackup.now.run(node.host, if_due=False)
    assert [*places.took] == ["a-sunday.db", "a-thursday.db"]


def test_a_failure_dated_ahead_holds_no_snapshot_back(world):
    node = world.net.nodes["a"]
    node.clock.wrong_by, node.machine.free = timedelta(days=3), 0
    with raises(Refused, "snapshot-no-room"):
        daily.take(node.host, world.spec("a"))
    node.clock.wrong_by, node.machine.free = timedelta(), 10 << 30
    pass_day(world)
    assert node.host.load(daily.Failure, node.host.paths.snapshot_failure) is None


def test_a_place_that_takes_none_is_a_warning_and_is_tried_every_hour(world, places):
    wants(world, "{copies: [{type: command, argv: [/bin/far]}, {type: directory, path: /mnt}]}")
    places.status = 1
    step(world)
    with pytest.raises(Refused, match="ended with status 1") as caught:
        step(world)
    assert caught.value.rule == "snapshot-not-copied"
    tried = copies.load(world.host("a")).places
    places.status = 0
    with pytest.raises(Refused):
        step(world)
    assert copies.load(world.host("a")).places == tried
    world.net.clock.sleep(3600)
    with pytest.raises(Refused):
        step(world)
    assert step(world).result is Result.NOTHING
    assert len(places.took) == 1  # both took the same name


def test_the_command_says_where_the_words_of_a_place_are_and_when_there_is_none(world, places):
    host = world.host("a")
    assert "backup.copies" in etcdbackup.copy.run(host).notes[0]
    wants(world, "{copies: [{type: directory, path: /mnt}]}")
    places.status = 2
    assert "`journalctl -t keel-copy`" in etcdbackup.copy.run(host).notes[-1]
    places.status = 0
    assert etcdbackup.copy.run(host).notes == ()


def test_a_copy_that_hangs_is_given_up(world):
    def hangs(call):
        raise DeadlinePassed("far", "its end")

    world.net.nodes["a"].proc.answers["systemd-run",] = hangs
    wants(world, "{copies: [{type: command, argv: [/bin/far, secret]}]}")
    report = etcdbackup.copy.run(world.host("a"))
    assert report.exit is Exit.INCOMPLETE
    assert "not done in 60 minutes" in report.notes[0]
    assert "secret" not in report.notes[0]


@pytest.mark.parametrize("recipient", ["", f", recipient: 'CQ{41 * 'A'}='"])
def test_a_copy_that_takes_long_holds_no_snapshot_up(world, places, recipient):
    """A removal takes one first, and may be urgent."""
    node = world.net.nodes["a"]
    wants(
        world,
        f"{{copies: [{{type: directory, path: /a}}, {{type: directory, path: /b}}]{recipient}}}",
    )

    def slow(call):
        snapshots.take(node.host, timeout_seconds=1.0)
        return places.run(call)

    node.proc.answers["systemd-run",] = slow
    assert etcdbackup.copy.run(node.host).text == "copied to /a\ncopied to /b"
    assert not [name for name in node.files.names(node.paths.snapshots) if "sealed" in name]


def test_two_at_once_copy_one_after_the_other(world, places):
    """The day's own run, and an operator's beside it."""
    wants(world, "{copies: [{type: directory, path: /mnt/far}]}")
    host, at_work = world.host("a"), ExitStack()
    at_work.enter_context(host.locks.hold(host.paths.copy_lock, what="copying"))
    world.net.clock.after(60.0, at_work.close)
    report = etcdbackup.now.run(host, if_due=False)
    assert report.text.endswith("copied to /mnt/far")
    assert places.took


def test_nothing_leaves_unencrypted_once_there_is_a_recipient(world, places):
    host = world.host("a")
    home = world.net.nodes["a"].root / "home"
    home.mkdir()
    key = home / "key"
    assert plan_command(host, partial(etcdbackup.key.run, file=key)).steps[0].action == "write"
    public = etcdbackup.key.run(host, file=key).text
    backup = f"{{copies: [{{type: directory, path: /mnt}}], recipient: '{public}'}}"
    assert wants(world, backup).recipient == public
    etcdbackup.copy.run(host)
    sealed = home / "copy.sealed"
    sealed.write_bytes(places.took["a-thursday.sealed"])
    newest = snapshots.path(host, taken(world)[0])
    assert newest.read_bytes() not in sealed.read_bytes()
    opened = home / "opened.db"
    decrypt = partial(etcdbackup.decrypt.run, file=sealed, key=key, to=opened)
    assert plan_command(host, decrypt).steps[0].subject == str(opened)
    decrypt(host)
    assert opened.read_bytes() == newest.read_bytes()
    with pytest.raises(Refused, match="there already"):
        decrypt(host)
    other = home / "other"
    etcdbackup.key.run(host, file=other)
    elsewhere = home / "no.db"
    with pytest.raises(BadSignature):
        decrypt(host, key=other, to=elsewhere)
    assert not elsewhere.exists()
    for none in (sealed.with_name("none"), opened, home):
        with pytest.raises(BadValue, match="not a key") as caught:
            decrypt(host, key=none, to=elsewhere)
        assert "--key" in caught.value.remedy()
    assert not [name for name in host.files.names(host.paths.snapshots) if "sealed" in name]


def test_without_a_snapshot_there_is_nothing_to_copy(world):
    host = world.host("a")
    host.files.remove(host.paths.snapshots)
    with raises(Refused, "snapshot-none"):
        copies.copy(host, wants(world, "{copies: [{type: directory, path: /mnt}]}"), "a")


def test_a_member_compared_with_itself_differs_in_nothing(world):
    assert list(compare.with_member(world.host("a"), world.loaded("a"), "a")) == []
