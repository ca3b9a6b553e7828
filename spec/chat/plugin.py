"""A custom service that is replicated beside the chat: the answers that its clients may get.

Theory of operation
-------------------
The service is a function (``Program``). It gets the rows and what is asked, may change the rows, and answers. This
module says what the cluster adds:

- a command that ends in an error changes nothing;
- a command that is repeated under the same transaction id has no effect and gets the first answer, errors included.
  Another command under that id is rejected. The first answers expire as those of the chat do (``spec.chat``), which is
  left out here;
- a query changes nothing.

The program must depend on nothing but its arguments: each replica calls it by itself.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple, TypeAlias

from spec.chat import Rejected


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


class Answer(NamedTuple):
    """The first answer to a transaction."""

    command: Command
    reply: Reply | Error


class State(NamedTuple):
    rows: tuple[tuple[str, str], ...] = ()  # in the order of their keys
    answers: tuple[Answer, ...] = ()


def apply(state: State, command: Command, program: Program) -> tuple[State, Reply | Error | Rejected]:
    """Carry out a command, and answer it."""
    for first, reply in state.answers:
        if first[:2] == command[:2]:
            return state, reply if first == command else Rejected("transaction-reused", 0)
    rows = dict(state.rows)
    reply = program(rows, command.command)
    after = state.rows if isinstance(reply, Error) else tuple(sorted(rows.items()))
    return State(after, (*state.answers, Answer(command, reply))), reply


def query(state: State, asked: str, program: Program) -> Reply | Error:
    """Answer a query."""
    return program(dict(state.rows), asked)
