"""Promises about the cost of reads that no response shows."""

import pytest
from msgspec.structs import replace

from telegraft.impl.chat import commands
from telegraft.impl.chat.rules.dispatch import OVER_BUDGET, WithinBudget
from telegraft.impl.chat.tests.history import ANN, MILK, TEA
from telegraft.impl.chat.tests.operations import TINY_BUDGET
from telegraft.impl.runtime.limits import Limits

pytestmark = pytest.mark.long

LONG_TEXT = 10_000
"""Large enough that all overheads together are less than half a text."""

MAX_LAG_STEPS = 8
"""The steps of two searches through one chat, and of the scans that lead to them."""


def test_a_page_is_read_once_while_it_fits_into_the_cache(replica):
    seqs = [replica.history.post("." * LONG_TEXT).seq for _ in range(6)]
    replica.catch_up(commit=True)
    replica.machine.set_limits(Limits(max_cached_page_characters=3 * LONG_TEXT + LONG_TEXT // 2))

    def needs_database(seq):
        statements = []
        replica.machine.database.conn.set_trace_callback(statements.append)
        query = commands.ReadMessages(ANN, TEA, seq - 1, 1)
        replica.machine.query(commands.QueryInSession(replica.history.session_of(ANN), query))
        return bool(statements)

    for fitting in (seqs[:3], seqs[3:], seqs[:3]):
        assert [needs_database(seq) for seq in fitting * 2] == [True] * 3 + [False] * 3


def test_a_query_ends_with_its_budget_and_the_next_one_has_none(replica):
    query = commands.ReadTimeline(ANN, TEA, "after", 0, 100)
    assert replica.machine.query(WithinBudget(query, TINY_BUDGET)) == OVER_BUDGET
    assert replica.machine.query(query).items


def test_a_subscriber_gets_a_message_soon_although_another_chat_grows_faster_than_it_is_scanned(replica):
    query = commands.CatchUp(ANN, replica.machine.last_id, 100, TEA)
    for _ in range(3):
        for _ in range(MAX_LAG_STEPS * replica.limits.catch_up_rows):
            replica.history.post(chat_id=MILK)
        awaited = replica.history.post(chat_id=TEA).message_id

        for _ in range(MAX_LAG_STEPS):
            for _ in range(2 * replica.limits.catch_up_rows):
                replica.history.post(chat_id=MILK)
            replica.catch_up()
            page = replica.machine.query(query)
            query = replace(query, position=page.position, cursor=page.cursor)
            if page.events:
                break
        assert [event.message.message_id for event in page.events] == [awaited]
