"""The cost, order and back pressure of deliveries, when log entries hold the messages of many chats."""

import re
from itertools import count
from types import SimpleNamespace

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from telegraft.impl.api import schemas
from telegraft.impl.api.event_stream import EventStream
from telegraft.impl.chat import commands
from telegraft.impl.chat.commands.batch_entry import BatchEntry, encode_batch
from telegraft.impl.chat.subscriptions import dispatcher as dispatcher_module
from telegraft.impl.chat.subscriptions.dispatcher import Dispatcher
from telegraft.impl.chat.tests.empty_machine import empty_machine
from telegraft.impl.http.header_formats import ID_MAX
from telegraft.impl.http.stream import ClientStream
from telegraft.impl.raft.messages import Entry
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits


class Connection(ClientStream):
    """Records writes and resumptions. A write that may not wait takes at most ``room_bytes``."""

    def __init__(self):
        super().__init__(SimpleNamespace(), send_timeout_s=1)
        self.writes = []
        self.resumptions = 0
        self.room_bytes = 2**30
        self.has_room = trio.Event()
        self.is_broken = False

    async def pause(self):
        is_connected = await super().pause()
        self.resumptions += 1
        return is_connected

    def send_now(self, data):
        self.writes.append(data[: self.room_bytes])
        self.unsent += data[self.room_bytes :]
        return not self.unsent and not self.is_broken

    async def flush(self):
        if self.is_broken:
            raise trio.BrokenResourceError
        await self.has_room.wait()
        self.writes.append(bytes(self.unsent))
        self.unsent.clear()

    async def send(self, data):
        self.writes.append(data)

    def message_ids(self):
        return [*map(int, re.findall(rb'id: (\d+)\ndata: {"chat_id[^\n{]*}\n\n', b"".join(self.writes)))]


class Team:
    """A state machine with a dispatcher. Ann is in three chats, and Bob in the first of them."""

    def __init__(self, nursery, limits=DEFAULT_LIMITS):
        self._nursery = nursery
        self._txn_ids = map(str, count())
        self._machine = empty_machine()
        self.dispatcher = Dispatcher(self._machine, self._query, limits)
        self.ann = self.write(commands.CreateUser("a", "ann")).user_id
        self.bob = self.write(commands.CreateUser("b", "bob")).user_id
        self.chats = [self.write(commands.CreateChat(self.ann, name, name)).chat_id for name in "xyz"]
        self.write(commands.Join(self.bob, self.chats[0], "j"))
        nursery.start_soon(self.dispatcher.run)

    async def _query(self, query, *_):
        return self._machine.query(query)

    def _apply(self, payload):
        (reply,) = self._machine.apply([Entry(self._machine.applied_index + 1, 1, payload)])
        self.dispatcher.applied()
        return reply

    def write(self, command):
        return self._apply(commands.encode_command(command))

    def send(self, messages):
        """Apply one entry whose messages go to each chat in turn, and return their ids."""
        sends = [commands.Send(self.ann, self.chats[n % 3], next(self._txn_ids), "hi") for n in range(messages)]
        return [reply.message_id for reply in self._apply(encode_batch(BatchEntry(tuple(sends))))]

    async def listen(self, user, position=ID_MAX):
        subscriber = self.dispatcher.subscribe(user, position=position)
        events = EventStream(subscriber, await subscriber.read(), position)
        connection = Connection()

        async def run():
            with pytest.raises(trio.BrokenResourceError):
                await events.run(connection, b"")

        self._nursery.start_soon(run)
        await wait_all_tasks_blocked()
        return connection


@pytest.mark.parametrize(("entries", "resumptions"), [((1,), 0), ((1, 3), 0), ((30, 30), 1)])
async def test_a_round_takes_one_encoding_per_message_and_one_write_per_subscriber(
    entries, resumptions, nursery, monkeypatch
):
    team = Team(nursery)
    connections = [await team.listen(team.ann) for _ in range(3)]
    encoded = []
    encode = schemas.event

    def recording(chat_id, message):
        encoded.append(message.message_id)
        return encode(chat_id, message)

    monkeypatch.setattr(schemas, "event", recording)
    ids = [message_id for messages in entries for message_id in team.send(messages)]
    await wait_all_tasks_blocked()
    assert encoded == ids
    for connection in connections:
        assert connection.message_ids() == ids
        assert len(connection.writes[1:]) == 1
        assert connection.resumptions == resumptions


async def test_a_burst_of_shared_entries_does_not_overflow_the_queue_of_a_prompt_reader(nursery):
    team = Team(nursery, Limits(queue_events=24))
    ann = await team.listen(team.ann)
    bob = await team.listen(team.bob)
    ids = [message_id for _ in range(10) for message_id in team.send(12)]
    await wait_all_tasks_blocked()
    assert ann.message_ids() == ids
    assert bob.message_ids() == ids[::3]
    assert team.dispatcher.statistics().fallen_behind == 0


async def test_a_subscriber_resumes_at_any_position_within_a_shared_entry(nursery):
    team = Team(nursery, Limits(read_events=2))
    await team.listen(team.ann)
    ids = team.send(9)
    connections = {position: await team.listen(team.bob, position) for position in ids}
    ids += team.send(3)
    await wait_all_tasks_blocked()
    for position, connection in connections.items():
        assert connection.message_ids() == [message_id for message_id in ids[::3] if message_id > position]


async def test_too_many_undispatched_messages_are_dropped_and_read_from_the_state(nursery, monkeypatch):
    monkeypatch.setattr(dispatcher_module, "MAX_PENDING_MESSAGES", 10)
    team = Team(nursery)
    ann = await team.listen(team.ann)
    ids = []
    for _ in range(9):
        ids += team.send(6)
        assert team.dispatcher.queue_statistics().pending_changes <= 2
    for _ in range(3):
        await wait_all_tasks_blocked()
        assert ann.message_ids() == ids
        ids += team.send(6)
    assert team.dispatcher.statistics().fallen_behind == 1


async def test_later_messages_wait_for_the_rest_of_a_partial_write(nursery):
    team = Team(nursery)
    ann = await team.listen(team.ann)
    ann.room_bytes = 40
    ids = []
    for _ in range(3):
        ids += team.send(1)
        await wait_all_tasks_blocked()
    assert [*map(len, ann.writes[1:])] == [40]

    ann.has_room.set()
    await wait_all_tasks_blocked()
    assert ann.message_ids() == ids


async def test_a_failed_write_closes_only_its_own_stream(nursery):
    team = Team(nursery)
    ann = await team.listen(team.ann)
    bob = await team.listen(team.bob)
    ann.is_broken = True
    ids = team.send(1)
    await wait_all_tasks_blocked()
    assert bob.message_ids() == ids
    assert [*team.dispatcher.users()] == [team.bob]
