"""The conditions under which one problem explains or implies another. Pure.

An entry of the catalog puts a condition beside the code of each other problem.
keel.mesh.monitoring.deciding.causes has the function that evaluates each condition.
"""

from collections.abc import Mapping
from enum import Enum, auto

from keel.mesh.monitoring.problems.codes import Code

ANY_CODE = None
"""A key of `Entry.implied_by`. The condition alone then selects the other problem."""


class When(Enum):
    """The "problem" is that of the entry. The "cause" is the problem that the entry links to."""

    ALWAYS = auto()

    # The cause itself
    CAUSE_IS_FINDING = auto()
    CAUSE_IS_WARNING_BUT_NO_WAIT = auto()
    CAUSE_IS_ABOUT_THIS_NODE = auto()
    NO_DEAD_RELAY_EXPLAINS_CAUSE = auto()
    """Otherwise the relay's warning has the next step."""

    # The problem itself
    PROBLEM_IS_NOTE = auto()
    DISK_IS_OWN = auto()
    ERROR_IS_FROM_NETWORK = auto()
    ERROR_IS_FROM_NETWORK_AND_ALL_ARE_DOWN = auto()

    # Silent members
    CAUSE_SILENCES_THESE_MEMBERS = auto()
    """The cause explains the problem's members, except those that need a relay."""
    MEMBER_IS_LOST_RELAY = auto()
    MEMBER_IS_DEAD_NAMESAKE = auto()
    MEMBER_IS_AWAITED = auto()
    INSTANCES_ARE_ON_SILENT_MEMBERS = auto()

    # Clocks
    OWN_CLOCK_IS_OUTVOTED = auto()
    OWN_CLOCK_STOPS_TASK = auto()
    """This node's clock is outvoted, and the task needs the time or another member."""

    # etcd
    SUCCESSOR_IS_UNVERIFIED = auto()
    """This former signer then does not know the current root."""
    LOST_DATA_COSTS_QUORUM = auto()
    """All other voters respond, and this node's etcd has lost its data."""
    START_AWAITS_MEMBER = auto()
    """This node's etcd starts as soon as another member has replied."""
    SILENCE_COSTS_QUORUM = auto()
    """Too many voters are silent, and none of the silent members is merely unreachable."""
    MEMBER_IS_FIRST_MISSING_VOTER = auto()
    """Too many voters are silent, and the cause is the first warning about such a voter."""


Links = Mapping[Code, When]


def always(*codes: Code) -> Links:
    return dict.fromkeys(codes, When.ALWAYS)
