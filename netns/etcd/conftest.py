"""Fixtures for a private network, and for a cluster of three members in that network."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from netns.etcd.cluster import NOW, Network, enter_own_network, from_inside, until
from netns.images import image
from tests.etcdpki import make as pki


@pytest.fixture(scope="session")
def _own_network() -> None:
    image.layer("newer")  # Building the layer needs this machine's network.
    enter_own_network()


@pytest.fixture
def network(_own_network: None, tmp_path: Path) -> Iterator[Network]:
    made = Network(scratch=tmp_path, root=pki.root(now=NOW))
    yield made
    made.close()


@pytest.fixture
def cluster(network: Network) -> Network:
    """A cluster that has finished its start: each member knows the leader and the version."""
    for name in "abc":
        network.member(name)
    for name in "abc":
        network.members[name].start("abc")
    until(lambda: all(network.client(name).status().leader for name in "abc"))
    # The first leader writes the cluster's version to the log a moment after its election.
    for name, member in network.members.items():
        until(partial(from_inside, member, network.client(name).had_leader))
    return network
