"""A member whose data is corrupt. Its hash and its values differ from those of the others."""

from functools import partial


class WrongValues(dict):
    def get(self, _key, _default=None):
        return b"wrong"


def spoil(etcd, machine):
    etcd.wrong[machine] = WrongValues()
    etcd.settle = partial(_settle, etcd, machine, etcd.processes[machine], etcd.settle)


def _settle(etcd, machine, spoiled, settle):
    """The damage ends when the machine starts as another member."""
    process = etcd.processes.get(machine, spoiled)
    if (process.cluster, process.member) != (spoiled.cluster, spoiled.member):
        etcd.wrong.pop(machine, None)
    settle()
