"""Asks a replica in each way in which a node does: directly, within a budget, on a fixed view, and in steps."""

from __future__ import annotations

from contextlib import closing, suppress
from functools import partial
from typing import Any

from msgspec.structs import replace

from harness.simulation.workloads.state.replica import Interrupted, Replica
from harness.simulation.workloads.state.verdict import require, require_equal
from impl.chat import commands
from impl.chat.out_of_process.proxy import StateMachineProxy
from impl.chat.rules.dispatch import OVER_BUDGET, WithinBudget, is_short
from impl.chat.state_machine import query_reader
from model_checks.conformance.chat_lockstep import expect, request_of, to_impl, to_spec
from model_checks.conformance.chat_rules import steps
from spec import chat
from spec.chat import subscriptions, timeline, user_views
from spec.chat.account_types import Command

BOUND = "bounded-work"

TINY_BUDGET = 8
AMPLE_BUDGET = 10**6
"""In SQLite instructions: less than any list of chats needs, and more than any query of these small states."""

FREQUENT = (chat.ReadMessages, chat.LookUpUsers)
"""The queries whose small pages must not wait for a thread."""

POLLED = (chat.ListChats, chat.ListMembers, timeline.ReadTimeline, user_views.ListOwnChats, user_views.ListRoles)
"""Those that must not wait for one whatever page they ask for, if they have a node's budget."""


def _on_fixed_view(replica: Replica, request: commands.Query) -> commands.Reply:
    if isinstance(replica.machine, StateMachineProxy):
        return replica.machine.large_query(request)
    with closing(replica.machine.open_reader()) as reader:
        return query_reader(reader, request)


def ask(replica: Replica, query: Command) -> None:
    world = replica.world
    request: Any = to_impl(query)
    _check_placement(replica, query, request)
    with suppress(Interrupted):
        if world.chance(0.7):
            replica.ask(query)
            return

        budget = world.random.choice((TINY_BUDGET, 80, AMPLE_BUDGET))
        reply = replica.call(partial(replica.machine.query, WithinBudget(request, budget)))
        if reply == OVER_BUDGET:
            require(budget < AMPLE_BUDGET, BOUND, f"{query} is interrupted within its budget")
            replica.commit()
            reply = replica.call(partial(_on_fixed_view, replica, request), survives_death=False)
        elif isinstance(reply, commands.OwnChat | commands.Timeline):
            require(budget > TINY_BUDGET, BOUND, f"{query} is answered beyond its budget")
        replica.check_answer(query, reply)


def _check_placement(replica: Replica, query: Command, request: commands.Query) -> None:
    """Check that a query runs on the event loop only if it asks for few items, or has a small budget."""
    fields = request_of(query)._asdict()
    size = fields.get("limit", len(fields.get("seqs", fields.get("user_ids", ()))))
    if "page" in fields:
        size = fields["page"].limit

    limits = replica.limits
    is_small = size <= limits.max_items_in_place
    what = f"whether {query} runs on the event loop"
    if isinstance(request_of(query), POLLED):
        for budget, is_bounded in ((limits.max_query_instructions, True), (AMPLE_BUDGET, False)):
            require_equal(BOUND, f"{what} within {budget}", is_short(WithinBudget(request, budget), limits), is_bounded)
    elif not is_small or isinstance(request_of(query), FREQUENT):
        require_equal(BOUND, what, is_short(WithinBudget(request, AMPLE_BUDGET), limits), is_small)


class Subscriber:
    """Catches up one step at a time, while entries are applied between the steps."""

    def __init__(self) -> None:
        self._query: commands.CatchUp | None = None
        self._session_id = 0

    def subscribe(self, step: steps.CatchUp) -> None:
        if self._query is None:
            self._query = commands.CatchUp(step.actor, step.position, step.limit, step.only_chat)
            self._session_id = step.session_id

    def read(self, replica: Replica) -> None:
        query = self._query
        if query is None:
            return
        replica.catch_up()
        request = commands.QueryInSession(self._session_id, query) if self._session_id else query
        page = replica.insist(partial(replica.machine.query, request))
        self._query = None
        if not isinstance(page, commands.Missed):
            return  # the scenarios of the rules check the rejections

        state = replica.state.chat
        missed = subscriptions.events_after(state, query.actor, query.position, query.only_chat or None)
        wanted = tuple(event for event in missed if page.is_all or event.message.message_id <= page.position)
        found = tuple(subscriptions.Event(event.chat_id, to_spec(event.message)) for event in page.events)
        expect(f"the events for {query}", wanted, found)
        expect("the state that a step reports", (state.last_id, replica.history.last_index), (page.last_id, page.index))
        require(len(found) <= query.limit, BOUND, f"{query} returns {len(found)} events")
        if not page.is_all:
            self._query = replace(query, position=page.position, cursor=page.cursor)
