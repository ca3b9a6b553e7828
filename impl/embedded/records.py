"""Defines what an embedded node stores in its log and snapshots. The msgspec tag identifies each layout.

Logs from before format 7 have the layouts with tag 1, and so do the snapshots of such a log.

The rules of format 13 apply from the first ``Format13Command`` in a log on. An earlier release cannot decode that entry
or a later snapshot, so it stops instead of applying other rules.
"""

from collections.abc import Callable
from typing import Literal, NamedTuple, TypeAlias

import msgspec

FIRST_VERSION = 1
"""The version of a program that declares none."""

UNLIMITED_BYTES = 2**63 - 1
"""The ``keep_response_bytes`` of a program that sets none. It is a number, so that formats 7 and 8 apply it too."""

Status: TypeAlias = Literal["ok", "refused", "bad-result", "id-reused", "expired"]


class Request(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """A user's command, as it was logged before format 7."""

    request_id: str
    command: bytes
    seen_index: int
    keep_responses: int  # in the entry, so that replicas evict alike even if their options differ


class Call(Request, frozen=True, omit_defaults=True, tag=1):
    """A request on its way to the leader."""

    fingerprint: bytes = b""  # only the caller can compute it, because a set is serialized like a list
    finished_index: int = 0  # no anonymous call of the same node still waits for a response up to this index


class Command(Request, frozen=True, omit_defaults=True, tag=2):
    """A user's command, with what the leader has decided about it."""

    fingerprint: bytes
    keep_response_bytes: int
    time_ms: int
    version: int
    needs_receipt: bool
    finished_index: int = 0  # the call's; 0 before format 9
    asks_for_hash: bool = False  # see ``telegraft.impl.embedded.state_hashes``


class Format13Command(Command, frozen=True, omit_defaults=True, tag=4):
    """A command that was logged while every member could read format 13."""


class Outcome(NamedTuple):
    """What replicas compare about one command. The wording of a refusal is not part of it."""

    entry_index: int
    status: Status
    result_hash: bytes


class StateHash(NamedTuple):
    """A hash of the leader's state machine after one entry, as it was logged before format 12."""

    entry_index: int
    is_of_digest: bool  # of ``state_digest`` rather than of ``snapshot``
    value: bytes


class DigestHash(NamedTuple):
    """The fingerprint of ``state_digest`` after one entry."""

    entry_index: int
    value: bytes


class Receipt(msgspec.Struct, frozen=True, array_like=True, omit_defaults=True, tag=3):
    """A log entry with the outcomes that a quorum got for earlier commands, oldest first."""

    outcomes: list[Outcome]
    state_hash: StateHash | None = None
    confirmed_hash: DigestHash | None = None  # a quorum got this too
    asks_for_hash: bool = False


class Report(msgspec.Struct, frozen=True):
    """What a member has computed, and no receipt has confirmed yet. A report without hashes is sent as a plain list."""

    outcomes: list[Outcome]
    hashes: tuple[DigestHash, ...]


class Unconfirmed(NamedTuple):
    """An applied command that has no receipt yet."""

    outcome: Outcome
    request_id: str
    command: bytes  # abbreviated, for messages


class Response(msgspec.Struct, frozen=True, array_like=True, gc=False):
    status: Status
    value: bytes = b""  # the serialized result, or an error message; empty once it has been dropped
    index: int = 0  # of the request's entry
    command_hash: bytes = b""


class Generation(msgspec.Struct, array_like=True):
    """The request ids of one minute; see ``telegraft.impl.embedded.recent_ids``."""

    last_ms: int  # the time of the newest
    buckets: dict[int, bytes]


class CommonState(msgspec.Struct, frozen=True, array_like=True):
    """What every snapshot begins with."""

    applied_index: int
    evicted_index: int
    responses: dict[str, Response]  # oldest first
    user_state: bytes


class State(CommonState, frozen=True, tag=1):
    """The content of a snapshot, until a ``Command`` is applied."""

    digest_hash: bytes = b""  # the fingerprint of ``state_digest``; earlier formats neither write nor read it


class VersionedState(CommonState, frozen=True, tag=2):
    """The content of a snapshot, until a ``Format13Command`` is applied."""

    time_ms: int
    version: int
    unconfirmed: list[Unconfirmed]
    digest_hash: bytes = b""


class Format13State(VersionedState, frozen=True, tag=3):
    """The content of a snapshot."""

    recent_ids: list[Generation] = []  # oldest first


AnyState: TypeAlias = State | VersionedState | Format13State

decode_entry: Callable[[bytes], Request | Receipt] = msgspec.msgpack.Decoder(
    Request | Command | Format13Command | Receipt
).decode
decode_state: Callable[[bytes], AnyState] = msgspec.msgpack.Decoder(AnyState).decode
