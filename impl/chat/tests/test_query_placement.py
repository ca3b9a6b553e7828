"""A query runs on the event loop only if it asks for few items, or has a small budget."""

import pytest

from telegraft.impl.chat.rules.dispatch import WithinBudget, is_short
from telegraft.impl.runtime.limits import Limits
from telegraft.model_checks.conformance.chat_lockstep import to_impl
from telegraft.model_checks.conformance.chat_rules.arguments import choices_for
from telegraft.model_checks.conformance.chat_rules.scenarios.walks import QUERIES
from telegraft.spec import chat
from telegraft.spec.chat import account_types, timeline, user_views

LIMITS = Limits(max_items_in_place=2)
POLLED = (chat.ListChats, chat.ListMembers, timeline.ReadTimeline, user_views.ListOwnChats, user_views.ListRoles)
PAGED = [kind for kind in QUERIES if {"limit", "page", "seqs", "user_ids"} & set(kind._fields)]
LARGE_BUDGET = LIMITS.max_query_instructions + 1


def runs_in_place(kind, size, budget):
    items = tuple(range(size))
    values = {"limit": [size], "page": [chat.Page(0, size)], "seqs": [items], "user_ids": [items]}
    query = kind(*(choices[0] for choices in choices_for(kind, values)))
    result = is_short(WithinBudget(to_impl(query), budget), LIMITS)
    assert is_short(WithinBudget(to_impl(account_types.InSession(1, query)), budget), LIMITS) == result
    return result


@pytest.mark.parametrize("kind", POLLED)
def test_a_polled_query_runs_in_place_exactly_if_its_budget_is_small(kind):
    assert runs_in_place(kind, 100, LIMITS.max_query_instructions)
    assert not runs_in_place(kind, 1, LARGE_BUDGET)


@pytest.mark.parametrize("kind", [chat.ReadMessages, chat.LookUpUsers])
def test_a_small_page_of_a_frequent_query_runs_in_place(kind):
    assert runs_in_place(kind, LIMITS.max_items_in_place, LARGE_BUDGET)


@pytest.mark.parametrize("kind", PAGED)
def test_a_large_page_waits_for_a_thread(kind):
    assert not runs_in_place(kind, LIMITS.max_items_in_place + 1, LARGE_BUDGET)
