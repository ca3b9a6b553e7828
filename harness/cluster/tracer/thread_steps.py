"""Follows each thread of a node from place to place. ``places`` defines the terms.

A *step* is one call of a thread. It is *open* until that thread makes another call, or any thread makes one on the same
file. The second case keeps together the work of a program that moves between threads, as in Go or Node.js.
"""

import os
from collections import Counter, deque
from collections.abc import Container, Mapping
from dataclasses import dataclass
from itertools import count
from pathlib import Path

from telegraft.harness.cluster.tracer.messages import Effect, Place
from telegraft.harness.cluster.tracer.places import FileCall, Kinds
from telegraft.harness.cluster.tracer.system_calls.sync_calls import RENAMES

MAX_DISTANCE = 4
"""For this many calls after a change of names, the place includes that change."""

ROUTINE_CALLS = 32
"""Once a member has made a call this often since its start, another thread's rename precedes it only by accident."""

REMOVALS = ("unlink", "unlinkat", "rmdir")

CALLS_KEPT = 8

THREADS_KEPT = 64
"""A server may start a thread for each request. Those that have been idle for longest are forgotten."""


@dataclass(eq=False)
class Step:
    number: int  # in the order of all threads
    thread: int
    call: FileCall
    place: Place
    size: int | None = None  # of its file, before the call
    times: int = 1  # in a row
    since_change: tuple[str, ...] = ()  # the kinds of a recent change of names, and of the thread's calls since then
    is_visited: bool = False
    next_call: str = ""  # the one that has closed it
    next_kind: str = ""

    @property
    def text(self) -> str:
        return self.call.text if self.times == 1 else f"{self.call.text} ({self.times:,} times)"


class ThreadSteps:
    def __init__(self, directory: Path, *, is_member: bool = False) -> None:
        self.open: dict[int, Step] = {}
        """By thread."""
        self._directory = directory
        self._is_member = is_member
        self._since_rename: tuple[str, ...] = ()  # like ``Step.since_change``, for all threads of a member
        self._since_start: Counter[str] = Counter()  # the calls, by kind
        self._kinds = Kinds()
        self._numbers = count()
        self._recent: dict[int, deque[Step]] = {}  # by thread, the idlest first
        self._followers: dict[tuple[str, int], str] = {}  # the kind that was first seen at a distance from a change

    def forget_threads(self) -> None:
        """Call this when the node starts again."""
        self.open.clear()
        self._recent.clear()
        self._since_start.clear()
        self._since_rename = ()

    def new_step(self, thread: int, call: FileCall) -> Step:
        """Return the step of a call that is about to begin."""
        kind = self._kinds.of(call.text)
        step = Step(next(self._numbers), thread, call, Place(kind), self._size(call))
        last = self._recent[thread][-1] if thread in self._recent else None
        if last and last.call.text == call.text:
            step.times = last.times + 1

        if call.changes_names:
            step.since_change = (kind,)
        elif _may_follow(self._since_rename, kind) and self._since_start[kind] < ROUTINE_CALLS:
            self._follow(step, self._since_rename)
        elif last and last.place.call == kind:
            step.place = Place(kind, kind, 1)
            step.since_change = last.since_change
        elif last and _may_follow(last.since_change, kind):
            self._follow(step, last.since_change)
        return step

    def _follow(self, step: Step, since_change: tuple[str, ...]) -> None:
        """In a pool of threads, any call can follow a change. Only one of them gets a place for that."""
        kind = step.place.call
        step.since_change = (*since_change, kind)
        position = (since_change[0], len(since_change))
        if self._followers.setdefault(position, kind) == kind:
            step.place = Place(kind, *position)

    def complete(self, busy: Container[int]) -> list[Step]:
        """Return the open steps whose calls have returned. Those of the threads in ``busy`` have not."""
        return [step for step in self.open.values() if step.thread not in busy]

    def effect(self, step: Step, coming: Step | None) -> Effect:
        size = self._size(step.call)
        growth = 0 if size is None or step.size is None or size == step.size else 1 if size > step.size else -1
        if coming is None or not _closes(coming, step):
            return Effect(growth)
        cuts_file = coming.call.length is not None and coming.call.length < (coming.size or 0)
        return Effect(growth, coming.place.call, cuts_file)

    def begin(self, coming: Step, busy: Container[int]) -> None:
        for step in self.complete(busy):
            if _closes(coming, step):
                step.next_call = coming.call.text
                step.next_kind = coming.place.call
                del self.open[step.thread]
        self.open[coming.thread] = coming
        self._since_start[coming.place.call] += 1
        if self._is_member:
            self._follow_rename(coming)

        recent = self._recent.pop(coming.thread, None) or deque(maxlen=CALLS_KEPT)
        if coming.times > 1:
            recent.pop()
        recent.append(coming)
        self._recent[coming.thread] = recent
        if len(self._recent) > THREADS_KEPT:
            idlest = next(iter(self._recent))
            del self._recent[idlest]
            self.open.pop(idlest, None)

    def _follow_rename(self, coming: Step) -> None:
        name = coming.call.text.partition(" ")[0]
        if name in RENAMES:
            self._since_rename = coming.since_change
        elif name in REMOVALS:
            pass  # a thread that purges old files may run at any time
        elif coming.call.changes_names:
            self._since_rename = ()
        elif self._since_rename and coming.since_change[:-1] == self._since_rename:
            self._since_rename = coming.since_change

    def leading_to(self, step: Step | None) -> list[Step]:
        """Return the last steps of its thread, and those of others on the same files. With None, return any.

        In a member, a file that another thread has just created or renamed is often what has led there.
        """
        steps = sorted((one for recent in self._recent.values() for one in recent), key=lambda one: one.number)
        if step is not None:
            paths = {path for own in self._recent[step.thread] for path in own.call.paths}
            paths.update(path for one in steps if self._is_member and one.call.changes_names for path in one.call.paths)
            related = (one for one in steps if one.thread == step.thread or paths.intersection(one.call.paths))
            steps = [one for one in related if one.number <= step.number]
        return steps[-CALLS_KEPT:]

    def _size(self, call: FileCall) -> int | None:
        try:
            return os.lstat(f"{self._directory}/{call.paths[-1]}").st_size if call.paths else None
        except OSError:
            return None


def without_accidents(visits: Mapping[Place, int]) -> dict[Place, Place]:
    """Map each place to the one as which it counts.

    If work moves between threads, a call may follow a change of names by accident. So the change remains part of the
    place only if at least half of its occurrences led there.
    """
    calls: Counter[str] = Counter()
    for place, number in visits.items():
        if not place.is_return:
            calls[place.call] += number
    return {
        place: Place(place.call) if place.after != place.call and 2 * number < calls[place.after] else place
        for place, number in visits.items()
    }


def _may_follow(since_change: tuple[str, ...], kind: str) -> bool:
    return 0 < len(since_change) <= MAX_DISTANCE and kind not in since_change


def _closes(coming: Step, step: Step) -> bool:
    return coming.thread == step.thread or not set(coming.call.paths).isdisjoint(step.call.paths)
