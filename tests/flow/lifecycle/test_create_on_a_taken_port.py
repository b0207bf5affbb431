"""`keel mesh create` fails if its UDP port is in use, and works after the spec names a free one."""

from keel.mesh.invite.token import parse_token
from keel.mesh.node import store
from keel.results.errors import Exit
from tests.flow.commands import typed


def test_a_free_port_in_the_spec_and_the_same_command_create_the_mesh(world):
    a = world.node("a")
    a.wireguard.ports_taken = {51820}
    assert "already in use" in typed(world, "a", "mesh create")[2][0]

    a.paths.spec.write_text(a.paths.spec.read_text().replace("51820", "51821"))
    status, out, _ = typed(world, "a", "mesh create")
    assert status == Exit.DONE
    assert out.startswith("Created mesh ")
    assert a.wireguard.devices["keel0"].port == 51821
    token = parse_token(typed(world, "a", "mesh invite")[1])
    assert [endpoint.port for endpoint in token.endpoints] == [51821]


def test_the_failed_command_leaves_no_mesh_no_interface_and_no_units(world):
    a = world.node("a")
    a.wireguard.ports_taken = {51820}
    typed(world, "a", "mesh create")
    assert store.load(a.host) is None
    assert a.wireguard.devices == {}
    assert a.installation.laid is None
