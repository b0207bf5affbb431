"""Random sequences of commands and faults on simulated nodes: `make simulate`.

choice.py    draws the steps of a seed
steps.py     carries out one step, and describes the format of a sequence
site.py      the machines, their timers, and typing a command
desk.py      the operator's keys, exports and tokens
packages.py  an update of etcd
writes.py    a program that writes to etcd, and remembers which writes must survive
safety.py    what must hold after every step
operator.py  heals the faults at the end, and types keel's hints
hints.py     finds the commands in a hint
health.py    what must hold at the end
play.py      runs a sequence, and shortens one that fails
speed.py     caches, which only the simulation's own processes use
"""
