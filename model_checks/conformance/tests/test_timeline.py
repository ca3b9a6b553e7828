"""The timeline against its specification, what the specification promises to clients, and injected bugs."""

from collections import Counter
from contextlib import closing
from random import Random

import pytest

from telegraft.impl.chat.rules import timeline as rules
from telegraft.impl.chat.rules import user_views as view_rules
from telegraft.impl.chat.store.derived_tables import change_runs, reactions
from telegraft.model_checks.conformance.chat_rules.branches import BranchCoverage
from telegraft.model_checks.conformance.chat_rules.check import first_failure
from telegraft.model_checks.conformance.chat_rules.driver import Driver
from telegraft.model_checks.conformance.chat_rules.scenarios import timelines
from telegraft.spec import chat
from telegraft.spec.chat import subscriptions, timeline, user_views
from telegraft.spec.chat.reactions import Reaction, spelling_of

pytestmark = pytest.mark.long


@pytest.fixture
def driver():
    with closing(Driver(BranchCoverage([]), Counter())) as driver:
        yield driver


def test_page_behind_many_changes_shows_them_applied_and_leaves_nothing_unread(driver):
    ann, bob = driver.create_users("ann", "bob")
    tea = driver.create_chat(ann, bob)
    seq = driver.send(ann, tea, "we meet at three")
    for actor, kind, remark in (
        (ann, "reply", "500 boxes, @bob"),
        (ann, "react", "\u2764"),
        (bob, "react", "\u2764\ufe0f"),
        *[(bob, "react", "+1"), (ann, "edit", "we meet at five")] * 4,
    ):
        driver.do(chat.SendAbout(actor, tea, driver.unique(), kind, seq, remark))

    page = driver.do(timeline.ReadTimeline(ann, tea, "before", chat.ID_MAX, 2))
    text, reply = page.items
    assert (text.text, text.edited) == ("we meet at five", True)
    assert text.reactions == (Reaction("\u2764\ufe0f", 2, (ann, bob), ("\u2764",)),)
    assert (reply.text, reply.quote) == ("500 boxes, @bob", timeline.Quote(seq, ann, "we meet at five", False))
    assert (page.previous, page.next) == (seq, 0)

    driver.do(user_views.MoveMarker(bob, tea, reply.seq))
    summary = driver.do(user_views.FindOwnChat(bob, tea))
    assert (summary.unread, summary.mentions, summary.last_activity) == (0, 0, (reply.seq, reply.message_id))


def test_client_that_refetches_events_and_their_quotes_stays_current(driver):
    random = Random(1)
    ann, bob = driver.create_users("ann", "bob")
    tea = driver.create_chat(ann, bob)
    driver.send(ann, tea)
    everything = timeline.ReadTimeline(bob, tea, "after", 0, 250)
    page = driver.do(everything)
    held = {item.seq: item for item in page.items}

    for _ in range(120):
        kind = random.choice(("reply", "react", *chat.ABOUT))
        seq = random.randint(3, page.as_of)
        driver.do(chat.SendAbout(ann, tea, driver.unique(), kind, seq, random.choice("ab")))
        for _, entry in subscriptions.events_after(driver.state.chat, bob, page.position):
            quoting = [item.seq for item in held.values() if item.about == timeline.target_of(entry)]
            found = driver.do(timeline.FindTimelineItems(bob, tea, (entry.seq, *quoting)))
            held |= {item.seq: item for item in found.items}
        page = driver.do(everything)
        assert tuple(held.values()) == page.items
    assert any(item.quote and item.quote.deleted for item in page.items)


def test_both_sides_spell_random_reactions_alike():
    random = Random(2)
    common = sorted({*"".join(timelines.EARLIER_REACTIONS)})
    blocks = [(0, 0x370), (0x1800, 0x1810), (0x2000, 0x2070), (0xFE00, 0x10000), (0xE0000, 0xE0200)]
    for code in (code for block in blocks for code in range(*block)):
        text = "".join([*random.choices(common, k=2), chr(code), *random.choices(common, k=2)])
        assert reactions._spelling_of(text) == spelling_of(text), ascii(text)


BUGS = {
    "the first edit counts": (rules, "LAST_EDIT", rules.LAST_EDIT.replace("DESC", ""), timelines.limits),
    "a quote is too long": (rules, "QUOTE_CHARACTERS", 201, timelines.limits),
    "spellings are not merged": (reactions, "reaction_key", str, timelines.limits),
    "old reactions are not cleaned": (reactions, "normalize_reaction", str, timelines.limits),
    "erased reactions count": (reactions, "remove", lambda *_: None, timelines.random_changes),
    "a page begins within a run": (change_runs, "_RUN_AT", ":seq", timelines.pages),
    "runs outlive their chat": (change_runs, "truncate", lambda *_: None, timelines.pages),
    "an edit is activity": (
        view_rules,
        "SELECT_OWN_CHATS",
        view_rules.SELECT_OWN_CHATS.replace(change_runs.NEWEST_ITEM, "mine.as_of"),
        timelines.pages,
    ),
}


def test_state_machine_agrees_with_the_specification():
    assert first_failure(timelines.SCENARIOS, BranchCoverage([]), Counter()) is None


@pytest.mark.parametrize("bug", BUGS)
def test_injected_bug_is_found(bug, monkeypatch):
    module, name, replacement, scenario = BUGS[bug]
    monkeypatch.setattr(module, name, replacement)
    assert first_failure([scenario], BranchCoverage([]), Counter()) is not None
