"""Random sequences of commands and faults on simulated nodes: `make simulate`.

The sequence:
    play.py          runs a sequence, and shortens one that fails
    choice.py        draws the steps of a seed
    fault_choice.py  draws the faults of disks, clocks and slow links
    steps.py         carries out one step, and describes the format of a sequence
    expectations.py  the `expect` lines of a stored sequence
    mechanisms.py    shows that a stored sequence fails without each mechanism for diverged data

The world:
    site.py          the machines, their timers, and typing a command
    disks.py         disks that go back in time, or hang
    votes.py         a voter that has forgotten a part of its log
    forks.py         a member that has entries which its cluster has lost
    damage.py        a member whose data is corrupt
    clones.py        a copy of a running machine
    clocks.py        wrong clocks
    timeouts.py      requests that time out
    long_copies.py   a copy of the database that takes hours
    space.py         full disks and quotas
    packages.py      an update of etcd
    copies.py        a server for the copies of snapshots
    speed.py         caches, which only the simulation's own processes use

The operator:
    operator.py      heals the faults, and reads the status until no warning is left
    follower.py      types the commands of a hint
    hints.py         finds those commands
    knowledge.py     judges their conditions
    joins.py         carries tokens between machines
    vault.py          keeps the keys, exports and tokens

The rules:
    safety.py        after every step
    conduct.py       for every command
    judge.py         for every hint
    writes.py        for every write to etcd
    health.py        at the end
"""
