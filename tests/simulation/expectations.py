"""The lines by which a stored sequence checks that it still reaches the state that it is about.

    expect status 3 RULE      the last command had this exit status, and this rule if one is given
    expect warning b CODE     the status on b has this warning
    expect advice b LINE      a warning on b has this command in `next`, with any condition
    expect typed b LINE       the command has succeeded on b, or on `any` machine
    expect quorum             the newest cluster has a leader
    expect key KEY            the cluster that serves has this key
    expect saved b KEY        a snapshot on b has the value of this key that the cluster has lost
    expect clusters 2         so many clusters have had a leader. Each reset adds one
    expect members abd        these machines are the members
    expect voters ab          these machines run the voters of the newest cluster
    expect signer b           b signs, and no other running member does
    expect no ...             the opposite

A command matches LINE if it has all of LINE's words. {c} is any name of the machine c.
After the step `repair`, these lines describe the mesh that the operator has repaired.
"""

from tests.simulation.fault import Unexpected


def check(site, words):
    is_wanted = words[0] != "no"
    holds, seen = _observe(site, words if is_wanted else words[1:])
    if holds != is_wanted:
        raise Unexpected(f"not as expected: {' '.join(words)}", f"found: {seen}")


def _observe(site, words):
    """Return whether the expectation holds, and what was found."""
    match words:
        case ["status", *wanted]:
            result = site.history[-1].result
            seen = [str(result.status), result.document.get("rule")]
            return seen[: len(wanted)] == wanted, seen
        case ["warning", machine, code]:
            seen = [warning["code"] for warning in site.status(machine)["warnings"]]
            return code in seen, seen
        case ["advice", machine, *wanted]:
            warnings = site.status(machine)["warnings"]
            seen = [step["command"] for warning in warnings for step in warning["next"]]
            return any(
                _matches(line, site.machines_in(line, on=machine), wanted) for line in seen
            ), seen
        case ["typed", place, *wanted]:
            there = (one for one in site.history if place in (one.machine, "any"))
            done = [one for one in there if one.result.status == 0]
            holds = any(_matches(one.line, one.named, wanted) for one in done)
            return holds, [one.line for one in done]
        case ["quorum"]:
            return bool(site.serving_cluster()), f"the running voters {_fact(site, 'voters')}"
        case ["key", key]:
            keys = site.serving_cluster().data if site.serving_cluster() else {}
            return key.encode() in keys, sorted(keys)
        case ["saved", machine, key]:
            files = site.writes.forks.files_with_lost(site.nodes[machine], key.encode())
            return bool(files), files
        case [fact, wanted]:
            return _fact(site, fact) == wanted, _fact(site, fact)
    raise ValueError(f"unknown expectation: {words}")


def _fact(site, name):
    etcd = site.world.etcd
    newest = [m for m, process in etcd.processes.items() if process.cluster in etcd.births()[-1:]]
    return {
        "clusters": str(len(etcd.births())),
        "members": "".join(site.members()),
        "voters": "".join(sorted(filter(site.writes.votes, newest))),
        "signer": "".join(site.signers()),
    }[name]


def _matches(line, machines, wanted):
    return set(wanted) <= {*line.split(), *(f"{{{machine}}}" for machine in machines)}
