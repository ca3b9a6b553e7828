"""The work for all subscribers of a node is spread over turns of the event loop."""

from types import SimpleNamespace

import trio
from trio.testing import wait_all_tasks_blocked

from telegraft.impl.chat.commands import Members, Missed
from telegraft.impl.chat.store.change_log import ChangeLog
from telegraft.impl.chat.subscriptions.dispatcher import Dispatcher
from telegraft.impl.runtime.limits import Limits

SUBSCRIBERS, BATCH, CHATS = 100, 10, (1, 2, 3)


class PerTurn(trio.abc.Instrument):
    """Records the most by which a count grows in one step of a task."""

    def __init__(self, count):
        self._count, self._before, self.most = count, count(), 0
        trio.lowlevel.add_instrument(self)

    def after_task_step(self, task):
        self.most, self._before = max(self.most, self._count() - self._before), self._count()


def followed(*, wants_presence):
    """Return a dispatcher and its live subscribers."""

    async def members(*_):
        return Members(tuple(range(1, SUBSCRIBERS + 1)), 1)

    machine = SimpleNamespace(needs_sessions=False, changes=ChangeLog(), applied_index=1)
    dispatcher = Dispatcher(machine, members, Limits(fan_out_batch=BATCH))
    subscribers = [dispatcher.subscribe(n + 1, position=0, wants_presence=wants_presence) for n in range(SUBSCRIBERS)]
    for subscriber in subscribers:
        dispatcher.follow(subscriber, Missed((), 0, True, 0, 1, CHATS))
    return dispatcher, subscribers


async def test_a_resync_reaches_all_subscribers_in_steps(nursery):
    dispatcher, subscribers = followed(wants_presence=False)
    turns = PerTurn(lambda: dispatcher.statistics().fallen_behind)
    dispatcher.resync()
    nursery.start_soon(dispatcher.run)
    await wait_all_tasks_blocked()
    assert all(one.needs_auth_check and not one.is_live for one in subscribers)
    assert turns.most == BATCH


async def test_presence_reaches_all_subscribers_in_steps(nursery):
    dispatcher, subscribers = followed(wants_presence=True)
    turns = PerTurn(lambda: sum(len(one.presence_updates) for one in subscribers))
    nursery.start_soon(dispatcher.presence.run)
    await wait_all_tasks_blocked()
    assert all(tuple(one.presence_updates) == CHATS for one in subscribers)
    assert turns.most == BATCH


async def test_presence_looks_at_one_chat_per_turn_even_if_no_follower_wants_it(nursery, monkeypatch):
    dispatcher, _ = followed(wants_presence=False)
    visited, followers_of = [], dispatcher.followers_of
    monkeypatch.setattr(dispatcher, "followers_of", lambda chat_id: visited.append(chat_id) or followers_of(chat_id))
    leaver = dispatcher.subscribe(1, position=0, wants_presence=True)
    dispatcher.follow(leaver, Missed((), 0, True, 0, 1, CHATS))
    dispatcher.fall_behind(leaver)
    turns = PerTurn(lambda: len(visited))
    nursery.start_soon(dispatcher.presence.run)
    await wait_all_tasks_blocked()
    assert (tuple(visited), turns.most) == (CHATS, 1)
