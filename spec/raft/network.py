"""The network: messages that were sent and have not arrived.

With all flags off, each link is a FIFO queue. With ``reordering`` any message may arrive next, with ``losses`` any may
be lost, and with ``duplicates`` any may arrive again.

The network is a tuple of messages in canonical order, so that equivalent states are equal: fully sorted with
``reordering``, and otherwise sorted by link and in sending order within each link.
"""

from functools import lru_cache

from telegraft.spec.raft.constants import Constants
from telegraft.spec.raft.state import Action, Id, Message
from telegraft.spec.raft.step_builder import require


@lru_cache(maxsize=1 << 16)
def by_content(message: Message) -> tuple[int, int, str]:
    return message.source, message.dest, repr(message)


def by_link(message: Message) -> tuple[Id, Id]:
    return message.source, message.dest


def canonical_order(constants: Constants, messages: tuple[Message, ...]) -> tuple[Message, ...]:
    """Sort messages so that equivalent networks are equal: by link and, with ``reordering``, also by content."""
    return tuple(sorted(messages, key=by_content if constants.features.reordering else by_link))


def remove_message(messages: tuple[Message, ...], message: Message) -> tuple[Message, ...]:
    """Remove one copy of a message."""
    position = messages.index(message)
    return (*messages[:position], *messages[position + 1 :])


def deliverable(constants: Constants, messages: tuple[Message, ...]) -> list[Message]:
    """Return the distinct messages that may arrive next: the oldest on each link or, with reordering, all."""
    if constants.features.reordering:
        return list(dict.fromkeys(messages))
    first: dict[tuple[Id, Id], Message] = {}
    for message in messages:
        first.setdefault(by_link(message), message)
    return list(first.values())


def network_step(constants: Constants, messages: tuple[Message, ...], action: Action) -> tuple[Message, ...]:
    """Return the network after dropping or duplicating a message, or raise ``Disabled``."""
    features = constants.features
    require(action.name in ("DropMessage", "DuplicateMessage"), f"there is no action {action.name}")
    (message,) = action.arguments
    require(message in messages, "there is no such message")
    if action.name == "DropMessage":
        require(features.losses, "no message is lost in this model")
        return remove_message(messages, message)  # type: ignore[arg-type]
    require(features.duplicates, "no message is duplicated in this model")
    return canonical_order(constants, (*messages, message))  # type: ignore[arg-type]
