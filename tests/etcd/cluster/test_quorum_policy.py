"""Which members may be removed from etcd, and the texts of the refusals."""

from ipaddress import IPv6Address

import pytest

from keel.mesh.etcd.cluster.quorum_policy import (
    ClusterMember,
    Override,
    QuorumImpact,
    impact_of,
    plan,
    quorum,
    refuse,
    warnings,
)
from keel.mesh.etcdstate.learner_log import EtcdHealth
from keel.results.errors import Exit, Refused
from keel.values.record_types import replace
from keel.values.types import EtcdMemberId
from tests.cases import cases

ID = EtcdMemberId(1)
HEARS = EtcdHealth(member_id=ID, leader=ID, commit=9, applied=9, learner=False)


def at(name):
    return IPv6Address(f"fd00::{ord(name):x}")


def members(text):
    """Build members from a text such as `a b- c! d? e~`.

    In this example a is a healthy voter, b is down, c is removed, d is a learner, and e is blocked.
    """
    return [
        ClusterMember(
            id=EtcdMemberId(ord(word[0])),
            name=word[0],
            address=at(word[0]),
            learner="?" in word,
            health=None if {"-", "~"} & set(word) else HEARS,
            removed="!" in word,
            cut="~" in word,
        )
        for word in text.split()
    ]


@cases(
    "cluster, subject, wanted",
    {
        "not in the cluster": ("a b c", "d", QuorumImpact.NOT_LISTED),
        "one of three healthy": ("a b c", "c", QuorumImpact.OPEN),
        "the dead one of three": ("a b c-", "c", QuorumImpact.OPEN),
        "a healthy one beside a dead one": ("a b c-", "b", QuorumImpact.NO_QUORUM),
        "four, one is dead, another goes": ("a b c d-", "c", QuorumImpact.NO_QUORUM),
        "four, the dead one goes": ("a b c d-", "d", QuorumImpact.OPEN),
        "five, two are dead, one of them goes": ("a b c d- e-", "e", QuorumImpact.OPEN),
        "five, one is dead, another goes": ("a b c d e-", "d", QuorumImpact.OPEN),
        "five, two are dead, another goes": ("a b c d- e-", "c", QuorumImpact.NO_QUORUM),
        "a removed voter is no help": ("a b c d! e-", "c", QuorumImpact.NO_QUORUM),
        "of three, one is removed": ("a b! c", "c", QuorumImpact.ENDS_CLUSTER),
        "four, nobody leads, one goes": ("a- b- c- d-", "d", QuorumImpact.NO_QUORUM),
        "four, the second goes": ("a- b- c!- d-", "d", QuorumImpact.ENDS_CLUSTER),
        "four, one is cut off here": ("a b c~ d-", "d", QuorumImpact.ENDS_CLUSTER),
        "one of two": ("a b", "b", QuorumImpact.ONE_VOTER),
        "the dead one of two": ("a b-", "b", QuorumImpact.ENDS_CLUSTER),
        "a learner of two without a quorum": ("a b- c?", "c", QuorumImpact.OPEN),
        "a learner": ("a b c d?", "d", QuorumImpact.OPEN),
        "a learner counts toward no quorum": ("a b c-? d", "d", QuorumImpact.OPEN),
    },
)
def test_the_impact_of_a_removal_on_the_quorum_is_classified(cluster, subject, wanted):
    assert impact_of(members(cluster), at(subject)) is wanted


SHUT = {
    QuorumImpact.NO_QUORUM: ("a b- web-", "removal-no-quorum", Override(without_quorum=True)),
    QuorumImpact.ENDS_CLUSTER: ("a b!- web-", "removal-ends-cluster", Override(end_cluster=True)),
    QuorumImpact.ONE_VOTER: ("a web", "removal-one-voter", Override(one_voter=True)),
}


@pytest.mark.parametrize("found", SHUT)
@pytest.mark.parametrize("command", ["keel mesh leave", "keel mesh remove w"])
def test_each_dangerous_removal_has_its_own_rule_and_its_own_override(found, command):
    cluster, rule, word = SHUT[found]
    assert impact_of(members(cluster), at("w")) is found
    for consent in (Override(), *(one for _, _, one in SHUT.values() if one != word)):
        with pytest.raises(Refused) as caught:
            refuse(found, members(cluster), at("w"), consent, command=command)
        assert (caught.value.rule, caught.value.exit) == (rule, Exit.REFUSED)
        action = "leave the mesh" if command == "keel mesh leave" else "remove w"
        assert caught.value.summary().startswith(f"cannot {action}")
    refuse(found, members(cluster), at("w"), word, command=command)


@pytest.mark.parametrize(
    ("found", "option"),
    [
        (QuorumImpact.NO_QUORUM, "--without-quorum"),
        (QuorumImpact.ENDS_CLUSTER, "--end-cluster"),
    ],
)
def test_the_override_is_suggested_only_to_a_node_that_is_already_removed(found, option):
    hints = {}
    for command in ("keel mesh leave", "keel mesh remove w"):
        with pytest.raises(Refused) as caught:
            refuse(found, members(SHUT[found][0]), at("w"), Override(), command=command)
        hints[command] = caught.value.remedy()
    assert "--" not in hints["keel mesh remove w"]
    assert "does not list this node" in hints["keel mesh leave"]
    assert f"`keel mesh leave {option} --confirm w`" in hints["keel mesh leave"]


def test_the_hint_advises_leave_when_every_voter_is_healthy():
    """A vote would cut off one of two voters while it is still a member of etcd."""
    with pytest.raises(Refused) as caught:
        refuse(
            QuorumImpact.ENDS_CLUSTER,
            members("a w"),
            at("w"),
            Override(),
            command="keel mesh remove",
        )
    assert (
        "wait a minute, then run `keel mesh leave` on w. Every voter is healthy"
        in caught.value.remedy()
    )


def test_a_possible_learner_is_mentioned_without_a_name():
    """One of a record's five members may be a learner. That counts as another cut-off voter."""
    doubt = replace(members("x~")[0], name="")
    cluster = [*members("a- b- c- d!- w-"), doubt]
    assert impact_of(cluster, at("w")) is QuorumImpact.ENDS_CLUSTER
    with pytest.raises(Refused) as caught:
        refuse(QuorumImpact.ENDS_CLUSTER, cluster, at("w"), Override(), command="keel mesh remove")
    wanted = "3 of 5 voters, and only a, b, c would remain (one of them may be only a learner)"
    assert wanted in caught.value.summary()


@pytest.mark.parametrize("voters", range(2, 10))
@pytest.mark.parametrize("off_first", [True, False])
def test_after_allowed_removals_the_remaining_voters_can_regain_a_quorum(voters, off_first):
    """This holds for any number of offline voters, and for any number of removals in a row."""
    for off in range(voters + 1):
        cluster = members(" ".join("abcdefghi"[n] + "-" * (n < off) for n in range(voters)))
        for subject in sorted(cluster, key=lambda one: one.healthy is off_first):
            if impact_of(cluster, subject.address) in (QuorumImpact.OPEN, QuorumImpact.NO_QUORUM):
                cluster = [replace(one, removed=one.removed or one == subject) for one in cluster]
        cluster = [replace(one, health=None if one.removed else HEARS) for one in cluster]
        while due := plan(cluster)[0]:
            cluster.remove(due[0])
        assert not any(one.removed for one in cluster)
        assert len(cluster) >= quorum(cluster)


@pytest.mark.parametrize(
    ("cluster", "wanted"),
    [
        ("a b c d e", "etcd has 4 voters, and stops if 2 more voters fail"),
        ("a b c d- e", "etcd has 4 voters, and stops if one more voter fails"),
        ("a b c d e-", ""),
        ("a b c e", ""),
        ("a b c d", ""),
        ("a b e", "etcd has only 2 voters, and stops if a voter fails"),
        ("a e", "etcd has only 1 voter, and stops if a voter fails"),
        ("a b c e?", ""),
        ("a b", ""),
        ("a b c- e-", "until 3 of these voters are running: a, b, c"),
        ("a b c!- e-", "ends the etcd cluster of a, b, c, e, which can never accept a write again"),
        ("a!- e-", "The data stays on the disks of those members"),
    ],
)
def test_the_warnings_before_a_removal_name_the_affected_voters(cluster, wanted):
    found = warnings(impact_of(members(cluster), at("e")), members(cluster), at("e"))
    assert len(found) == bool(wanted)
    assert wanted in "".join(found)


@cases(
    "cluster, steps, waits",
    {
        "nobody was removed": ("a b c", "", ""),
        "of three": ("a b c!-", "c", ""),
        "of four, while it runs still": ("a b c d!", "d", ""),
        "no quorum without it": ("a b! c-", "", "b"),
        "two of five": ("a b c d!- e!-", "de", ""),
        "the dead one goes first": ("a b c d! e!-", "ed", ""),
        "the learner goes first": ("a b c d! e!?", "ed", ""),
        "a learner needs no quorum of voters": ("a b- c- d!? e!", "d", "e"),
        "of two, while both serve": ("a b!", "b", ""),
        "of two, when the one that stays is silent": ("a- b!", "", "b"),
    },
)
def test_removed_members_leave_etcd_one_by_one_while_a_quorum_remains(cluster, steps, waits):
    due, waiting = plan(members(cluster))
    assert [one.name for one in due] == list(steps)
    assert [one.what for one in waiting] == [f"the removal of {x} from etcd" for x in waits]


def test_a_waiting_removal_names_the_voters_that_it_needs():
    (waiting,) = plan(members("a b! c- d-"))[1]
    assert waiting.waiting_for == "c, d"
    both = plan(members("a b!- c!- d-"))[1]
    assert {one.waiting_for for one in both} == {"d"}
    alone = plan(members("a! b! c!"))[1][0]
    assert alone.waiting_for == "a quorum"
