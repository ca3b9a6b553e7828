"""Writes on a leader, from admission to their outcomes and latencies, with a real driver and core."""

import json
from collections import Counter
from dataclasses import dataclass, replace
from random import Random

import pytest
import trio
from hypothesis import given, settings
from hypothesis import strategies as st

from telegraft.impl.node.alarms import Action, AlarmKind, Alarms
from telegraft.impl.node.replication.driver import SAMPLE_INTERVAL_S, SAMPLE_LIFETIME_S, Driver, WriteLatencySampler
from telegraft.impl.node.replication.futures import LeaderChanged, Tokens
from telegraft.impl.node.requests.request_routing import RequestRouter
from telegraft.impl.node.requests.writes import Writes, WritesStatistics
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.node.tests.chatting import application, chatting
from telegraft.impl.node.tests.effect_handlers import handlers
from telegraft.impl.node.tests.steps import MS, outcome_of, play, settle, step, step_lists, summary
from telegraft.impl.raft import Core, Settings
from telegraft.impl.raft.events import Persisted, Propose, Receive
from telegraft.impl.raft.messages import (
    NO_OP,
    AppendEntries,
    AppendEntriesResponse,
    Base,
    Entry,
    RequestVoteResponse,
    TimeoutNow,
)
from telegraft.impl.runtime.limits import Limits
from telegraft.impl.tests.budget import examples

NODE, PEER = 1, 2
BROKEN = AlarmKind("broken", Action.FIX, "Check it", stops_service=True)
WRITE_BYTES = 10
NEVER_MS = 10**9

STEPS = step_lists(
    {
        step(
            "write",
            copies=(1, 2, 3),
            form=("shared", "shared", "batch", "alone", "too-large"),
            caller=("task", "peer", "impatient"),
            timeout_s=(1.0, 0.5, 16 * MS, 2 * MS, 0.0),
        ): 10,
        step("apply", length=(1, 2, 8)): 6,
        step("restore", length=(1, 3)): 1,
        step("lose_leadership", kept=(0, 1, 8), duration_s=(0, 4 * MS)): 1,
        step("leave_service", duration_s=(MS, 8 * MS)): 1,
        step("ask_for_room", count=(1, 3)): 1,
    },
    pauses_s=(0, None, None, 2 * MS, 4 * MS, 8 * MS),
    min_size=25,
)
LIMITS = st.builds(
    Limits,
    max_unapplied_entries=st.sampled_from((4, 2, 100)),
    max_unapplied_bytes=st.sampled_from((1000, 3 * WRITE_BYTES, 3 * WRITE_BYTES + 1)),
    max_uncommitted_entries=st.sampled_from((1000, 3)),
    max_group_bytes=st.sampled_from((1000, 2 * WRITE_BYTES)),
    long_wait_s=st.just(8 * MS),
    max_wait_s=st.just(12 * MS),
    min_watched_deadlines=st.just(2),
)


@dataclass
class Write:
    """A command, and what has become of it."""

    number: int
    form: str = "alone"
    arrival_s: float = 0.0
    deadline: float = 0.0
    index: int = 0  # once it is in the log
    fate: object = None  # the first outcome that became due, other than a timeout
    has_ended: bool = False

    @property
    def replies(self):
        return ((self.number, 1), (self.number, 2)) if self.form == "batch" else (self.number,)

    @property
    def response(self):
        return self.replies if self.form == "batch" else self.number


def to_entry(command):
    group = command if isinstance(command, tuple) else (command,)
    if any(write.form == "too-large" for write in group):
        raise NotDone("too-large", "refused by the application")
    return json.dumps([write.number for write in group]).ljust(WRITE_BYTES * len(group)).encode()


class Model:
    """One of two voters, whose clock never ticks. The steps stand in for its peer and its applier."""

    def __init__(self, limits):
        self.limits = limits
        self.all = []
        self.logged = {}  # the term and the writes of each unapplied entry that this node has proposed, by index
        self.applied = 0
        self.last_proposed = -1
        self.elected_s = 0.0
        self.counts = Counter()
        self.forwards = []

        self.core = Core(Settings(NODE, (NODE, PEER), max_uncommitted_entries=limits.max_uncommitted_entries))
        self.driver = Driver(self.core, Random(1), NEVER_MS, lambda: 0, limits=limits)
        self.alarms = Alarms(NODE)
        self.tokens = Tokens(limits)
        codecs = replace(
            application(shared_bytes=lambda write: 0 if write.form == "alone" else WRITE_BYTES),
            to_entry=to_entry,
            encode_command=lambda _: b"command",
        )
        self.writes = Writes(self.driver, self.tokens, codecs, self.alarms, limits)
        self.router = RequestRouter(NODE, "run", self.driver, self.tokens, self.forward, (), limits=limits)
        self.driver.on_step.append(self.on_step)

    async def start(self, nursery):
        effects = handlers(
            persist=lambda batch: self.driver.post(Persisted(batch.sequence)),
            take_proposals=self.writes.take_proposals,
            accepted=self.writes.accepted,
            refused=self.writes.refused,
            leadership_changed=self.writes.leader_changed,
        )
        nursery.start_soon(self.driver.run, effects)
        nursery.start_soon(self.tokens.deadlines.run)
        await settle()
        await self.lose_leadership(kept=0, duration_s=0)
        await self.apply(2)

    def forward(self, message):
        self.forwards.append(message)
        return True

    def receive(self, kind, *fields, term=None):
        self.driver.take(Receive(kind(0, PEER, NODE, term or self.core.term, *fields)))

    def is_overloaded(self):
        oldest_s = trio.current_time() - self.limits.long_wait_s
        return any(queued.command.arrival_s < oldest_s for queued in self.driver.write_queue.values())

    def decide(self, group, fate):
        for write in group:
            if write.fate is None:
                write.fate = fate

    def load(self):
        """Return the requests and the bytes in the unapplied part of the log."""
        log = self.core.log
        sharers = sum(len(group) - 1 for term, group in self.logged.values() if term == self.core.term)
        return log.last_index - self.applied + sharers, log.bytes_between(self.applied + 1, log.last_index)

    # --- steps -------------------------------------------------------------------------------------------------------

    async def write(self, copies=1, form="shared", caller="task", timeout_s=1.0):
        async with trio.open_nursery() as callers:
            for copy in range(copies):
                callers.start_soon(self.write_one, form if copy == 0 else "shared", caller, timeout_s * (copy + 1))

    async def write_one(self, form, caller, timeout_s):
        now_s = trio.current_time()
        write = Write(len(self.all), form, now_s, now_s + timeout_s)
        self.all.append(write)
        if self.alarms.blocking:
            write.fate = BROKEN.name
        elif self.is_overloaded():
            write.fate = "overloaded"

        batch_size = len(write.replies) if form == "batch" else 0
        if caller == "peer":
            self.writes.submit(write, write.deadline, lambda outcome: self.on_outcome(write, outcome), batch_size)
            return
        with trio.move_on_after(2.5 * MS if caller == "impatient" else 60.0):
            self.on_outcome(write, await outcome_of(self.writes.write(write, write.deadline, batch_size)))
        write.has_ended = True

    def commit(self, length):
        """Return up to ``length`` further entries, which the peer has acknowledged."""
        entries = self.core.log.slice(self.applied + 1, min(self.applied + length, self.core.log.last_index))
        self.applied += len(entries)
        if self.core.role == "leader":
            self.receive(AppendEntriesResponse, True, self.applied, 0, 0, 1)
        return entries

    async def apply(self, length):
        entries = self.commit(length)
        self.writes.applied(entries, [self.reply_to(entry) for entry in entries])
        self.driver.applied(self.applied)

    def reply_to(self, entry):
        term, group = self.logged.pop(entry.index, (0, []))
        replies = tuple(reply for write in group for reply in write.replies)
        if self.alarms.blocking:
            self.decide(group, OutcomeUnknown)
        elif term == entry.term:
            self.counts["applied"] += len(replies)
            for write in group:
                self.decide([write], write.response)
        else:
            self.counts["lost"] += len(replies)
        return group[0].response if len(group) == 1 else replies

    async def restore(self, length):
        for entry in self.commit(length):
            _, group = self.logged.pop(entry.index, (0, []))
            self.decide(group, LeaderChanged)
        self.writes.restored(Base(self.applied))
        self.driver.applied(self.applied)

    async def lose_leadership(self, kept, duration_s):
        """Let the peer lead for a while, and overwrite all but ``kept`` of the unapplied entries."""
        if self.core.leader_id == PEER:
            return
        for _, group in self.logged.values():
            self.decide(group, LeaderChanged)
        log = self.core.log
        last = min(self.applied + kept, log.last_index)
        term = self.core.term + 1
        self.receive(AppendEntries, last, log.term_at(last), (Entry(last + 1, term, NO_OP),), 0, 1, term=term)

        await trio.sleep(duration_s)
        self.receive(TimeoutNow)
        self.receive(RequestVoteResponse, self.core.term, True)
        self.elected_s = trio.current_time()
        assert self.core.role == "leader"

    async def leave_service(self, duration_s):
        self.alarms.activate(BROKEN, "for a test")
        await trio.sleep(duration_s)
        self.alarms.clear(BROKEN)

    async def ask_for_room(self, count):
        refusal = self.writes.overload(count, trio.current_time())
        assert summary(refusal) == ("overloaded" if self.is_overloaded() else None)
        if refusal:
            self.counts["refused"] += count

    # --- checks ------------------------------------------------------------------------------------------------------

    def on_step(self, core, event, effects):
        if type(event) is not Propose:
            return
        groups = {token: [self.all[number] for number in json.loads(payload)] for token, payload in event.proposals}
        assert core.role == "leader"
        assert sum(len(payload) for _, payload in event.proposals[:-1]) < self.limits.max_group_bytes
        for group in groups.values():
            for write in group:
                assert (write.fate, write.has_ended) == (None, False)
                assert write.number > self.last_proposed, "writes are proposed once, in the order of their arrival"
                assert trio.current_time() - write.arrival_s <= self.limits.max_wait_s
                assert write.form != "alone" or len(group) == 1
                self.last_proposed = write.number

        for refused in effects.refused:
            self.decide(groups[refused.token], refused.reason)
        for accepted in effects.accepted:
            self.logged[accepted.index] = (accepted.term, groups[accepted.token])
            for write in groups[accepted.token]:
                write.index = accepted.index
            assert self.load()[0] <= self.limits.max_unapplied_entries
            assert core.log.bytes_between(self.applied + 1, accepted.index - 1) < self.limits.max_unapplied_bytes

    def on_outcome(self, write, outcome):
        assert not write.has_ended
        write.has_ended = True
        now_s = trio.current_time()
        told = summary(outcome)
        assert now_s <= write.deadline

        causes = [] if write.fate is None else [write.fate]
        if write.fate is None and not write.index:
            if now_s - write.arrival_s > self.limits.max_wait_s:
                causes.append("overloaded")
            if self.core.role != "leader" or now_s == self.elected_s:
                causes.append("not-leader")
            if write.form == "too-large":
                causes.append("too-large")
        is_timeout = now_s == write.deadline and told == (OutcomeUnknown if write.index else "overloaded")
        assert told in causes or is_timeout

        if told is LeaderChanged:
            self.counts["overtaken"] += len(write.replies)
        elif isinstance(outcome, NotDone) and told in causes:
            self.counts["refused or timed out" if is_timeout else "refused"] += len(write.replies)

    def check(self):
        self.driver.check_invariants()
        self.writes.check_invariants()
        waiting = [write for write in self.all if not write.has_ended]
        in_log = [write for write in waiting if write.index]
        assert all(write.fate is None and write.deadline > trio.current_time() for write in waiting)
        if len(in_log) < len(waiting):
            requests, size_bytes = self.load()
            assert requests >= self.limits.max_unapplied_entries or size_bytes >= self.limits.max_unapplied_bytes

        reported = self.writes.statistics()
        assert 0 <= reported.refused - self.counts["refused"] <= self.counts["refused or timed out"]
        assert reported == WritesStatistics(
            waiting=len(waiting),
            in_log=len(in_log),
            applied=self.counts["applied"],
            refused=reported.refused,
            lost=self.counts["lost"],
            overtaken=self.counts["overtaken"],
            shared_entries=sum(term == self.core.term and len(group) > 1 for term, group in self.logged.values()),
        )

    async def finish(self):
        await settle(10.0)
        self.check()


@pytest.mark.long
@settings(max_examples=examples(40, 80))
@given(LIMITS, st.integers(0, 255), STEPS)
def test_each_write_ends_once_in_time_and_with_the_outcome_of_its_entry(limits, seed, steps):
    play(Model(limits), steps, seed)


@pytest.fixture
async def node(nursery):
    model = Model(Limits(max_unapplied_entries=4, max_open_requests=1))
    await model.start(nursery)
    return model


async def submit(node, *forms):
    for form in forms:
        await node.write_one(form, "peer", 1.0)
    await settle()


@pytest.mark.parametrize(
    ("forms", "entries"),
    [
        (["shared"] * 5, [[0, 1, 2, 3]]),
        (["shared", "batch", "alone", "shared", "shared"], [[0, 1], [2], [3]]),
        (["too-large", "alone", "shared", "shared"], [[1], [2, 3]]),
        (["shared", "too-large", "shared"], [[0], [2]]),
    ],
)
async def test_queued_writes_share_entries_as_far_as_their_forms_and_the_room_allow(
    node, forms, entries, autojump_clock
):
    await submit(node, *forms)
    assert [[write.number for write in group] for _, group in node.logged.values()] == entries
    assert node.driver.statistics().proposals == len(entries)


async def test_latency_sample_spans_the_queue_and_the_log_and_is_taken_once_per_interval(node, autojump_clock):
    def samples():
        reported = node.driver.statistics()
        return reported.measured_writes, pytest.approx(reported.measured_writes_seconds)

    await settle(1.0)
    await submit(node, "too-large")
    await submit(node, "shared", "shared", "shared", "alone")
    await settle(0.1)
    await node.apply(1)
    assert samples() == (1, 0.1)

    await submit(node, *["alone"] * 4)  # the last stays queued
    await settle(SAMPLE_INTERVAL_S)
    await node.apply(3)
    await settle(0.2)
    await node.apply(1)
    assert samples() == (1, 0.1)
    await node.apply(1)
    assert samples() == (2, 0.1 + SAMPLE_INTERVAL_S + 0.2)

    await node.lose_leadership(kept=0, duration_s=0)
    assert node.driver.write_latency.latest_s(trio.current_time()) is None
    await submit(node, "alone")
    await node.apply(3)
    assert samples()[0] == 3


async def test_later_write_does_not_replace_the_one_whose_latency_is_sampled(node, autojump_clock):
    for _ in range(2):
        await submit(node, "alone")
        await settle(2 * SAMPLE_INTERVAL_S)
    await node.apply(1)
    assert node.driver.statistics().measured_writes_seconds == pytest.approx(4 * SAMPLE_INTERVAL_S)


@pytest.mark.parametrize("is_leader", [True, False])
async def test_first_attempt_counts_as_open_and_needs_a_node_in_service(node, is_leader, nursery, autojump_clock):
    async def execute():
        node.all.append(Write(len(node.all)))
        return summary(await outcome_of(node.writes.execute(node.all[-1], trio.current_time() + 1, node.router)))

    if not is_leader:
        nursery.start_soon(node.lose_leadership, 0, 60.0)
        await settle()
    async with trio.open_nursery() as callers:
        callers.start_soon(execute)
        await settle()
        assert await execute() == "overloaded"
        node.alarms.activate(BROKEN, "for a test")
        assert await execute() == BROKEN.name
    assert await execute() == BROKEN.name

    assert (len(node.logged), len(node.forwards)) == ((1, 0) if is_leader else (0, 1))
    reported = node.router.statistics()
    assert (reported.open, reported.failed, reported.repeated) == (0, 3, 0)


def test_a_write_that_hangs_shows_before_it_ends():
    times = WriteLatencySampler()
    assert times.latest_s(1.0) is None
    times.begin(7, since_s=1.0)
    times.end(now_s=1.5)
    assert (times.latest_s(9.0), times.measured, times.total_s) == (0.5, 1, 0.5)
    times.begin(8, since_s=10.0)
    assert times.latest_s(10.25) == 0.5
    assert times.latest_s(1.5 + SAMPLE_LIFETIME_S) == 1.5  # the one under way
    assert times.latest_s(12.0) == 2.0
    times.end(now_s=12.0)
    assert times.latest_s(12.0 + SAMPLE_LIFETIME_S) is None  # it says nothing of the present
    times.forget()
    assert times.latest_s(13.0) is None


async def test_the_leader_alone_reports_the_time_from_the_arrival_to_the_reply(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        await trio.sleep(SAMPLE_INTERVAL_S)
        began_s = trio.current_time()
        await chat.send(chat.leader, "a")
        took_ms = (trio.current_time() - began_s) * 1000
        assert took_ms > 0
        assert chat.leader.status().write_ms == pytest.approx(took_ms, abs=0.1)
        measured = chat.leader.statistics().driver.measured_writes
        await chat.send(chat.leader, "b")
        assert chat.leader.statistics().driver.measured_writes == measured, "most are not measured"
        assert [chat.cluster.nodes[other].status().write_ms for other in chat.followers] == [None, None]
