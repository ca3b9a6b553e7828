"""Stores the response to each transaction, so that a retry gets the same response and has no second effect.

A response, even a rejection, is stored in the same database transaction as the effect, because the retry that matters
arrives after a crash or at another leader. Its key is the *scope*: chat (or directory), user and transaction id. A
digest of the other fields, the *body*, detects a transaction id that is reused for a different request.

Responses expire by log time. An expired response is invisible at once, but rows are deleted a few at a time, so that no
batch has to delete those of a whole day.

One entry advances log time by at most an hour, which limits the harm of a clock that is far ahead.
"""

import hashlib
import re
from typing import Any, Final, get_args

import msgspec

from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import Command, Reply, Transaction, Write, encode_reply
from telegraft.impl.chat.rules.context import ON_CHAT, TRANSACTIONS, WRITE_WRAPPERS, State
from telegraft.impl.chat.store.cache import BATCH_INDEX_BASE, StoredResponse
from telegraft.impl.chat.store.logical_state import DIGEST_BYTES, RETENTION_MS, Progress

NAMES: Final = {kind: re.sub(r"(?<!^)(?=[A-Z])", "_", kind.__name__).lower() for kind in get_args(Command)}
"""The snake-case name of each command. Stored digests include it, so a renamed struct must keep its old name here."""

BODY_FIELDS: Final = {
    kind: tuple(
        field
        for field in kind.__struct_fields__
        if field not in ("actor", "chat_id", "username", "txn_id", "proposed_id", "quota_bytes", "private")
    )
    for kind in get_args(Transaction)
}
"""The fields of each transaction that are neither in its scope nor set by the leader. A field that a later release adds
must be left out while it has its default: a retry may straddle the upgrade, and replicas would diverge.
``private`` is always left out, because the other attempts may send it as a second command."""

_encode = msgspec.msgpack.Encoder().encode


def _begin_body(name: str, fields: int) -> hashlib.blake2b:
    """Return a hash object that has consumed the part of a command's encoding that precedes its field values.

    ``fields`` is the number of those values. The encoding is the msgpack array ``[name, *values]``, or ``[name, ""]``
    if there are none. ``body_of`` copies the hash object and adds the values.
    """
    if fields:
        # The array's header includes its length, so encode one-byte placeholders and then cut them off.
        placeholders = [None] * fields
        beginning = _encode((name, *placeholders))[:-fields]
    else:
        beginning = _encode((name, ""))
    return hashlib.blake2b(beginning, digest_size=DIGEST_BYTES)


_BODIES: Final = {kind: _begin_body(NAMES[kind], len(fields)) for kind, fields in BODY_FIELDS.items()}
"""Digest prefixes by command type. Copying one takes half as long as creating it."""

_BODIES[commands.SendAsBot] = _BODIES[commands.Send]  # during an upgrade, a webhook's attempts may be of both types


_CHAT_TRANSACTIONS: Final = TRANSACTIONS & ON_CHAT


def scope_of(command: Write) -> bytes:
    """Return the key under which the command's response is stored; empty for a command without a transaction id.

    msgpack distinguishes strings, integers and their boundaries, so different scopes have different keys.
    """
    request: Any = command
    kind = type(request)
    if kind in _CHAT_TRANSACTIONS:
        return _encode((request.chat_id, request.actor, request.txn_id))
    if kind in WRITE_WRAPPERS:
        return scope_of(request.command)
    if kind in (commands.CreateUser, commands.Register, commands.RegisterByLink):
        return _encode(("user", request.username, request.txn_id))
    if kind not in TRANSACTIONS:
        return b""
    if kind is commands.CustomCommand:
        return _encode(("custom", request.actor, request.txn_id))
    return _encode(("chats", request.actor, request.txn_id))  # no chat id equals "chats"


def body_of(command: Transaction) -> bytes:
    """Return a digest of a command's content, without its idempotency key or ``proposed_id``, which retries change."""
    digest = _BODIES[type(command)].copy()
    for field in BODY_FIELDS[type(command)]:
        digest.update(_encode(getattr(command, field)))
    return digest.digest()


def stored_response(state: State, scope: bytes, horizon_ms: int) -> StoredResponse | None:
    """Return the response stored for retries under the key ``scope``; None if missing or older than ``horizon_ms``."""
    response = state.cache.response(scope)
    if response is None or response.time_ms < horizon_ms:
        return None
    return response


def horizon_ms(progress: Progress) -> int:
    """Return the expiry cutoff on the replicated clock: responses stored for retries before then have expired."""
    return progress.time_ms - RETENTION_MS


def store_response(state: State, progress: Progress, scope: bytes, body: bytes, reply: Reply) -> None:
    state.cache.add_response(scope, body, encode_reply(reply), progress.time_ms)


def purge_expired(state: State, progress: Progress, rows_max: int) -> None:
    """Delete the oldest expired responses: up to ``rows_max`` for single commands, and ``rows_max`` for batches."""
    cutoff_ms = horizon_ms(progress)
    # Single commands and batches have separate ranges of ``log_index``. Each range is ordered by age.
    for range_start in (0, BATCH_INDEX_BASE):
        select = "SELECT log_index, time_ms FROM answers WHERE log_index >= ? ORDER BY log_index LIMIT ?"
        oldest = state.database.conn.execute(select, (range_start, 1)).fetchone()
        if oldest is None:
            continue

        _, oldest_ms = oldest
        if oldest_ms < cutoff_ms:
            state.database.conn.execute(
                f"DELETE FROM answers WHERE log_index IN (SELECT log_index FROM ({select}) WHERE time_ms < ?)",
                (range_start, rows_max, cutoff_ms),
            )
