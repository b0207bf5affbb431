"""Which settings a spec takes from another member, whatever that member sends."""

import pytest

from keel.formats import codec
from keel.spec import sharing
from keel.spec.model import Spec
from keel.spec.parse import READERS, spec_of
from keel.spec.sharing import Offer

CHANNELS, COPIES = "monitor.channels", "backup.copies"


def compare(values, own=None):
    return sharing.compare(spec_of(own), Offer(values=values, has_heartbeat=False))


def directory(path):
    return {COPIES: [{"type": "directory", "path": path}]}


def channel(kind, url):
    return {CHANNELS: [{"type": kind, "url": url}]}


def test_every_setting_of_etcd_is_shared():
    assert {path for path in READERS if path.startswith("etcd.")} <= set(sharing.SHARED)
    assert sharing.offer_of(Spec()).values == {}


def test_the_arguments_of_a_command_and_the_heartbeat_are_not_sent():
    command = {"type": "command", "argv": ["/bin/tell", "SECRET"]}
    monitor = {"channels": [command], "heartbeat": "https://SECRET.example"}
    offer = sharing.offer_of(spec_of({"monitor": monitor, "backup": {"copies": [command]}}))
    assert b"SECRET" not in codec.dumps(offer)
    comparison = sharing.compare(Spec(), offer)
    assert comparison.changes == ()
    assert [one.setting for one in comparison.left_out] == [CHANNELS, COPIES, "monitor.heartbeat"]


@pytest.mark.parametrize(
    "values",
    [
        {CHANNELS: [{"type": "command", "argv": ["/bin/sh", "-c", "SECRET"]}]},
        {COPIES: [{"type": "Command", "argv": ["/bin/sh\nadd nothing"]}]},
        *map(directory, ("/", "/etc", "//etc/./cron.d", "/mnt/../etc", "/var/www", "/mnt/a\nb")),
        channel("apprise", "msteams://SECRET/b/c?template=/etc/shadow"),
        channel("apprise", "fcm://SECRET/device?a=b;%4BeyFile=key.json"),
        channel("apprise", "json://SECRET?later=%2Froot%2Fkey"),
        channel("apprise", "json://localhost/SECRET"),
        channel("webhook", "http://127.0.0.1:8080/SECRET"),
        channel("webhook", "http://[fe80::1]/SECRET"),
        channel("webhook", "file:///SECRET"),
        {CHANNELS: [{"type": "mail", "to": "-SECRET@example.org"}]},
        {CHANNELS: [{"type": "mail", "to": f"{n}@example.org"} for n in range(33)]},
        {"monitor.heartbeat": "https://SECRET.example"},
        {"network.bridges": ["br0"]},
        {"\x1b[2J https://SECRET": 1},
        {"etcd.quota_mb": "512\nnode: {name: x}"},
        {"backup.keep": None},
    ],
)
def test_an_unsuitable_value_is_left_out_and_named_without_its_secret(values):
    comparison = compare(values)
    (remark,) = comparison.left_out
    assert comparison.changes == ()
    shown = f"{remark.setting} {remark.text}"
    assert shown.isprintable()
    assert "SECRET" not in shown


@pytest.mark.parametrize(
    "values",
    [
        *map(directory, ("/mnt/nas/keel", "/var/backups", "/library", "/srv/my copies/")),
        channel("apprise", "tgram://1234:SECRET/5?priority=high"),
        channel("apprise", "json://[SECRET/x"),
        channel("webhook", "https://user:SECRET@192.168.1.5/SECRET?file=/SECRET"),
    ],
)
def test_an_ordinary_entry_is_copied_and_shown_without_its_secret(values):
    (change,) = compare(values).changes
    assert "SECRET" not in f"{change.text} {change!r} {Offer(values=values, has_heartbeat=False)}"


def test_nothing_is_removed_and_no_snapshot_is_given_up():
    own = {
        "monitor": {"channels": [{"type": "mail", "to": "own@example.org"}]},
        "backup": {"keep": 30},
        "etcd": {"quota_mb": 512, "election_ms": 2000},
    }
    comparison = compare({"backup.keep": 10, "etcd.election_ms": 1500}, own)
    assert [change.text for change in comparison.changes] == [
        "change etcd.election_ms from 2000 to 1500"
    ]
    assert [one.setting for one in comparison.kept] == [CHANNELS, "backup.keep", "etcd.quota_mb"]


def test_a_command_that_both_members_have_needs_no_remark():
    spec = spec_of({"backup": {"copies": [{"type": "command", "argv": ["/bin/ssh", "nas"]}]}})
    comparison = sharing.compare(spec, sharing.offer_of(spec))
    assert (comparison.changes, comparison.left_out, comparison.kept) == ((), (), ())


def hooks(*secrets):
    return [{"type": "webhook", "url": f"https://hooks.example/{one}"} for one in secrets]


def test_webhooks_at_one_host_are_told_apart_without_their_secrets():
    own = {"monitor": {"channels": hooks("SECRET-both", "SECRET-old")}}
    comparison = compare({CHANNELS: hooks("SECRET-new", "SECRET-both")}, own)
    assert [one.text for one in (*comparison.changes, *comparison.kept)] == [
        f"add the webhook at hooks.example (the URL of {CHANNELS}[0] on the other member) to"
        f" {CHANNELS}",
        f"the webhook at hooks.example (the URL of {CHANNELS}[1] on this node)",
    ]


def exactly(values, own):
    return sharing.compare(spec_of(own), Offer(values=values, has_heartbeat=False), exact=True)


def test_an_exact_copy_removes_only_what_it_could_have_copied():
    local = {"type": "webhook", "url": "http://localhost/SECRET"}
    command = {"type": "command", "argv": ["/bin/tell"]}
    own = {"monitor": {"channels": [local, *hooks("SECRET"), command]}, "backup": {"keep": 30}}
    comparison = exactly({}, own)
    assert [(change.text, change.position) for change in comparison.changes] == [
        (f"remove the webhook at hooks.example from {CHANNELS}", 1),
        (
            "remove the value 30 of backup.keep, so that only the newest 7 snapshots and copies"
            " are kept",
            None,
        ),
    ]
    assert len(comparison.kept) == 2


def test_an_exact_copy_removes_nothing_of_a_setting_that_it_cannot_read():
    own = {"monitor": {"channels": hooks("SECRET")}, "backup": {"keep": 30}}
    comparison = exactly({CHANNELS: [{"type": "pigeon"}], "backup.keep": "all"}, own)
    assert (comparison.changes, len(comparison.kept)) == ((), 2)


def test_a_stated_default_differs_from_a_quota_that_is_inherited():
    stated = spec_of({"etcd": {"quota_mb": 256}})
    (change,) = sharing.compare(Spec(), sharing.offer_of(stated)).changes
    assert change.value == 256
    (removal,) = sharing.compare(stated, sharing.offer_of(Spec()), exact=True).changes
    assert removal.value is None
