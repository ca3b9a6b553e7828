"""Compares the reads that are not commands of the specification: catching up, searching, and the words of a text."""

from contextlib import closing

import msgspec

from telegraft.impl.chat import commands as impl
from telegraft.impl.chat import text as impl_text
from telegraft.impl.chat.search_index import SearchIndex, SearchQuery
from telegraft.impl.chat.store.epochs import Epoch
from telegraft.model_checks.conformance.chat_lockstep import Lockstep, attempt, check_derived, expect, to_spec
from telegraft.model_checks.conformance.chat_rules.steps import CatchUp, Search, Tokenize
from telegraft.spec import chat
from telegraft.spec.chat import account_types, service, subscriptions
from telegraft.spec.chat.texts import mentions, search

MAX_PAGES = 2000
"""More pages than any read of these small states needs."""


def session_rejection(
    state: account_types.State, session_id: int, stand_in: account_types.Request
) -> chat.Rejected | None:
    """Return how the session checks reject a request that needs the same rights as ``stand_in``, or None."""
    _, reply = service.apply(state, account_types.InSession(session_id, stand_in) if session_id else stand_in)
    if isinstance(reply, chat.Rejected) and reply.reason in account_types.REASONS:
        return reply
    return None


def catch_up(lockstep: Lockstep, step: CatchUp, epoch: Epoch | None) -> object:
    """Compare the events that a subscriber has missed, and the chats that it is told to follow."""
    wanted = _specified_catch_up(lockstep.state, step, epoch)
    what = "the missed events and the subscriber's chats"
    expect(what, wanted, attempt(what, wanted, lambda: _implemented_catch_up(lockstep, step)))
    return wanted


def _specified_catch_up(state: account_types.State, step: CatchUp, epoch: Epoch | None) -> object:
    if rejection := session_rejection(state, step.session_id, chat.ListMembers(step.actor, step.only_chat)):
        return rejection
    if not chat.user_exists(state.chat, step.actor):
        return chat.Rejected("unknown-user", len(state.chat.users))
    if epoch is not None and step.position != chat.ID_MAX:  # which means "from now on"
        is_in_backup = step.position <= epoch.after_id
        if not is_in_backup and not epoch.first_id - 1 <= step.position <= state.chat.last_id:
            return chat.Rejected("cluster-restored", 0)

    events = subscriptions.events_after(state.chat, step.actor, step.position, step.only_chat or None)
    chats = [c.chat_id for c in state.chat.chats if step.actor in c.members and step.only_chat in (0, c.chat_id)]
    if step.only_chat and not chats and not events:
        return chat.Rejected("not-a-member", 0)
    return (*events, *chats)


def _implemented_catch_up(lockstep: Lockstep, step: CatchUp) -> object:
    query = impl.CatchUp(step.actor, step.position, step.limit, step.only_chat)
    events: list[subscriptions.Event] = []
    chats: list[int] = []
    for _ in range(MAX_PAGES):
        page = lockstep.query(impl.QueryInSession(step.session_id, query) if step.session_id else query)
        if events and page == impl.Rejected("not-a-member", 0):
            return tuple(events)  # an earlier page had the departure
        if not isinstance(page, impl.Missed):
            return to_spec(page)
        if len(page.events) > step.limit:
            return f"a page of {len(page.events)} events"

        events += [subscriptions.Event(event.chat_id, to_spec(event.message)) for event in page.events]
        chats += page.chats
        if page.is_all and not page.has_more_chats:
            return (*events, *chats)
        query = msgspec.structs.replace(query, position=page.position, cursor=page.cursor, listed=max(chats, default=0))
    return "pages without an end"


def find(lockstep: Lockstep, index: SearchIndex, step: Search) -> object:
    """Compare the results of a search."""
    wanted = search.search(lockstep.state.chat, lockstep.state.files, step.actor, step.text)
    what = "the search results"
    expect(what, wanted, attempt(what, wanted, lambda: _implemented_search(lockstep, index, step)))
    return wanted


def _implemented_search(lockstep: Lockstep, index: SearchIndex, step: Search) -> object:
    query = SearchQuery(step.actor, impl_text.words_in(step.text), chat.ID_MAX, step.limit)
    if not query.words:
        return ()  # the API does not pass such a query on

    lockstep.machine.commit()  # the reader of a file sees only committed rows
    hits: list[search.Hit] = []
    with closing(lockstep.machine.open_reader()) as reader:
        for _ in range(MAX_PAGES):
            page, _status = index.step(reader, query)
            if page is None:
                continue  # still indexing
            if len(page.items) > step.limit:
                return f"a page of {len(page.items)} results"

            check_derived(lockstep.state, page)
            hits += [search.Hit(item.chat_id, item.message.message_id, item.message.remark) for item in page.items]
            if not page.next:
                return tuple(hits)
            query = query._replace(before=page.next)
    return "pages without an end"


def tokenize(step: Tokenize) -> None:
    """Compare the mentions and the search terms of a text."""
    expect("the mentions", mentions.names_in(step.text), tuple(impl_text.names_in(step.text)))
    expect("the words", tuple(sorted(search.words_in(step.text))), tuple(sorted(impl_text.words_in(step.text))))
    expect("the terms", tuple(sorted(search.terms_in(step.text))), tuple(sorted(impl_text.terms_in(step.text))))
