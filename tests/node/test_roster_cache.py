"""The channel loads the roster for every request, within a limit on its memory."""

import gc

from keel.mesh.membership.records import MAX_LISTED
from keel.mesh.membership.roster import Roster
from keel.mesh.node import store
from keel.values.record_types import replace
from keel.values.types import RecordHash
from tests.factories_mesh import Mesh, genesis, seal
from tests.flow.world import World

MESH = Mesh(genesis("flooded"))
AUTHORS = ("flooded", "a", "b")
HASHES = tuple(RecordHash(f"{n:064x}") for n in range(MAX_LISTED))


def large_removal(author, n):
    return seal("removal", replace(MESH.removal_body(author, "n", n=n), standing=HASHES), author)


def test_only_the_last_flooded_roster_stays_in_memory(tmp_path):
    world = World(tmp_path)
    world.mesh("a", mode="cloud")
    host = world.host("a")
    store.save_genesis(host, MESH.genesis_raw)
    records = [MESH.admission("flooded", author) for author in AUTHORS[1:]]
    records += [large_removal(author, n) for author in AUTHORS for n in range(8)]
    for counter in range(1, 4):
        store.save_roster(host, MESH.roster(*records, MESH.said("a", counter=counter)))
        assert store.require(host).roster is store.require(host).roster
    gc.collect()
    rosters = [item for item in gc.get_objects() if isinstance(item, Roster)]
    assert sum(roster.mesh == MESH.id and bool(roster.entries) for roster in rosters) == 1
