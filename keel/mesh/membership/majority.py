"""More than half, as etcd's quorum and the members' votes need. Exactly half is never enough."""


def majority_of(total: int) -> int:
    return total // 2 + 1


def is_majority(count: int, *, of: int) -> bool:
    return count >= majority_of(of)
