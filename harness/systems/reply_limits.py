"""The limits on one reply of a system under test, whether it comes through HTTP, a client program or an adapter.

A reply beyond them fails its call, and the run goes on. Since nobody has examined that reply, the run cannot be valid.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import msgspec

from linearizability.values.maps import MAP_TYPES
from telegraft.harness.systems.system import System, UnknownOutcome

MAX_REPLY_BYTES = 16 * 2**20
"""As it arrives, with any headers and framing. An adapter's reply is measured as JSON."""

MAX_REPLY_DEPTH = 100

TOO_LARGE = f"the reply has more than {MAX_REPLY_BYTES // 2**20} MiB"
TOO_DEEP = f"the reply is nested more than {MAX_REPLY_DEPTH} levels deep"

CONTAINERS = (*MAP_TYPES, list, tuple, set, frozenset)


class ReplyRefused(UnknownOutcome):
    """A reply is beyond the limits."""


@contextmanager
def noting_refusals(system: System) -> Iterator[None]:
    """Keep a refusal for the verdict, whatever the caller makes of it."""
    try:
        yield
    except ReplyRefused as refusal:
        system._reply_refusal = system._reply_refusal or str(refusal)
        raise


def recordable(reply: Any) -> Any:
    """Return a reply with its lone surrogates escaped. Raises ``ReplyRefused``, or ``TypeError`` if it is not JSON."""
    try:
        encoded = msgspec.json.encode(reply)
    except RecursionError:
        raise ReplyRefused(TOO_DEEP) from None
    except UnicodeEncodeError:
        reply = _escaped(reply, MAX_REPLY_DEPTH)
        encoded = msgspec.json.encode(reply)

    if len(encoded) > MAX_REPLY_BYTES:
        raise ReplyRefused(TOO_LARGE)
    if encoded.count(b"[") + encoded.count(b"{") > MAX_REPLY_DEPTH and _is_too_deep(reply):
        raise ReplyRefused(TOO_DEEP)
    return reply


def _escaped(value: Any, levels_left: int) -> Any:
    if isinstance(value, str):
        return value.encode(errors="backslashreplace").decode()
    if not isinstance(value, CONTAINERS):
        return value
    if not levels_left:
        raise ReplyRefused(TOO_DEEP)
    if isinstance(value, MAP_TYPES):
        return {_escaped(key, levels_left - 1): _escaped(item, levels_left - 1) for key, item in value.items()}
    return [_escaped(item, levels_left - 1) for item in value]


def _is_too_deep(reply: Any) -> bool:
    level = [reply] if isinstance(reply, CONTAINERS) else []
    for _ in range(MAX_REPLY_DEPTH):
        contents = (part.values() if isinstance(part, MAP_TYPES) else part for part in level)
        level = [item for items in contents for item in items if isinstance(item, CONTAINERS)]
    return bool(level)
