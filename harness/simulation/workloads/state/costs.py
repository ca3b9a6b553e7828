"""Checks the promises about a state machine's cost that no response shows, by counting statements and steps."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any, NamedTuple

import msgspec

from harness.simulation.workloads.state.queries import BOUND
from harness.simulation.workloads.state.replica import Replica
from harness.simulation.workloads.state.verdict import Violation, require, require_equal
from impl.chat import commands
from impl.runtime.limits import DEFAULT_LIMITS

LONG_TEXT = 10_000
"""So many characters that all overheads together are less than half a text."""

MAX_LAG_STEPS = 8
"""The steps of two searches through one chat, and of the scans that lead to them."""


class Member(NamedTuple):
    """A user who is logged in, and a chat of that user."""

    session_id: int
    user_id: int
    chat_id: int
    post: Callable[[str], Any]
    """Appends a message to the log without having it applied, and returns the specified reply."""


def _statements_of(replica: Replica, work: Callable[[], object]) -> list[str]:
    """Return the first word of each SQL statement that the work needs."""
    statements: list[str] = []
    connection = replica.inner.database.conn
    connection.set_trace_callback(lambda sql: statements.append(sql.split()[0]))
    work()
    connection.set_trace_callback(None)
    return statements


def use_caches(replica: Replica, member: Member) -> None:
    """Plain messages share their statements until the buffer is full, and a page is read once while it fits."""
    random = replica.world.random
    machine = replica.inner
    replica.catch_up()
    member.post("." * LONG_TEXT)
    replica.apply_without_errors(commit=False)  # an injected error may have emptied the caches

    def post(text: str) -> bool:
        """Apply a message, and return whether that has written rows."""
        member.post(text)
        statements = _statements_of(replica, partial(replica.apply_without_errors, commit=False))
        require(statements.count("SELECT") <= 1, BOUND, f"a plain message needs the statements {statements}")
        return "INSERT" in statements

    def read(after: int) -> bool:
        """Read one message, and return whether that needed the database."""
        query = commands.ReadMessages(member.user_id, member.chat_id, after, 1)
        return bool(_statements_of(replica, partial(machine.query, commands.QueryInSession(member.session_id, query))))

    count = random.randint(2, 4)
    pages = {"max_cached_page_characters": count * LONG_TEXT + LONG_TEXT // 2}
    for buffer in ({"max_buffered_responses": count}, {"max_buffered_bytes": count * LONG_TEXT}):
        machine.set_limits(replace(DEFAULT_LIMITS, **pages, **buffer))
        read(0)  # caches the membership and the session
        machine.cache.flush()
        writes = [post("." * LONG_TEXT) for _ in range(2 * count)]
        require_equal(BOUND, f"which messages write rows with {buffer}", writes, [*[False] * (count - 1), True] * 2)

    machine.cache.forget_pages()
    for first in (2, 2 + count, 2):
        needs = [read(after) for _ in range(2) for after in range(first, first + count)]
        require_equal(BOUND, f"which reads of {count} pages need the database", needs, [True] * count + [False] * count)
    machine.set_limits(replica.limits)


def share_statements(replica: Replica, append_mixed_entry: Callable[[], object]) -> None:
    """An entry of messages, replies, reactions and markers looks into each table once, and only buffers its rows."""
    machine = replica.inner
    replica.catch_up()
    machine.set_limits(DEFAULT_LIMITS)
    append_mixed_entry()
    replica.apply_without_errors(commit=False)  # caches the memberships and the sessions
    machine.cache.flush()
    machine.cache.forget_markers()
    machine.cache.forget_pages()

    for lookups in (3, 1):  # the second time, only the stored responses are not cached
        append_mixed_entry()
        statements = _statements_of(replica, partial(replica.apply_without_errors, commit=False))
        require_equal(BOUND, "the statements of a mixed entry", statements, ["SELECT"] * lookups)
        machine.cache.flush()
    machine.set_limits(replica.limits)


def outrun_subscriber(replica: Replica, quiet: Member, busy: Member) -> None:
    """A subscriber gets a message within a few steps, even if another chat grows faster than it can be scanned."""
    query = commands.CatchUp(quiet.user_id, 0, 100, quiet.chat_id)
    replica.catch_up()
    for _ in range(3):
        awaited = quiet.post("tea").message_id
        for _ in range(MAX_LAG_STEPS):
            for _ in range(2 * replica.limits.catch_up_rows):
                busy.post("milk")
            replica.apply_without_errors(commit=True)
            page = replica.machine.query(commands.QueryInSession(quiet.session_id, query))
            assert isinstance(page, commands.Missed)
            query = msgspec.structs.replace(query, position=page.position, cursor=page.cursor)
            if any(event.message.message_id == awaited for event in page.events):
                break
        else:
            raise Violation(BOUND, f"the traffic in another chat delays a subscriber for over {MAX_LAG_STEPS} steps")
