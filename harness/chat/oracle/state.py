"""Defines the state of the chat's model, and how the search tells two states apart."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from hashlib import blake2b

from telegraft.harness.chat.oracle.commands import FIRST_RULES, Position
from telegraft.harness.chat.oracle.incremental_spec import Service

FINGERPRINT_BYTES = 16


@dataclass(slots=True, unsafe_hash=True)
class State:
    """A state of the specification. Within one history, ``last_id`` determines all entries that replies show, and
    ``fingerprint`` the other entries, the stored responses, and who may join a chat."""

    service: Service = field(default_factory=Service, compare=False)
    last_id: int = 0
    fingerprint: int = 0
    appended: Sequence[Position] = field(default=(), compare=False)  # by the step that led here
    rules: int = FIRST_RULES  # the oldest version that can still be in force


def digest(value: object) -> int:
    return int.from_bytes(blake2b(ascii(value).encode(), digest_size=FINGERPRINT_BYTES).digest())
