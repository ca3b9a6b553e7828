"""Makes chosen calls of the chat service fail or take long, as its interface allows any call to.

Faults of the cluster seldom hit a particular step of a request, such as the third page of an export.
"""

from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from typing import Any, Literal, TypeAlias
from weakref import WeakKeyDictionary

import trio

from telegraft.harness.simulation.chat.machines import ChatCluster, ChatProcess
from telegraft.impl.chat.commands import is_write
from telegraft.impl.node import reasons
from telegraft.impl.node.service import NotDone, OutcomeUnknown

Effect: TypeAlias = Literal["", "refuse", "lose reply", "raise"] | float
"""What happens to a call. A number delays its reply by that many seconds, but not past its timeout."""

_choosers: WeakKeyDictionary[ChatCluster, list[Callable[[Any], Effect]]] = WeakKeyDictionary()
_delayed_until_s: WeakKeyDictionary[ChatProcess, float] = WeakKeyDictionary()


class InjectedBug(Exception):
    """An exception that the HTTP layer does not expect. It must log it and respond with 500."""


@contextmanager
def disturbing(cluster: ChatCluster, choose: Callable[[Any], Effect]) -> Iterator[None]:
    """During the block, pass the first command of every call on every node to ``choose``."""
    choosers = _choosers.setdefault(cluster, [])
    choosers.append(choose)
    try:
        yield
    finally:
        choosers.remove(choose)


def disturbed(
    process: ChatProcess, command: Any, method: Callable[..., Awaitable[Any]], request: Any, options: Mapping[str, Any]
) -> Awaitable[Any]:
    """Call a method of the service with ``request``, whose first command is ``command``."""
    for choose in _choosers.get(process.machine.cluster, ()):
        if effect := choose(command):
            return _call_with(effect, process, command, partial(method, request, **options))
    return method(request, **options)


def is_delaying(process: ChatProcess) -> bool:
    """Return whether the reply to a call is being held back on this node."""
    return process.clock.now <= _delayed_until_s.get(process, -1.0)


async def _call_with(effect: Effect, process: ChatProcess, command: Any, call: partial[Awaitable[Any]]) -> Any:
    if effect == "raise":
        raise InjectedBug
    if isinstance(effect, float):
        due_s = trio.current_time() + min(effect, call.keywords["timeout_s"])
        result = await call()
        _delayed_until_s[process] = max(due_s, _delayed_until_s.get(process, 0.0))
        await trio.sleep_until(due_s)
        return result

    error: Exception = NotDone(reasons.NO_LEADER, "the simulation refuses this call")
    if effect == "lose reply" and is_write(command):
        await call()
        error = OutcomeUnknown("the simulation drops the reply")
    request = call.args[-1]
    if type(request) in (list, tuple):  # a batch returns its errors
        return [error] * len(request)
    raise error
