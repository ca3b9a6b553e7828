"""Specification of a custom state machine that is replicated alongside the chat.

The service is a function (``Program``) that takes the rows and a request, may modify the rows, and returns a response.
It must depend only on its arguments, because each replica calls it independently. The cluster guarantees:

- A command that returns an error changes nothing.
- A retry with the same transaction id has no effect and returns the stored response, errors included. A different
  command with that id is rejected. Stored responses expire as in ``telegraft.spec.chat``, which is not modeled here.
- A query changes nothing.
"""

from collections.abc import Callable
from typing import NamedTuple, TypeAlias

from telegraft.spec.chat.types import Rejected

MAX_REPLY_BYTES = 64 * 1024
"""A longer reply to a command is an error, because it would be stored for retries."""


class Command(NamedTuple):
    actor: int  # 0: the caller is not known
    txn_id: str
    command: str


class Reply(NamedTuple):
    value: str


class Error(NamedTuple):
    error: str


Rows: TypeAlias = dict[str, str]
Program: TypeAlias = Callable[[Rows, str], Reply | Error]


class StoredResponse(NamedTuple):
    """The response to a command, stored so that a retry with the same transaction id gets the same response."""

    command: Command
    reply: Reply | Error


class State(NamedTuple):
    rows: tuple[tuple[str, str], ...] = ()  # in the order of their keys
    responses: tuple[StoredResponse, ...] = ()


def apply(state: State, command: Command, program: Program, users: int = 0) -> tuple[State, Reply | Error | Rejected]:
    """Run a command through ``program``, unless it is a retry, and return the new state and the response.

    ``users`` is the number of registered users, which a rejection reports as its ``as_of``.
    """
    for stored, reply in state.responses:
        if stored == command:
            return state, reply
        if (stored.actor, stored.txn_id) == (command.actor, command.txn_id):
            return state, Rejected("transaction-reused", users)

    rows = dict(state.rows)
    reply = program(rows, command.command)
    if isinstance(reply, Reply) and len(reply.value.encode()) > MAX_REPLY_BYTES:
        reply = Error(f"the reply to a command may have {MAX_REPLY_BYTES:,} bytes")

    if not isinstance(reply, Error):
        state = state._replace(rows=tuple(sorted(rows.items())))
    return state._replace(responses=(*state.responses, StoredResponse(command, reply))), reply


def query(state: State, request: str, program: Program) -> Reply | Error:
    """Return the program's response to a query, discarding any changes that it makes to the rows."""
    return program(dict(state.rows), request)
