"""The network between the servers: messages that were sent and have not arrived.

Theory of operation
-------------------
With all flags off the network is a queue from each server to each other one. With ``reordering`` any message may arrive
next, with ``losses`` any may be lost, and with ``duplicates`` any may arrive again.

The network is a tuple of messages. Its order says no more than the model needs, so that states that behave alike are
equal: with ``reordering`` the messages are sorted, else only those of one link keep the order in which they were sent.
"""

from __future__ import annotations

from functools import lru_cache

from spec.raft.constants import Constants
from spec.raft.state import Action, Id, Message
from spec.raft.step_builder import require


@lru_cache(maxsize=1 << 16)
def by_content(message: Message) -> tuple[int, int, str]:
    return message.source, message.dest, repr(message)


def by_link(message: Message) -> tuple[Id, Id]:
    return message.source, message.dest


def in_order(constants: Constants, messages: tuple[Message, ...]) -> tuple[Message, ...]:
    """The network with these messages in it."""
    return tuple(sorted(messages, key=by_content if constants.features.reordering else by_link))


def without(messages: tuple[Message, ...], message: Message) -> tuple[Message, ...]:
    """The network with one copy of a message less."""
    position = messages.index(message)
    return (*messages[:position], *messages[position + 1 :])


def deliverable(constants: Constants, messages: tuple[Message, ...]) -> list[Message]:
    """The messages that may arrive next, each once: the oldest of every link or, with reordering, all of them."""
    if constants.features.reordering:
        return list(dict.fromkeys(messages))
    first: dict[tuple[Id, Id], Message] = {}
    for message in messages:
        first.setdefault(by_link(message), message)
    return list(first.values())


def network_step(constants: Constants, messages: tuple[Message, ...], action: Action) -> tuple[Message, ...]:
    """The network after it has lost or doubled a message. Raises ``Disabled``."""
    features = constants.features
    require(action.name in ("DropMessage", "DuplicateMessage"), f"there is no action {action.name}")
    (message,) = action.arguments
    require(message in messages, "there is no such message")
    if action.name == "DropMessage":
        require(features.losses, "no message is lost in this model")
        return without(messages, message)  # type: ignore[arg-type]
    require(features.duplicates, "no message comes twice in this model")
    return in_order(constants, (*messages, message))  # type: ignore[arg-type]
