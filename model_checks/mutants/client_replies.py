"""Bugs in the answers of a core to its clients, which no other member can notice."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from impl.raft.core import Core
from impl.raft.events import Effects
from model_checks.mutants.injection import Bug, Replacement


def _tells(name: str, effect: str, change: Callable[[Effects], None]) -> Bug:
    def wrong(original: Callable[..., Effects]) -> Callable[..., Effects]:
        def step(self: Core, event: Any) -> Effects:
            effects = original(self, event)
            change(effects)
            return effects

        return step

    return Bug(name, effect, (Replacement(Core, "step", wrong),))


def _read_at_0(effects: Effects) -> None:
    effects.reads = [replace(ready, index=0) for ready in effects.reads]


def _accepted_at_1(effects: Effects) -> None:
    effects.accepted = [replace(accepted, index=1) for accepted in effects.accepted]


def _completed_without_index(effects: Effects) -> None:
    effects.completed = [replace(completed, index=0) for completed in effects.completed]


def _read_not_told(effects: Effects) -> None:
    del effects.reads[-1:]


BUGS: dict[str, Bug] = {
    bug.name: bug
    for bug in (
        _tells("read-at-0", "A read may be served before anything is applied.", _read_at_0),
        _tells("read-not-told", "The last of several reads gets no answer.", _read_not_told),
        _tells("accepted-at-1", "A proposal is said to be the first entry of the log.", _accepted_at_1),
        _tells("completed-without-index", "A change is done, and at no entry.", _completed_without_index),
    )
}
"""By name."""
