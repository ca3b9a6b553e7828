"""The rate limits of each client."""

import json

import pytest
import trio

from telegraft.impl.api.app import create_app
from telegraft.impl.api.openapi import OPERATIONS
from telegraft.impl.api.quotas import Quotas
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.api.tests.fake_service import FakeCluster, FakeService
from telegraft.impl.api.tests.limited_api import ANN, BOB, SEND, TEXT, limited
from telegraft.impl.api.tests.minimal_requests import minimal_request
from telegraft.impl.api.tests.subscription_server import SubscribableService, message
from telegraft.impl.chat import commands
from telegraft.impl.http import limits
from telegraft.impl.http.problems import TOO_MANY_REQUESTS, TOO_MANY_WRITES
from telegraft.impl.runtime.config import DEFAULT_WRITES_PER_S

LIMITED = [operation for operation in OPERATIONS if {TOO_MANY_WRITES, TOO_MANY_REQUESTS} & {*operation.problems}]


async def test_each_user_has_one_limit_for_writes(autojump_clock):
    service, quotas = FakeService(), limited(2, 2.0)
    app = create_app(service, quotas=quotas)
    assert (await call(app, "PUT", SEND, TEXT, user=ANN)).status == 201
    assert (await call(app, "PUT", SEND, TEXT, user=ANN))[0] == 201
    answer = await call(app, "PUT", SEND, TEXT, user=ANN)
    assert (answer.status, answer.headers["retry-after"]) == (429, "2")
    assert len(service.commands) == 2
    assert (await call(app, "PUT", SEND, TEXT, user=BOB))[0] == 201
    assert (await call(app, "GET", "/v1/chats/9/messages", b""))[0] == 200
    autojump_clock.jump(2.0)
    assert (await call(app, "PUT", SEND, TEXT, user=ANN))[0] == 201


@pytest.mark.long
async def test_every_operation_that_is_described_as_limited_counts(autojump_clock):
    service = FakeService()
    quotas = limited(0, 1.0, reads=(0, 60.0))
    quotas.uploads.rate = quotas.writes.rate
    quotas.downloads.rate = quotas.reads.rate
    app = create_app(service, cluster=FakeCluster(), quotas=quotas)
    for operation in LIMITED:
        target, body, headers = minimal_request(operation, 8, 9)
        assert (await call(app, operation.method, target, body, headers=headers)).status == 429, operation.endpoint
    lookups = {commands.MayOperate, commands.MayBackUp, commands.FindSession}
    assert {type(command) for command in service.commands} <= lookups


def test_only_health_checks_are_not_limited():
    assert {one.endpoint for one in OPERATIONS if one not in LIMITED} == {"status", "livez", "readyz"}


async def test_any_batch_is_eventually_admitted_and_rate_zero_is_unlimited(autojump_clock):
    await Quotas(1).writes.enter(7, limits.BATCH_MAX_MESSAGES, 1, 1.0)
    free = Quotas(0)
    for quota in (free.writes, free.reads) * 3:
        assert await quota.enter(7, 10**9, 1, 1.0) == 0


async def test_a_full_bucket_admits_a_whole_burst_at_any_time(autojump_clock):
    for user in range(100):
        await trio.sleep(0.37)
        assert Quotas(3).writes.try_enter(user, limits.BATCH_MAX_MESSAGES, 1)


@pytest.mark.long
async def test_a_client_that_reads_long_lists_one_at_a_time_is_delayed_but_not_rejected(autojump_clock):
    chats = tuple(commands.ChatSummary(n, "\N{BELL}" * 50, 1) for n in range(1, 5001))  # almost 2 MB
    app = create_app(FakeService(lambda _: commands.Chats(chats, 1)), quotas=Quotas(DEFAULT_WRITES_PER_S))
    assert [(await call(app, "GET", "/v1/users/me/chats")).status for _ in range(4)] == [200] * 4
    assert trio.current_time() > 2


async def test_anonymous_requests_are_limited_by_address_whatever_user_they_name(autojump_clock):
    app = create_app(FakeService(), quotas=limited(1, 60.0), proxies=["127.0.0.1"])

    async def create_user(address, user):
        headers = {"X-Forwarded-For": address}
        return (await call(app, "POST", "/v1/users", b'{"username":"a"}', user=user, headers=headers)).status

    assert [await create_user(*one) for one in [("a", ANN), ("a", BOB), ("b", ANN)]] == [201, 429, 201]


async def logged_in(service, secret):
    return {"Authorization": f"Bearer {await service.log_in(secret)}"}


async def test_neither_a_header_nor_a_stolen_token_locks_out_the_owner(autojump_clock):
    service = SubscribableService()
    await service.begin()
    app, path = create_app(service, quotas=limited(40, 60.0)), "/v1/messages"
    owner, thief = await logged_in(service, "a" * 43), await logged_in(service, "b" * 43)
    batch = json.dumps({"messages": [message(service.chat, str(n)) for n in range(40)]}).encode()
    for headers in ({}, thief):
        statuses = [(await call(app, "POST", path, batch, user=str(service.ann), headers=headers))[0] for _ in "12"]
        assert statuses[0] != 429 == statuses[1]
    assert [(await call(app, "DELETE", "/v1/sessions/1", headers=thief)).status for _ in "12"] == [200, 429]
    assert (await call(app, "DELETE", "/v1/sessions", headers=owner)).status == 200
