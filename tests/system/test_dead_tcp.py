"""Finding etcd's dead connections in the kernel's table, and closing them."""

from ipaddress import IPv6Network

import pytest

from keel.results.errors import DiskTrouble
from keel.system.dead_tcp import Connection, close_dead_connections, find_dead
from tests.cases import cases
from tests.fakes.machine import FakeProc

HEAD = (
    "  sl  local_address                         remote_address                        st"
    " tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n"
)
MESH = IPv6Network("fdfa:e1b9:e037::/64")
HERE = "B9E1FAFD000037E00000000001000000"  # fdfa:e1b9:e037::1, as a little-endian machine writes it
THERE = "B9E1FAFD000037E00000000002000000"
STRANGER = "0D0001FD000000000000000002000000"
LEFT_5_S = "000001F4"
LEFT_12_S = "000004B0"


def line(
    *,
    near=f"{HERE}:8AF0",
    far=f"{THERE}:094C",
    state="01",
    timer=f"02:{LEFT_5_S}",
    sent_again=0,
    unanswered=1,
):
    return (
        f"   3: {near} {far} {state} 00000000:00000000 {timer} {sent_again:08X}   104        "
        f"{unanswered} 48693 2 00000000a7a8cd6e 47 4 24 10 -1\n"
    )


OURS = Connection(local="[fdfa:e1b9:e037::1]:35568", remote="[fdfa:e1b9:e037::2]:2380")
TAKEN = Connection(local="[fdfa:e1b9:e037::1]:2380", remote="[fdfa:e1b9:e037::2]:35568")


@cases(
    "text, found",
    {
        "one that this etcd dialled": (line(), (OURS,)),
        "one that it accepted": (line(near=f"{HERE}:094C", far=f"{THERE}:8AF0"), (TAKEN,)),
        "answered": (line(unanswered=0), ()),
        "a probe that is on its way": (line(timer=f"02:{LEFT_12_S}"), ()),
        "another, on its way as well": (line(timer=f"02:{LEFT_12_S}", unanswered=2), ()),
        "data that is sent a fourth time": (line(timer=f"01:{LEFT_5_S}", sent_again=3), ()),
        "data that was never acknowledged": (
            line(timer=f"01:{LEFT_12_S}", sent_again=4, unanswered=0),
            (OURS,),
        ),
        "one that has ended": (line(state="06"), ()),
        "a client's": (line(far=f"{THERE}:094B"), ()),
        "outside the mesh": (line(far=f"{STRANGER}:094C"), ()),
        "none at all": ("", ()),
    },
)
def test_a_connection_is_dead_if_a_probe_or_data_stays_unacknowledged(text, found):
    assert tuple(find_dead(HEAD + text, MESH, 2380)) == found


def test_each_dead_connection_is_closed_separately(tmp_path):
    table = tmp_path / "proc/net/tcp6"
    table.parent.mkdir(parents=True)
    table.write_text(HEAD + line() + line(unanswered=0) + line(near=f"{HERE}:8AF1"))
    proc = FakeProc()
    kill = ["ss", "-K", "-H", "-n", "-t", "src"]
    ended = (*kill, "[fdfa:e1b9:e037::1]:35569")
    proc.answers[ended] = b"ESTAB 0 0 [fdfa:e1b9:e037::1]:35569 [fdfa:e1b9:e037::2]:2380\n"
    found = close_dead_connections(proc, MESH, 2380, root=tmp_path)
    assert [one.local for one in found] == ["[fdfa:e1b9:e037::1]:35569"]  # the kernel kept one
    assert [list(call.argv) for call in proc.calls] == [
        [*kill, "[fdfa:e1b9:e037::1]:35568", "dst", "[fdfa:e1b9:e037::2]:2380"],
        [*kill, "[fdfa:e1b9:e037::1]:35569", "dst", "[fdfa:e1b9:e037::2]:2380"],
    ]


def test_a_missing_kernel_table_is_an_error(tmp_path):
    with pytest.raises(DiskTrouble, match="tcp6"):
        close_dead_connections(FakeProc(), MESH, 2380, root=tmp_path)
