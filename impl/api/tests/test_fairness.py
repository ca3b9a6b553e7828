"""One user has only a bounded amount of work ahead of another's."""

import json
from dataclasses import replace

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from telegraft.harness.chat.workloads.websocket_client import Socket
from telegraft.impl.api.app import create_app
from telegraft.impl.api.costs import CATCH_UP_STEP, JOB_STEP, READ, text_cost
from telegraft.impl.api.quotas import LONG_WAIT_S, REJECTION_PAUSE_S, Quotas
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.api.tests.fake_service import FakeService, default_reply
from telegraft.impl.api.tests.limited_api import ANN, BOB, SEND, TEXT, limited
from telegraft.impl.api.tests.subscription_server import Events, heard, subscription_server
from telegraft.impl.chat.commands import Done, DoneInPart
from telegraft.impl.http.tests.memory_net import PlainClient, request_bytes
from telegraft.impl.http.tests.real_sockets import connect as connect_to
from telegraft.impl.http.tests.real_sockets import serve
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.runtime import steps as bulk_steps
from telegraft.impl.runtime.config import DEFAULT_WRITES_PER_S as RATE
from telegraft.impl.runtime.limits import DEFAULT_LIMITS as LIMITS

MENTIONS = "@a " * 50


def batch(count, text="a", chat=9):
    messages = [{"chat_id": str(chat), "txn_id": str(n), "text": text} for n in range(count)]
    return json.dumps({"messages": messages}).encode()


class Log(FakeService):
    """Records the entries of batches. Each takes ``entry_s``, and that at position ``fails_at`` gets ``failure``."""

    def __init__(self, entry_s=0.001, fails_at=None, failure=None):
        super().__init__(takes_s=entry_s)
        self.entries, self._entry_s, self._failures = [], entry_s, {fails_at: failure}

    async def execute_many(self, sends, *, timeout_s):
        failure = self._failures.get(len(self.entries))
        self.entries.append(sends)
        self.timeouts_s.append(timeout_s)
        await trio.sleep(self._entry_s)
        return [failure or default_reply(send) for send in sends]


@pytest.mark.parametrize(
    ("request_", "most"),
    [
        (("PUT", SEND, TEXT), LIMITS.max_cost_in_flight),
        (("PUT", SEND, json.dumps({"text": MENTIONS}).encode()), 5),
        (("POST", "/v1/messages", batch(120)), 2),
        (("POST", "/v1/messages", batch(4, MENTIONS)), 2),
        (("GET", "/v1/chats/9/messages?limit=250", b""), 2),
    ],
    ids=["sends", "mentions", "batches", "batches of mentions", "pages"],
)
async def test_few_of_a_users_requests_are_ahead_of_another_users(request_, most, autojump_clock):
    service, quotas, statuses = Log(), Quotas(RATE), []
    app = create_app(service, quotas=quotas)

    async def ask(user):
        answer = await call(app, *request_, user=user)
        statuses.append(answer[0])

    autojump_clock.autojump_threshold = float("inf")
    async with trio.open_nursery() as nursery:
        for user in [ANN] * (most + 10) + [BOB]:
            nursery.start_soon(ask, user)
        await wait_all_tasks_blocked()
        actors = [command.actor for command in service.commands + [entry[0] for entry in service.entries]]
        assert (actors.count(8), 0 < actors.count(7) <= most) == (1, True)
        autojump_clock.autojump_threshold = 0
    assert set(statuses) <= {200, 201}
    assert [(one._in_flight, one._waiting) for one in (quotas.writes, quotas.reads)] == [({}, {})] * 2


async def test_the_wait_for_a_turn_counts_toward_the_timeout(autojump_clock):
    service = FakeService(takes_s=1.0)
    quotas = Quotas(RATE, replace(LIMITS, max_cost_in_flight=1))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(call, create_app(service, quotas=quotas), "PUT", SEND, TEXT)
        nursery.start_soon(call, create_app(service, quotas=quotas), "PUT", SEND, TEXT)
    assert service.timeouts_s == [4.0, 3.0]


async def test_rejections_are_paced_and_their_bodies_are_not_parsed(autojump_clock):
    app, statuses = create_app(Log(), quotas=limited(0, 1.0)), []

    async def ask():
        statuses.append((await call(app, "POST", "/v1/messages", batch(100)[:-1]))[0])

    async with trio.open_nursery() as nursery:
        for _ in range(20):
            nursery.start_soon(ask)
    assert (statuses, trio.current_time()) == ([429] * 20, pytest.approx(10 * REJECTION_PAUSE_S))


@pytest.mark.parametrize(("count", "text", "entries"), [(100, "a", 1), (512, "a", 6), (30, MENTIONS, 10)])
async def test_a_batch_is_split_into_entries_of_bounded_cost(count, text, entries, autojump_clock):
    service = Log()
    answer = await call(create_app(service, quotas=Quotas(RATE)), "POST", "/v1/messages", batch(count, text))
    assert [outcome["status"] for outcome in answer.json["outcomes"]] == [201] * count
    assert [send.txn_id for entry in service.entries for send in entry] == [str(n) for n in range(count)]
    assert len(service.entries) == entries
    assert max(sum(text_cost(send.text) for send in entry) for entry in service.entries) <= LIMITS.max_entry_cost


@pytest.mark.parametrize(
    ("service", "statuses"),
    [
        (lambda: Log(0.001, 1, OutcomeUnknown("late")), [201, 504, 503]),
        (lambda: Log(0.001, 1, NotDone("no-leader", "none")), [201, 503, 503]),
        (lambda: Log(1.0), [201, 201, 503]),
    ],
    ids=["unknown", "not done", "slow"],
)
async def test_batch_stops_after_a_failed_or_late_slice(service, statuses, autojump_clock):
    answer = await call(create_app(service := service(), quotas=Quotas(RATE)), "POST", "/v1/messages", batch(300))
    assert [outcome["status"] for outcome in answer.json["outcomes"]] == [one for one in statuses for _ in range(100)]
    assert len(service.entries) == 2


@pytest.mark.long
@pytest.mark.parametrize("writes_per_s", [0, 10**6])
async def test_without_a_low_rate_limit_plain_batches_neither_wait_nor_are_split(writes_per_s, autojump_clock):
    app = create_app(service := Log(1.0), quotas=Quotas(writes_per_s))
    async with trio.open_nursery() as nursery:
        for _ in range(4):
            nursery.start_soon(call, app, "POST", "/v1/messages", batch(512))
    assert (list(map(len, service.entries)), trio.current_time()) == ([512] * 4, 1.0)


@pytest.mark.parametrize(("refill_s", "status", "steps"), [(0.01, 200, 4), (60.0, 504, 2)])
async def test_the_steps_of_a_deletion_are_paced(refill_s, status, steps, autojump_clock):
    replies = iter([DoneInPart(1), DoneInPart(2), DoneInPart(3), Done()])
    service, quotas = FakeService(lambda _: next(replies)), limited(0, 0.0, reads=(JOB_STEP.units, refill_s))
    assert (await call(create_app(service, quotas=quotas), "DELETE", "/v1/users/me/messages")).status == status
    assert (len(service.commands), quotas.writes._in_flight, quotas.reads._in_flight) == (steps, {}, {})
    assert status == 504 or trio.current_time() >= JOB_STEP.units * refill_s


@pytest.mark.parametrize(
    "request_", [("POST", "/v1/messages", batch(400)), ("DELETE", "/v1/users/me/messages")], ids=["batch", "deletion"]
)
@pytest.mark.parametrize(("delay_s", "pause_s"), [(0.0, 0.0), (0.01, 0.04), (0.5, bulk_steps.MAX_ENTRY_PAUSE_S)])
async def test_bulk_writes_pause_after_a_delayed_entry_but_not_on_a_slow_link(
    request_, delay_s, pause_s, autojump_clock, monkeypatch
):
    monkeypatch.setattr(bulk_steps, "is_installed", lambda: True)
    entries_s = [0.1, 0.1, 0.1 + delay_s, 0.1]
    expected_s = sum(entries_s) + pause_s

    class Congested(FakeService):
        async def execute(self, command, **_):
            await trio.sleep(entries_s.pop(0))
            return DoneInPart(1) if entries_s else Done()

        async def execute_many(self, sends, **_):
            await trio.sleep(entries_s.pop(0))
            return [*map(default_reply, sends)]

    assert (await call(create_app(Congested(), quotas=Quotas(RATE)), *request_)).status == 200
    assert trio.current_time() == pytest.approx(expected_s)


async def test_websocket_frames_use_the_quota_for_writes(autojump_clock):
    async with subscription_server(quotas=limited(3, 60.0)) as (service, connect):
        socket, statuses = Socket(connect()), []
        await socket.open(service.ann)
        for _ in range(2):
            await socket.send_json(json.loads(batch(2, chat=service.chat)))
            statuses.append((await heard(socket)).get("status", 200))
        assert statuses == [200, 429]


async def test_catching_up_is_paced_and_skips_nothing(autojump_clock):
    limits = replace(LIMITS, read_events=2)
    async with subscription_server(limits, limited(0, 0.0, reads=(CATCH_UP_STEP.units, 0.02))) as (service, connect):
        ids = await service.say(*"abcdefghi")
        events = Events(connect())
        await events.listen(f"/v1/events?since={ids[0]}", service.bob)
        await events.next()
        assert await events.texts(8) == list("bcdefghi")
        assert trio.current_time() > 1


@pytest.mark.long
async def test_waiting_long_polls_hold_no_turn_and_end_when_their_clients_close(autojump_clock):
    async with subscription_server(LIMITS, quotas := Quotas(RATE)) as (service, connect):
        streams = [connect() for _ in range(20)]
        for stream in streams:
            await stream.send_all(request_bytes("GET", "/v1/sync?wait=30", Telegraft_User=str(service.bob)))
        await trio.sleep(1)
        assert (service.subscriptions.statistics().subscribers, quotas.reads._in_flight) == (20, {})
        await streams[0].send_eof()
        for stream in streams[1:]:
            await stream.aclose()
        await trio.sleep(0.01)
        assert service.subscriptions.statistics().subscribers == 0
        assert (await PlainClient(streams[0]).answer()).json["items"] == []


async def test_a_poll_without_a_wait_is_not_charged_for_a_query_that_it_has_no_time_for(autojump_clock, monkeypatch):
    quotas = Quotas(RATE)
    charges = []
    monkeypatch.setattr(quotas.reads.rate, "take", lambda client, units, **_: charges.append(units) or 0.0)
    async with subscription_server(LIMITS, quotas) as (service, connect):
        monkeypatch.setattr(service.subscriptions, "follow", lambda *_: None)  # as if a write had overtaken the query
        client = PlainClient(connect())
        await client.stream.send_all(request_bytes("GET", "/v1/sync", Telegraft_User=str(service.bob)))
        assert (await client.answer()).json["items"] == []
    assert sum(charges) == 2 * READ.units  # the request, and its one query


async def test_a_request_that_is_pipelined_behind_a_long_poll_does_not_end_it(autojump_clock):
    async with subscription_server() as (service, connect):
        client = PlainClient(connect())
        for path in ("/v1/sync?wait=30", "/livez"):
            await client.stream.send_all(request_bytes("GET", path, Telegraft_User=str(service.bob)))
            await trio.sleep(1)
        await service.say("news")
        assert [item["text"] for item in (await client.answer()).json["items"]] == ["news"]
        assert (await client.answer()).json == {"status": "alive"}


@pytest.mark.parametrize(
    ("method", "path", "quota", "executed"),
    [("GET", "/v1/chats/9/members", "reads", 1), ("DELETE", "/v1/users/me/messages", "writes", 6)],
)
async def test_only_reads_are_dropped_if_their_clients_close_while_they_wait(method, path, quota, executed, nursery):
    service, quotas = FakeService(), Quotas(RATE, replace(LIMITS, max_wait_s=60, request_timeout_s=120))
    address = await nursery.start(serve, create_app(service, quotas=quotas), "127.0.0.1:0")
    quota, clients = getattr(quotas, quota), [PlainClient(await connect_to(address)) for _ in range(6)]
    assert quota.try_enter(-7, 0, LIMITS.max_cost_in_flight)
    for client in clients:
        await client.stream.send_all(request_bytes(method, path, Telegraft_User="7"))
    while len(quota._waiting.get(-7, ())) < len(clients):
        await trio.sleep(0.01)
    for client in clients[1:]:
        await client.stream.send_eof()
    await trio.sleep(2 * LONG_WAIT_S)
    quota.leave(-7, LIMITS.max_cost_in_flight)
    statuses = [(await client.answer()).status for client in clients]
    assert statuses == [200] * executed + [503] * (len(clients) - executed)
    assert (len(service.commands), quota._in_flight) == (executed, {})
    for client in clients:
        await client.stream.aclose()


async def test_a_deletion_stops_after_the_step_during_which_its_client_closes(nursery):
    service = FakeService(lambda _: DoneInPart(1) if len(service.commands) < 20 else Done(), takes_s=0.01)
    client = PlainClient(await connect_to(await nursery.start(serve, create_app(service), "127.0.0.1:0")))
    async with client.stream:
        await client.stream.send_all(request_bytes("DELETE", "/v1/users/me/messages", Telegraft_User="7"))
        await client.stream.send_eof()
        assert ((await client.answer()).status, len(service.commands)) == (504, 1)


async def test_the_wait_for_a_turn_and_all_slices_of_a_batch_share_one_deadline(nursery, autojump_clock):
    service = Log(0.25)
    app = create_app(service, quotas=Quotas(RATE, replace(LIMITS, max_cost_in_flight=1, max_entry_cost=2)))
    nursery.start_soon(call, app, "PUT", SEND, TEXT)
    await wait_all_tasks_blocked()
    await call(app, "POST", "/v1/messages", batch(5))
    assert [len(entry) for entry in service.entries] == [2, 2, 1]
    assert service.timeouts_s == [4.0, 3.75, 3.5, 3.25]


async def test_a_batch_of_which_nothing_was_done_is_refused_as_a_whole(autojump_clock):
    service = Log(0.001, 0, NotDone("no-leader", "none"))
    answer = await call(create_app(service, quotas=Quotas(RATE)), "POST", "/v1/messages", batch(101))
    assert (answer.status, answer.json["reason"]) == (503, "no-leader")
