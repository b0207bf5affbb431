"""Tokens as people paste them, and test vectors of the format and the derived keys."""

import base64
import hashlib
from datetime import UTC, datetime, timedelta
from ipaddress import IPv6Address, IPv6Network

import pytest

from keel.mesh.invite.token import EtcdHint, Token, derive, encode_token, parse_token
from keel.mesh.wireguard.firewall import invite_range
from keel.results.errors import Refused
from keel.values import record_types
from keel.values.types import Endpoint, NodeName
from tests.cases import cases
from tests.channelkit import INVITE, KEYS, MESH, NOW, PREFIX, SECRET, TOKEN
from tests.raises import raises

BARE = record_types.replace(TOKEN, root=None, holder=None, endpoints=(), etcd=EtcdHint.NONE)


def _fields(token=TOKEN):
    text = encode_token(token).removeprefix("keel1.")
    return base64.urlsafe_b64decode(text + "=" * (-len(text) % 4))[:-4]


def _with_check(fields):
    check = hashlib.sha256(b"keel1." + fields).digest()[:4]
    return "keel1." + base64.urlsafe_b64encode(fields + check).decode().rstrip("=")


def _patched(at, value, token=TOKEN):
    fields = _fields(token)
    return _with_check(fields[:at] + value + fields[at + len(value) :])


@pytest.mark.parametrize(
    "token",
    [
        pytest.param(TOKEN, id="with everything"),
        pytest.param(BARE, id="with as little as possible"),
        *(pytest.param(record_types.replace(TOKEN, etcd=hint), id=hint) for hint in EtcdHint),
        pytest.param(
            record_types.replace(TOKEN, endpoints=TOKEN.endpoints * 2), id="four endpoints"
        ),
    ],
)
def test_a_token_reads_back_as_it_was_written(token):
    assert parse_token(encode_token(token)) == token


@cases(
    "dress",
    {
        "around": lambda text: f"  {text}\n",
        "mail": lambda text: "\r\n".join(text[i : i + 20] for i in range(0, 999, 20)),
        "blanks inside": lambda text: text.replace("A", " A\t"),
        "in quotes": lambda text: f'"{text}"\n',
        "in a letter's": lambda text: f"\u201c{text[:80]}\r\n{text[80:]}\u201d",
        "in a chat's": lambda text: f"`{text}`",
        "in an answer's": lambda text: f"> {text[:60]}\n> {text[60:]}\n",
        "of no width": lambda text: f"\ufeff{text[:9]}\u200b{text[9:]}",
        "in a German sentence": lambda text: f"\u201e{text}\u201c",
        "in a French one's": lambda text: f"\u00ab\u00a0{text}\u00a0\u00bb",
        "in a Japanese one's": lambda text: f"\u300c{text}\u300d",
        "with marks of direction": lambda text: f"\u2068{text}\u2069\u200e",
        "hyphenated softly": lambda text: "\u00ad".join((text[:40], text[40:])),
        "kept together": lambda text: "\u2060".join(text),
        "with hyphens that don't break": lambda text: text.replace("-", "\u2011"),
        "with dashes for hyphens": lambda text: text.replace("-", "\u2013"),
        "in a fence": lambda text: f"```\n{text}\n```\n",
        "in bold": lambda text: f"**{text}**",
        "with padding": lambda text: f"{text}=",
        "capitalized by a phone": lambda text: f"K{text[1:]}",
        "at the end of a sentence": lambda text: f"The token is {text}. Please hurry",
        "wrapped in a mail": lambda text: f"Hi,\r\n> {text[:70]}\r\n> {text[70:]}\r\nAna",
        "with the notes of invite": lambda text: f"{text}\nkeel: invite 12ab is good for one node",
        "as invite --json prints it": lambda text: f'{{"token": "{text}", "expires": "2026"}}',
        "as a shell's variable": lambda text: f"export TOKEN={text}",
        "pasted twice": lambda text: f"{text}\n{text}",
        "in a bracketed paste": lambda text: f"\x1b[200~{text}\x1b[201~",
    },
)
def test_text_around_a_token_and_between_its_lines_is_ignored(dress):
    assert parse_token(dress(encode_token(TOKEN))) == TOKEN


TEXT = encode_token(TOKEN)


@cases(
    "text, rule",
    {
        "nothing": ("", "token-empty"),
        "white space": (" \n", "token-empty"),
        "another text": ("hello", "token-prefix"),
        "without its prefix": (TEXT.removeprefix("keel1."), "token-prefix"),
        "in capitals": (TEXT.upper(), "token-prefix"),
        "another prefix": (TEXT.replace("keel1.", "keel2."), "token-version"),
        "another version inside": (_patched(0, b"\x02"), "token-version"),
        "a strange character": (TEXT[:40] + "!" + TEXT[41:], "token-characters"),
        "the other base64": (TEXT[:40] + "+" + TEXT[41:], "token-characters"),
        "not ASCII": (TEXT[:40] + "é" + TEXT[41:], "token-characters"),
        "two tokens": (f"{TEXT}\n{encode_token(BARE)}", "token-several"),
        "cut off, in a mail": (f"Hello, use {TEXT[:-4]}", "token-damaged"),
        "stray bits at the end": (TEXT[:-1] + "_", "token-damaged"),
        "only the prefix": ("keel1.", "token-damaged"),
        "cut off": (TEXT[:-4], "token-damaged"),
        "a length that base64 never has": ("keel1.AAAAA", "token-damaged"),
        "shorter than its check": ("keel1.AAAA", "token-damaged"),
        "swapped": (TEXT[:40] + TEXT[41] + TEXT[40] + TEXT[42:], "token-damaged"),
        "endless": (TEXT + "A" * 5000, "token-damaged"),
        "too few fields": (_with_check(_fields()[:100]), "token-fields"),
        "a name that is cut off": (_with_check(_fields()[:-1]), "token-damaged"),
        "a tail": (_with_check(_fields() + b"\x00"), "token-damaged"),
        "expires after all time": (_patched(145, b"\xff" * 8), "token-fields"),
        "an unknown etcd state": (_patched(153, b"\x04"), "token-fields"),
        "an unknown flag": (_patched(154, b"\x02"), "token-damaged"),
        "an unknown family": (_patched(155, b"\x01\x05", BARE), "token-fields"),
        "port 0": (
            _with_check(_fields(BARE)[:155] + b"\x01\x04\x01\x02\x03\x04\x00\x00\x00"),
            "token-fields",
        ),
        "five endpoints": (
            _with_check(
                _fields(BARE)[:155] + b"\x05" + b"\x04\x01\x02\x03\x04\x00\x01" * 5 + b"\0"
            ),
            "token-fields",
        ),
        "a name that is none": (_with_check(_fields(BARE)[:156] + b"\x02A!"), "token-fields"),
        "a name in bytes": (_with_check(_fields(BARE)[:156] + b"\x01\xff"), "token-fields"),
    },
)
def test_each_malformation_has_its_reason_and_a_remedy(text, rule):
    with raises(Refused, rule) as caught:
        parse_token(text)
    assert "keel" in caught.value.remedy()


def test_every_changed_character_is_noticed():
    for at in range(len("keel1."), len(TEXT)):
        other = "B" if TEXT[at] == "A" else "A"
        with pytest.raises(Refused, match="refused"):
            parse_token(TEXT[:at] + other + TEXT[at + 1 :])


@cases(
    "token",
    {
        "six endpoints": record_types.replace(TOKEN, endpoints=TOKEN.endpoints * 3),
        "microseconds": record_types.replace(TOKEN, expires=NOW + timedelta(microseconds=1)),
    },
)
def test_values_that_a_token_cannot_hold_are_rejected(token):
    with pytest.raises(ValueError, match="token"):
        encode_token(token)


def test_no_repr_shows_the_secret_or_a_key():
    shown = repr(TOKEN) + repr(KEYS)
    for secret in (SECRET, KEYS.request, KEYS.preshared, KEYS.pair.private):
        raw = secret.reveal()
        assert raw.hex() not in shown
        assert base64.b64encode(raw).decode()[:16] not in shown
        assert repr(raw) not in shown


def test_the_temporary_address_is_never_a_members():
    assert KEYS.address in PREFIX
    assert KEYS.address in invite_range(PREFIX)
    assert invite_range(PREFIX).prefixlen == 80


def test_the_derived_keys_match_the_test_vectors():
    keys = derive(SECRET, mesh=MESH, invite=INVITE, prefix=IPv6Network("fd12:3456:789a::/64"))
    assert {
        "req": KEYS.request.reveal().hex(),
        "ans": KEYS.answer.reveal().hex(),
        "psk": KEYS.preshared.reveal().hex(),
        "x25519": KEYS.pair.public,
        "addr": keys.address.compressed,
    } == {
        "req": "f4aca1fca698081f58c364dcbef749b169af110299f8732d2ba23c6ba2b9b99f",
        "ans": "4c8997eadc7a3bb2549b1dbef8fe39ca351fb316f3d2b17095fa8a15f777f557",
        "psk": "c351c6e0346c6a7412964cc040e2e9575c40e2aa87e67ff39c4b273ded509d85",
        "x25519": "UqLXI8vFd6MzOFjg++YHI2CE8U9CRZOol+MeSx5sRiE=",
        "addr": "fd12:3456:789a:0:ffff:cfeb:e933:98ff",
    }


def test_the_tokens_text_matches_the_test_vector():
    token = Token(
        mesh=MESH,
        invite=INVITE,
        secret=SECRET,
        inviter=TOKEN.inviter,
        wireguard=TOKEN.wireguard,
        address=IPv6Address("fd12:3456:789a::1"),
        expires=datetime(2026, 5, 5, 12, tzinfo=UTC),
        endpoints=(Endpoint.parse("203.0.113.7:51820"),),
        etcd=EtcdHint.RUNNING,
        holder=NodeName("alpha"),
    )
    assert encode_token(token) == (
        "keel1.AQARIjNEVWZ3iJmqu8zd7v-goaKjpKWmp6ipqqusra6vAAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBka"
        "GxwdHh8V3vY62i7UCkjXkl6Wg69_UdKu4dIr4utDkcz3rgiYXyuEDyRkGNq2mV6WrK8TWQD2BiNGCz0Pi5z66iHe"
        "WjxL_RI0VniaAAAAAAAAAAAAAQAAAABp-dvAAgABBMsAcQfKbAVhbHBoYYKUIy0"
    )
