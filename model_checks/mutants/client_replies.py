"""Injected bugs in a core's responses to clients, which other nodes cannot detect."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from impl.raft.core import Core
from impl.raft.events import Effects
from model_checks.mutants.injection import Bug, Replacement


def _effects_bug(name: str, effect: str, change: Callable[[Effects], None]) -> Bug:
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


def _drop_last_read(effects: Effects) -> None:
    del effects.reads[-1:]


BUGS: dict[str, Bug] = {
    bug.name: bug
    for bug in (
        _effects_bug("read-at-0", "A read may be served before anything is applied.", _read_at_0),
        _effects_bug("read-not-told", "The last of several reads gets no answer.", _drop_last_read),
        _effects_bug("accepted-at-1", "Every proposal is reported at index 1.", _accepted_at_1),
        _effects_bug("completed-without-index", "A completed change is reported at index 0.", _completed_without_index),
    )
}
