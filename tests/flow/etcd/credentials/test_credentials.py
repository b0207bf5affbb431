"""Certificates for programs are requested on a member, renewed, and revoked with that member."""

import json
import stat
from datetime import timedelta

import pytest
from cryptography import x509

from keel.mesh import etcdpki
from keel.mesh.channel import rpc
from keel.mesh.etcd.credentials import (
    commands as credential_commands,
    run_commands,
    signing as credential_signing,
    turns,
)
from keel.mesh.etcd.credentials.commands import ListedProgram
from keel.mesh.etcdmsg.credential_messages import SIGN, SignCredential, SignCredentialAnswer
from keel.mesh.etcdpki import Credential, certs, chain
from keel.mesh.etcdpki.ledger import valid_credentials
from keel.mesh.etcdpki.profile import CertificateKind
from keel.mesh.etcdstate import files
from keel.mesh.node import store
from keel.places.unit_names import ETCD_UNIT
from keel.ports import Completed
from keel.results.errors import DiskTrouble, PeerError, Refused
from keel.results.outcome import Result, Waiting
from keel.values.record_types import replace
from keel.values.types import Secret
from tests.etcdpki import make as pki
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.etcd.signer.lost_kit import without_signer
from tests.flow.growing import FOUNDERS, days, status_of, three_voters
from tests.flow.held import crl, failed

MADE = "mesh etcd credentials patroni --owner postgres"
RELOAD = "systemctl reload patroni"
REVOKED = "Revoked the certificates of patroni."
FILES = ("ca.pem", "cert.pem", "key.pem")
world = given(three_voters)


def provide(world, at, name="patroni", run=RELOAD):
    host, node = world.host(at), world.loaded(at)
    return credential_commands.provide(host, node, name, "postgres", run)


def installed(world, at, name="patroni"):
    """Verify the program's files and their permissions, and return the credential."""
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
    """The --run commands that were run on this member."""
    calls = world.net.nodes[at].proc.calls
    return [one.argv[-1] for one in calls if one.argv[:2] == ("systemd-run", "--no-block")]


def export(world, directory, name="laptop"):
    """Create files on b for use on another machine."""
    host, node = world.host("b"), world.loaded("b")
    credential_commands.export(host, node, name, home(world) / directory)


def rule_of(act):
    """The rule by which `act` is refused."""
    with pytest.raises((Refused, PeerError)) as refused:
        act()
    error = refused.value
    return error.reason if isinstance(error, PeerError) else error.rule


def kept(world, at):
    """The result of the tend's step for programs."""
    world.sync(at)
    return world.tend_step(at, "programs")


def home(world):
    """The directory on b that receives exported files."""
    found = world.net.nodes["b"].root / "root"
    found.mkdir(exist_ok=True)
    return found


def revoked(world):
    return {one.serial for one in crl(world).revoked}


@pytest.mark.simulated_hours
@pytest.mark.parametrize("at", ["a", "b"])
def test_a_program_s_certificate_is_installed_and_renewed_every_month(world, at):
    """On the signer and on another member, the same key gets a new certificate every month."""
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


def test_repeating_the_command_changes_nothing_unless_run_differs(world):
    assert typed(world, "b", f"{MADE} --run true")[0] == 0
    before = installed(world, "b")
    status, out, _ = typed(world, "b", MADE)
    place = world.host("b").paths.installed_credential("patroni")
    assert (status, out.splitlines()) == (
        0,
        [f"{place}/cert.pem", f"{place}/key.pem", f"{place}/ca.pem"],
    )
    assert installed(world, "b") == before
    assert (place / "command").read_text() == "true"  # the channel cannot write to this directory
    assert stat.S_IMODE((place / "command").stat().st_mode) == 0o400
    unchanged = "Dry run: nothing was changed. There is nothing to do."
    assert typed(world, "b", f"{MADE} --dry-run") == (0, unchanged, [])
    assert typed(world, "b", f"{MADE} --run date --dry-run")[1].splitlines()[1:] == [
        f"  - install the certificate, its key and the roots in {place} for user postgres",
        "  - after each renewal, run `date`",
    ]


def test_missing_or_altered_files_are_installed_again(world):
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


def test_a_deleted_user_is_reported(world):
    provide(world, "b")
    world.net.nodes["b"].proc.answers["id", "-u"] = Completed(returncode=1, stdout=b"", stderr=b"")
    days(world, 31)
    assert "no user named postgres" in kept(world, "b").text
    assert failed(world, "b") == ["no-such-user"]


def test_a_failed_run_command_is_reported_and_retried(world):
    provide(world, "b")
    units = world.net.nodes["b"].units
    units.background_fails = True
    days(world, 31)
    assert "the --run command of patroni has failed" in kept(world, "b").text
    assert failed(world, "b") == ["credential-command"]
    _, status = document(world, "b", "mesh status")
    (told,) = [one for one in status["warnings"] if one["code"] == "credential-command"]
    assert told["severity"] == "warning"
    assert "journalctl -u keel-credential-patroni" in told["remedy"]
    units.background_fails, units.background_seconds = False, 60
    kept(world, "b")
    assert commands(world, "b") == [RELOAD]
    world.net.clock.sleep(run_commands.RETRY_SECONDS)
    kept(world, "b")
    assert (commands(world, "b"), failed(world, "b")) == ([RELOAD] * 2, ["credential-command"])
    world.net.clock.sleep(60)
    assert kept(world, "b").result is Result.DONE
    assert failed(world, "b") == []


def test_commands_that_fail_take_turns_with_the_others(world):
    for number in range(3):
        provide(world, "b", f"p{number}", f"tell p{number}")
    units = world.net.nodes["b"].units
    units.background_seconds = 10**6
    days(world, 31)
    for _ in range(4):
        kept(world, "b")
        world.net.clock.sleep(turns.COMMAND_SECONDS)
    assert commands(world, "b") == ["tell p0", "tell p1", "tell p2", "tell p0"]


@pytest.mark.parametrize(("run", "expected"), [(None, []), ("echo $HOME", ["echo $$HOME"])])
def test_the_run_command_reaches_the_shell_unchanged(world, run, expected):
    """systemd turns $$ into $. Without --run, nothing is run."""
    provide(world, "b", run=run)
    days(world, 31)
    assert kept(world, "b").result is Result.DONE
    assert kept(world, "b").result is Result.NOTHING
    assert commands(world, "b") == expected


def test_the_tend_retries_while_the_signer_is_unreachable(world):
    world.net.cut("a", "b")
    status, out, _ = typed(world, "b", MADE)
    assert status == 0
    assert out.startswith("Not finished yet: the certificate of patroni is waiting for a: ")
    assert not world.host("b").paths.installed_credentials.exists()
    assert kept(world, "b").result is Result.WAITING
    world.net.heal()
    kept(world, "b")
    first = installed(world, "b")
    world.net.cut("a", "b")
    days(world, 60)
    assert kept(world, "b").result is Result.WAITING
    assert installed(world, "b") == first


def test_a_removed_signer_is_given_as_the_reason_for_the_wait(tmp_path):
    world = without_signer(tmp_path)
    found = provide(world, "b")
    assert isinstance(found, Waiting)
    assert "the signer a was removed" in found.why
    found = credential_commands.revoke(world.host("b"), world.loaded("b"), "patroni")
    assert isinstance(found, Waiting)
    assert found.waiting_for == "a signer"


def test_a_certificate_of_an_untrusted_root_is_replaced(world):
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


def test_nothing_is_requested_while_the_clock_is_wrong_or_unconfirmed(world):
    world.net.nodes["b"].clock.wrong_by = timedelta(minutes=10)
    world.sync("b")
    elsewhere = f"mesh etcd credentials laptop --out {home(world) / 'laptop'}"
    assert "is waiting for a correct clock: " in typed(world, "b", f"{MADE} --dry-run")[1]
    assert typed(world, "b", f"{elsewhere} --dry-run") == typed(world, "b", elsewhere)
    found = provide(world, "b")
    assert isinstance(found, Waiting)
    assert found.waiting_for == "a correct clock"
    world.net.nodes["b"].clock.wrong_by = timedelta()
    world.net.nodes["b"].power_off()
    world.net.cut("a", "b")
    world.net.cut("b", "c")
    world.boot("b")
    found = provide(world, "b")
    assert isinstance(found, Waiting)
    assert "no other member has responded since the boot" in found.why


# --- for use elsewhere


def test_out_writes_to_a_new_directory_and_never_overwrites(world):
    to, command = home(world) / "laptop", "mesh etcd credentials laptop --out"
    status, out, _ = typed(world, "b", f"{command} {to} --dry-run")
    assert (status, to.exists()) == (0, False)
    assert f"  - write the certificate, its key and the roots to {to}," in out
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
    assert f"{to} already exists" in err[0]
    assert "created the directory, its files are complete" in err[1]
    assert (to / "key.pem").read_bytes() == key


def test_an_expiring_credential_is_reported_until_it_is_renewed(world):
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


def test_a_certificate_that_was_not_renewed_for_eleven_months_is_reported(world):
    provide(world, "b")
    world.net.cut("a", "b")
    days(world, 340)
    world.sync("b")
    (program,) = status_of(world, "b").programs
    assert (program.name, program.owner) == ("patroni", "postgres")
    _, status = document(world, "b", "mesh status")
    assert any("patroni certificate expires at" in one["text"] for one in status["warnings"])


def test_a_certificate_that_etcd_rejects_is_not_exported(world):
    before, process = home(world), world.etcd.processes["b"]
    line, process.accepts = f"mesh etcd credentials laptop --out {before}/laptop", frozenset()
    status, _, err = typed(world, "b", line)
    assert (status, list(before.iterdir())) == (4, [])  # the signer has signed a certificate
    assert "a test request to etcd with the new certificate failed" in err[0]
    world.net.nodes["b"].units.stop(ETCD_UNIT)
    status, out, err = typed(world, "b", line)
    assert (status, len(out.splitlines()), len(list((before / "laptop").iterdir()))) == (0, 3, 3)
    assert err[0].startswith("keel: The new files could not be tested against etcd: ")


def test_nothing_is_signed_for_a_directory_that_cannot_be_created(world):
    (home(world) / "a file").touch()
    with pytest.raises(DiskTrouble) as trouble:
        export(world, "a file/laptop")
    assert f"`namei -l '{home(world)}/a file/" in trouble.value.remedy()
    assert "laptop" not in typed(world, "a", "mesh etcd credentials")[1]


def test_nothing_is_exported_while_the_signer_is_unreachable(world):
    world.net.cut("a", "b")
    host = world.host("b")
    assert rule_of(lambda: export(world, "laptop")) == "credential-not-now"
    assert not (home(world) / "laptop").exists()
    assert host.files.names(host.paths.credentials) == ()
    host.files.make_dir(host.paths.credentials / "laptop")  # left by an interrupted command
    assert kept(world, "b").result is Result.NOTHING


# --- revocation


@pytest.mark.parametrize("at", ["a", "b"])
def test_a_revoked_credential_is_in_the_crl_and_its_files_are_removed(world, at):
    provide(world, at)
    serials = {certs.serial_of(installed(world, at).leaf)}
    days(world, 31)
    kept(world, at)
    serials.add(certs.serial_of(installed(world, at).leaf))
    assert len(serials) == 2
    place = world.host(at).paths.installed_credential("patroni")
    status, out, _ = typed(world, at, "mesh etcd credentials patroni --revoke --dry-run")
    assert (status, out.splitlines()[-1]) == (0, f"  - remove {place}")
    assert typed(world, at, "mesh etcd credentials patroni --revoke")[1] == REVOKED
    assert not place.exists()
    assert serials <= revoked(world)
    before = crl(world).number
    status, _, err = typed(world, at, "mesh etcd credentials patroni --revoke")
    assert (status, crl(world).number) == (3, before)
    assert "knows no certificate for patroni" in err[0]
    provide(world, at)
    provide(world, at, "haproxy")
    assert typed(world, at, "mesh etcd credentials haproxy --revoke")[0] == 0
    assert certs.serial_of(installed(world, at).leaf) not in revoked(world)


def test_revoke_removes_the_files_at_once_and_waits_for_an_unreachable_signer(world):
    provide(world, "b")
    serial = certs.serial_of(installed(world, "b").leaf)
    world.net.cut("a", "b")
    status, out, _ = typed(world, "b", "mesh etcd credentials patroni --revoke")
    assert status == 0
    assert out.startswith(
        "Not finished yet: the revocation of the certificates of patroni is waiting for a: "
    )
    assert not world.host("b").paths.installed_credential("patroni").exists()
    assert rule_of(lambda: provide(world, "b")) == "credential-not-now"
    assert document(world, "b", "mesh etcd credentials")[1]["credentials"] == []
    kept(world, "b")
    assert not world.host("b").paths.credential_key("patroni").exists()
    world.net.heal()
    kept(world, "b")
    world.settle()
    assert serial in revoked(world)
    assert world.host("b").files.names(world.host("b").paths.credentials) == ()


def test_a_certificate_that_the_member_has_forgotten_can_be_revoked(world):
    """A restored disk has no record of the program, but the signer has."""
    provide(world, "b")
    serial = certs.serial_of(installed(world, "b").leaf)
    world.host("b").files.remove(world.host("b").paths.credentials)
    _, found = document(world, "b", "mesh etcd credentials")
    assert [(one["member"], one["name"]) for one in found["credentials"]] == [("b", "patroni")]
    assert typed(world, "b", "mesh etcd credentials patroni --revoke")[0] == 0
    assert serial in revoked(world)


def test_a_certificate_that_the_signer_has_forgotten_can_be_revoked(world):
    provide(world, "b")
    serial, ledger = certs.serial_of(installed(world, "b").leaf), world.host("a").paths.ledger
    lines = ledger.read_bytes().splitlines(keepends=True)
    ledger.write_bytes(b"".join(lines[:-1]))  # an older copy of the ledger
    assert typed(world, "b", "mesh etcd credentials patroni --revoke")[:2] == (0, REVOKED)
    assert serial in revoked(world)


def test_a_removed_member_s_certificates_are_revoked_and_deleted(world):
    provide(world, "c")
    serial = certs.serial_of(installed(world, "c").leaf)
    world.remove("a", "c")
    world.settle()
    assert serial in revoked(world)
    world.host("c").paths.told_removed.touch()  # as if a member had reported the removal to c
    world.tend("c")
    assert not world.host("c").paths.installed_credentials.exists()


def test_a_node_that_leaves_deletes_the_files_of_its_programs(world):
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


def test_without_the_signer_the_list_has_only_the_local_programs(world):
    provide(world, "b")
    world.net.cut("a", "b")
    status, out, err = typed(world, "b", "mesh etcd credentials")
    assert (status, len(out.splitlines())) == (0, 2)
    assert err[0].startswith(
        "keel: Only this node's certificates are shown, because the full list is waiting for a: "
    )


# --- refusals


def test_invalid_options_are_refused_with_the_reason(world):
    for line, expected in {
        "--revoke": "the NAME of the program is missing",
        "patroni --owner postgres --revoke": "use only one of",
        "patroni --owner postgres --run \udcff": "not valid UTF-8",
        "patroni --revoke --run true": "use --run with --owner",
        "patroni --revoke --passphrase-file words": "can only be used with --bundle",
        "Patroni! --owner postgres": "a name must have 1 to 63",
    }.items():
        status, _, err = typed(world, "b", f"mesh etcd credentials {line}")
        assert status == 2
        assert expected in err[0]


def test_a_name_cannot_be_used_with_both_owner_and_out(world):
    provide(world, "b")
    assert rule_of(lambda: export(world, "patroni", "patroni")) == "credential-here"
    export(world, "laptop")
    assert rule_of(lambda: provide(world, "b", "laptop")) == "credential-elsewhere"


def test_a_user_that_does_not_exist_and_a_node_outside_the_cluster_are_refused(world):
    world.net.nodes["b"].proc.answers["id", "-u"] = Completed(returncode=1, stdout=b"", stderr=b"")
    assert rule_of(lambda: provide(world, "b")) == "no-such-user"
    del world.net.nodes["b"].proc.answers["id", "-u"]
    status, _, err = typed(world, "b", "mesh etcd credentials patroni --owner +1000")
    assert (status, err[0]) == (3, "keel: error: this machine has no user named +1000")
    world.create("e")
    host = world.host("e")
    host.files.remove(host.paths.etcd / "intermediate")
    assert rule_of(lambda: provide(world, "e")) == "no-certificate"


def ask(world, name, key):
    """Send a request from b to the signer, regardless of the files on b."""
    host, node = world.host("b"), world.loaded("b")
    signer = node.view.by_key(world.loaded("a").key)
    assert signer is not None
    request = etcdpki.new_request(pki.key(key), node.address) if key else b"no request"
    body = SignCredential(name=name, request=request)
    answer = rpc.call(host, node, signer, SIGN, body, SignCredentialAnswer)
    return answer.body.certificate


def refused_by_signer(world, name, key):
    return rule_of(lambda: ask(world, name, key))


def test_the_signer_repeats_its_answer_and_limits_the_number_of_programs(world, monkeypatch):
    first = ask(world, "p0", "0")
    assert ask(world, "p0", "0") == first
    assert refused_by_signer(world, "p0", "") == "credential-request"
    assert refused_by_signer(world, "p1", "0") == "credential-key"
    for number in range(1, 8):
        ask(world, f"p{number}", f"{number}")
    assert refused_by_signer(world, "p8", "8") == "credential-too-many"
    assert isinstance(provide(world, "c", "p8"), ListedProgram)  # the limit is per member
    world.net.clock.sleep(600)
    assert rule_of(lambda: provide(world, "b", "p8")) == "credential-too-many"
    assert kept(world, "b").result is Result.FAILED


def test_revoked_certificates_count_toward_the_limit(world):
    host, node = world.host("a"), world.loaded("a")
    me = node.view.by_key(node.key)
    assert me is not None
    with store.locked(host):
        for number in range(credential_signing.MAX_UNEXPIRED - 1):  # the client port has one
            request = etcdpki.new_request(pki.key(f"{number}"), node.address)
            credential_signing.sign(host, me, "p", request)
        credential_signing.revoke(host, node, me, "p")
        assert valid_credentials(files.load_ledger(host), host.clock.now()) == ()
        request = etcdpki.new_request(pki.key("q"), node.address)
        found = rule_of(lambda: credential_signing.sign(host, me, "q", request))
    assert found == "credential-too-many"
    assert refused_by_signer(world, "p", "0") == "credential-key"


def test_an_answer_with_another_member_s_certificate_is_rejected(world):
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


@pytest.mark.simulated_hours
def test_a_signer_whose_ledger_lost_a_program_learns_of_it_at_its_next_boot(world):
    a = world.net.nodes["a"]
    older = a.paths.ledger.read_bytes()
    serial = provide(world, "c").serial
    a.power_off()
    a.paths.ledger.write_bytes(older)
    world.boot("a")
    world.timers("a")
    assert serial in {line.serial for line in files.load_ledger(a.host).lines}


def test_a_damaged_note_is_reported_and_repaired_by_repeating_the_command(world):
    provide(world, "b", run="echo \udce9")  # not UTF-8
    world.host("b").paths.credential_note("patroni").write_bytes(b"")
    assert "keel has lost its record of patroni" in world.tend_step("b", "programs").text
    provide(world, "b", run=None)
    assert world.tend_step("b", "programs").text == "no files need to be updated for patroni"
    installed(world, "b")


def test_status_works_without_the_trust_file_and_with_a_damaged_export_note(world):
    world.host("a").paths.signer_exported.write_bytes(b"{")
    world.host("a").paths.etcd_trust.unlink()
    assert status_of(world, "a").status.leader
