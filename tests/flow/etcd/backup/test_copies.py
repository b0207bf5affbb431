"""Copies of snapshots from simulated nodes into real directories. The scenario etcd_copies tests
systemd, mounts and age."""

import shutil
import subprocess
import tarfile
from contextlib import ExitStack
from datetime import timedelta
from functools import partial
from pathlib import Path

import pytest

from keel.cli.etcd import backup as cli_backup
from keel.entrypoints.command import plan_command
from keel.mesh.etcd.backup import copies, daily, snapshots
from keel.mesh.node import tend_steps
from keel.mesh.reconcile import tend
from keel.ports import Completed
from keel.results.errors import BadSignature, BadValue, DeadlinePassed, Exit, Refused
from keel.results.outcome import Result
from tests.earlier_release import make_sealing_key
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.etcd.backup.copies_kit import COMMAND, far_from
from tests.flow.etcd.backup.snapshots_kit import pass_day, step, taken, wants
from tests.flow.etcd.signer.move_and_replace_kit import exported, offline
from tests.flow.faults import stories_reset
from tests.flow.growing import three_in_a_cluster
from tests.flow.held import warned
from tests.flow.node.kept_state_kit import STATE
from tests.raises import raises

AGE_RECIPIENT = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"

world = given(three_in_a_cluster, has_key=False)
"""Only a mesh without a recovery key makes unencrypted copies, which the tests can compare."""


@pytest.fixture
def far(world, tmp_path_factory):
    return far_from(world, "a", tmp_path_factory.mktemp("far"))


@pytest.fixture
def key(world):
    """The file of a private key, and the recipient for that key."""
    file = world.net.nodes["a"].root / "home" / "key"
    file.parent.mkdir()
    return file, make_sealing_key(world.host("a"), file)


def now(world):
    return cli_backup.now.run(world.host("a"), if_due=False)


def newest(world):
    return snapshots.path(world.host("a"), taken(world)[0])


def series(world):
    cluster = snapshots.load_note(world.host("a"), taken(world)[0]).cluster_id
    return f"a-{world.loaded('a').mesh[:8]}-{f'{cluster:x}'[:8]}"


def warnings(world):
    world.tend("a")
    return {one["code"]: one for one in document(world, "a", "mesh status")[1]["warnings"]}


def test_each_new_snapshot_is_copied_exactly_once(world, far):
    wants(world, f"{{copies: [{far.spec}]}}")
    assert step(world).result is Result.DONE
    assert far.files() == {f"{series(world)}-{newest(world).name}": newest(world).read_bytes()}
    assert step(world).result is Result.NOTHING
    assert not plan_command(world.host("a"), cli_backup.copy.run)
    assert cli_backup.copy.run(world.host("a")).text == (
        "Nothing to do: the newest snapshot was already copied to every destination."
    )
    report = now(world)
    assert report.text.endswith(f"Copied the snapshot to {far.directory}.")
    assert "on the same file system" in report.notes[0]
    assert len(far.files()) == 2
    assert not plan_command(world.host("a"), partial(cli_backup.now.run, if_due=True))
    assert cli_backup.now.run(world.host("a"), if_due=True).text == ""


def test_backup_now_keeps_the_daily_copies(world, far):
    wants(world, f"{{keep: 4, copies: [{far.spec}]}}")
    step(world)
    pass_day(world, hours=5 * 24 + 20)
    days = list(far.files())
    assert len(days) == 4
    for _ in range(5):
        now(world)
    assert list(far.files()) == [*days[1:], f"{series(world)}-{newest(world).name}"]


def test_at_a_command_destination_only_the_daily_snapshot_reuses_a_name(world, far):
    wants(world, f"{{copies: [{COMMAND}]}}")
    for _ in range(9):
        world.net.clock.sleep(24 * 3600)
        cli_backup.now.run(world.host("a"), if_due=True)
    week = dict(far.took)
    assert len(week) == 7
    assert f"{series(world)}-saturday.db" in week
    now(world)
    assert f"{series(world)}-{newest(world).name}" in far.took
    daily.before_change(world.host("a"))
    step(world)
    assert len(far.took) == 9
    assert week.items() < far.took.items()


def test_a_new_cluster_in_the_same_mesh_keeps_the_copies_of_the_old_cluster(world, far):
    wants(world, f"{{keep: 1, copies: [{far.spec}]}}")
    now(world)
    old, name = far.files(), series(world)
    world.etcd.write_logs()
    stories_reset.die(world, *"bc")
    stories_reset.reset("a", "b", "c", world=world)
    now(world)
    now(world)
    assert series(world) != name
    assert old.items() < far.files().items()
    assert len(far.files()) == 2


def test_a_snapshot_without_its_note_is_copied_and_prunes_no_other_copy(world, far):
    wants(world, f"{{keep: 1, copies: [{far.spec}]}}")
    step(world)
    note = snapshots.path(world.host("a"), daily.take(world.host("a"), world.spec("a")), ".json")
    note.unlink()
    step(world)
    assert len(far.files()) == 2


def test_a_doubled_dollar_sign_reaches_the_command_as_a_single_one(world, far):
    wants(world, '{copies: [{type: command, argv: [/bin/far, "$${d}/$${KEEL_SNAPSHOT}"]}]}')
    step(world)
    call = [one for one in world.net.nodes["a"].proc.calls if one.argv[0] == "systemd-run"][-1]
    assert call.argv[-1] == "$${d}/$${KEEL_SNAPSHOT}"  # systemd turns $$ into $


def test_keel_substitutes_the_snapshot_name_and_systemd_expands_nothing(world, far):
    words = '"in/${KEEL_SNAPSHOT}", "$KEEL_SNAPSHOT", "${d}/$KEEL_SNAPSHOT"'
    wants(world, f"{{copies: [{{type: command, argv: [/bin/far, {words}]}}]}}")
    step(world)
    (name,) = far.took
    call = [one for one in world.net.nodes["a"].proc.calls if one.argv[0] == "systemd-run"][-1]
    assert call.argv[-3:] == (f"in/{name}", name, "$${d}/$$KEEL_SNAPSHOT")


def test_a_snapshot_dated_in_the_future_does_not_block_later_copies(world, far):
    wants(world, f"{{keep: 1, copies: [{far.spec}]}}")
    node = world.net.nodes["a"]
    node.clock.wrong_by = timedelta(days=3)
    now(world)
    node.clock.wrong_by = timedelta()
    file = Path(now(world).document["path"])
    assert list(far.files()) == [f"{series(world)}-{file.name}"]


@pytest.mark.parametrize("target", [COMMAND, "{type: directory, path: /mnt/copies}"])
def test_a_copy_that_systemd_could_not_start_blames_no_command(world, target):
    wants(world, f"{{copies: [{target}]}}")
    failure = Completed(returncode=1, stdout=b"", stderr=b"Failed to connect to bus: No such file")
    world.net.nodes["a"].proc.answers["systemd-run",] = failure
    step(world)
    with pytest.raises(Refused, match=r"systemd could not start.*systemctl start dbus"):
        step(world)


def test_a_failed_copy_is_reported_and_retried_by_the_next_run_of_the_timer(world, far):
    wants(world, f"{{copies: [{COMMAND}, {far.spec}]}}")
    far.status = 1
    step(world)
    with pytest.raises(Refused, match="the command failed with status 1") as caught:
        step(world)
    assert caught.value.rule == "snapshot-not-copied"
    tried = copies.load(world.host("a")).places
    far.status = 0
    with pytest.raises(Refused):
        step(world)
    assert copies.load(world.host("a")).places == tried
    world.net.clock.sleep(300)
    with pytest.raises(Refused):
        step(world)
    assert step(world).result is Result.NOTHING
    assert len(far.took) == len(far.files()) == 1


def test_a_copy_that_fails_for_an_hour_is_retried_every_quarter_of_an_hour(world, far):
    wants(world, f"{{copies: [{COMMAND}]}}")
    far.status = 1
    step(world)
    retried = []
    for _ in range(18):
        before = copies.load(world.host("a"))
        world.net.clock.sleep(300)
        with pytest.raises(Refused):
            step(world)
        retried.append(copies.load(world.host("a")) != before)
    assert retried == [True] * 12 + [False, False, True] * 2


def test_backup_now_says_if_no_copy_left_the_machine(world, far):
    status, path, notes = typed(world, "a", "mesh etcd backup now")
    assert (status, path) == (Exit.DONE, str(newest(world)))
    assert "no copy left this machine" in notes[0]
    wants(world, f"{{copies: [{COMMAND}]}}")
    assert typed(world, "a", "mesh etcd backup now")[2] == []


def test_backup_copy_reports_a_missing_destination_and_a_missing_program(world, far):
    host = world.host("a")
    assert "backup.copies in the spec has no destination" in cli_backup.copy.run(host).text
    wants(world, f"{{copies: [{COMMAND}]}}")
    far.status = 203
    cause, hint = cli_backup.copy.run(host).notes
    assert "a program that is missing or not executable" in cause
    assert "`journalctl -t keel-copy`" in hint
    far.status = 0
    assert cli_backup.copy.run(host).notes == ()


def test_a_copy_that_hangs_times_out(world, far):
    def hangs(call):
        raise DeadlinePassed("far", "the program to exit")

    world.net.nodes["a"].proc.answers["systemd-run",] = hangs
    wants(world, f"{{copies: [{{type: command, argv: [/bin/far, secret]}}, {far.spec}]}}")
    report = cli_backup.copy.run(world.host("a"))
    assert report.exit is Exit.INCOMPLETE
    assert ["timed out after 60 minutes" in note for note in report.notes] == [True, True, False]
    assert "secret" not in report.notes[0]


@pytest.mark.parametrize("recipient", ["", f", recipient: 'CQ{41 * 'A'}='"])
def test_a_slow_copy_does_not_delay_a_snapshot(world, far, recipient):
    """A removal takes a snapshot first, and may be urgent."""
    node = world.net.nodes["a"]
    wants(world, f"{{copies: [{COMMAND}, {far.spec}]{recipient}}}")

    def slow(call):
        snapshots.take(node.host, timeout_seconds=1.0)
        return far.run(call)

    node.proc.answers["systemd-run",] = slow
    assert cli_backup.copy.run(node.host).text.count("Copied the snapshot to ") == 2
    assert not list(node.paths.snapshots.glob("*.sealed"))


def test_a_second_copy_waits_for_the_running_copy(world, far):
    """The operator runs `backup now` while the daily copy is running."""
    wants(world, f"{{copies: [{far.spec}]}}")
    host, at_work = world.host("a"), ExitStack()
    at_work.enter_context(host.locks.hold(host.paths.copy_lock, what="copying"))
    world.net.clock.after(60.0, at_work.close)
    assert now(world).text.endswith(f"Copied the snapshot to {far.directory}.")
    assert far.files()


def test_without_a_snapshot_there_is_nothing_to_copy(world):
    host = world.host("a")
    host.files.remove(host.paths.snapshots)
    with raises(Refused, "snapshot-none"):
        copies.copy(host, wants(world, f"{{copies: [{COMMAND}]}}"), world.loaded("a"))


def test_nothing_leaves_unencrypted_once_there_is_a_recipient(world, far, key):
    host, (file, public) = world.host("a"), key
    home = file.parent
    wants(world, f"{{copies: [{far.spec}], recipient: '{public}'}}")
    cli_backup.copy.run(host)
    (sealed,) = far.directory.glob("*.sealed")
    assert newest(world).read_bytes() not in sealed.read_bytes()
    opened = home / "opened.db"
    decrypt = partial(cli_backup.decrypt.run, file=sealed, key=file, to=opened)
    assert plan_command(host, decrypt).steps[0].subject == str(opened)
    decrypt(host)
    assert opened.read_bytes() == newest(world).read_bytes()
    with pytest.raises(Refused, match="already exists"):
        decrypt(host)
    make_sealing_key(host, home / "other")
    before = set(home.iterdir())
    with pytest.raises(BadSignature, match="cannot be decrypted with the key in"):
        decrypt(host, key=home / "other", to=home / "no.db")
    for not_a_key, cause in (
        (home / "none", "no such file"),
        (opened, "not a key file"),
        (sealed, "not a key file"),
        (home, "is a directory"),
    ):
        with pytest.raises(BadValue, match=cause) as caught:
            decrypt(host, key=not_a_key, to=home / "no.db")
        assert "--key" in caught.value.remedy()
    whole = sealed.read_bytes()
    for damaged, cause in (
        (whole[:-1], "truncated or damaged"),
        (whole[:30], "truncated or damaged"),
        (whole.replace(b"sealed 1", b"sealed 2"), "is not an encrypted copy"),
    ):
        sealed.write_bytes(damaged)
        with pytest.raises(BadSignature, match=cause):
            decrypt(host, to=home / "no.db")
    assert set(home.iterdir()) == before
    assert not list(host.paths.snapshots.glob("*.sealed"))


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_key_may_be_saved_by_any_editor_and_named_by_a_link(world, far, key, encoding):
    file, public = key
    wants(world, f"{{copies: [{far.spec}], recipient: '{public}'}}")
    step(world)
    file.write_bytes(f"# backups\r\n {file.read_text().strip()}\r\n\r\n".encode(encoding))
    link, opened = file.with_name("link"), file.with_name("opened")
    link.symlink_to(file)
    (sealed,) = far.directory.iterdir()
    cli_backup.decrypt.run(world.host("a"), file=sealed, key=link, to=opened)
    assert opened.read_bytes() == newest(world).read_bytes()


def test_unencrypted_copies_are_reported_until_the_hint_is_followed(world, far, key):
    others = {"b-saturday.db": b"b", "a-b-saturday.db": b"a-b"}
    for name, data in (others | {"a-saturday.db": b"old"}).items():
        (far.directory / name).write_bytes(data)
    wants(world, f"{{copies: [{far.spec}]}}")
    step(world)
    assert "snapshot-copy-unencrypted" not in warnings(world)
    wants(world, f"{{copies: [{far.spec}], recipient: '{key[1]}'}}")
    assert step(world).result is Result.DONE  # at once, not with tomorrow's snapshot
    assert "still has unencrypted copies" in "".join(cli_backup.copy.run(world.host("a")).notes)
    remove, copy = warnings(world)["snapshot-copy-unencrypted"]["remedy"].split("`")[1::2]
    subprocess.run(["/bin/sh", "-c", remove], check=True)
    assert typed(world, "a", copy.removeprefix("keel "))[0] == 0
    assert "snapshot-copy-unencrypted" not in warnings(world)
    assert far.files().keys() - others.keys() == {f"{series(world)}-{newest(world).stem}.sealed"}
    assert others.items() < far.files().items()


def test_unencrypted_copies_at_a_command_destination_are_mentioned_for_a_week(world, far, key):
    wants(world, f"{{copies: [{COMMAND}]}}")
    assert now(world).notes == ()
    wants(world, f"{{copies: [{COMMAND}], recipient: '{key[1]}'}}")
    step(world)
    assert "received unencrypted copies" in now(world).notes[0]
    world.net.clock.sleep(7 * 24 * 3600)
    assert now(world).notes == ()


def test_without_age_nothing_is_copied_and_the_warning_names_the_package(world, far):
    not_found = Completed(returncode=127, stdout=b"", stderr=b"not found")
    world.net.nodes["a"].proc.answers["age",] = not_found
    wants(world, f"{{copies: [{COMMAND}, {far.spec}], recipient: {AGE_RECIPIENT}}}")
    assert now(world).exit is Exit.INCOMPLETE
    assert "`apt install age`" in warnings(world)["snapshot-not-copied"]["text"]
    assert not far.took
    assert not far.files()


def test_the_copy_record_of_release_0_2_is_read_and_its_copies_are_kept(
    world, far, tmp_path_factory
):
    """keel 0.2 may have written to a share that was not mounted, so the copy is repeated."""
    host, kept = world.host("a"), tmp_path_factory.mktemp("kept")
    with tarfile.open(STATE / "keel-324e4f8.tar.gz") as archive:
        for path in ("var/lib/keel/snapshots/copies.json", "srv/copies/a-saturday.sealed"):
            with (kept / Path(path).name).open("wb") as out:
                shutil.copyfileobj(archive.extractfile(f"state-324e4f8/a/{path}"), out)
    shutil.copy(kept / "a-saturday.sealed", far.directory)
    record = (kept / "copies.json").read_text().replace("/srv/copies", str(far.directory))
    host.paths.snapshot_copies.write_text(record)
    (last,) = copies.load(host).places
    backup = wants(world, f"{{keep: 1, copies: [{far.spec}]}}")
    assert copies.is_due(host, backup, copies.load(host), last.taken)
    step(world)
    assert far.files().keys() == {"a-saturday.sealed", f"{series(world)}-{newest(world).name}"}


def test_commands_that_use_only_the_user_s_files_do_not_need_root(world, far, key):
    file, public = key
    wants(world, f"{{copies: [{COMMAND}], recipient: '{public}'}}")
    step(world)
    exported(world)
    home, node = file.parent, world.net.nodes["a"]
    (home / "copy").write_bytes(*far.took.values())
    opens = f"mesh etcd backup open {home}/copy --key {file} --to {home}"
    assert f"delete {file} here" in typed(world, "a", f"{opens}/as-root")[2][-1]
    node.machine.root = False
    node.proc.calls.clear()
    assert typed(world, "a", f"{opens}/as-user")[2] == []
    assert (
        typed(world, "a", f"mesh etcd backup open {home}/copy --key {file} --to {home}/db")[0] == 0
    )
    assert offline(world, "a")[0] == 0
    assert not node.proc.calls  # nothing is logged as a change of this node
    for line in ("backup now", "credentials", f"credentials x --out {home}/x"):
        assert typed(world, "a", f"mesh etcd {line}")[0] == Exit.NOT_ROOT


def test_copies_continue_while_the_spec_has_a_typing_error(world, far):
    wants(world, f"{{copies: [{COMMAND}]}}")
    world.sync("a")
    wants(world, f"{{kep: 3, copies: [{COMMAND}]}}")
    status, _, said = typed(world, "a", "mesh etcd backup now")
    assert (status, len(far.took)) == (0, 1)
    assert any("the spec is invalid" in line and "kep" in line for line in said)


def test_status_shows_the_result_of_a_manual_copy_at_once(world, far):
    wants(world, f"{{copies: [{COMMAND}]}}")
    far.status = 1
    assert typed(world, "a", "mesh etcd backup now")[0] == Exit.INCOMPLETE
    assert "snapshot-not-copied" in {one["code"] for one in warned(world, "a")}
    far.status = 0
    assert typed(world, "a", "mesh etcd backup copy")[0] == Exit.DONE
    assert "snapshot-not-copied" not in {one["code"] for one in warned(world, "a")}


def test_a_snapshot_that_was_damaged_on_disk_is_not_copied(world, far):
    host = world.host("a")
    file = snapshots.path(host, snapshots.take(host))
    file.write_bytes(file.read_bytes()[:-512])
    wants(world, f"{{copies: [{COMMAND}]}}")
    status, _, said = typed(world, "a", "mesh etcd backup copy")
    assert (status, far.took) == (Exit.INCOMPLETE, {})
    assert f"{file} is damaged" in said[0]


def test_a_hanging_copy_is_reported_while_it_still_runs(world, far):
    wants(world, f"{{copies: [{far.spec}]}}")
    now(world)
    seen = []

    def hang(call):
        for _ in range(2):
            world.net.clock.sleep(100)
            tend.Pass(world.host("a")).run(tend_steps.SNAPSHOT)
            outputs = (document(world, "a", f"mesh {verb}") for verb in ("status", "doctor"))
            seen.append([copies.OVERDUE in str(output) for output in outputs])
        return far.run(call)

    world.net.nodes["a"].proc.answers["systemd-run",] = hang
    now(world)
    assert seen == [[False, False], [True, True]]
    assert [one["code"] for one in warned(world, "a")] == ["signer-unexported"]
