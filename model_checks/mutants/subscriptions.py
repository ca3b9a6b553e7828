"""Bugs of the feed, which tell listeners something wrong. Each loses track of a client in a different way.

``harness/chat/workloads/tests/test_subscribers.py`` finds them at whole nodes, in virtual time, and so do runs of the
harness.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any
from weakref import WeakSet

import msgspec

from impl.chat.state_machine import ChatStateMachine
from impl.chat.store.snapshot_export import StateSnapshot
from impl.chat.subscriptions.change_log import Change
from impl.chat.subscriptions.dispatcher import Feed
from impl.chat.subscriptions.subscriber import Gap, Listener, Live
from model_checks.mutants.demo_bugs import DEMONSTRATED
from model_checks.mutants.injection import Bug, Replacement

Read = Callable[..., Any]


def _from_one_later(catch_up: Read) -> Read:
    """When a client comes back, the first message after its position is taken for one that it already has."""

    async def wrong(self: Listener, limit: int) -> Sequence[Live] | Gap:
        comes_back = self.position > 0 and not self._has_begun
        found: Sequence[Live] | Gap = await catch_up(self, limit)
        return found[1:] if comes_back and not isinstance(found, Gap) else found

    return wrong


_read: WeakSet[ChatStateMachine] = WeakSet()
"""State machines of which a snapshot was taken."""


def _noted(open_snapshot: Callable[[ChatStateMachine], StateSnapshot]) -> Callable[[ChatStateMachine], StateSnapshot]:
    def wrong(self: ChatStateMachine) -> StateSnapshot:
        _read.add(self)
        return open_snapshot(self)

    return wrong


def _from_one_earlier(listen: Callable[..., Listener]) -> Callable[..., Listener]:
    def wrong(self: Feed, user_id: int, *, position: int, **how: Any) -> Listener:
        return listen(self, user_id, position=max(position - (self._machine in _read), 0), **how)

    return wrong


def _as_many_as_there_are(read: Read) -> Read:
    async def wrong(self: Listener, limit: int = 0) -> Sequence[Live] | Gap:
        found: Sequence[Live] | Gap = await read(self)
        return found

    return wrong


def _without_log_outs(tell: Callable[..., None]) -> Callable[..., None]:
    def wrong(self: Feed, change: Change, to_wake: dict[Listener, None]) -> None:
        tell(self, msgspec.structs.replace(change, logged_out=[]), to_wake)

    return wrong


BUGS: dict[str, Bug] = {
    name: Bug(name, DEMONSTRATED[name], replaces=replaces)
    for name, replaces in (
        ("lost-at-reconnect", (Replacement(Listener, "_catch_up", _from_one_later),)),
        (
            "doubled-after-snapshot",
            (
                Replacement(ChatStateMachine, "open_snapshot", _noted),
                Replacement(Feed, "listen", _from_one_earlier),
            ),
        ),
        ("shown-after-removal", (Replacement(Feed, "_leave", lambda _: lambda self, listener, chat_id: None),)),
        ("heard-after-log-out", (Replacement(Feed, "_tell", _without_log_outs),)),
        ("credits-ignored", (Replacement(Listener, "read", _as_many_as_there_are),)),
    )
}
