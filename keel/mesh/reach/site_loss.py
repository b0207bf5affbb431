"""Finds the sites whose loss would stop etcd, and the remedy. Pure.

A site of one member is left out, because the fault tolerance already describes its loss.

Invariants:
* The remedy takes votes away only if every site then has less than half of the votes. So at least
  three voters remain.
* The remedy never takes the signer's vote, because the signer cannot leave.
"""

from collections.abc import Iterator, Sequence

from msgspec import Struct

from keel.mesh.invite.fallback import reachable
from keel.mesh.membership.majority import majority_of
from keel.mesh.membership.members import Member, join_names
from keel.mesh.reach import tolerance
from keel.mesh.reach.sites import Site
from keel.mesh.reach.tolerance import Keys, Topology
from keel.results.remedy import Place, Remedy, run

NEEDED_SITES = 3  # Of two sites, one always has at least half of the votes.


class Layout(Struct, frozen=True, kw_only=True):
    sites: Sequence[Site]
    voters: Keys
    signer: str | None

    @property
    def quorum(self) -> int:
        return majority_of(len(self.voters))

    def missing_votes(self, site: Site) -> int:
        """Return how many more voters the other sites need to outvote this site."""
        return max(0, len(self.voters & site.keys) - len(self.voters - site.keys) + 1)


def indispensable(layout: Layout, topology: Topology) -> Iterator[Site]:
    """Yield the sites that have too many votes, or the only relays between the other voters."""

    def survives(failed: Keys) -> bool:
        return tolerance.survives(topology, layout.voters, layout.quorum, failed)

    for site in (site for site in layout.sites if len(site.members) > 1):
        if layout.missing_votes(site) or (not survives(site.keys) and survives(Keys())):
            yield site


def title(site: Site) -> str:
    names = join_names(site.member_names)
    return f"the site {site.name} ({names})" if site.name else f"the site of {names}"


def describe(layout: Layout, site: Site) -> str:
    why = "no quorum of the other voters reaches each other without that site"
    if layout.missing_votes(site):
        votes = len(layout.voters & site.keys)
        why = f"it has {votes} of {len(layout.voters)} voters, and the quorum is {layout.quorum}"
    text = f"etcd stops if {title(site)} is lost: {why}"
    if site.guessed_from:
        text += f". The site is a guess from the shared public address {site.guessed_from}"
    return text


def remedy_for(layout: Layout, site: Site) -> Remedy:
    wrong_guess = (
        "if the guess is wrong, set node.site in /etc/keel/spec.yaml on"
        f" {join_names(site.member_names)} instead"
    )
    return Remedy.of(_change(layout, site), wrong_guess if site.guessed_from else "")


def _change(layout: Layout, site: Site) -> Remedy:
    missing = layout.missing_votes(site)
    if not missing:
        return Remedy.of(
            "make the UDP port of a member at another site reachable (docs/network.md)"
        )
    with_voters = sum(bool(other.keys & layout.voters) for other in layout.sites)
    if with_voters < NEEDED_SITES:
        return Remedy.of(
            f"add {missing} {'voter' if missing == 1 else 'voters'} elsewhere, so that at least"
            " three sites have voters and none has half of them (docs/members.md)",
            "or move one voter from that site to a third site" if _move_helps(layout, site) else "",
        )
    voters = [m for m in site.members if m.key in layout.voters and m.display != layout.signer]
    voters.sort(key=lambda member: member.admission.time, reverse=True)
    return _join_again(voters[:missing], _inviter(layout, site))


def _move_helps(layout: Layout, site: Site) -> bool:
    """Whether no site has half of the votes once a voter of this site is at a new site."""
    here, elsewhere = len(layout.voters & site.keys), len(layout.voters - site.keys)
    return 2 * max(here - 1, elsewhere, 1) < len(layout.voters)


def _join_again(members: Sequence[Member], inviter: str) -> Remedy:
    names = [member.display for member in members]
    steps = (
        Remedy.of(
            run("keel mesh leave", on=name),
            run("keel mesh invite", on=inviter),
            run("keel mesh join --no-etcd", on=name),
        )
        for name in names
    )
    caution = "a member that joins again has a new address, and its programs need new credentials"
    return Remedy.of(*steps, caution)


def _inviter(layout: Layout, site: Site) -> str:
    """Return a member that a machine behind NAT can reach, and that stays in the mesh."""
    members = reachable([member for other in layout.sites for member in other.members])
    names = (member.display for member in members if member.key in layout.voters - site.keys)
    return min(names, default=Place.REACHABLE)
