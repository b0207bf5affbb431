"""A token admits only the first node that uses it. Sixteen invites can be open at once."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

from netns.machines.lab import Lab
from netns.network.topology import Family, Mode, Name, names
from netns.scenario import Report
from netns.steps import mesh

NAME = "mesh_race"
LINK = "125ms,12.5ms,1%"
MODE = Mode.CLOUD
FAMILY = Family.IPV6

A, B, C = EVERYONE = names(3)
OPEN = 16
REFUSAL_SECONDS = 60.0  # a requirement: the loser gets its refusal within this time
DONE, REFUSED = 0, 3


def run(lab: Lab, report: Report) -> None:
    mesh.create(lab, A)
    tokens = many_invites(lab, report)
    loser = race(lab, report, tokens[0])
    cancel(lab, report, loser, tokens[1])
    joined = mesh.try_join(lab, loser, tokens[-1])
    report.expect(joined.exit == DONE, f"{loser} with another token: {joined}")
    mesh.wait_until_whole(lab, EVERYONE)
    report.note("each member sees the other two as up")


def many_invites(lab: Lab, report: Report) -> list[str]:
    """Create sixteen invites. The seventeenth is refused."""
    script = f"for i in $(seq {OPEN}); do keel mesh invite || exit; done"
    tokens = lab.exec(A, ["sh", "-c", script]).stdout.split()
    report.expect(len(set(tokens)) == OPEN, f"{OPEN} invites are open")
    more = lab.exec(A, ["keel", "mesh", "invite"], check=False)
    explained = f"cannot have more than {OPEN} open invites" in more.stderr and not more.stdout
    report.expect(
        more.returncode == REFUSED and explained,
        f"the next invite is refused: {more.stderr.splitlines()}",
    )
    return tokens


def race(lab: Lab, report: Report, token: str) -> Name:
    """b and c use the same token at the same time. Return the node that was refused."""
    with ThreadPoolExecutor(2) as pool:
        b, c = pool.map(lambda name: mesh.try_join(lab, name, token), (B, C))
    report.note(f"b: {b}")
    report.note(f"c: {c}")
    report.expect({b.exit, c.exit} == {DONE, REFUSED}, "one node joined, and one was refused")
    winner, loser, refusal = (B, C, c) if b.exit == DONE else (C, B, b)
    names_winner = refusal.rule in ("join-claimed", "join-spent") and f"node {winner}" in str(
        refusal
    )
    fast = refusal.seconds < REFUSAL_SECONDS
    report.expect(names_winner and fast, f"the refusal on {loser} names {winner}")
    claim = mesh.record(lab, A, f"invites/{mesh.invite_of(token)}.json")["claim"]
    report.expect(claim["name"] == winner, f"{winner} has claimed the invite")
    return loser


def cancel(lab: Lab, report: Report, joiner: Name, token: str) -> None:
    """Cancelling one invite affects no other invite. A join with the cancelled invite is
    refused."""
    mine = mesh.invite_of(token)
    lab.exec(A, ["keel", "mesh", "invite", "--cancel", mine])
    states = {row["invite"]: row["state"] for row in mesh.invites(lab, A)}
    rest = sorted(state for invite, state in states.items() if invite != mine)
    fine = states[mine] == "cancelled" and rest == ["spent"] + ["unused"] * (OPEN - 2)
    report.expect(fine, f"one invite is cancelled; the rest are {', '.join(sorted(set(rest)))}")
    tried = mesh.try_join(lab, joiner, token)
    report.expect((tried.exit, tried.rule) == (REFUSED, "join-cancelled"), f"{joiner}: {tried}")
