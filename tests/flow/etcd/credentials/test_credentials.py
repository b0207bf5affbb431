"""Certificates for programs: asked for on a member, renewed for ever, revoked with it."""

import json
import stat
from datetime import timedelta

import pytest
from cryptography import x509

from keel.errors import DeadlinePassed, PeerError, Refused
from keel.mesh import etcdpki
from keel.mesh.channel import rpc
from keel.mesh.etcd.credentials import (
    commands as credential_commands,
    signing as credential_signing,
)
from keel.mesh.etcd.credentials.commands import ListedProgram
from keel.mesh.etcdmsg.credentialmessages import SIGN, SignCredential, SignCredentialAnswer
from keel.mesh.etcdpki import Credential, certs, chain
from keel.mesh.etcdpki.ledger import valid_credentials
from keel.mesh.etcdpki.profile import CertificateKind
from keel.mesh.etcdstate import files
from keel.mesh.membership.records import CREDENTIALS
from keel.mesh.node import store
from keel.outcome import Result, Waiting
from keel.ports import Completed
from keel.types import Secret
from keel.unit_names import ETCD_UNIT
from tests.etcdpki import make as pki
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.etcd.rotation.rotation_kit import age
from tests.flow.etcd.signer.lost_kit import without_signer
from tests.flow.growing import FOUNDERS, days, status_of, three_voters
from tests.flow.held import crl, failed
from tests.records import replace

MADE = "mesh etcd credentials patroni --owner postgres"
RELOAD = "systemctl reload patroni"
FILES = ("ca.pem", "cert.pem", "key.pem")
world = given(three_voters)


def provide(world, at, name="patroni", run=RELOAD):
    host, node = world.host(at), world.loaded(at)
    return credential_commands.provide(host, node, name, "postgres", run)


def installed(world, at, name="patroni"):
    """As the program reads it, checked; and that nobody else can."""
    host, node = world.host(at), world.loaded(at)
    place = host.paths.installed_credential(name)
    assert set(host.files.names(place)) - {"command"} == set(FILES)
    for file in FILES:
        assert host.files.access(place / file) == (0o400, "postgres")
    assert (place / "ca.pem").read_bytes() == host.paths.etcd_trust.read_bytes()
    (leaf,) = certs.parse_pem_certificates((place / "cert.pem").read_bytes(), most=1)
    found = Credential(leaf=leaf, chain=(), key=Secret((place / "key.pem").read_bytes()))
    roots, now = files.load_roots(host), host.clock.now()
    chain.check_credential(
        found, roots, now=now, address=node.address, kind=CertificateKind.PROGRAM, program=name
    )
    return found


def commands(world, at):
    """Those that were run for programs."""
    calls = world.net.nodes[at].proc.calls
    return [one.argv[-1] for one in calls if one.argv[0] == "systemd-run"]


def export(world, directory, name="laptop"):
    """b makes files for use elsewhere."""
    host, node = world.host("b"), world.loaded("b")
    credential_commands.export(host, node, name, home(world) / directory)


def rule_of(act):
    """By which it is refused."""
    with pytest.raises((Refused, PeerError)) as refused:
        act()
    error = refused.value
    return error.reason if isinstance(error, PeerError) else error.rule


def kept(world, at):
    """What the tend comes to about programs."""
    world.sync(at)
    return world.tend_step(at, "programs")


def home(world):
    """Where b's operator writes what is to be taken elsewhere."""
    found = world.net.nodes["b"].root / "root"
    found.mkdir(exist_ok=True)
    return found


def revoked(world):
    return {one.serial for one in crl(world).revoked}


@pytest.mark.lives
@pytest.mark.parametrize("at", ["a", "b"])
def test_a_program_gets_its_files_and_keeps_them_for_ever(world, at):
    """On the signer and on another member: another certificate every month, the same key."""
    assert isinstance(provide(world, at), ListedProgram)
    first = installed(world, at)
    assert kept(world, at).result is Result.NOTHING
    days(world, 25)
    kept(world, at)
    assert installed(world, at) == first
    assert commands(world, at) == []
    for _ in range(14):
        days(world, 6)
        for name in FOUNDERS:
            world.sync(name)
            world.tend(name)
    last = installed(world, at)
    assert last.key == first.key
    assert last.leaf.not_valid_after_utc - first.leaf.not_valid_after_utc > timedelta(days=80)
    assert commands(world, at) == [RELOAD] * 3


def test_typed_again_it_is_already_so_and_a_new_command_replaces_the_old_one(world):
    assert typed(world, "b", f"{MADE} --run true")[0] == 0
    before = installed(world, "b")
    status, out, _ = typed(world, "b", MADE)
    place = world.host("b").paths.installed_credential("patroni")
    assert (status, out.splitlines()) == (
        0,
        [f"{place}/cert.pem", f"{place}/key.pem", f"{place}/ca.pem"],
    )
    assert installed(world, "b") == before
    assert (place / "command").read_text() == "true"  # where the channel's process can't write
    assert stat.S_IMODE((place / "command").stat().st_mode) == 0o400
    assert typed(world, "b", f"{MADE} --dry-run") == (0, "nothing to do", [])
    assert typed(world, "b", f"{MADE} --run date --dry-run")[1].startswith(f"write {place}: ")


def test_whatever_is_not_as_it_has_to_be_is_installed_again(world):
    provide(world, "b")
    before, place = installed(world, "b"), world.host("b").paths.installed_credential("patroni")
    (place / "key.pem").unlink()
    (place / "cert.pem").unlink()
    (place / "cert.pem").symlink_to("/etc/hostname")
    (place / "ca.pem").chmod(0o644)
    kept(world, "b")
    assert installed(world, "b") == before
    assert commands(world, "b") == []


def test_a_lost_key_is_replaced_together_with_its_certificate(world):
    provide(world, "b")
    first = installed(world, "b")
    world.host("b").paths.credential_key("patroni").unlink()
    world.net.cut("a", "b")
    kept(world, "b")
    assert installed(world, "b") == first
    world.net.heal()
    assert kept(world, "b").result is Result.DONE
    assert installed(world, "b").key != first.key
    assert commands(world, "b") == [RELOAD]


def test_a_user_that_is_gone_is_told_and_stops_no_other(world):
    provide(world, "b")
    world.net.nodes["b"].proc.answers["id", "-u"] = Completed(returncode=1, stdout=b"", stderr=b"")
    days(world, 31)
    assert "no user called postgres" in kept(world, "b").text
    assert failed(world, "b") == ["no-such-user"]


def test_a_command_that_fails_is_told_and_run_again(world):
    provide(world, "b")
    proc = world.net.nodes["b"].proc
    proc.answers[("systemd-run",)] = Completed(returncode=1, stdout=b"", stderr=b"")
    days(world, 31)
    assert "ended with status 1" in kept(world, "b").text
    assert failed(world, "b") == ["credential-command"]
    _, status = document(world, "b", "mesh status")
    (told,) = [one for one in status["warnings"] if one["code"] == "credential-command"]
    assert told["severity"] == "warning"
    assert "journalctl -u keel-credential-patroni" in told["remedy"]

    def hangs(call):
        raise DeadlinePassed("sh", "its end")

    proc.answers[("systemd-run",)] = hangs
    assert "was not done in 30 s" in kept(world, "b").text
    del proc.answers[("systemd-run",)]
    assert kept(world, "b").result is Result.DONE
    assert failed(world, "b") == []
    assert commands(world, "b") == [RELOAD] * 3


def test_commands_that_hang_leave_time_for_the_rest_of_a_pass(world):
    for number in range(5):
        provide(world, "b", f"p{number}", f"tell p{number}")
    proc = world.net.nodes["b"].proc
    proc.answers[("systemd-run",)] = Completed(returncode=1, stdout=b"", stderr=b"")
    days(world, 31)
    kept(world, "b")
    assert commands(world, "b") == ["tell p0", "tell p1", "tell p2"]
    kept(world, "b")
    assert commands(world, "b")[3:] == ["tell p3", "tell p4", "tell p0"]
    del proc.answers[("systemd-run",)]
    assert kept(world, "b").result is Result.DONE
    assert kept(world, "b").result is Result.NOTHING


@pytest.mark.parametrize(("run", "expected"), [(None, []), ("echo $HOME", ["echo $$HOME"])])
def test_its_command_reaches_the_shell_as_it_was_typed(world, run, expected):
    """systemd makes one $ of two. Without a command nothing is run."""
    provide(world, "b", run=run)
    days(world, 31)
    assert kept(world, "b").result is Result.DONE
    assert kept(world, "b").result is Result.NOTHING
    assert commands(world, "b") == expected


def test_while_the_signer_is_away_the_timer_goes_on_with_it(world):
    world.net.cut("a", "b")
    status, out, _ = typed(world, "b", MADE)
    assert status == 0
    assert out.startswith("the certificate of patroni waits for a: ")
    assert not world.host("b").paths.installed_credentials.exists()
    assert kept(world, "b").result is Result.WAITING
    world.net.heal()
    kept(world, "b")
    first = installed(world, "b")
    world.net.cut("a", "b")
    days(world, 60)
    assert kept(world, "b").result is Result.WAITING
    assert installed(world, "b") == first


def test_without_a_signer_it_is_reported_why(tmp_path):
    world = without_signer(tmp_path)
    found = provide(world, "b")
    assert isinstance(found, Waiting)
    assert "the signer, a, was removed" in found.why
    found = credential_commands.revoke(world.host("b"), world.loaded("b"), "patroni")
    assert isinstance(found, Waiting)
    assert found.waiting_for == "a signer"


def test_one_of_a_root_that_nobody_trusts_is_asked_for_again(world):
    provide(world, "b")
    host, node = world.host("b"), world.loaded("b")
    note = files.load_credential(host, "patroni")
    key = Secret(host.paths.credential_key("patroni").read_bytes())
    assert note is not None
    foreign = etcdpki.sign_leaf(
        pki.root(now=host.clock.now()),
        CertificateKind.PROGRAM,
        etcdpki.new_request(key, node.address),
        address=node.address,
        name="patroni",
        serial=pki.serial("foreign"),
        now=host.clock.now(),
    )
    files.save_credential(host, "patroni", replace(note, certificate=certs.der(foreign)))
    kept(world, "b")
    assert installed(world, "b").leaf != foreign


def test_a_signer_of_the_last_release_is_not_asked(world):
    age(world, "a", CREDENTIALS, told="b")
    found = provide(world, "b")
    assert isinstance(found, Waiting)
    assert "upgrade it there" in found.why


def test_nothing_is_asked_for_by_a_clock_that_differs_or_that_nobody_vouched_for(world):
    world.net.nodes["b"].clock.wrong_by = timedelta(minutes=10)
    world.sync("b")
    elsewhere = f"mesh etcd credentials laptop --out {home(world) / 'laptop'}"
    assert "waits for the clock: " in typed(world, "b", f"{MADE} --dry-run")[1]
    assert typed(world, "b", f"{elsewhere} --dry-run") == typed(world, "b", elsewhere)
    found = provide(world, "b")
    assert isinstance(found, Waiting)
    assert found.waiting_for == "the clock"
    world.net.nodes["b"].clock.wrong_by = timedelta()
    world.net.nodes["b"].power_off()
    world.net.cut("a", "b")
    world.net.cut("b", "c")
    world.boot("b")
    found = provide(world, "b")
    assert isinstance(found, Waiting)
    assert "no member was heard" in found.why


# --- for use elsewhere


def test_for_use_elsewhere_it_is_written_to_a_new_directory_once(world):
    to, command = home(world) / "laptop", "mesh etcd credentials laptop --out"
    status, out, _ = typed(world, "b", f"{command} {to} --dry-run")
    assert (status, to.exists()) == (0, False)
    assert f"write {to}: " in out
    status, out, _ = typed(world, "b", f"{command} {to}")
    assert status == 0
    assert sorted(one.name for one in to.iterdir()) == list(FILES)
    assert {one.stat().st_mode & 0o777 for one in to.iterdir()} == {0o600}
    assert to.stat().st_mode & 0o777 == 0o700
    assert out.splitlines() == [f"{to}/cert.pem", f"{to}/key.pem", f"{to}/ca.pem"]
    key = (to / "key.pem").read_bytes()
    whole = [one for one in world.net.nodes["b"].root.rglob("*") if one.is_file()]
    assert [one for one in whole if key in one.read_bytes()] == [to / "key.pem"]
    status, _, err = typed(world, "b", f"{command} {to}")
    assert status == 3
    assert "is there already" in err[0]
    assert "if a command that was cut off wrote this one, it is whole" in err[1]
    assert (to / "key.pem").read_bytes() == key


def test_its_end_is_told_in_time_and_the_next_one_ends_that(world):
    export(world, "first")
    days(world, 350)
    world.timers(*FOUNDERS)
    (ends,) = told(world)
    assert "keel mesh etcd credentials laptop --out DIR" in ends["remedy"]
    export(world, "second")
    assert not told(world)
    assert (home(world) / "first/key.pem").read_bytes() != (
        home(world) / "second/key.pem"
    ).read_bytes()


def told(world):
    _, status = document(world, "b", "mesh status")
    return [one for one in status["warnings"] if one["code"] == "credential-ends"]


def test_a_program_that_nobody_could_renew_for_eleven_months_is_told(world):
    provide(world, "b")
    world.net.cut("a", "b")
    days(world, 340)
    world.sync("b")
    (program,) = status_of(world, "b").programs
    assert (program.name, program.owner) == ("patroni", "postgres")
    _, status = document(world, "b", "mesh status")
    assert "the patroni certificate ends" in " ".join(one["text"] for one in status["warnings"])


def test_one_that_etcd_does_not_take_is_not_handed_over(world):
    before, process = home(world), world.etcd.processes["b"]
    line, process.accepts = f"mesh etcd credentials laptop --out {before}/laptop", frozenset()
    status, _, err = typed(world, "b", line)
    assert (status, list(before.iterdir())) == (3, [])
    assert "etcd on this member does not take the new certificate" in err[0]
    world.net.nodes["b"].units.stop(ETCD_UNIT)
    status, out, err = typed(world, "b", line)
    assert (status, len(out.splitlines()), len(list((before / "laptop").iterdir()))) == (0, 3, 3)
    assert err[0].startswith("keel: it was not tried: ")


def test_nothing_is_written_while_the_signer_is_away(world):
    world.net.cut("a", "b")
    host = world.host("b")
    assert rule_of(lambda: export(world, "laptop")) == "credential-not-now"
    assert not (home(world) / "laptop").exists()
    assert host.files.names(host.paths.credentials) == ()
    host.files.make_dir(host.paths.credentials / "laptop")  # cut off before anything was promised
    assert kept(world, "b").result is Result.NOTHING


# --- the end of one


@pytest.mark.parametrize("at", ["a", "b"])
def test_revoked_it_is_in_the_crl_and_its_files_are_gone(world, at):
    provide(world, at)
    serials = {certs.serial_of(installed(world, at).leaf)}
    days(world, 31)
    kept(world, at)
    serials.add(certs.serial_of(installed(world, at).leaf))
    assert len(serials) == 2
    place = world.host(at).paths.installed_credential("patroni")
    status, out, _ = typed(world, at, "mesh etcd credentials patroni --revoke --dry-run")
    assert (status, out.splitlines()[1].split(":")[0]) == (0, f"remove {place}")
    assert typed(world, at, "mesh etcd credentials patroni --revoke")[1] == "patroni revoked"
    assert not place.exists()
    assert serials <= revoked(world)
    before = crl(world).number
    status, _, err = typed(world, at, "mesh etcd credentials patroni --revoke")
    assert (status, crl(world).number) == (3, before)
    assert "got no certificate for patroni" in err[0]
    provide(world, at)
    provide(world, at, "haproxy")
    assert typed(world, at, "mesh etcd credentials haproxy --revoke")[0] == 0
    assert certs.serial_of(installed(world, at).leaf) not in revoked(world)


def test_while_the_signer_is_away_its_files_go_and_the_rest_follows(world):
    provide(world, "b")
    serial = certs.serial_of(installed(world, "b").leaf)
    world.net.cut("a", "b")
    status, out, _ = typed(world, "b", "mesh etcd credentials patroni --revoke")
    assert status == 0
    assert out.startswith("the revocation of patroni's certificate waits for a: ")
    assert not world.host("b").paths.installed_credential("patroni").exists()
    assert rule_of(lambda: provide(world, "b")) == "credential-not-now"
    assert "unreachable" not in typed(world, "b", "mesh etcd credentials")[1]
    kept(world, "b")
    assert not world.host("b").paths.credential_key("patroni").exists()
    world.net.heal()
    kept(world, "b")
    world.settle()
    assert serial in revoked(world)
    assert world.host("b").files.names(world.host("b").paths.credentials) == ()


def test_what_is_forgotten_here_can_still_be_revoked(world):
    """A disk that was put back knows nothing of it; the signer does."""
    provide(world, "b")
    serial = certs.serial_of(installed(world, "b").leaf)
    world.host("b").files.remove(world.host("b").paths.credentials)
    _, found = document(world, "b", "mesh etcd credentials")
    assert [(one["member"], one["name"]) for one in found["credentials"]] == [("b", "patroni")]
    assert typed(world, "b", "mesh etcd credentials patroni --revoke")[0] == 0
    assert serial in revoked(world)


def test_one_that_the_signer_has_forgotten_is_revoked_all_the_same(world):
    provide(world, "b")
    serial, ledger = certs.serial_of(installed(world, "b").leaf), world.host("a").paths.ledger
    lines = ledger.read_bytes().splitlines(keepends=True)
    ledger.write_bytes(b"".join(lines[:-1]))  # it signs by an older copy
    assert typed(world, "b", "mesh etcd credentials patroni --revoke")[:2] == (0, "patroni revoked")
    assert serial in revoked(world)


def test_they_go_with_their_member(world):
    provide(world, "c")
    serial = certs.serial_of(installed(world, "c").leaf)
    world.remove("a", "c")
    world.settle()
    assert serial in revoked(world)
    world.host("c").paths.told_removed.touch()  # as a member tells it that it meets
    world.tend("c")
    assert not world.host("c").paths.installed_credentials.exists()


def test_a_node_that_leaves_takes_none_along(world):
    provide(world, "b")
    world.leave("b")
    assert not world.host("b").paths.installed_credentials.exists()


# --- the list


def test_the_list_has_all_members_programs(world):
    provide(world, "a")
    provide(world, "b")
    days(world, 31)
    for name in "ab":
        kept(world, name)
    status, out, err = typed(world, "c", "mesh etcd credentials")
    assert (status, err) == (0, [])
    assert [line.split()[:3] for line in out.splitlines()] == [
        ["MEMBER", "NAME", "USER"],
        ["a", "patroni", "postgres"],
        ["b", "patroni", "postgres"],
    ]
    _, found = document(world, "b", "mesh etcd credentials patroni")
    own = next(one for one in found["credentials"] if one["member"] == "b")
    assert own["owner"] == "postgres"
    assert own["serial"] == certs.serial_of(installed(world, "b").leaf)
    assert own["key"].endswith("/etc/keel/credentials/patroni/key.pem")
    assert "PRIVATE" not in json.dumps(found)


def test_without_the_signer_it_has_this_member_s_own(world):
    provide(world, "b")
    world.net.cut("a", "b")
    status, out, err = typed(world, "b", "mesh etcd credentials")
    assert (status, len(out.splitlines())) == (0, 2)
    assert err[0].startswith("keel: only this member's own: the list waits for a: ")


# --- what is refused


def test_bad_options_are_refused_with_what_is_meant(world):
    for line, expected in {
        "--revoke": "name the program",
        "patroni --owner postgres --revoke": "choose one of",
        "patroni --run true": "--run goes with --owner",
        "patroni --revoke --passphrase-file words": "--passphrase-file with --bundle",
        "Patroni! --owner postgres": "a name has 1 to 63 of",
    }.items():
        status, _, err = typed(world, "b", f"mesh etcd credentials {line}")
        assert status == 2
        assert expected in err[0]


def test_a_name_is_either_a_program_s_here_or_used_elsewhere(world):
    provide(world, "b")
    assert rule_of(lambda: export(world, "patroni", "patroni")) == "credential-here"
    export(world, "laptop")
    assert rule_of(lambda: provide(world, "b", "laptop")) == "credential-elsewhere"


def test_a_user_that_does_not_exist_and_a_node_outside_the_cluster_are_refused(world):
    world.net.nodes["b"].proc.answers["id", "-u"] = Completed(returncode=1, stdout=b"", stderr=b"")
    assert rule_of(lambda: provide(world, "b")) == "no-such-user"
    del world.net.nodes["b"].proc.answers["id", "-u"]
    status, _, err = typed(world, "b", "mesh etcd credentials patroni --owner 1000")
    assert (status, err[0]) == (3, "keel: error: this machine has no user called 1000")
    world.create("e")
    host = world.host("e")
    host.files.remove(host.paths.etcd / "intermediate")
    assert rule_of(lambda: provide(world, "e")) == "no-certificate"


def ask(world, name, key):
    """As b asks, whatever it holds."""
    host, node = world.host("b"), world.loaded("b")
    signer = node.view.by_key(world.loaded("a").key)
    assert signer is not None
    request = etcdpki.new_request(pki.key(key), node.address) if key else b"no request"
    body = SignCredential(name=name, request=request)
    answer = rpc.call(host, node, signer, SIGN, body, SignCredentialAnswer)
    return answer.body.certificate


def refused_by_signer(world, name, key):
    return rule_of(lambda: ask(world, name, key))


def test_the_signer_gives_the_same_one_again_and_a_bounded_number(world, monkeypatch):
    assert ask(world, "p0", "0") == ask(world, "p0", "0")
    assert refused_by_signer(world, "p0", "") == "credential-request"
    assert refused_by_signer(world, "p1", "0") == "credential-key"
    for number in range(1, 8):
        ask(world, f"p{number}", f"{number}")
    assert refused_by_signer(world, "p8", "8") == "credential-too-many"
    assert isinstance(provide(world, "c", "p8"), ListedProgram)  # each member has its own bound
    world.net.clock.sleep(600)
    assert rule_of(lambda: provide(world, "b", "p8")) == "credential-too-many"
    assert kept(world, "b").result is Result.FAILED


def test_revoked_ones_count_until_they_end(world):
    host, node = world.host("a"), world.loaded("a")
    me = node.view.by_key(node.key)
    assert me is not None
    with store.locked(host):
        for number in range(credential_signing.MAX_UNEXPIRED - 1):  # and its client port's
            request = etcdpki.new_request(pki.key(f"{number}"), node.address)
            credential_signing.sign(host, me, "p", request)
        credential_signing.revoke(host, node, me, "p")
        assert valid_credentials(files.load_ledger(host), host.clock.now()) == ()
        request = etcdpki.new_request(pki.key("q"), node.address)
        found = rule_of(lambda: credential_signing.sign(host, me, "q", request))
    assert found == "credential-too-many"
    assert refused_by_signer(world, "p", "0") == "credential-key"


def test_an_answer_that_is_another_s_certificate_is_not_taken(world):
    """The signer's ledger says that b's key was given c's certificate."""
    provide(world, "c")
    provide(world, "b")
    ledger = files.load_ledger(world.host("a"))
    now = world.host("a").clock.now()
    (own,) = valid_credentials(ledger, now, world.loaded("b").address)
    other = certs.der(installed(world, "c").leaf)
    files.append_grant(
        world.host("a"), replace(own, time=now + timedelta(days=30), credential=other)
    )
    before = installed(world, "b")
    days(world, 31)
    found = kept(world, "b")
    assert found.result is Result.WAITING
    assert installed(world, "b") == before
    assert isinstance(before.leaf, x509.Certificate)


@pytest.mark.lives
def test_a_signer_whose_ledger_lost_a_program_learns_of_it_at_its_next_boot(world):
    a = world.net.nodes["a"]
    older = a.paths.ledger.read_bytes()
    serial = provide(world, "c").serial
    a.power_off()
    a.paths.ledger.write_bytes(older)
    world.boot("a")
    world.timers("a")
    assert serial in {line.serial for line in files.load_ledger(a.host).lines}


def test_a_damaged_note_is_set_aside_and_asks_for_the_command_again(world):
    provide(world, "b", run="echo \udce9")  # not UTF-8
    world.host("b").paths.credential_note("patroni").write_bytes(b"")
    assert "patroni is lost" in world.tend_step("b", "programs").text
    provide(world, "b", run=None)
    assert world.tend_step("b", "programs").text == "patroni: each has its files"
    installed(world, "b")


def test_status_does_without_the_trusted_roots_and_the_note_of_an_export(world):
    world.host("a").paths.signer_exported.write_bytes(b"{")
    world.host("a").paths.etcd_trust.unlink()
    assert status_of(world, "a").status.leader
