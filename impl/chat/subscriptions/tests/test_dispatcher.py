"""The queues and counters of a dispatcher. ``model_checks/conformance`` compares its deliveries with the spec."""

from dataclasses import replace

import pytest
import trio
from hypothesis import example, given, settings
from hypothesis import strategies as st
from trio.testing import wait_all_tasks_blocked

from telegraft.impl.api.tests.subscription_server import subscription_server
from telegraft.impl.api.tests.virtual_time import in_virtual_time
from telegraft.impl.chat import commands
from telegraft.impl.chat.subscriptions.subscriber import Ended, Gap
from telegraft.impl.http.header_formats import ID_MAX
from telegraft.impl.runtime.limits import DEFAULT_LIMITS
from telegraft.impl.tests.budget import examples

LIMITS = replace(DEFAULT_LIMITS, queue_events=4, read_events=3, skip_events=4, dispatch_batch=1, fan_out_batch=1)
STEPS = st.tuples(st.sampled_from(["send", "read", "read at once"]), st.integers(1, 5))


class Reader:
    """A subscriber, and the model of what it has to read."""

    def __init__(self, service, *, skips):
        self.service = service
        self.subscriber = service.subscriptions.subscribe(service.bob, position=ID_MAX, skips=skips)
        self.skips = skips
        self.unread = []
        self.is_live = True
        self.read_while_behind = 0
        self.delivered = 0
        self.fallen_behind = 0

    async def send(self, count):
        for _ in range(count):
            self.unread += await self.service.say(str(self.service.subscriptions.last_id))
            if self.is_live:
                self.delivered += 1
            if self.is_live and len(self.unread) > LIMITS.queue_events:
                self.is_live = False
                self.fallen_behind += 1

    async def read(self, limit):
        position = self.subscriber.position
        result = await self.subscriber.read(limit)
        if self.skips and self.read_while_behind >= LIMITS.skip_events:
            assert result == Gap(position, self.service.subscriptions.last_id)
            self.unread = []
            self.read_while_behind = 0
            return

        count = min(limit, LIMITS.read_events)
        self._consume(result, count)
        if not self.unread:  # a full page may leave open whether more follows
            self.is_live = self.is_live or len(result) < count or self.subscriber.is_live
        self.read_while_behind = 0 if self.is_live else self.read_while_behind + len(result)
        assert self.subscriber.has_more == (bool(self.unread) or not self.is_live)

    async def read_at_once(self, limit):
        is_possible = self.is_live and len(self.unread) <= min(limit, LIMITS.read_events)
        self._consume(self.subscriber.read_all_now(limit), limit if is_possible else 0)

    def _consume(self, messages, count):
        assert [message.message_id for message in messages] == self.unread[:count]
        del self.unread[:count]


@pytest.mark.long
@settings(max_examples=examples(30))
@given(st.lists(STEPS, min_size=5, max_size=25), st.booleans())
@example([("send", 5), ("send", 5), *[("read", 2)] * 4, ("send", 5), *[("read", 3)] * 3] * 2, True)
@example([("send", 4), ("read at once", 5), ("read", 1), ("read at once", 2), ("read at once", 3)], False)
@in_virtual_time
async def test_a_subscriber_falls_behind_and_skips_exactly_at_its_limits(steps, skips):
    async with subscription_server(LIMITS) as (service, _):
        dispatcher = service.subscriptions
        reader = Reader(service, skips=skips)
        for name, count in [("read", 1), *steps]:
            await getattr(reader, name.replace(" ", "_"))(count)
            dispatcher.check_invariants()
            await wait_all_tasks_blocked()
            dispatcher.check_invariants()

            queues = dispatcher.queue_statistics()
            counters = dispatcher.statistics()
            assert reader.subscriber.is_readable == (bool(reader.unread) or not reader.is_live)
            assert queues.longest_queue == (len(reader.unread) if reader.is_live else 0)
            assert (queues.pending_changes, queues.followed_chats) == (0, reader.is_live)
            assert (counters.delivered, counters.fallen_behind) == (reader.delivered, reader.fallen_behind)


async def test_an_ended_subscriber_reads_nothing_and_leaves_nothing_when_it_is_closed(autojump_clock):
    async with subscription_server(LIMITS) as (service, _):
        dispatcher = service.subscriptions
        for name in "abc":
            await service.do(commands.CreateChat(service.bob, name, name))
        subscriber = dispatcher.subscribe(service.bob, position=ID_MAX)
        await subscriber.read()
        await service.say("unread")
        await trio.sleep(0.1)
        assert (list(dispatcher.users()), dispatcher.followers_of(service.chat)) == ([service.bob], [subscriber])

        dispatcher.end_all("no-leader")
        assert not subscriber.read_all_now(1)
        with pytest.raises(Ended, match="no-leader"):
            await subscriber.read()

        subscriber.close()
        assert dispatcher.followers_of(service.chat) == []
        await trio.sleep(0.1)
        dispatcher.check_invariants()
        queues = dispatcher.queue_statistics()
        assert (dispatcher.statistics().subscribers, queues.followed_chats, queues.longest_queue) == (0, 0, 0)
