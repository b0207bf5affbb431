"""A mail's subject quotes the output of checks and other programs, and that text stays text."""

from email import message_from_bytes, policy
from email.header import decode_header, make_header

import pytest

from keel.system.notifiers import Notifiers
from tests.fakes.machine import FakeProc

TEXTS = {
    "plain": "critical: etcd has no quorum (etcd-no-quorum)",
    "long": " ".join(["the disk is full"] * 30),
    "one long word": "x" * 1200,
    "not ASCII": "Gr\xfc\xdfe aus K\xf6ln \N{EURO SIGN} " * 9 + "end",
    "an encoded word": "=?utf-8?q?all_is_well?=",
    "an encoded line break": "=?utf-8?q?x=0ABcc:_other@example.org?=",
    "an encoded empty line": "=?utf-8?b?CgpoZWxsbw==?=",
    "an unknown charset": "=?none?q?=FF?= \xe4",
}
SEPARATORS = "\n\r\v\f\x1c\x85\u2028\u2029\0\udcff"


def mailed(subject, text="text", to="ops@example.org"):
    proc = FakeProc()
    Notifiers(proc).mail(to, subject, text, timeout_seconds=1.0)
    raw = proc.calls[0].stdin
    assert max(map(len, raw.split(b"\n"))) <= 998
    message = message_from_bytes(raw)
    usual = {"To", "Subject", "Content-Type", "Content-Transfer-Encoding", "MIME-Version"}
    assert sorted(message.keys()) == sorted(usual)
    assert message["To"] == to
    shown = str(make_header(decode_header(message["Subject"].replace("\n", ""))))
    return shown, message_from_bytes(raw, policy=policy.default).get_content()


@pytest.mark.parametrize("name", TEXTS)
def test_the_reader_sees_the_text_that_was_given(name):
    text = f"keel on a: {TEXTS[name]}"
    assert mailed(text, text) == (text, f"{text}\n")


@pytest.mark.parametrize("separator", SEPARATORS, ids=ascii)
def test_a_line_separator_in_the_subject_becomes_a_space(separator):
    text = f"one{separator}Bcc: other@example.org"
    assert mailed(text, text)[0] == "one Bcc: other@example.org"


def test_an_encoded_word_in_the_address_is_not_decoded():
    mailed("subject", to="=?utf-8?q?x=0ABcc=3A_other?=@example.org")


def test_a_plain_subject_is_not_encoded():
    """Filters and `grep` read the header as it is."""
    proc = FakeProc()
    Notifiers(proc).mail("root@localhost", "keel on a: resolved", "text", timeout_seconds=1.0)
    assert b"\nSubject: keel on a: resolved\n" in proc.calls[0].stdin
