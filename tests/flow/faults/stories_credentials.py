"""Kill stories for issuing, renewing and revoking the certificate of a program."""

from pathlib import Path

from keel.mesh.etcd.credentials import commands as credential_commands
from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.ledger import valid_credentials
from keel.mesh.etcdstate import files
from tests.flow.arranged import arranged
from tests.flow.faults.kill import Story, tolerate
from tests.flow.growing import three_voters
from tests.flow.held import crl, failed
from tests.flow.world import World

RELOAD = "systemctl reload patroni"


@arranged
def one_is_due(scratch: Path) -> World:
    """b has a program whose certificate is a month old."""
    world = three_voters(scratch)
    provide(world)
    world.net.clock.leap(31 * 86400)
    world.net.clock.sleep(30)
    return world


def provide(world: World) -> None:
    host, node = world.host("b"), world.loaded("b")
    tolerate(lambda: credential_commands.provide(host, node, "patroni", "postgres", RELOAD))


def revoke(world: World) -> None:
    host, node = world.host("b"), world.loaded("b")
    tolerate(lambda: credential_commands.revoke(host, node, "patroni"))


def passes(world: World) -> None:
    world.settle()
    world.timers("a", "b", seconds=5.0, rounds=2)


def again(world: World) -> None:
    provide(world)
    passes(world)


def revoke_again(world: World) -> None:
    revoke(world)
    passes(world)


def it_has_its_files(world: World) -> None:
    """Check that the program has the newest certificate, and that all its certificates share a
    key."""
    host, now = world.host("b"), world.host("a").clock.now()
    place = host.paths.installed_credential("patroni")
    issued = valid_credentials(files.load_ledger(world.host("a")), now, world.loaded("b").address)
    assert len({one.csr_key for one in issued}) == 1
    (leaf,) = certs.parse_pem_certificates((place / "cert.pem").read_bytes(), most=1)
    assert certs.der(leaf) == issued[-1].credential
    assert certs.public_key_hash(leaf) == issued[-1].csr_key
    assert (place / "key.pem").read_bytes() == host.files.read(host.paths.credential_key("patroni"))
    assert (place / "ca.pem").read_bytes() == host.paths.etcd_trust.read_bytes()
    assert failed(world, "b") == []


def it_is_renewed_and_told(world: World) -> None:
    it_has_its_files(world)
    issued = valid_credentials(files.load_ledger(world.host("a")), world.host("a").clock.now())
    assert len(issued) == 2
    calls = world.net.nodes["b"].proc.calls
    assert [one.argv[-1] for one in calls if one.argv[0] == "systemd-run"][-1] == RELOAD


def it_is_gone(world: World) -> None:
    host, ledger = world.host("b"), files.load_ledger(world.host("a"))
    assert valid_credentials(ledger, world.host("a").clock.now()) == ()
    assert len(crl(world).revoked) == 1
    assert host.files.names(host.paths.credentials) == ()
    assert host.files.names(host.paths.installed_credentials) == ()


STORIES = {
    "program, the member": Story(three_voters, provide, again, it_has_its_files, "b", 30),
    "program, the signer": Story(three_voters, provide, again, it_has_its_files, "a", 4),
    "program renewed": Story(one_is_due, passes, passes, it_is_renewed_and_told, "b", 50),
    "program revoked, the member": Story(one_is_due, revoke, revoke_again, it_is_gone, "b", 10),
    "program revoked, the signer": Story(one_is_due, revoke, revoke_again, it_is_gone, "a", 10),
}
