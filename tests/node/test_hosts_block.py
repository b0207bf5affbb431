"""keel's block in /etc/hosts: which names it has, and that all other bytes stay."""

from ipaddress import IPv4Address, IPv6Address, IPv6Network

import pytest
from hypothesis import given, strategies

from keel.mesh.node.hosts_block import (
    BEGIN,
    END,
    misdirected_names,
    moves_other_lines,
    with_block,
    with_services,
)

A = b"fd00::a a.keel a\n"
B = b"fd00::b b.keel b\n"
TWO = {"b": IPv6Address("fd00::b"), "a": IPv6Address("fd00::a")}
OPEN = BEGIN + b"\n"
CLOSE = END + b"\n"
BLOCK = OPEN + A + B + CLOSE
OLD = b"fd00::9 gone.keel gone\n"
DEBIAN = b"127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n"
MINE = b"192.0.2.7 printer\n"


def written(content, addresses=TWO, hostname="this"):
    return with_block(content, addresses, hostname=hostname)


def removed(content):
    return written(content, {})


FILES = {
    "Debian's": (DEBIAN, DEBIAN + BLOCK),
    "empty": (b"", BLOCK),
    "no final newline": (DEBIAN + b"192.0.2.7 printer", DEBIAN + BLOCK + b"192.0.2.7 printer"),
    "one unfinished line": (b"::1 localhost", BLOCK + b"::1 localhost"),
    "CRLF": (b"::1 localhost\r\n", b"::1 localhost\r\n" + BLOCK.replace(b"\n", b"\r\n")),
    "Latin-1": (b"# B\xfcro \x85\x0c\0\n", b"# B\xfcro \x85\x0c\0\n" + BLOCK),
    "blank lines": (DEBIAN + b"\n\n", DEBIAN + b"\n\n" + BLOCK),
    "a line like an entry": (OLD, OLD + BLOCK),
}


@pytest.mark.parametrize(("before", "after"), FILES.values(), ids=FILES)
def test_the_block_is_added_once_and_removed_without_a_trace(before, after):
    assert written(before) == after
    assert written(after) == after
    assert removed(after) == before


PIECES = (b"\n", b"\r", b" ", b"#", b"\0", b"\xff", b"f", b"a", b"b.keel", b"::1", OLD)


@given(strategies.lists(strategies.sampled_from(PIECES)).map(b"".join))
def test_any_file_gets_its_bytes_back(content):
    assert written(written(content)) == written(content)
    assert removed(written(content)) == content


EDITED = {
    "lines after it": (OPEN + OLD + CLOSE + MINE, BLOCK + MINE),
    "lines inside it": (OPEN + OLD + MINE + OLD + MINE + A + CLOSE, BLOCK + MINE + MINE),
    "no end": (OPEN + OLD + MINE + OLD, BLOCK + MINE + OLD),
    "no beginning": (OLD + MINE + OLD + CLOSE, OLD + MINE + BLOCK),
    "twice": (BLOCK + MINE + BLOCK, BLOCK + MINE),
    "half a block before a whole one": (OPEN + A + MINE + BLOCK, BLOCK + MINE),
    "a torn entry": (OPEN + A + B[:11], BLOCK),
    "a torn end": (OPEN + A + B + END[:5], BLOCK),
    "zeros after a power cut": (OPEN + A + b"fd0\0\0\0", BLOCK),
    "an unfinished line after half a block": (OPEN + A + b"fd00::7 nas", BLOCK + b"fd00::7 nas"),
}


@pytest.mark.parametrize(("before", "after"), EDITED.values(), ids=EDITED)
def test_an_edited_or_torn_block_is_repaired_and_other_lines_stay(before, after):
    assert written(DEBIAN + before) == DEBIAN + after


@pytest.mark.parametrize(
    "block", [BLOCK.replace(b"\n", b"\r\n"), BLOCK.replace(b" a.", b"\ta."), BLOCK[:-1]]
)
def test_a_block_that_an_editor_has_reformatted_is_recognized(block):
    assert written(DEBIAN + block) == DEBIAN + block
    assert removed(DEBIAN + block) == DEBIAN


@pytest.mark.parametrize("line", [b"192.0.2.2 b\n", b"192.0.2.2\tb.example.org B#x\r\n", b"::2 b."])
def test_a_short_name_of_the_operator_is_left_alone(line):
    assert b"fd00::b b.keel" in written(line).splitlines()
    assert b"fd00::b b.keel" in written(BLOCK + line).splitlines()


@pytest.mark.parametrize("line", [b"# 192.0.2.2 b\n", b"::2 web # b\n", b"::2 b.org b-2 ab\n"])
def test_comments_and_longer_names_take_no_name(line):
    assert written(line) == line + BLOCK


def test_a_long_name_of_the_operator_is_left_alone():
    line = b"192.0.2.2 b.keel\n"
    assert written(line) == line + OPEN + A + CLOSE


@pytest.mark.parametrize(
    "name", ["localhost", "localhost6", "ip6-allnodes", "wpad", "this", "2130706433", "0x7f000001"]
)
def test_a_special_name_exists_only_in_the_domain(name):
    entry = f"fd00::1 {name}.keel\n".encode()
    assert written(b"", {name: IPv6Address("fd00::1")}) == OPEN + entry + CLOSE


def test_only_lines_behind_the_block_move():
    assert not moves_other_lines(DEBIAN, DEBIAN + BLOCK)
    assert not moves_other_lines(DEBIAN + BLOCK, DEBIAN)
    assert moves_other_lines(BLOCK + MINE, MINE)
    assert moves_other_lines(b"::1 x", BLOCK + b"::1 x")


@pytest.mark.parametrize(
    ("line", "names"),
    [
        (b"fd00::9 b.keel b db\n", ["b.keel"]),
        (b" FD00::9\tdb B.keel\r\n", ["b.keel"]),
        (b"fd00::b b.keel b db\n", []),
        (b"fd00::a b.keel\n", []),
        (b"fd11::9 b.keel\n", []),
        (b"fd00::9 db # b.keel\n", []),
        (b"fd:::: b.keel\n", []),
        (OLD, []),
    ],
)
def test_only_an_unused_address_in_the_mesh_misdirects_a_name(line, names):
    assert misdirected_names(DEBIAN + line, TWO, IPv6Network("fd00::/64")) == names


def test_an_ipv4_line_follows_the_ipv6_line_and_is_repaired_and_removed_like_it():
    ipv4 = {"a": IPv4Address("10.77.0.5")}
    start = DEBIAN + OPEN + A + b"10.77.0.5 a.keel a\n"
    both = start + b"10.77.0.5 a.ipv4.keel\n" + B + CLOSE
    interrupted = (DEBIAN + OPEN + A + b"10.77.", start + b"10.77.0.5 a.ip")
    for old in (DEBIAN, DEBIAN + BLOCK, both, start + B + CLOSE, *interrupted):
        assert with_block(old, TWO, hostname="this", ipv4=ipv4) == both
    assert written(both) == DEBIAN + BLOCK
    assert removed(both) == DEBIAN


def test_an_operator_s_line_with_the_name_for_ipv4_takes_only_that_name():
    mine = b"192.0.2.7 a.ipv4.keel\n"
    new = with_block(mine, TWO, hostname="this", ipv4={"a": IPv4Address("10.77.0.5")})
    assert new == mine + OPEN + A + b"10.77.0.5 a.keel a\n" + B + CLOSE


def test_a_line_for_ipv4_with_an_added_name_is_the_operator_s():
    mine = b"10.77.0.5 a.ipv4.keel shop\n"
    old = OPEN + A + b"10.77.0.5 a.keel a\n" + mine + B + CLOSE
    assert mine in with_block(old, TWO, hostname="this", ipv4={"a": IPv4Address("10.77.0.5")})
    assert removed(old) == mine


ON = (b"fd00::a  shop.service.keel", b"10.77.0.1  shop.service.ipv4.keel")
OFF = (b"#fd00::a shop.service.keel", b"#10.77.0.1 shop.service.ipv4.keel")


@pytest.mark.parametrize("name", FILES)
def test_the_two_blocks_leave_each_other_and_the_file_alone(name):
    original, with_members = FILES[name]
    both = with_services(with_members, ON)
    assert written(both) == both == with_services(with_services(both, OFF), ON)
    assert with_services(both, ()) == with_members
    assert with_services(removed(both), ()) == original


def test_a_change_of_health_moves_no_line():
    on, off = (with_services(DEBIAN, lines) + MINE for lines in (ON, OFF))
    assert with_services(on, OFF) == off
    assert not moves_other_lines(on, off)
    assert moves_other_lines(on, with_services(on, ON[:1]))
