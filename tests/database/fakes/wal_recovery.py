"""PostgreSQL 17's recovery from the archive, with the messages of the real server."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime

from keel_postgresql.host import MB

from .pgbackrest import ZST_ERROR, Repository
from .wal_server import (
    FAILOVER,
    PAGE_HEADER,
    Commit,
    Data,
    Fork,
    read_history,
    read_segment,
    segment_name,
)


class Fatal(Exception):
    """Ends the server."""


class Recovery:
    def __init__(self, data: Data, repository: Repository, consistent_at: int) -> None:
        self.data = data
        self.repository = repository
        self.consistent_at = consistent_at
        self.log: list[str] = []

    def run(self) -> tuple[int, str]:
        """Replay the log into `data`. Return the new timeline and its reason. Raises Fatal."""
        data, target = self.data, self.data.settings.get("recovery_target_time")
        timeline, history = self._target_timeline()
        before, reason = len(data.commits), FAILOVER
        for commit in self._commits(timeline, history):
            if target and commit.time > datetime.fromisoformat(target).timestamp():
                data.position, reason = commit.position, f"before {_shown(commit.time)}"
                break
            data.commits.append(commit)
        if len(data.commits) > before:
            moment = _shown(data.commits[-1].time)
            self.log.append(f"LOG:  last completed transaction was at log time {moment}")
        if data.position < self.consistent_at:
            raise Fatal("WAL ends before end of online backup")
        if target and reason == FAILOVER:
            raise Fatal("recovery ended before configured recovery target was reached")
        data.history = [fork for fork in history if fork.position < data.position]
        data.timeline = history[len(data.history)].timeline if data.history != history else timeline
        return self._newest_timeline(timeline) + 1, reason

    def _newest_timeline(self, timeline: int) -> int:
        while f"{timeline + 1:08X}.history" in self.repository.archive:
            timeline += 1
        return timeline

    def _target_timeline(self) -> tuple[int, list[Fork]]:
        wanted, own = self.data.settings["recovery_target_timeline"], self.data.timeline
        timeline = int({"current": own, "latest": self._newest_timeline(own)}.get(wanted, wanted))
        if timeline == own:
            return own, self.data.history
        history = read_history(self.repository.archive[f"{timeline:08X}.history"])
        if not any(one.timeline == own and one.position >= self.data.position for one in history):
            raise Fatal(f"requested timeline {timeline} is not a child of this server's history")
        return timeline, history

    def _commits(self, timeline: int, history: list[Fork]) -> Iterator[Commit]:
        while True:
            number = self.data.position // MB
            earlier = (one.timeline for one in history if number < one.position // MB)
            name = segment_name(next(earlier, timeline), number)
            if name not in self.repository.archive:
                return
            if name in self.repository.damaged:
                self.log.append(f"ERROR: pgbackrest failed: {ZST_ERROR}.")
                raise Fatal(f'could not restore file "{name}" from archive')
            yield from read_segment(self.repository.archive[name])
            self.data.position = (number + 1) * MB + PAGE_HEADER


def _shown(moment: float) -> str:
    return f"{datetime.fromtimestamp(moment, UTC):%Y-%m-%d %H:%M:%S.%f}+00"
