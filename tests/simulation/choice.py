"""Draws the steps of a seed. Each draw looks at the mesh, so that most commands are accepted."""

import random
from itertools import chain

from tests.simulation.fault_choice import FaultChoice
from tests.simulation.writes import SETTINGS

STARTS = ("3 key past",) * 6 + ("3 key", "3 key", "4 key", "4 key", "4 key", "5 key", "2 key")
RELAY_STARTS = ("3 key relay", "4 key relay", "3 key relay", "5 key relay", "4 key relay")
RELAY_EVERY = 6
"""Every sixth seed has only one public member."""
SPACE_EVERY = 4
"""Every fourth seed also fills disks and the database, and gives the specs different quotas."""
SPACE_CHANCE = 0.35
SERVICES_EVERY = 7
"""Every seventh seed also declares, withdraws and crashes a service."""
SERVICES_CHANCE = 0.4
STEPS = (10, 22)
MAX_MEMBERS = 6
KILL_CHANCE = 0.25
HURRY_CHANCE = 0.3
REWRITE_CHANCE = 0.4
FAVOUR = (0.1, 1.0, 1.0, 4.0)
"""Each seed multiplies the weight of each option by one of these, so that it has a subject."""

NOT_DRAWN = {
    "mesh adopt": "needs a WireGuard interface that keel did not make",
    "mesh etcd backup open": "only writes a file outside keel's state",
}
"""The commands that change something and are not in the tables below, with the reason."""

ON_ANY_MEMBER = (
    (3, "mesh rotate-key"),
    (1, "mesh invite"),
    (0.3, "mesh invite --cancel {invite}"),
    (0.2, "mesh accept {invite} 203.0.113.99:51820"),
    (0.2, "mesh create"),
    (1.5, "mesh leave --yes"),
    (1.5, "mesh remove {OTHER}"),
    (1.5, "mesh remove {OTHER} --key {key} --confirm {OTHER}"),
    (0.5, "mesh unblock {OTHER}"),
    (0.5, "mesh trust add --root {OTHER}"),
    (0.3, "mesh trust drop --root {OTHER}"),
    (1.5, "mesh recovery-key {new} --replace --key {key}"),
    (0.5, "mesh recovery-key {new} --replace"),
    (0.3, "mesh sync"),
    (0.2, "mesh up"),
    (0.2, "mesh resolve"),
    (0.2, "mesh doctor --accept-clock"),
    (0.7, "spec copy {OTHER}"),
    (0.2, "network confirm"),
    (0.2, "network undo"),
    (1, "mesh etcd credentials app --owner nobody"),
    (0.7, "mesh etcd credentials laptop --out {new}"),
    (0.4, "mesh etcd credentials app --revoke"),
    (0.7, "mesh etcd backup now"),
    (0.2, "mesh etcd backup copy"),
    (1, "mesh etcd restore {snapshot} --yes"),
    (0.3, "mesh etcd restore {snapshot} --only-missing"),
    (0.3, "mesh etcd restore {snapshot} --prefix other/ --yes"),
    (0.2, "mesh etcd alert --test"),
    (1, "mesh etcd restart"),
    (0.3, "mesh etcd restart --hung"),
    (0.5, "mesh etcd leader {OTHER}"),
    (0.3, "mesh etcd defrag"),
    (0.5, "mesh etcd renew"),
    (1, "mesh etcd recover"),
    (0.5, "mesh etcd signer replace --from {export} --passphrase-file {passphrase}"),
    (0.5, "mesh etcd signer replace --from {key}"),
    (0.3, "mesh etcd signer replace"),
)
ON_THE_SIGNER = (
    (4, "mesh etcd rotate-ca start"),
    (1, "mesh etcd rotate-ca start --follow"),
    (3, "mesh etcd rotate-ca drop-old"),
    (1.5, "mesh etcd rotate-ca rollback"),
    (3, "mesh etcd replace-ca-now --confirm {SELF}"),
    (4, "mesh etcd signer move {OTHER}"),
    (1, "mesh etcd signer export {new} --passphrase-file {passphrase}"),
    (0.5, "mesh etcd form"),
)
"""Weights and lines. SELF stands for the machine that gets the command, OTHER for another one."""
IN_CONTEXT = ("mesh join", "mesh replace", "mesh etcd reset", "mesh etcd upgrade", "spec apply")
"""The commands that `Choice` draws together with the steps that they need."""


def start_of(seed):
    starts = STARTS if seed % RELAY_EVERY else RELAY_STARTS
    return f"start {starts[seed % len(starts)]} {seed}"


def _site_of(machine):
    """Two machines share each site: a and f, b and c, d and e. Later machines join those sites."""
    return ord(machine) // 2 % 3


class Choice:
    def __init__(self, seed, site, vault, steps):
        self._random = random.Random(seed)
        self._site = site
        self._vault = vault
        self._steps = steps
        self._favour = []
        self._more_faults = FaultChoice(seed, site)
        self._space = random.Random(f"space {seed}") if seed % SPACE_EVERY == 0 else None
        self._services = random.Random(f"services {seed}") if seed % SERVICES_EVERY == 0 else None

    def __iter__(self):
        for _ in range(self._random.randint(*STEPS)):
            if self._random.random() < REWRITE_CHANCE:
                verb = self._random.choice(["put", "put", "delete"])
                yield f"{verb} {self._random.choice(SETTINGS).decode()}"
            if self._space and self._space.random() < SPACE_CHANCE:
                yield from self._draw_space()
            if self._services and self._services.random() < SERVICES_CHANCE:
                yield from self._draw_service()
            yield from self._more_faults.between_draws()
            yield from self._draw()
        yield from self._last_deaths()

    def _draw(self):
        site, pick = self._site, self._random.choice
        members = site.members()
        usable = [m for m in members if site.is_on(m) and m not in self._steps.leaving]
        if not usable:
            return [f"on {machine}" for machine in self._off()]
        machine = pick(usable)
        signer = pick([m for m in site.signers() if m in usable] or usable)
        has_signer = 1.0 if site.signs(signer) else 0.1
        options = [
            *self._faults(pick([machine, machine, signer])),
            *self._repairs(machine, signer),
            *((weight, [self._command(machine, line, members)]) for weight, line in ON_ANY_MEMBER),
            *(
                (has_signer * w, [self._command(signer, line, members)])
                for w, line in ON_THE_SIGNER
            ),
            *self._disasters(signer),
            *self._losses(pick([machine, signer]), usable),
        ]
        self._favour = self._favour or [pick(FAVOUR) for _ in options]
        weights = [
            weight * favour for (weight, _), favour in zip(options, self._favour, strict=True)
        ]
        *before, last = self._random.choices([steps for _, steps in options], weights)[0]
        return chain(before, self._more_faults.around(last, self._disturbances(last, usable)))

    def _draw_space(self):
        site, pick = self._site, self._space.choice
        voters = list(filter(site.may_vote, site.running_members()))
        if not voters:
            return []
        one, quota = pick(voters), pick([64, 256, 512, 1024])
        everywhere = [step for m in voters for step in (f"quota {m} 512", f"{m}# spec apply")]
        options = (
            (3, [*everywhere, "grow 272"]),
            (2, [f"quota {one} {quota}", f"{one}# spec apply"]),
            (1, [f"quota {one} {quota}"]),
            (2, [f"quota {site.new_machine()} {quota}"]),
            (4, [f"grow {pick([60, 220, 272, 480, 2000])}"]),
            (3, [f"fill {pick(site.running_members())} {pick([0, 0, 15])}"]),
        )
        return self._space.choices([steps for _, steps in options], [w for w, _ in options])[0]

    def _draw_service(self):
        members = self._site.running_members()
        if not members:
            return []
        one = self._services.choice(members)
        options = (
            (4, [f"declare {one}", f"{one}# spec apply"]),
            (3, [f"declare {one} etcd", f"{one}# spec apply"]),
            (1, [f"declare {one}"]),
            (1, [f"withdraw {one}", f"{one}# spec apply"]),
            (2, [f"crash {one}"]),
        )
        return self._services.choices([steps for _, steps in options], [w for w, _ in options])[0]

    def _command(self, machine, line, members):
        other = self._random.choice([m for m in members if m != machine] or machine)
        return f"{machine}# {line}".replace("SELF", machine).replace("OTHER", other)

    def _off(self):
        site = self._site
        return [m for m in site.nodes if not site.is_on(m) and m not in site.dead]

    def _faults(self, victim):
        site, pick = self._site, self._random.choice
        members, off = site.members(), self._off()
        side = self._random.sample(members, self._random.randint(1, max(1, len(members) // 2)))
        rest = [machine for machine in site.nodes if machine not in side]
        return [
            (8, [f"off {victim}"]),
            (8 * bool(off), [f"on {pick(off or victim)}"]),
            (1, [f"on {victim}"]),
            (3, [f"die {victim}"]),
            (3, [f"wipe {victim}"]),
            (2, [f"move {victim}"]),
            (3, [f"cut {''.join(side)} {''.join(rest)}"]),
            (1.5, [f"cut {victim} {pick(members)}"]),
            (5 * bool(site.world.net._cuts), ["heal"]),
            (10, [f"wait {pick([25, 25, 50, 100])}"]),
            (2.5, [f"days {pick([1, 2, 9, 20, 40])}"]),
        ]

    def _repairs(self, machine, signer):
        """Return the commands that need a certain state, or other steps before them."""
        site, vault = self._site, self._vault
        members = site.members()
        absent = [member for member in members if not site.is_on(member)]
        has_leader = any(map(site.served_cluster, members))
        lost = [m for m in absent if m in site.dead or not has_leader or m == absent[0]]
        names = " ".join(f"{{{member}}}" for member in lost)
        dead = " ".join(f"--dead {{{member}}}" for member in absent)
        key = " --key {key}" if vault.keys else ""
        left = [m for m in sorted(self._steps.leaving) if site.is_on(m) and not site.node_of(m)]
        is_troubled = bool(site.world.net._cuts) or not all(map(site.served_cluster, members))
        has_copy = bool(site.backups.originals)
        has_room = len(members) < MAX_MEMBERS
        invite, new = f"{machine}# mesh invite", site.new_machine()
        edits = (f"edit {machine} {setting}" for setting in ("alerts", "ipv4", "quota"))
        settings = [*edits, f"{machine}# spec apply"]
        return [
            (20 * bool(vault.interrupted), ["again"]),
            (8 * bool(vault.tokens), ["join"]),
            (20 * bool(vault.reconnections), ["reconnect"]),
            ((6 if len(members) < 4 else 3) * has_room, [invite, "join"]),
            (1.5 * has_room, [invite, "join --no-etcd"]),
            (1.5 * has_room, [*settings, invite, "join --copy-settings"]),
            (10 * is_troubled, [f"follow {machine}"]),
            (2 * bool(site.dead), [invite, f"call {new} {min(site.dead or 'a')}", "join"]),
            (5 * bool(left), [invite, f"rejoin {left[0] if left else machine}"]),
            (2 * bool(lost and vault.keys), [self._removal(machine, lost)]),
            (7 * bool(lost), [f"{machine}# mesh replace {names}{key} --yes"]),
            (10 * (not has_leader), [f"{signer}# mesh etcd reset {dead}".strip()]),
            (1.5 * bool(key), [f"edit {machine} copies", f"{machine}# mesh etcd backup now"]),
            (30 * has_copy, [f"{machine}# mesh etcd restore {{copy}}{key} --yes"]),
            (0.7, ["update", f"{machine}# mesh etcd upgrade"]),
            (0.5, [f"edit {machine} port", f"{machine}# spec apply"]),
            (0.5, [f"edit {machine} quota", f"{machine}# spec apply"]),
            (2, [*settings, f"{self._random.choice(members)}# spec copy {{{machine}}}"]),
        ]

    @staticmethod
    def _removal(machine, lost):
        name = f"{{{min(lost or machine)}}}"
        return f"{machine}# mesh remove {name} --key {{key}} --confirm {name}"

    def _disasters(self, signer):
        """Return the loss of the quorum with its repair, which single steps rarely add up to."""
        members = self._site.members()
        most = self._random.sample(members, (len(members) + 1) // 2)
        survivor = self._random.choice([m for m in members if m not in most] or members)
        names = " ".join(f"{{{member}}}" for member in most)
        key = " --key {key}" if self._vault.keys else ""
        others = [member for member in members if member != signer][: len(most)]
        dead = "".join(f" --dead {{{member}}}" for member in others)
        return [
            (1.5, [*(f"off {m}" for m in most), f"{survivor}# mesh replace {names}{key} --yes"]),
            (2, [*(f"off {m}" for m in others), f"{signer}# mesh etcd reset{dead}"]),
            (1, [f"wipe {member}" for member in most]),
            (6 * self._site.has_nat(), self._relay_death(survivor, key)),
        ]

    def _losses(self, victim, usable):
        """Return the theft of a machine, and three ways to lose all machines of its site."""
        nodes = self._site.nodes
        here = [machine for machine in nodes if _site_of(machine) == _site_of(victim)]
        elsewhere = [machine for machine in nodes if machine not in here]
        members = [machine for machine in self._site.members() if machine in here]
        witness = self._random.choice([m for m in usable if m in elsewhere] or usable)
        return [
            (2 * bool(self._vault.keys), [f"steal {victim}", f"expel {victim} {witness}"]),
            (1, [f"off {member}" for member in members]),
            (1, [*(f"die {member}" for member in members), f"follow {witness}"]),
            (1, [f"cut {''.join(here)} {''.join(elsewhere)}"]),
        ]

    def _relay_death(self, survivor, key):
        """The replacement goes as far as the successor's join. Later draws may go on with it."""
        relay = self._site.public_first(self._site.members())[0]
        return [f"die {relay}", f"{survivor}# mesh replace {{{relay}}}{key} --yes", "join"]

    def _disturbances(self, step, usable):
        """Return the steps that interrupt a command, or that cut the time after it short."""
        is_join = step in ("join", "join --copy-settings")
        if "#" not in step and not is_join:
            return []
        draw = self._random
        steps = ["hurry"] if draw.random() < HURRY_CHANCE else []
        if draw.random() < KILL_CHANCE:
            own = self._site.new_machine() if is_join else step[0]
            is_long = is_join or "replace " in step or "reset" in step
            effect = int(draw.expovariate(1 / (70 if is_long else 25)))
            kills = [f"kill {own}", f"power-cut {own}", f"power-cut {draw.choice(usable)}"]
            steps.append(f"{draw.choice(kills)} {effect}")
        return steps

    def _last_deaths(self):
        """In a third of the seeds a minority stays dead. Otherwise a repair could wait for it."""
        site = self._site
        members = site.members()
        if self._random.random() < 1 / 3 and not site.dead.intersection(members):
            victims = sorted(members, key=lambda m: (site.is_on(m), self._random.random()))
            for victim in victims[: (len(members) - 1) // 2]:
                yield f"die {victim}"
