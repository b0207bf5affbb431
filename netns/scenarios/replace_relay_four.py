"""The only public member of four dies. b and d still reach each other, and c is cut off. A program
drives the replacement by the JSON documents alone, and then moves the signer as suggested.

The new machine is behind a provider's 1:1 NAT, so it does not know its own public address. a and
c run the previous release.
"""

import json
import shlex
from typing import Any

from netns.images import sources
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Family, Name, Nat, names
from netns.scenario import Failed, Report
from netns.steps import releases
from netns.steps.lost_relay import TOKEN_FILE, Disaster

A, B, C, D, E = names(5)

NAME = "replace_relay_four"
LINK = "5ms,0ms,0%"
MEMBERS = 5
IMAGE = sources.PREVIOUS.image
FAMILY = Family.IPV4
NAT = {B: Nat.MASQUERADE, C: Nat.RANDOM, D: Nat.MASQUERADE, E: Nat.ONE_TO_ONE}

Document = dict[str, Any]


def run(lab: Lab, report: Report) -> None:
    releases.upgrade(lab, report, B, D, E)
    disaster = Disaster(lab, report, (B, C, D))
    status, begun = call(lab, report, B, disaster.hinted_command(B))
    report.expect((status, begun["removed"]) == (4, []), f"nothing is removed: {begun['next']}")
    join, accept, *reconnects, again = begun["next"]
    report.expect(C in [one["on"] for one in reconnects], "c is to reconnect")

    lab.put(E, TOKEN_FILE, begun["tokens"][0]["token"], mode=0o600)
    joining = lab.popen(E, [*join["command"].split(), "--token-file", TOKEN_FILE, "--json"])
    disaster.type(accept["on"], accept["command"].replace("ADDRESS", lab.address(E)))
    joined = json.loads(joining.communicate(timeout=PATIENCE_SECONDS)[0])
    for token in joined["tokens"]:
        disaster.start_join(token["name"], token["token"]).finish()

    finished = repeat(lab, report, again)
    report.expect(len(finished["removed"]) == 1 and not finished["reset"], f"b: {finished}")
    disaster.expect_recovered(E)
    disaster.type(B, "keel mesh etcd signer move a")
    report.expect(disaster.expect_signer((B, C, D, E)) == A, "the new a is the signer")
    suggested = [one["command"] for one in finished["next"]]
    report.expect("keel mesh etcd signer move a" in suggested, "keel had suggested that move")


def call(lab: Lab, report: Report, name: Name, command: str) -> tuple[int, Document]:
    done = lab.exec(name, [*shlex.split(command), "--json"], check=False)
    report.note(f"{name}# {command} --json: exit status {done.returncode}")
    return done.returncode, json.loads(done.stdout)


def repeat(lab: Lab, report: Report, command: Document) -> Document:
    """Run the command again while it exits with status 4."""
    results = []

    def is_done() -> bool:
        status, result = call(lab, report, command["on"], command["command"])
        if status not in (0, 4):
            raise Failed(f"the command has failed: {result}")
        results.append(result)
        return status == 0

    lab.wait(is_done, PATIENCE_SECONDS, "the replacement to finish")
    return results[-1]
