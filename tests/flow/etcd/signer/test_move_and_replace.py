"""The signer is moved to another member, or replaced from an export after it is lost."""

import re
import shutil
from datetime import timedelta

import pytest
from msgspec import structs

from keel.formats import codec
from keel.mesh import etcd_hooks
from keel.mesh.channel import rpc
from keel.mesh.channel.handler_types import Handler
from keel.mesh.etcd.credentials import commands as credential_commands
from keel.mesh.etcd.credentials.commands import ListedProgram
from keel.mesh.etcd.signer import (
    export as signer_export,
    record as signer_record,
    state as signer_state,
)
from keel.mesh.etcd.signer.move import HAND_OVER, HandOver, HandOverAnswer
from keel.mesh.etcd.signer.state import SignerFile
from keel.mesh.etcdmsg import PROBE
from keel.mesh.etcdmsg.credential_messages import Program
from keel.mesh.etcdpki import Credential, bundle, certs, chain
from keel.mesh.etcdpki.certs import Serial
from keel.mesh.etcdpki.ledger import valid_credentials
from keel.mesh.etcdpki.profile import CertificateKind
from keel.mesh.etcdstate import files
from keel.mesh.membership.key_pairs import seal
from keel.mesh.membership.records import Direction
from keel.mesh.monitoring.observing import signer_view
from keel.results.errors import BadValue, PeerError, Refused
from keel.results.outcome import Waiting
from keel.values.types import NodeName, Secret
from tests.etcdpki import make as pki
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.etcd.signer.lost_kit import without_signer
from tests.flow.etcd.signer.move_and_replace_kit import (
    WORDS,
    export,
    exported,
    gone,
    move,
    offline,
    replace,
    rounds,
    signers,
    signs_for_all,
)
from tests.flow.etcd.signer.record_kit import decide, told
from tests.flow.growing import FOUNDERS, grow, three_voters
from tests.flow.held import crl, failed, status_json
from tests.flow.removing import sign
from tests.flow.world import World
from tests.raises import raises

world = given(three_voters)


@pytest.mark.simulated_hours
def test_a_move_keeps_the_ledger_and_restarts_no_etcd(world):
    running = dict(world.etcd.processes)
    before = files.load_ledger(world.host("a"))
    assert move(world, "a", "b") is None
    assert signers(world) == ["b"]
    assert files.load_ledger(world.host("b")).lines[: len(before.lines)] == before.lines
    assert world.host("a").files.names(world.host("a").paths.roots) == ()
    signs_for_all(world, "b", FOUNDERS)
    assert dict(world.etcd.processes) == running
    world.admit("d")
    grow(world, *"abcd")


@pytest.mark.simulated_hours
def test_the_old_signer_may_leave(world):
    with raises(Refused, "leave-holder"):
        world.leave("a")
    world.admit("d")
    grow(world, *"abcd")
    move(world, "a", "b")
    rounds(world, "abcd")
    world.leave("a")
    signs_for_all(world, "b", "bcd")


def test_a_move_can_be_repeated_after_a_lost_answer(world):
    world.net.lose("reply", source="a", path="/v1/etcd")
    with pytest.raises(PeerError):
        move(world, "a", "b")
    assert signers(world) == ["a"]
    assert files_kept(world, "b")
    world.net.clock.sleep(4000)
    world.timers("b")
    assert not files_kept(world, "b")  # the staged files have expired
    world.net.lose("reply", source="a", path="/v1/etcd", skip=PIECES)
    found = move(world, "a", "b")
    assert isinstance(found, Waiting)
    assert signers(world) == ["b"]
    assert move(world, "a", "b") is None
    assert world.host("a").files.names(world.host("a").paths.roots) == ()
    assert not files_kept(world, "b")


PIECES = 1
"""The number of messages that the files of a signer with three grants need."""


def files_kept(world, name):
    return world.host(name).paths.signer_state.exists()


@pytest.mark.simulated_hours
def test_a_new_signer_whose_staged_files_expired_receives_them_again(world):
    """b was offline when its record took effect, and discarded the staged files after an hour."""
    world.net.lose("request", source="a", path="/v1/etcd", skip=PIECES)
    assert isinstance(move(world, "a", "b"), Waiting)
    world.off("b", seconds=5000)
    world.net.partition("b", "ac")
    world.boot("b")
    world.timers("b")
    assert not files_kept(world, "b")
    world.net.heal()
    rounds(world)
    assert failed(world, "b") == ["signer-key-missing"]
    assert move(world, "a", "b") is None
    assert world.host("a").files.names(world.host("a").paths.roots) == ()
    signs_for_all(world, "b", FOUNDERS)


@pytest.mark.simulated_hours
def test_the_new_signer_signs_at_once_although_another_member_is_offline(world):
    """The previous signer has handed over everything that was signed."""
    world.net.nodes["c"].power_off()
    world.kicks.clear()
    world.net.clock.sleep(60)
    assert move(world, "a", "b") is None
    signs_for_all(world, "b", "ab")


def test_an_operator_s_directory_beside_the_keys_is_ignored(world):
    roots = world.host("a").paths.roots
    shutil.copytree(roots / "g1", roots / "g1.bak")
    assert export(world).exists()
    assert move(world, "a", "b") is None
    assert signers(world) == ["b"]


def test_signer_commands_are_refused_on_other_members(world):
    for line in ("signer move c", "signer export /keys", "rotate-ca"):
        status, _, err = typed(world, "b", f"mesh etcd {line} --dry-run")
        assert (status, err[1]) == (3, "keel: hint: run this command on a")
    out = typed(world, "b", "mesh etcd signer move a --dry-run")[1]
    assert out == "Dry run: nothing was changed. There is nothing to do."
    assert move(world, "b", "a") is None
    for source, target, rule in (("a", "a", "signer-here"), ("b", "c", "not-the-holder")):
        with raises(Refused, rule):
            move(world, source, target)


@pytest.mark.simulated_hours
def test_a_signer_replaced_from_an_export_learns_of_newer_certificates(world):
    file = export(world)
    host, node = world.host("c"), world.loaded("c")
    credential_commands.provide(host, node, "patroni", "postgres", None)  # since the export
    gone(world)
    replace(world, "b", file)
    signs_for_all(world, "b", "bc")
    ledger = files.load_ledger(world.host("b"))
    (known,) = valid_credentials(ledger, host.clock.now(), world.loaded("c").address)
    assert known.name == "patroni"


@pytest.mark.simulated_hours
def test_a_new_signer_learns_of_the_newer_certificates_of_client_ports(world):
    file = export(world)
    for name in "bc":
        shutil.rmtree(world.host(name).paths.etcd / "server", ignore_errors=True)
        world.tend(name)
    serials = {certs.serial_of(files.load_server(world.host(name))[1].leaf) for name in "bc"}
    gone(world)
    replace(world, "b", file)
    signs_for_all(world, "b", "bc")
    assert serials <= {line.serial for line in files.load_ledger(world.host("b")).lines}


@pytest.mark.simulated_hours
def test_a_certificate_revoked_after_the_export_stays_revoked(world):
    host, node = world.host("c"), world.loaded("c")
    credential_commands.provide(host, node, "patroni", "postgres", None)
    file = export(world)
    credential_commands.revoke(host, node, "patroni")
    rounds(world)
    gone(world)
    replace(world, "b", file)
    rounds(world, "bc", 3)
    assert valid_credentials(files.load_ledger(world.host("b")), host.clock.now()) == ()


@pytest.mark.simulated_hours
def test_an_export_may_be_older_than_the_successor_s_own_certificates(world):
    file = export(world)
    host, node = world.host("b"), world.loaded("b")
    credential_commands.provide(host, node, "patroni", "postgres", None)
    for _ in range(RENEWED_WEEKS):
        world.net.clock.leap(7 * 86400)
        world.net.clock.sleep(30)
        for name in FOUNDERS:
            world.sync(name)
            world.tend(name)
    granted = files.load_intermediate(host)
    assert granted[0] > 1
    gone(world)
    replace(world, "b", file)
    signs_for_all(world, "b", "bc")
    known = valid_credentials(files.load_ledger(host), host.clock.now(), node.address)
    assert "patroni" in [one.name for one in known]


RENEWED_WEEKS = 40
"""After this time, each member has its second intermediate certificate."""


@pytest.mark.simulated_hours
def test_a_reported_certificate_is_recovered_only_under_its_signed_name(world):
    """A member's report is not trusted, because an unreadable ledger line would stop the signer."""
    file = export(world)
    host, node = world.host("c"), world.loaded("c")
    credential_commands.provide(host, node, "patroni", "postgres", None)
    gone(world)
    note = host.paths.credentials / "patroni"
    note.rename(note.with_name("other"))
    replace(world, "b", file)
    signs_for_all(world, "b", "bc")
    ledger = files.load_ledger(world.host("b"))
    assert valid_credentials(ledger, host.clock.now(), node.address) == ()
    raw = codec.dumps(Program(name=NodeName("x" * 70000), certificate=b"", in_use=True))
    with pytest.raises(BadValue):
        codec.loads(Program, raw, max_bytes=len(raw))


@pytest.mark.simulated_hours
def test_a_replaced_signer_that_returns_stops_signing_and_can_remove_its_keys(world):
    file = export(world)
    gone(world)
    replace(world, "b", file)
    rounds(world, "bc", 3)
    world.boot("a")
    world.settle()
    rounds(world, FOUNDERS, 3)
    assert signers(world) == ["b"]
    _, status = document(world, "a", "mesh status")
    (told,) = [one for one in status["warnings"] if one["code"] == "signer-moved"]
    assert told["text"].startswith("b has replaced this node as the signer")
    assert typed(world, "a", "mesh etcd signer move b")[:2] == (0, "The signer is now b.")
    assert world.host("a").files.names(world.host("a").paths.roots) == ()
    signs_for_all(world, "b", FOUNDERS)


@pytest.mark.simulated_hours
def test_a_revocation_by_the_isolated_old_signer_is_kept(world):
    """The old signer continues to sign for the members that it reaches, until it learns of its
    successor."""
    file = export(world)
    world.net.partition("a", "bc")
    replace(world, "b", file)
    rounds(world, "bc", 3)
    revoked = {ended(world, name, whose) for name, whose in (("b", "b"), ("b", "c"), ("a", "a"))}
    assert crl(world, "a").number < crl(world, "b").number
    world.net.heal()
    rounds(world, FOUNDERS, 3)
    for name in FOUNDERS:
        assert revoked <= {one.serial for one in crl(world, name).revoked}


def ended(world, signs, name):
    """Create and revoke a program's certificate on that member, and return its serial."""
    host, node = world.host(name), world.loaded(name)
    made = credential_commands.provide(host, node, "haproxy", "haproxy", None)
    assert isinstance(made, ListedProgram)
    assert made.serial is not None
    assert credential_commands.revoke(host, node, "haproxy") is None
    assert made.serial in {one.serial for one in crl(world, signs).revoked}
    return Serial(made.serial)


def test_an_export_is_one_file_that_needs_the_passphrase(world):
    root = world.net.nodes["a"].root
    assert "exported" not in typed(world, "a", "mesh etcd signer")[1]
    assert typed(world, "a", f"mesh etcd signer export {root}/keys --dry-run")[0] == 0
    assert not (root / "keys").exists()
    assert exported(world)[:2] == (0, f"{root}/keys")
    whole = (root / "keys").read_bytes()
    assert (root / "keys").stat().st_mode & 0o777 == 0o600
    assert b"PRIVATE" not in whole
    assert b"grants" not in whole
    assert exported(world)[0] == 3
    assert (root / "keys").read_bytes() == whole
    assert "The keys were last exported at 20" in typed(world, "a", "mesh etcd signer")[1]
    gone(world)
    for file, words, rule in (
        ("keys", b"another passphrase", "passphrase-wrong"),
        ("words", WORDS.reveal(), "signer-state"),
        ("none", WORDS.reveal(), "signer-state"),
    ):
        with raises(Refused, rule):
            replace(world, "b", root / file, Secret(words))
    assert signers(world, "bc") == []
    line = f"mesh etcd signer replace --from {root}/keys"
    assert typed(world, "b", f"{line} --passphrase-file {root}/words --dry-run")[1].splitlines()[
        1:
    ] == ["  - make this node the signer instead of a, with the same root"]
    status, out, err = typed(world, "b", f"{line} --passphrase-file {root}/words")
    assert (status, out) == (0, "Made this node the signer instead of a.")
    assert err == [
        "keel: hint: if a is permanently lost, run `keel mesh replace a --key FILE`",
        f"keel: hint: keep {root}/keys outside the mesh, and not on this node",
    ]


def test_an_export_makes_a_certificate_for_a_week_anywhere(world):
    exported(world)
    world.node("x")  # not in any mesh
    for name in "bx":
        place = world.net.nodes[name].root / "backup"
        status, out, _ = offline(world, name, "--dry-run")
        assert (status, out.splitlines()[1:]) == (
            0,
            [f"  - write a certificate that is valid for a week, its key and the roots to {place}"],
        )
        status, out, (validity, origin, fingerprint) = offline(world, name)
        assert (status, out.splitlines()) == (
            0,
            [f"{place}/cert.pem", f"{place}/key.pem", f"{place}/ca.pem"],
        )
        root = certs.fingerprint(files.load_roots(world.host("a"))[0])
        assert validity.startswith("keel: Created a certificate that is valid until 2026-01-08T")
        assert origin.startswith("keel: Signed with root g1 from the signer's files of 2026-01-01T")
        assert fingerprint == f"keel: The root's fingerprint is {root}."
        (leaf,) = certs.parse_pem_certificates((place / "cert.pem").read_bytes(), most=1)
        credential = Credential(leaf=leaf, chain=(), key=Secret((place / "key.pem").read_bytes()))
        now, address = world.host("a").clock.now(), world.loaded("a").address
        roots = bundle.parse_bundle((place / "ca.pem").read_bytes())
        chain.check_credential(
            credential,
            roots,
            now=now,
            address=address,
            kind=CertificateKind.PROGRAM,
            program="backup.offline",
        )
        assert timedelta(days=6) < leaf.not_valid_after_utc - now <= timedelta(days=7)
        assert offline(world, name)[0] == 3  # the directory already exists


@pytest.mark.parametrize(
    ("file", "expected"),
    [("", "has no key of a root"), ("words", "nor an export"), ("none", "does not exist")],
)
def test_bundle_refuses_a_file_that_is_not_an_export(world, file, expected):
    root = world.net.nodes["a"].root
    exported(world)
    line = f"mesh etcd credentials backup --bundle {root}/{file} --passphrase-file {root}/words"
    status, _, err = typed(world, "a", f"{line} --out {root}/backup")
    assert status == 3
    assert expected in err[0]
    assert "`keel mesh etcd signer export`" in err[1]


@pytest.mark.simulated_hours
def test_bundle_refuses_an_export_that_is_older_than_the_root(world):
    exported(world)
    decide(world, "a", 2, 2, 1)
    told(world)
    status, _, err = offline(world, "b")
    assert (status, err[0].partition(" has the key ")[2]) == (
        3,
        "of root g1, but according to this machine root g2 signs",
    )


@pytest.mark.simulated_hours
def test_an_export_does_not_end_the_warning_about_a_missing_recovery_key(tmp_path):
    world = three_voters(tmp_path, has_key=False)
    assert exported(world)[0] == 0
    codes = [one["code"] for one in document(world, "a", "mesh status")[1]["warnings"]]
    assert codes == ["signer-unexported"]


def test_the_signer_command_shows_the_signer_and_the_first_expiry(world):
    status, out, _ = typed(world, "b", "mesh etcd signer")
    lines = out.splitlines()
    assert (status, lines[:2]) == (
        0,
        ["The signer is a, with root certificate number 1 (g1).", "The signer responds."],
    )
    assert re.fullmatch(r"If the signer .* of [abc] expires first, at 20.*", lines[2])
    world.net.clock.sleep(0.5)
    move(world, "a", "c")
    rounds(world)
    _, found = document(world, "b", "mesh etcd signer")
    assert (found["signer"], found["generation"], found["answers"]) == ("c", 1, True)
    assert found["since"]
    world.off("c")
    printed = typed(world, "b", "mesh etcd signer")[1].splitlines()
    assert printed[:2] == [
        "The signer is c, with root certificate number 1 (g1).",
        "The signer does not respond.",
    ]
    assert re.fullmatch(r"The signer or the roots last changed at 20[0-9T:-]+Z\.", printed[2])


def test_without_a_root_there_is_no_signer(tmp_path):
    world = World(tmp_path)
    world.mesh("ab", mode="cloud")
    with raises(Refused, "no-signer"):
        signer_view.describe_signer(world.host("a"), world.loaded("a"))
    with raises(Refused, "no-certificate"):
        replace(world, "a", tmp_path)


def test_invalid_arguments_are_refused_with_the_reason(world, tmp_path):
    for line, expected in {
        "move": "`move` needs the name of a member",
        "export": "`export` needs the name of a new file",
        "replace keys": "To read the keys from keys, use --from",
        "replace --passphrase-file words": "--passphrase-file can only be used with",
        "export keys --from other": "--from can only be used with `replace`",
        "export keys": "cannot prompt for the passphrase without a terminal",
        f"export keys --passphrase-file {tmp_path}/none": "No such file",
    }.items():
        status, _, err = typed(world, "a", f"mesh etcd signer {line}")
        assert status == 2, line
        assert expected in err[0]


def test_a_short_passphrase_and_the_replacement_of_a_responding_signer_are_refused(world):
    host, node = world.host("a"), world.loaded("a")
    with raises(Refused, "passphrase-short"):
        signer_export.export(
            host, node, world.net.nodes["a"].root / "keys", lambda: Secret(b"short")
        )
    for name, rule in (("a", "signer-here"), ("b", "signer-answers")):
        with raises(Refused, rule):
            replace(world, name, host.paths.etcd, None)


def test_a_move_is_advised_only_if_the_signer_confirms_its_role(world):
    line = "mesh etcd signer replace"
    assert "signer move b` on a" in document(world, "b", line)[1]["remedy"]
    world.net.unanswered.add(("a", PROBE))
    _, error = document(world, "b", line)
    assert error["rule"] == "signer-answers"
    assert error["remedy"].startswith("run `keel mesh sync` on a")


def test_signer_move_prints_its_plan_and_resumes_after_a_lost_answer(world):
    status, out, _ = typed(world, "a", "mesh etcd signer move b --dry-run")
    roots = world.host("a").paths.roots
    remove_key = f"  - remove this node's copy of the root's key from {roots}"
    assert status == 0
    assert out.splitlines()[1:] == [
        "  - send the root's key and the list of signed certificates to b",
        "  - make b the signer",
        remove_key,
    ]
    assert signers(world) == ["a"]
    world.net.lose("reply", source="a", path="/v1/etcd", skip=PIECES)
    status, out, err = typed(world, "a", "mesh etcd signer move b")
    assert status == 0
    assert out.startswith(f"Not finished yet: the removal of the keys in {roots} is waiting for b:")
    assert err == ["keel: hint: run `keel mesh etcd signer move b` again"]
    out = typed(world, "a", "mesh etcd signer move b --dry-run")[1]
    assert out.splitlines()[1:] == [remove_key]
    assert typed(world, "a", "mesh etcd signer move b")[:2] == (0, "The signer is now b.")


# --- what the old and the new signer reject from each other


def offered(world, data, source="a"):
    """Send these files to b, and return the rule by which b refuses them."""
    host, node, to = world.host(source), world.loaded(source), world.member(source, "b")
    body = HandOver(number=0, of=1, piece=seal(to.claimed, data))
    with pytest.raises(PeerError) as refused:
        rpc.call(host, node, to, HAND_OVER, body, HandOverAnswer)
    return refused.value.reason


def test_invalid_signer_files_are_not_staged(world):
    host, node = world.host("a"), world.loaded("a")
    state = signer_state.collect(host, node)
    assert "PRIVATE" not in repr(state)
    whole = codec.dumps(state)
    assert offered(world, b"{}") == "signer-state"
    assert offered(world, whole.replace(b"roots/g1", b"../../g1")) == "signer-state"
    assert offered(world, codec.dumps(structs.replace(state, files=()))) == "signer-state"
    keys = [SignerFile(name=f"roots/g1/root.{end}", data=b"x") for end in ("pem", "key")]
    assert offered(world, codec.dumps(structs.replace(state, files=tuple(keys)))) == "signer-state"
    pem = host.paths.generation(1) / "root.pem"
    other = [
        SignerFile(name="roots/g1/root.pem", data=pem.read_bytes()),
        SignerFile(name="roots/g1/root.key", data=pki.key("x").reveal()),
    ]
    assert offered(world, codec.dumps(structs.replace(state, files=tuple(other)))) == "signer-state"
    assert offered(world, whole, "c") == "handover-not-signer"
    assert not files_kept(world, "b")


def test_damaged_staged_files_are_reported(world):
    host = world.host("b")
    host.files.write(host.paths.signer_state, b"{")
    world.tend("b")
    assert failed(world, "b") == ["state-corrupt"]


def test_a_member_without_etcd_cannot_take_over(world):
    world.admit("f", mode="cloud")
    with raises(Refused, "signer-unfit"):
        move(world, "a", "f")


def answers(world, name, record):
    """Make the member answer every `hand-over` with this record."""

    def act(_asked):
        return HandOverAnswer(record=record())

    handlers = etcd_hooks.handlers()
    kinds = {**handlers.etcd, HAND_OVER: Handler(body=HandOver, handle=act)}
    world._handlers[name] = structs.replace(handlers, etcd=kinds)


def test_a_move_rejects_an_answer_that_is_not_the_requested_record(world):
    host, node = world.host("b"), world.loaded("b")
    mine = files.load_statement_envelope(host) or b""
    roots = files.load_roots(host)
    foreign = signer_record.draft(host, node, pki.root(), roots=roots)
    for raw in (b"", mine, foreign):
        answers(world, "b", lambda raw=raw: raw)
        with raises(PeerError, "bad-answer"):
            move(world, "a", "b")
    assert signers(world) == ["a"]


def sign_something(world):
    host, ledger = world.host("a"), files.load_ledger(world.host("a"))
    files.append_grant(host, ledger.lines[-1])


def test_a_move_is_repeated_or_refused_if_the_ledger_changes_during_the_transfer(world):
    handlers, busy = etcd_hooks.handlers(), [True] * 4
    hand_over = handlers.etcd[HAND_OVER].handle

    def handle(request):
        if busy and busy.pop():
            sign_something(world)
        return hand_over(request)

    kinds = {**handlers.etcd, HAND_OVER: Handler(body=HandOver, handle=handle)}
    world._handlers["b"] = structs.replace(handlers, etcd=kinds)
    with raises(Refused, "signer-busy"):
        move(world, "a", "b")
    assert move(world, "a", "b") is None
    assert files.load_ledger(world.host("b")) == files.load_ledger(world.host("a"))


def test_a_ledger_of_any_size_is_handed_over_in_pieces(world):
    for _ in range(200):
        sign_something(world)
    before = files.load_ledger(world.host("a"))
    move(world, "a", "b")
    assert files.load_ledger(world.host("b")) == before


@pytest.mark.simulated_hours
def test_a_signer_that_was_already_removed_can_be_replaced(tmp_path):
    world = without_signer(tmp_path)
    replace(world, "b", world.host("a").paths.etcd, None)
    rounds(world, "bcd", 3)
    assert signers(world, "bcd") == ["b"]
    _, status = document(world, "c", "mesh status")
    assert "signer-lost" not in [one["code"] for one in status["warnings"]]


@pytest.mark.simulated_hours
def test_a_rotation_continues_on_the_next_signer(world):
    """Two roots are trusted, and the second signs."""
    decide(world, "a", 2, 2, 1)
    told(world)
    gone(world)
    replace(world, "b", world.host("a").paths.etcd, None)
    record = files.load_signing_record(world.host("b"))
    assert (record.signs, record.direction) == (2, Direction.FORWARD)


def advised(world, name):
    return [note["code"] for note in status_json(world.host(name))["advice"]]


@pytest.mark.simulated_hours
def test_a_takeover_with_an_export_calls_for_a_new_root_on_every_member(tmp_path):
    """With a recovery key, the signer's copy would show that the export is complete."""
    world = three_voters(tmp_path, has_key=False)
    file = export(world)
    gone(world)
    replace(world, "b", file)
    rounds(world, "bc", 3)
    for name in "bc":
        assert "revocation-incomplete" in advised(world, name)
    assert typed(world, "b", "mesh etcd replace-ca-now --confirm b")[0] == 0
    rounds(world, "bc", 3)
    for name in "bc":
        assert "revocation-incomplete" not in advised(world, name)


@pytest.mark.simulated_hours
def test_a_removal_after_a_move_needs_no_new_root(world):
    assert move(world, "a", "b") is None
    sign(world, "a", "c")
    assert "revocation-incomplete" not in advised(world, "a")
