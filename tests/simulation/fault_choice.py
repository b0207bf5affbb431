"""Draws the faults of disks, clocks and slow links. choice.py puts them among its own steps."""

import random
import re
from collections import Counter

WITHOUT_EVERY = 5
"""Every fifth seed has none of these faults."""
CHANCE = 0.15
"""The chance of such a fault before each draw of choice.py."""
CHANCE_IN_FLOW = 0.6
"""The chance of such a fault while one of FLOWS is at work."""
TIMEOUT_CHANCE = 0.5
FORGETFUL_CHANCE = 0.6
"""The chance that a seed with such faults has a restore that most voters could not survive."""
FLOWS = {
    "a join": re.compile(r"(re)?join"),
    "a replacement": re.compile(r"\w# mesh (replace|etcd recover)"),
    "a reset": re.compile(r"\w# mesh etcd reset"),
    "a new root": re.compile(r"\w# mesh etcd (rotate-ca|replace-ca-now)"),
}
KINDS = {
    "a disk goes back in time": re.compile(r"restore \w (disk|data|state)"),
    "a machine is copied": re.compile(r"(clone|migrate) "),
    "a clock is wrong": re.compile(r"clock \w [+-]\d+(\w)"),
    "a disk hangs": re.compile(r"hang \w (disk|data)"),
    "a request times out": re.compile(r"(timeout|slow) "),
    "a copy takes hours": re.compile(r"(long-copy) "),
}
ERRORS = ("7m", "20m", "2d", "45d", "2y")


def tally(sequence):
    """Count the faults of a sequence, by their kind and variant, and by the flow that they hit."""
    counts = Counter()
    for before, step, after in zip(["", *sequence], sequence, [*sequence[1:], ""], strict=False):
        for kind, pattern in KINDS.items():
            if found := pattern.match(step):
                counts[kind, found[1]] += 1
                beside = after if found[1] == "timeout" else before
                counts.update((kind, f"in {name}") for name, f in FLOWS.items() if f.match(beside))
    return counts


class FaultChoice:
    def __init__(self, seed, site):
        self._random = random.Random(f"faults {seed}")
        self._site = site
        families = [self._old_disk] * 3 + [self._timeouts] * 2
        families += [self._copied_machine, self._wrong_clock, self._hanging_disk, self._long_copy]
        count = self._random.choice([1, 1, 2]) if seed % WITHOUT_EVERY else 0
        self._families = self._random.sample(families, count)
        self._is_forgetful = bool(count) and self._random.random() < FORGETFUL_CHANCE

    def between_draws(self):
        if (
            self._is_forgetful
            and (voters := self._healthy_voters())
            and self._random.random() < 0.5
        ):
            self._is_forgetful = False
            yield from self._forgetful_quorum(voters)
        if self._old_disk in self._families or self._copied_machine in self._families:
            for machine in self._site.running_members():
                if self._random.random() < (0.1 if machine in self._site.disks.images else 0.5):
                    yield f"image {machine}"
        if self._families and self._random.random() < CHANCE:
            yield from self._draw(in_flow=False)
        yield from self._cure()

    def around(self, step, disturbances):
        """Yield a step of choice.py with its disturbances, and with the faults that hit it."""
        draw = self._random
        is_flow = any(flow.match(step) for flow in FLOWS.values())
        is_hit = bool(self._families) and is_flow and draw.random() < CHANCE_IN_FLOW
        if is_hit and self._long_copy in self._families and step.startswith("join"):
            yield f"long-copy {self._site.new_machine()} {draw.choice([2, 5])}"
        yield from disturbances
        if is_hit and "hurry" not in disturbances:
            yield "hurry"
        if self._timeouts in self._families and draw.random() < TIMEOUT_CHANCE:
            yield f"timeout {int(draw.expovariate(1 / (25 if is_flow else 8)))}"
        yield step
        if is_hit:
            yield from self._draw(in_flow=True)

    def _draw(self, *, in_flow):
        site, draw = self._site, self._random
        if not (running := site.running_members()):
            return []
        victim = draw.choice([*running, *site.signers()])
        others = draw.sample([m for m in running if m != victim], len(running) - 1)
        single, stories = draw.choice(self._families)(victim, others)
        options = single if in_flow or len(others) < 2 else [*single, *stories()]
        return draw.choices([steps for _, steps in options], [w for w, _ in options])[0]

    def _cure(self):
        site, draw = self._site, self._random
        for machine in sorted(site.disks.hung):
            if draw.random() < 0.3:
                yield f"{draw.choice(['resume', 'on'])} {machine}"
        for machine in site.clocks.wrong():
            if draw.random() < 0.2:
                yield f"clock {machine} 0"

    def _healthy_voters(self):
        """Return the voters in a random order, if there are three or more, and all serve."""
        site = self._site
        cluster = site.serving_cluster()
        serving = [m for m in site.running_members() if site.served_cluster(m) is cluster]
        voters = list(filter(site.writes.votes, serving))
        is_whole = cluster and len(voters) == len(cluster.voters()) >= 3
        return self._random.sample(voters, len(voters)) if is_whole else []

    def _forgetful_quorum(self, voters):
        """Return a story after which most voters lack an acknowledged write."""
        draw = self._random
        most, rest = voters[: len(voters) // 2 + 1], voters[len(voters) // 2 + 1 :]
        victim, *holders = most

        def each(verb, machines, *words):
            return [" ".join((verb, machine, *words)) for machine in machines]

        # Most voters go back by minutes. The others run, or boot with them.
        part = draw.choice(["disk", "disk", "data"])
        most_restored = [*each("image", most), "put app/one", *each("restore", most, part)]
        most_restored += [f"together {' '.join([*draw.choice([[], rest]), *most])}"]

        def after_bare_majority(part):
            """The write is only on the victim, and on members that are off afterwards."""
            is_cut = draw.random() < 0.7
            everyone = "".join(m for m in self._site.nodes if m not in rest)
            leave = [f"cut {''.join(rest)} {everyone}"] if is_cut else each("off", rest)
            write = [f"image {victim}", "hours 2", *leave, "put app/one", *each("off", holders)]
            restore = [f"restore {victim} {part}", f"on {victim}", "wait 100"]
            return [*write, *restore, *(["heal"] if is_cut else each("on", rest)), "wait 50"]

        stories = [most_restored, most_restored, *map(after_bare_majority, ("disk", "data"))]
        return [
            *draw.choice(stories),
            "wait 25",
            *each("on", holders if draw.random() < 0.7 else ()),
        ]

    # Each family returns its single faults, and a function for the stories that single steps rarely
    # add up to. A story needs three running members.

    def _old_disk(self, victim, others):
        part = self._random.choice(["disk", "disk", "data", "state"])
        restore = [f"restore {victim} {part}", f"on {victim}"]
        new = self._site.new_machine()

        def stories():
            one, other, *rest = others
            aged = [f"image {victim}", "hours 2"]
            only_two_write = [
                *(f"off {m}" for m in (one, *rest[:1])),
                "put app/one",
                f"off {other}",
            ]
            signer = next(iter(self._site.signers()), one)
            lost = [m for m in (victim, *others) if m != signer]
            dead = "".join(f" --dead {{{m}}}" for m in lost)
            reset = [
                f"image {lost[0]}",
                *(f"off {m}" for m in lost),
                f"{signer}# mesh etcd reset{dead}",
            ]
            returns = [*(f"on {m}" for m in lost), "wait 100"]
            both = [f"restore {m} disk" for m in (victim, one)] + [f"on {victim}", f"on {one}"]
            joins = [f"{victim}# mesh invite", "hurry", "join", f"image {new}", "wait 50"]
            return [
                (3, [*aged, *only_two_write, *restore, *(f"on {m}" for m in (one, *rest[:1]))]),
                (1, [f"image {one}", *aged, *both]),
                (2, [*reset, *returns, f"restore {lost[0]} disk", f"on {lost[0]}"]),
                (1, [*joins, f"restore {new} disk", f"on {new}"]),
                (0.5, [f"image {victim}", f"{victim}# mesh rotate-key", "wait 50", *restore]),
            ]

        return [(4, restore), (1, [f"image {victim}"]), (1, ["hours 2", *restore])], stories

    def _copied_machine(self, victim, _others):
        clone = [f"clone {victim}", "wait 50"]
        single = [(2, clone), (2, [f"migrate {victim}", f"on {victim}"])]
        return single, lambda: [(1, [*clone, f"off {victim}", "hours 1", f"on {victim}"])]

    def _wrong_clock(self, victim, others):
        error = self._random.choice("+-") + self._random.choice(ERRORS)
        most = [victim, *others[: (len(others) + 1) // 2]]
        single = [(3, [f"clock {victim} {error}"]), (1, [f"clock {m} {error}" for m in most])]
        return single, lambda: [(1, [f"clock {victim} {error}", f"on {victim}"])]

    def _hanging_disk(self, victim, others):
        hang = f"hang {victim} {self._random.choice(['disk', 'data'])}"
        return [(1, [hang])], lambda: [(1, [hang, "wait 100", f"follow {others[0]}"])]

    def _timeouts(self, victim, others):
        def stories():
            larger = [step for m in others for step in (f"quota {m} 512", f"{m}# spec apply")]
            grown = [f"off {victim}", "grow 272", f"slow {victim}", f"on {victim}"]
            return [
                (1, [*larger, *grown]),
                (1, [f"timeout {self._random.randrange(12)}", f"on {victim}"]),
            ]

        return [(1, [f"slow {victim}"]), (1, ["wait 25"])], stories

    def _long_copy(self, victim, others):
        copy = [f"long-copy {victim} {self._random.choice([2, 5])}", f"on {victim}"]
        new_leader = f"{victim}# mesh etcd leader {{{(others or [victim])[0]}}}"

        def stories():
            one, other, *_ = others
            changes = [f"{one}# mesh etcd leader {{{m}}}" for m in (other, one)]
            return [
                (2, [*copy, "hours 1", f"follow {victim}", f"follow {one}"]),
                (2, [*copy, "hours 1", *changes, "hours 1", f"follow {other}"]),
            ]

        return [(1, copy), (2, ["hours 3"]), (1, [new_leader, "hours 1"])], stories
