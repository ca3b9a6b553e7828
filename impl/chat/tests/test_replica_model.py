"""A replica agrees with the specification under any order of writes, reads, snapshots, errors and restarts."""

import sys
from functools import partial

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    invariant,
    precondition,
    rule,
    run_state_machine_as_test,
)
from msgspec.structs import replace

from telegraft.impl.chat import commands
from telegraft.impl.chat.tests import operations
from telegraft.impl.chat.tests.history import ANN, CHATS, USERS
from telegraft.impl.chat.tests.operations import AMPLE_BUDGET, TINY_BUDGET, Export
from telegraft.impl.chat.tests.replica import Replica
from telegraft.impl.runtime.limits import Limits
from telegraft.impl.tests.budget import examples
from telegraft.model_checks.conformance.chat_lockstep import to_spec
from telegraft.model_checks.conformance.chat_rules.arguments import choices_for
from telegraft.model_checks.conformance.chat_rules.scenarios.walks import QUERIES, TEXTS, WRITES
from telegraft.model_checks.conformance.chat_rules.steps import SHARING
from telegraft.spec import chat
from telegraft.spec.chat import subscriptions, timeline

pytestmark = [pytest.mark.long, pytest.mark.hypothesis]

VALUES = {
    "actor": (ANN, *USERS),
    "user_id": USERS,
    "chat_id": CHATS,
    "session_id": (5, 6),
    "txn_id": ("", "", "", "retried"),  # an empty one is replaced with a new one
    "seq": range(2, 9),
    "text": TEXTS,
    "remark": TEXTS,
    "direction": timeline.DIRECTIONS,
    "limit": (100, 2),
}


def one_of(*values):
    return st.sampled_from(values)


def requests(kinds):
    by_kind = {kind: st.builds(kind, *map(st.sampled_from, choices_for(kind, VALUES))) for kind in kinds}
    return st.sampled_from(kinds).flatmap(by_kind.get)


LIMITS = st.builds(
    Limits,
    max_cached_members=one_of(1000, 4),
    max_cached_sessions=one_of(1000, 2),
    max_cached_positions=one_of(1000, 2),
    max_cached_page_characters=one_of(10**6, 5000),
    max_buffered_responses=one_of(100, 3),
    checkpoint_bytes=one_of(1, 100_000, 200_000),
    max_wal_bytes=one_of(2**27, 250_000),
    scrub_step_pages=one_of(60, 25),
    catch_up_rows=one_of(5, 2),
    catch_up_chats=one_of(2, 1),
    search_index_batch=one_of(12, 8),
    search_window_messages=one_of(20, 3),
    search_max_backlog=one_of(1000, 5),
)

ERRORS = st.lists(st.tuples(st.integers(0, 50), st.integers(0, 11)), max_size=6)
"""For each error, the number of calls that succeed before it, and a number that selects it."""


class ReplicaModel(RuleBasedStateMachine):
    def __init__(self, *, is_separate):
        super().__init__()
        self.is_separate = is_separate
        self.replica = None
        self.exports = []
        self.catch_up = None  # the next query of a subscriber

    @initialize(
        limits=LIMITS,
        errors=ERRORS,
        tear_seed=st.integers(0, 99),
        has_subscribers=one_of(True, True, False),
        auto_checkpoint=st.booleans(),
        is_child=st.booleans(),
    )
    def start(self, limits, errors, tear_seed, has_subscribers, auto_checkpoint, is_child):
        self.replica = Replica(limits, is_separate=self.is_separate, seed=tear_seed)
        self.replica.has_subscribers = has_subscribers
        self.replica.auto_checkpoint = auto_checkpoint
        self.replica.is_child = is_child
        self.history = self.replica.history
        self.replica.queries.append(self.history.in_session(timeline.ReadTimeline(ANN, CHATS[0], "after", 0, 100)))
        self.replica.start()
        self.replica.catch_up()
        self.schedule(errors)

    def teardown(self):
        if self.replica is None:
            return
        try:
            if sys.exception() is None:
                self.replica.survive(Replica.catch_up)
                self.replica.compare_state()
        finally:
            for export in self.exports:
                export.source.close()
            self.replica.close()

    @invariant()
    def properties_are_those_of_the_applied_index(self):
        self.replica.check_properties()

    @rule(errors=ERRORS)
    def schedule(self, errors):
        for successes, error in errors:
            self.replica.failures.schedule += [None] * successes + [error]

    # --- the log -----------------------------------------------------------------------------------------------------

    def with_txn_id(self, write):
        return write._replace(txn_id=self.history.unique()) if getattr(write, "txn_id", None) == "" else write

    @rule(
        writes=st.lists(requests(SHARING) | requests(WRITES), min_size=1, max_size=6),
        later_ms=one_of(0, 1, chat.RETENTION_MS),
        step_limit=one_of(0, 1, 10),
    )
    def append(self, writes, later_ms, step_limit):
        for write in writes:
            self.history.write(self.with_txn_id(write), later_ms, step_limit)

    @rule(writes=st.lists(requests(SHARING), min_size=1, max_size=5), begins_term=st.booleans())
    def append_batch(self, writes, begins_term):
        if begins_term:
            self.history.begin_term()
        self.history.write_batch(map(self.with_txn_id, writes))

    @rule(write=requests(WRITES), batch_entries=one_of(100, 1, 3), commit=st.booleans(), asks=st.booleans())
    def apply(self, write, batch_entries, commit, asks):
        self.history.write(self.with_txn_id(write))
        self.replica.survive(Replica.catch_up, batch_entries, commit=commit, asks=asks)

    @rule()
    def commit(self):
        self.replica.survive(Replica.catch_up)
        self.replica.survive(operations.commit_and_checkpoint, len(self.exports))

    @rule(is_noticed=st.booleans())
    def roll_back(self, is_noticed):
        self.replica.survive(operations.roll_back, is_noticed=is_noticed)

    # --- reads -------------------------------------------------------------------------------------------------------

    @rule(query=requests(QUERIES), budget=one_of(AMPLE_BUDGET, TINY_BUDGET, 80))
    def ask(self, query, budget):
        self.replica.queries.append(self.history.in_session(query))
        self.replica.survive(operations.ask_within, self.replica.queries[-1], budget)

    @rule()
    def repeat_queries(self):
        self.replica.survive(Replica.catch_up)
        for query in self.replica.queries:
            self.replica.survive(Replica.ask, query)

    @rule(actor=one_of(*USERS), limit=one_of(100, 1, 3), only_chat=one_of(0, *CHATS))
    def advance_subscriber(self, actor, limit, only_chat):
        self.catch_up = self.catch_up or commands.CatchUp(actor, 0, limit, only_chat)
        self.replica.survive(self.read_missed)

    def read_missed(self, replica):
        replica.catch_up()
        query = self.catch_up
        session_id = self.history.session_of(query.actor)
        request = commands.QueryInSession(session_id, query) if session_id else query
        page = replica.insist(partial(replica.machine.query, request))
        self.catch_up = None
        if not isinstance(page, commands.Missed):
            return  # ``telegraft model chat`` checks the rejections

        state = replica.state.chat
        missed = subscriptions.events_after(state, query.actor, query.position, query.only_chat or None)
        events = [(event.chat_id, to_spec(event.message)) for event in page.events]
        assert events == [event for event in missed if page.is_all or event.message.message_id <= page.position]
        assert len(events) <= query.limit
        assert (page.last_id, page.index) == (state.last_id, self.history.last_index)
        if not page.is_all:
            self.catch_up = replace(query, position=page.position, cursor=page.cursor)

    # --- the search index --------------------------------------------------------------------------------------------

    @rule(erases=st.booleans())
    def index_one_batch(self, erases):
        self.replica.survive(operations.index_one_batch, self.replica.machine.stamp_ms + 1 if erases else 0)

    @rule(actor=one_of(*USERS), text=one_of("tea", "tea milk", "ann"), limit=one_of(100, 2), is_slow=st.booleans())
    def search(self, actor, text, limit, is_slow):
        self.replica.survive(operations.find, actor, text, limit, is_slow=is_slow)

    @rule(seq=st.integers(2, 8))
    def delete_and_erase(self, seq):
        def erase(replica):
            replica.catch_up()
            operations.erase_words(replica)

        self.history.delete(seq)
        self.replica.survive(erase)

    # --- snapshots and restarts --------------------------------------------------------------------------------------

    @rule(verify=st.booleans())
    def begin_export(self, verify):
        self.replica.survive(lambda replica: self.exports.append(Export(replica, verify=verify)))

    @precondition(lambda self: self.exports)
    @rule(blocks=one_of(100, 3, 0))
    def continue_or_cancel_export(self, blocks):
        export = self.exports.pop(0)
        if not blocks:
            export.source.close()
            return
        self.replica.survive(export.read, blocks)
        if not export.is_over:
            self.exports.append(export)

    @rule(lag=one_of(0, 1, 3), chunk_bytes=one_of(10**6, 7, 1000), is_rebuild=st.booleans())
    def install(self, lag, chunk_bytes, is_rebuild):
        self.history.post()
        self.replica.survive(operations.install, self.history.last_index - lag, chunk_bytes, is_rebuild=is_rebuild)

    @rule(
        how=one_of(operations.restart, operations.kill, operations.lose_power, operations.lose_file, operations.scrub)
    )
    def restart(self, how):
        self.replica.survive(how)


@pytest.mark.parametrize("is_separate", [False, True], ids=["in-process", "separate"])
def test_a_replica_agrees_with_the_specification(is_separate):
    budget = settings(
        max_examples=examples(6, 10), stateful_step_count=30, suppress_health_check=[HealthCheck.too_slow]
    )
    run_state_machine_as_test(lambda: ReplicaModel(is_separate=is_separate), settings=budget)
