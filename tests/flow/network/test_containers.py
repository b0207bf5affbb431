"""Machines with the limits of a container. The scenario containers has the kernel's own errors."""

from keel.ports import Completed
from tests.flow.commands import document
from tests.flow.doctor.doctor_kit import codes
from tests.flow.network.paths_kit import mesh_behind_nat, paths


def test_a_member_that_may_not_rewrite_packets_uses_a_relay_but_is_none(tmp_path):
    world = mesh_behind_nat(tmp_path, "random")
    c = world.net.nodes["c"]
    c.proc.answers["nft",] = lambda call: Completed(
        returncode=int(b" set " in call.stdin), stdout=b"", stderr=b""
    )
    world.boot("c")
    world.settle()
    world.find_paths()
    assert paths(world, "b", "c") == "through a"
    *_, loaded, _rejections = (call.stdin for call in c.proc.calls if call.argv[0] == "nft")
    assert b"udp dport 51820 accept" in loaded
    assert c.paths.cannot_relay.exists()
    assert sum("unprivileged container" in line for line in c.console.said) == 1


def test_without_any_wireguard_nothing_is_created_and_doctor_says_why(fresh):
    fresh.node("a")
    fresh.net.nodes["a"].wireguard.is_supported = False
    assert codes(fresh) == ["no-wireguard"]
    status, answer = document(fresh, "a", "mesh create")
    assert (status, answer["rule"]) == (3, "no-wireguard")
    assert not fresh.net.nodes["a"].paths.mesh.exists()
