"""Another member signs: moved by the signer's word, or replaced from an export when it is gone."""

import dataclasses
import re
import shutil
from datetime import timedelta

import pytest
from msgspec import structs

from keel import codec
from keel.errors import BadValue, PeerError, Refused
from keel.mesh import etcd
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
from keel.mesh.etcdmsg.credentialmessages import Program
from keel.mesh.etcdpki import Credential, bundle, certs, chain
from keel.mesh.etcdpki.certs import Serial
from keel.mesh.etcdpki.ledger import valid_credentials
from keel.mesh.etcdpki.profile import CertificateKind
from keel.mesh.etcdstate import files
from keel.mesh.membership.key_pairs import seal
from keel.mesh.membership.records import Direction
from keel.mesh.monitoring import signer_view
from keel.outcome import Waiting
from keel.types import NodeName, Secret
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
from tests.flow.held import crl, failed
from tests.flow.world import World
from tests.raises import raises

world = given(three_voters)


@pytest.mark.lives
def test_moved_it_signs_on_with_all_that_was_signed(world):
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


@pytest.mark.lives
def test_the_old_signer_may_leave(world):
    with raises(Refused, "leave-holder"):
        world.leave("a")
    world.admit("d")
    grow(world, *"abcd")
    move(world, "a", "b")
    rounds(world, "abcd")
    world.leave("a")
    signs_for_all(world, "b", "bcd")


def test_an_answer_that_was_lost_is_asked_for_again(world):
    world.net.lose("reply", source="a", path="/v1/etcd")
    with pytest.raises(PeerError):
        move(world, "a", "b")
    assert signers(world) == ["a"]
    assert files_kept(world, "b")
    world.net.clock.sleep(4000)
    world.timers("b")
    assert not files_kept(world, "b")  # nobody came back to it
    world.net.lose("reply", source="a", path="/v1/etcd", skip=PIECES)
    found = move(world, "a", "b")
    assert isinstance(found, Waiting)
    assert signers(world) == ["b"]
    assert move(world, "a", "b") is None
    assert world.host("a").files.names(world.host("a").paths.roots) == ()
    assert not files_kept(world, "b")


PIECES = 1
"""Of the files of a signer that has granted three."""


def files_kept(world, name):
    return world.host(name).paths.signer_state.exists()


@pytest.mark.lives
def test_who_hears_too_late_that_it_signs_gets_the_files_once_more(world):
    """It was off while its record began to count, and dropped what it had kept for an hour."""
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


def test_it_signs_at_once_though_another_member_is_off(world):
    """What was signed is known of the signer before, which gave all that it had."""
    world.net.nodes["c"].power_off()
    world.kicks.clear()
    world.net.clock.sleep(60)
    assert move(world, "a", "b") is None
    signs_for_all(world, "b", "ab")


def test_what_an_operator_keeps_beside_the_keys_is_no_key(world):
    roots = world.host("a").paths.roots
    shutil.copytree(roots / "g1", roots / "g1.bak")
    assert export(world).exists()
    assert move(world, "a", "b") is None
    assert signers(world) == ["b"]


def test_refused_is_who_cannot_sign(world):
    for line in ("signer move c", "signer export /keys", "rotate-ca"):
        status, _, err = typed(world, "b", f"mesh etcd {line} --dry-run")
        assert (status, err[1]) == (3, "keel: hint: type the same on a, the signer")
    assert typed(world, "b", "mesh etcd signer move a --dry-run")[1] == "nothing to do"
    assert move(world, "b", "a") is None
    for source, target, rule in (("a", "a", "signer-here"), ("b", "c", "not-the-holder")):
        with raises(Refused, rule):
            move(world, source, target)


def test_replaced_from_an_export_everything_renews_and_grows_again(world):
    file = export(world)
    host, node = world.host("c"), world.loaded("c")
    credential_commands.provide(host, node, "patroni", "postgres", None)  # since the export
    gone(world)
    replace(world, "b", file)
    signs_for_all(world, "b", "bc")
    ledger = files.load_ledger(world.host("b"))
    (known,) = valid_credentials(ledger, host.clock.now(), world.loaded("c").address)
    assert known.name == "patroni"


@pytest.mark.lives
def test_a_program_that_ended_since_the_export_stays_ended(world):
    host, node = world.host("c"), world.loaded("c")
    credential_commands.provide(host, node, "patroni", "postgres", None)
    file = export(world)
    credential_commands.revoke(host, node, "patroni")
    rounds(world)
    gone(world)
    replace(world, "b", file)
    rounds(world, "bc", 3)
    assert valid_credentials(files.load_ledger(world.host("b")), host.clock.now()) == ()


@pytest.mark.lives
def test_an_export_may_be_older_than_what_the_next_signer_was_given(world):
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
"""After which each member has its second intermediate."""


def test_a_program_is_taken_back_by_the_name_that_was_signed_alone(world):
    """Whatever a member says: a line of the ledger that nobody can read would stop the signer."""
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


@pytest.mark.lives
def test_the_old_machine_does_no_harm_and_can_be_used_again(world):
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
    assert told["text"].startswith("b signs now")
    assert typed(world, "a", "mesh etcd signer move b")[:2] == (0, "b signs now")
    assert world.host("a").files.names(world.host("a").paths.roots) == ()
    signs_for_all(world, "b", FOUNDERS)


@pytest.mark.lives
def test_what_the_old_one_revoked_while_it_was_cut_off_stays_revoked(world):
    """It goes on signing for whom it reaches, until it hears who signs now."""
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
    """The serial of a program's certificate on that member, revoked at once."""
    host, node = world.host(name), world.loaded(name)
    made = credential_commands.provide(host, node, "haproxy", "haproxy", None)
    assert isinstance(made, ListedProgram)
    assert made.serial is not None
    assert credential_commands.revoke(host, node, "haproxy") is None
    assert made.serial in {one.serial for one in crl(world, signs).revoked}
    return Serial(made.serial)


def test_exported_it_is_one_file_that_nobody_reads_without_the_words(world):
    root = world.net.nodes["a"].root
    assert "its keys were exported: never" in typed(world, "a", "mesh etcd signer")[1]
    assert typed(world, "a", f"mesh etcd signer export {root}/keys --dry-run")[0] == 0
    assert not (root / "keys").exists()
    assert exported(world)[:2] == (0, f"{root}/keys")
    whole = (root / "keys").read_bytes()
    assert (root / "keys").stat().st_mode & 0o777 == 0o600
    assert b"PRIVATE" not in whole
    assert b"grants" not in whole
    assert exported(world)[0] == 3
    assert (root / "keys").read_bytes() == whole
    assert "its keys were exported: 20" in typed(world, "a", "mesh etcd signer")[1]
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
    assert typed(world, "b", f"{line} --dry-run")[1].startswith("sign this node: with the same")
    status, out, err = typed(world, "b", f"{line} --passphrase-file {root}/words")
    assert (status, out) == (0, "this node signs now")
    assert err == ["keel: hint: if a is gone for good, `keel mesh remove a`"]


def test_an_export_makes_a_certificate_for_a_week_anywhere(world):
    exported(world)
    world.node("x")  # in no mesh
    for name in "bx":
        place = world.net.nodes[name].root / "backup"
        assert offline(world, name, "--dry-run")[:2] == (
            0,
            f"write {place}: certificate for a week, key and roots",
        )
        status, out, (text,) = offline(world, name)
        assert (status, out.splitlines()) == (
            0,
            [f"{place}/cert.pem", f"{place}/key.pem", f"{place}/ca.pem"],
        )
        root = certs.fingerprint(files.load_roots(world.host("a"))[0])
        assert text.startswith(f"keel: by root g1, {root}, as exported 2026-01-01T")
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
        assert offline(world, name)[0] == 3  # it is there already


@pytest.mark.parametrize(
    ("file", "expected"),
    [("", "is a directory"), ("words", "is no export"), ("none", "is not there")],
)
def test_another_file_than_an_export_makes_none(world, file, expected):
    root = world.net.nodes["a"].root
    exported(world)
    line = f"mesh etcd credentials backup --bundle {root}/{file} --passphrase-file {root}/words"
    status, _, err = typed(world, "a", f"{line} --out {root}/backup")
    assert status == 3
    assert expected in err[0]
    assert "`keel mesh etcd signer export`" in err[1]


def test_an_export_that_is_older_than_the_root_makes_none(world):
    exported(world)
    decide(world, "a", 2, 2, 1)
    told(world)
    status, _, err = offline(world, "b")
    assert (status, err[0].partition(" has the key ")[2]) == (
        3,
        "of root g1, and root g2 signs now, as this machine knows",
    )


def test_after_a_week_it_is_told_until_there_is_an_export(world):
    def told():
        codes = [one["code"] for one in document(world, "a", "mesh status")[1]["warnings"]]
        return "signer-unexported" in codes

    assert not told()
    world.net.clock.leap(8 * 86400)
    world.net.clock.sleep(30)
    assert told()
    assert exported(world)[0] == 0
    assert not told()


def test_it_is_reported_who_signs_and_until_when_all_works_without_it(world):
    status, out, _ = typed(world, "b", "mesh etcd signer")
    lines = out.splitlines()
    assert (status, lines[0]) == (0, "a signs with root g1, and answers")
    assert lines[1].startswith("if it is lost, etcd serves until 20")
    world.net.clock.sleep(0.5)
    move(world, "a", "c")
    rounds(world)
    _, found = document(world, "b", "mesh etcd signer")
    assert (found["signer"], found["generation"], found["answers"]) == ("c", 1, True)
    assert found["since"]
    world.off("c")
    printed = typed(world, "b", "mesh etcd signer")[1].splitlines()
    assert printed[0] == "c signs with root g1, and does not answer"
    assert re.fullmatch(r"since 20[0-9T:-]+Z", printed[1])


def test_without_a_root_there_is_no_signer(tmp_path):
    world = World(tmp_path)
    world.mesh("ab", mode="cloud")
    with raises(Refused, "no-signer"):
        signer_view.describe_signer(world.host("a"), world.loaded("a"))
    with raises(Refused, "no-certificate"):
        replace(world, "a", tmp_path)


def test_what_is_missing_is_named(world, tmp_path):
    for line, expected in {
        "move": "`move` needs a member",
        "export": "`export` needs a new file",
        "replace keys": "--from keys",
        "replace --passphrase-file words": "--passphrase-file goes with",
        "export keys --from other": "--from goes with `replace`",
        "export keys": "no terminal to ask for the passphrase",
        f"export keys --passphrase-file {tmp_path}/none": "No such file",
    }.items():
        status, _, err = typed(world, "a", f"mesh etcd signer {line}")
        assert status == 2, line
        assert expected in err[0]


def test_a_short_passphrase_and_a_signer_that_answers_are_refused(world):
    host, node = world.host("a"), world.loaded("a")
    with raises(Refused, "passphrase-short"):
        signer_export.export(
            host, node, world.net.nodes["a"].root / "keys", lambda: Secret(b"short")
        )
    for name, rule in (("a", "signer-here"), ("b", "signer-answers")):
        with raises(Refused, rule):
            replace(world, name, host.paths.etcd, None)


def test_moved_by_hand_it_says_what_it_does_and_goes_on(world):
    status, out, _ = typed(world, "a", "mesh etcd signer move b --dry-run")
    assert (status, [line.split()[0] for line in out.splitlines()]) == (
        0,
        ["hand-over", "sign-over", "destroy"],
    )
    assert signers(world) == ["a"]
    world.net.lose("reply", source="a", path="/v1/etcd", skip=PIECES)
    status, out, err = typed(world, "a", "mesh etcd signer move b")
    assert (status, out.split(" waits ")[0]) == (
        0,
        f"the end of the keys at {world.host('a').paths.roots}",
    )
    assert err == ["keel: hint: `keel mesh etcd signer move b` again"]
    out = typed(world, "a", "mesh etcd signer move b --dry-run")[1]
    assert out.startswith(f"destroy {world.host('a').paths.roots}")
    assert typed(world, "a", "mesh etcd signer move b")[:2] == (0, "b signs now")


# --- what one does not take from the other


def offered(world, data, source="a"):
    """What b says to these files."""
    host, node, to = world.host(source), world.loaded(source), world.member(source, "b")
    body = HandOver(number=0, of=1, piece=seal(to.claimed, data))
    with pytest.raises(PeerError) as refused:
        rpc.call(host, node, to, HAND_OVER, body, HandOverAnswer)
    return refused.value.reason


def test_files_that_are_no_signer_s_are_not_kept(world):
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


def test_damaged_on_its_way_to_the_record_it_is_told(world):
    host = world.host("b")
    host.files.write(host.paths.signer_state, b"{")
    world.tend("b")
    assert failed(world, "b") == ["state-corrupt"]


def test_a_member_without_etcd_cannot_take_over(world):
    world.admit("f", mode="cloud")
    with raises(Refused, "signer-unfit"):
        move(world, "a", "f")


def answers(world, name, record):
    """The node's channel gives this record, whatever it is sent."""

    def act(_asked):
        return HandOverAnswer(record=record())

    handlers = etcd.doors()
    kinds = {**handlers.etcd, HAND_OVER: Handler(body=HandOver, handle=act)}
    world._doors[name] = dataclasses.replace(handlers, etcd=kinds)


def test_a_record_that_was_not_asked_for_is_not_taken(world):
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


def test_what_is_signed_meanwhile_is_sent_as_well_or_nothing_moves(world):
    handlers, busy = etcd.doors(), [True] * 4
    hand_over = handlers.etcd[HAND_OVER].handle

    def handle(request):
        if busy and busy.pop():
            sign_something(world)
        return hand_over(request)

    kinds = {**handlers.etcd, HAND_OVER: Handler(body=HandOver, handle=handle)}
    world._doors["b"] = dataclasses.replace(handlers, etcd=kinds)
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


def test_a_signer_that_was_removed_already_is_replaced_as_well(tmp_path):
    world = without_signer(tmp_path)
    replace(world, "b", world.host("a").paths.etcd, None)
    rounds(world, "bcd", 3)
    assert signers(world, "bcd") == ["b"]
    _, status = document(world, "c", "mesh status")
    assert "signer-lost" not in [one["code"] for one in status["warnings"]]


@pytest.mark.lives
def test_a_replacement_of_the_root_goes_on_with_the_next_signer(world):
    """Two roots are trusted, and the second signs."""
    decide(world, "a", 2, 2, 1)
    told(world)
    gone(world)
    replace(world, "b", world.host("a").paths.etcd, None)
    record = files.load_signing_record(world.host("b"))
    assert (record.signs, record.direction) == (2, Direction.FORWARD)
