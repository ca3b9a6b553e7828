"""Undoes a transaction whose entries have been answered. However the replica is used next, it must still have them."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable
from functools import partial
from itertools import product
from typing import Any

from harness.simulation.workloads.state.costs import Member
from harness.simulation.workloads.state.queries import AMPLE_BUDGET
from harness.simulation.workloads.state.replica import Replica
from harness.simulation.workloads.state.verdict import require_refusal
from impl.chat.rules.dispatch import WithinBudget
from model_checks.conformance.chat_lockstep import to_impl
from spec.chat import ReadMessages
from spec.chat.account_types import InSession


def _fail_commit(replica: Replica) -> None:
    replica.note("cannot commit, because its disk is full")
    replica.world.is_database_full = True
    require_refusal(sqlite3.OperationalError, "a commit on a full disk", replica.machine.commit)
    replica.world.is_database_full = False


def _roll_back_unnoticed(replica: Replica) -> None:
    replica.note("has its transaction rolled back by SQLite, as after an error in a query")
    replica.inner.database.conn.rollback()


def roll_back(replica: Replica, member: Member) -> None:
    query = InSession(member.session_id, ReadMessages(member.user_id, member.chat_id, 0, 100))
    request: Any = to_impl(query)

    def read(request: Any) -> None:
        replica.check_answer(query, replica.machine.query(request))

    def post() -> None:
        member.post("tea")
        replica.apply_without_errors(commit=False)

    uses: tuple[Callable[[], None], ...] = (
        partial(read, request),
        partial(read, WithinBudget(request, AMPLE_BUDGET)),
        post,
        replica.commit,
    )
    replica.catch_up()
    for undo, use in product((_fail_commit, _roll_back_unnoticed), uses):
        post()
        if replica.world.chance(0.5):
            read(request)  # fills the caches
        if replica.world.chance(0.5):
            replica.inner.cache.flush()
        undo(replica)
        use()
        read(request)
    replica.compare_state()
