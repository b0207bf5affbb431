"""The exact commands and input that the adapters give to other programs."""

from email import message_from_bytes

from keel.ports import Completed
from keel.system.notifiers import Notifiers
from keel.system.systemd import Systemd
from keel.system.wireguard import WireGuardTools
from tests.cases import cases
from tests.fakes.machine import FakeProc
from tests.wireguard.wgconf_kit import make_key


@cases(
    "act, command",
    {
        "start": (lambda units: units.start("a", "b"), "start -- a b"),
        "start without waiting": (
            lambda units: units.start("a", block=False),
            "start --no-block -- a",
        ),
        "stop": (lambda units: units.stop("a"), "stop -- a"),
        "restart": (lambda units: units.restart("a"), "restart -- a"),
        "enable": (lambda units: units.enable("a"), "enable --quiet --no-reload -- a"),
        "disable": (lambda units: units.disable("a"), "disable --quiet -- a"),
        "reload": (lambda units: units.reload_configuration(), "daemon-reload"),
    },
)
def test_a_unit_is_changed_by_one_systemctl_command(act, command):
    proc = FakeProc()
    act(Systemd(proc))
    assert [call.argv for call in proc.calls] == [("systemctl", *command.split())]


def test_a_stopped_service_does_not_stay_failed():
    proc = FakeProc()
    proc.answers["systemctl", "reset-failed"] = Completed(returncode=1, stdout=b"", stderr=b"")
    Systemd(proc).stop("a.service")
    assert [call.argv[1] for call in proc.calls] == ["stop", "reset-failed"]


def test_a_stop_waits_until_systemd_has_killed_a_hanging_service():
    proc = FakeProc()
    Systemd(proc).stop("a.service")
    assert proc.calls[0].timeout_seconds > 90  # DefaultTimeoutStopSec


def test_a_peer_is_removed_by_its_key():
    proc = FakeProc()
    WireGuardTools(proc, units=None, clock=None).remove_peer("keel0", make_key(1))
    (call,) = proc.calls
    assert call.argv == ("wg", "set", "keel0", "peer", make_key(1), "remove")


def test_sendmail_gets_a_complete_message():
    proc = FakeProc()
    Notifiers(proc).mail("root@localhost", "the subject", "the text", timeout_seconds=30.0)
    (call,) = proc.calls
    mail = message_from_bytes(call.stdin)
    assert (mail["To"], mail["Subject"]) == ("root@localhost", "the subject")
    assert mail.get_payload() == "the text\n"


def test_an_alert_command_gets_the_document_on_its_standard_input():
    proc = FakeProc()
    Notifiers(proc).command(["/usr/bin/page"], b'{"alerts": []}', timeout_seconds=30.0)
    (call,) = proc.calls
    assert call.stdin == b'{"alerts": []}'
