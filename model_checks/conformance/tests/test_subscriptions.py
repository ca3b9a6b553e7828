"""Subscriptions against ``spec/chat/subscriptions.py``, with subscribers that reconnect and lag, and injected bugs."""

from dataclasses import replace
from itertools import islice
from random import Random

import pytest
import trio
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st

from telegraft.dev.sizes import sized
from telegraft.impl.chat.commands import CatchUp, Cursor, QueryInSession
from telegraft.impl.chat.rules import accounts as account_rules
from telegraft.impl.chat.subscriptions import dispatcher as feed_module
from telegraft.impl.chat.subscriptions.dispatcher import Dispatcher
from telegraft.impl.chat.subscriptions.subscriber import Ended, Gap, Subscriber
from telegraft.impl.chat.tests.empty_machine import empty_machine
from telegraft.impl.http.header_formats import ID_MAX
from telegraft.impl.runtime.limits import Limits
from telegraft.impl.tests.budget import examples
from telegraft.model_checks.conformance.chat_lockstep import Lockstep, to_spec
from telegraft.spec import chat
from telegraft.spec.chat import account_types
from telegraft.spec.chat.subscriptions import Event, events_after

USERS, CHATS = 3, 2

users, chats = st.integers(0, USERS - 1), st.integers(0, CHATS - 1)
steps = st.one_of(
    st.tuples(st.just("send"), users, chats),
    st.tuples(st.just("send"), users, chats),
    st.tuples(st.just("join"), users, chats),
    st.tuples(st.just("leave"), users, chats),
    st.tuples(st.sampled_from(("remove", "open")), users, chats),
    st.tuples(st.just("read"), st.integers(0, 5), st.none()),
    st.tuples(st.just("read"), st.integers(0, 5), st.none()),
    st.tuples(st.just("listen"), users, st.none() | chats),
    st.tuples(st.just("return"), st.integers(0, 5), st.none()),
    st.tuples(st.sampled_from(("replace", "tell", "log out")), users, st.none()),
)
QUICK = settings(max_examples=examples(40), suppress_health_check=list(HealthCheck))

SMALL_LIMITS = Limits(queue_events=3, read_events=2, skip_events=6, recent_bytes=5 * feed_module.EVENT_BYTES)
"""Subscribers fall behind, and messages are forgotten, all the time."""


class World:
    """A state machine with a feed, and subscribers that are compared with the specification whenever they read."""

    def __init__(self):
        self.lockstep = Lockstep(empty_machine())
        self.subscriptions = Dispatcher(self.lockstep.machine, self.ask, SMALL_LIMITS)
        self.users = [self.write(chat.CreateUser("t", f"user{number}")).user_id for number in range(USERS)]
        self.chats = [
            self.write(chat.CreateChat(self.users[0], f"c{number}", "tea")).chat_id for number in range(CHATS)
        ]
        self.sessions = {}
        self.logins = 0
        for user in self.users:
            self.write(account_types.SetPassword(user, "", "hash"))
            self.sessions[user] = self.log_in(user)
        self.listeners = []
        self.read_up_to = {}  # by subscriber; kept here, because a bug may move the subscriber's own position
        self.count = 0

    def log_in(self, user):
        self.logins += 1  # each session needs a secret of its own
        return self.write(account_types.LogIn(user, "hash", f"secret{self.logins}", "")).session_id

    async def ask(self, query, session_id, _as_of_now):
        return self.lockstep.machine.query(QueryInSession(session_id, query) if session_id else query)

    def write(self, command):
        (reply,) = self.lockstep.apply([command])
        self.subscriptions.applied()
        return reply

    async def step(self, what, number, chat_number):
        self.count += 1
        if what in ("send", "join", "leave"):
            actor, chat_id, txn_id = self.users[number], self.chats[chat_number], f"t{self.count}"
            texts = ("hello",) if what == "send" else ()
            self.write(
                {"send": chat.Send, "join": chat.Join, "leave": chat.Leave}[what](actor, chat_id, txn_id, *texts)
            )
        elif what == "remove":  # by the owner
            self.write(chat.Manage(self.users[0], self.chats[chat_number], f"t{self.count}", what, self.users[number]))
        elif what == "open":
            self.write(chat.OpenDirect(self.users[number], f"t{self.count}", self.users[chat_number]))
        elif what == "listen":
            only_chat = 0 if chat_number is None else self.chats[chat_number]
            self.listen(self.users[number], ID_MAX if self.count % 2 else 0, only_chat)
            await self.read(self.listeners[-1])
        elif what == "replace":
            self.subscriptions.resync()
        elif what == "tell":
            list(self.subscriptions.dispatch())
        elif what == "log out":
            user = self.users[number]
            self.write(account_types.EndSession(user, self.sessions[user]))
            self.sessions[user] = self.log_in(user)
        elif self.listeners:
            subscriber = self.listeners[number % len(self.listeners)]
            if what == "return":  # with its position alone, to this node or another
                self.listeners.remove(subscriber)
                subscriber.close()
                self.listen(subscriber.user_id, subscriber.position, subscriber.only_chat)
                self.read_up_to[self.listeners[-1]] = self.read_up_to[subscriber]
                subscriber = self.listeners[-1]
            await self.read(subscriber)

    def listen(self, user, position, only_chat):
        session = self.sessions[user] if self.count % 3 else 0
        self.listeners.append(
            self.subscriptions.subscribe(
                user, session_id=session, position=position, only_chat=only_chat, skips=not self.count % 5
            )
        )

    async def read(self, subscriber):
        """What is read is what follows in the specification; and if nothing is read, nothing follows."""
        list(self.subscriptions.dispatch())
        state = self.lockstep.state.chat
        position = min(subscriber.position, state.last_id)
        read_up_to = self.read_up_to.get(subscriber, position)
        wanted = events_after(state, subscriber.user_id, read_up_to, subscriber.only_chat or None)
        session_lives = subscriber.session_id in (0, self.sessions[subscriber.user_id])
        is_member = subscriber.only_chat == 0 or subscriber.user_id in chat.chat_of(state, subscriber.only_chat).members
        reason = ""
        if not session_lives:
            reason = "session-ended"
        elif not is_member and not wanted:
            reason = "not-a-member"
        try:
            found = await subscriber.read()
        except Ended as ended:
            found = ended
        assert getattr(found, "reason", "") == reason
        self.read_up_to[subscriber] = subscriber.position
        if reason:
            self.listeners.remove(subscriber)
            subscriber.close()
            return
        if isinstance(found, Gap):
            assert found == (position, state.last_id)
            return
        delivered = tuple(Event(event.chat_id, to_spec(event.message)) for event in found)
        assert delivered == wanted[: len(delivered)]
        assert delivered or not wanted
        assert subscriber.position >= max((one.message.message_id for one in delivered), default=0)


async def run(program):
    world = World()
    for step in program:
        await world.step(*step)
        world.subscriptions.check_invariants()
    list(world.subscriptions.dispatch())
    for subscriber in list(world.listeners):
        while subscriber in world.listeners and subscriber.is_readable:
            await world.read(subscriber)
    for subscriber in world.listeners:
        assert not events_after(
            world.lockstep.state.chat, subscriber.user_id, subscriber.position, subscriber.only_chat or None
        )


@pytest.mark.long
@QUICK
@example([("listen", 0, 0), ("leave", 0, 0), ("read", 0, None), ("read", 0, None), ("return", 0, None)])
@given(st.lists(steps, max_size=40))
def test_subscribers_read_the_specified_events(program):
    trio.run(run, program)


# --- changes between the steps of a catch-up -------------------------------------------------------------------------


class BusyWorld(World):
    """A world in which chats change, and a part of the changes is dispatched, around every step of a catch-up."""

    def __init__(self, random):
        super().__init__()
        self.random, self.is_busy, self.dispatching = random, True, iter(())
        self.chats += [self.write(chat.CreateChat(self.users[0], f"d{n}", "tea")).chat_id for n in range(4)]
        steps = {"catch_up_rows": random.choice((2, 4)), "catch_up_chats": random.choice((1, 2, 9))}
        self.lockstep.machine.set_limits(replace(SMALL_LIMITS, **steps))

    async def change(self, count):
        for _ in range(count):
            what = self.random.choice(("send",) * 5 + ("join", "join", "leave", "remove"))
            await self.step(what, self.random.randrange(USERS), self.random.randrange(len(self.chats)))

    def dispatch(self, steps=None):
        list(islice(self.dispatching, steps))
        while not self.subscriptions.is_dispatching and self.subscriptions._pending:
            self.dispatching = self.subscriptions.dispatch()
            list(islice(self.dispatching, steps))

    async def ask(self, query, session_id, _as_of_now):
        await self.change(self.is_busy * self.random.randrange(3))
        if self.is_busy and self.random.random() < 0.05:
            self.subscriptions.resync()
        reply, self.asked_state = self.lockstep.machine.query(query), self.lockstep.state.chat
        await self.change(self.is_busy and self.random.random() < 0.2)
        if self.random.random() < 0.5:
            self.dispatch(self.random.randrange(1, 6))
        return reply

    async def read(self, subscriber):
        if subscriber.is_live:
            self.dispatch()
        position, self.asked_state = subscriber.position, self.lockstep.state.chat
        delivered = tuple(Event(event.chat_id, to_spec(event.message)) for event in await subscriber.read())
        wanted = events_after(self.asked_state, subscriber.user_id, position)
        assert delivered == wanted[: len(delivered)]
        assert events_after(self.asked_state, subscriber.user_id, subscriber.position) == wanted[len(delivered) :]
        self.subscriptions.check_invariants()
        assert subscriber.has_more or delivered == wanted


async def catch_up_while_busy(seed):
    world = BusyWorld(Random(seed))
    await world.change(30)
    subscriber = world.subscriptions.subscribe(world.users[seed % USERS], position=0)
    for _ in range(30):
        await world.read(subscriber)
        await world.change(world.random.randrange(2))
    world.is_busy = False
    world.dispatch()
    while subscriber.is_readable:
        await world.read(subscriber)
    state = world.lockstep.state.chat
    assert not events_after(state, subscriber.user_id, subscriber.position)
    assert subscriber.chats == {one.chat_id for one in state.chats if subscriber.user_id in one.members}


@pytest.mark.long
async def test_a_catch_up_in_steps_gives_the_result_of_one_state():
    for seed in range(sized(20, 40)):
        await catch_up_while_busy(seed)


async def test_messages_that_arrive_during_a_search_are_returned_once():
    world = World()
    machine, user, position = world.lockstep.machine, world.users[0], world.subscriptions.last_id
    machine.set_limits(replace(SMALL_LIMITS, catch_up_chats=1))
    await world.step("send", 0, 0)
    reply = machine.query(CatchUp(user, position, 9, cursor=Cursor("search")))
    for number in range(CHATS):  # one has been searched, and the other has not
        await world.step("send", 0, number)
    while not reply.is_all:
        reply = machine.query(CatchUp(user, position, 9, cursor=reply.cursor))
    delivered = tuple(Event(event.chat_id, to_spec(event.message)) for event in reply.events)
    assert delivered == events_after(world.lockstep.state.chat, user, position)


class OutrunWorld(BusyWorld):
    """A world in which more messages arrive before each step of a catch-up than the step scans."""

    steps = 0

    async def ask(self, query, session_id, _as_of_now):
        self.steps += 1
        assert self.steps < 60, "the subscriber waits forever"
        for _ in range(3):
            await self.step("send", 0, 0)
        return self.lockstep.machine.query(query)


async def test_an_outpaced_subscriber_gets_responses_with_bounded_lag():
    world = OutrunWorld(Random(0))
    world.lockstep.machine.set_limits(replace(SMALL_LIMITS, catch_up_rows=1, catch_up_chats=1))
    await world.step("join", 1, 1)
    subscriber = world.subscriptions.subscribe(world.users[1], position=world.subscriptions.last_id)
    while world.steps < 30:
        before = world.subscriptions.last_id
        assert not await subscriber.read()
        assert subscriber.position >= before


async def test_checking_a_live_subscriber_of_one_chat_does_not_end_it():
    world = World()
    subscriber = world.subscriptions.subscribe(world.users[0], position=ID_MAX, only_chat=world.chats[0])
    await subscriber.read()
    assert subscriber.is_live
    await subscriber.check()  # follows a logout elsewhere during the read


# --- injected bugs ---------------------------------------------------------------------------------------------------


def _keeps_what_was_missed_by_a_former_member(patch):
    drop = Subscriber.drop
    patch.setattr(Subscriber, "drop", lambda self, chat_id=None: drop(self) if chat_id is None else None)


def _shows_a_chat_after_the_removal(patch):
    patch.setattr(Dispatcher, "_leave", lambda self, subscriber, chat_id: None)


def _loses_what_was_in_the_queue_at_a_return(patch):
    close = Subscriber.close

    def skip(self):
        self.position = self._queue[-1].message_id if self._queue else self.position
        close(self)

    patch.setattr(Subscriber, "close", skip)


def _doubles_after_a_snapshot(patch):
    begin = Dispatcher.resync

    def again(self):
        for subscriber in self._subscribers:
            subscriber.position -= 1 if subscriber.position < ID_MAX else 0
        begin(self)

    patch.setattr(Dispatcher, "resync", again)


def _lives_on_after_the_session(patch):
    patch.setattr(account_rules, "check_caller", lambda *_: None)


READ = ("read", 0, None)
SEND = ("send", 0, 0)
REMOVE = ("remove", 1, 0)
LIVE_MEMBER = [("join", 1, 0), ("listen", 1, None), READ]


@pytest.mark.long
@pytest.mark.parametrize(
    ("inject", "ending"),
    [
        (_keeps_what_was_missed_by_a_former_member, [SEND, REMOVE, READ]),
        (_shows_a_chat_after_the_removal, [REMOVE, SEND, READ]),
        (_loses_what_was_in_the_queue_at_a_return, [SEND, ("tell", 0, None), ("return", 0, None)]),
        (_doubles_after_a_snapshot, [SEND, READ, ("replace", 0, None), READ]),
        (_lives_on_after_the_session, [("log out", 1, None), READ]),
    ],
)
async def test_a_program_fails_only_with_its_injected_bug(inject, ending, monkeypatch):
    await run(LIVE_MEMBER + ending)
    inject(monkeypatch)
    with pytest.raises(AssertionError):
        await run(LIVE_MEMBER + ending)
