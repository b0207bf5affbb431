"""Calls a function for several items in parallel threads.

concurrent.futures is not used, because it would load `logging` in every pass.
"""

import threading
from collections.abc import Callable, Collection
from typing import TypeVar

K = TypeVar("K")
T = TypeVar("T")

MAX_THREADS = 256  # enough to query a mesh of 200 members in one round


def in_parallel(
    function: Callable[[K], T],
    items: Collection[K],
    *,
    meanwhile: Callable[[], object] | None = None,
) -> dict[K, T]:
    """Return the result for each item, in the order of the items.

    `meanwhile` runs in the calling thread. The exception of the earliest item that has failed is
    raised after all threads have finished.
    """
    results: dict[K, T] = {}
    errors: dict[K, BaseException] = {}
    pending = iter(items)

    def work() -> None:
        for item in pending:
            try:
                results[item] = function(item)
            except BaseException as error:  # noqa: BLE001  # raised again below
                errors[item] = error
                return

    # The threads are daemons. Otherwise the exit after Ctrl-C would wait for an offline member.
    count = min(MAX_THREADS, len(items))
    threads = [threading.Thread(target=work, daemon=True) for _ in range(count)]
    for thread in threads:
        thread.start()
    try:
        if meanwhile is not None:
            meanwhile()
    finally:
        for thread in threads:
            thread.join()
    if errors:
        raise next(errors[item] for item in items if item in errors)
    return {item: results[item] for item in items}
