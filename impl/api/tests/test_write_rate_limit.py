"""The per-user write rate limit."""

import pytest

from impl.api.app import create_app
from impl.api.fast_path import FastPath
from impl.api.openapi import OPERATIONS
from impl.api.rate_limiter import RateLimiter, user_write_limiter
from impl.api.tests.asgi import call, head_of
from impl.api.tests.fake_service import FakeService
from impl.api.tests.test_login_required import minimal_request
from impl.http import limits
from impl.http.problems import TOO_MANY_WRITES

SEND, TEXT = "/v1/chats/9/messages/t", b'{"text":"a"}'
LIMITED = [operation for operation in OPERATIONS if TOO_MANY_WRITES in operation.problems]
ANN, BOB = "7", "8"


async def via_fast_path(fast_path, user, method="PUT", target=SEND, body=TEXT):
    answer = await fast_path(
        head_of(method, target.encode(), [(b"host", b"a"), (b"telegraft-user", user.encode())]), body
    )
    return answer.status, answer.headers


async def test_both_ways_share_one_limit_for_each_user(autojump_clock):
    service, writes = FakeService(), RateLimiter(2, 2.0, TOO_MANY_WRITES)
    app, fast_path = create_app(service, writes=writes), FastPath(service, writes=writes)
    assert (await call(app, "PUT", SEND, TEXT, user=ANN)).status == 201
    assert (await via_fast_path(fast_path, ANN))[0] == 201
    answer = await call(app, "PUT", SEND, TEXT, user=ANN)
    assert (answer.status, answer.headers["retry-after"]) == (429, "2")
    status, headers = await via_fast_path(fast_path, ANN)
    assert (status, b"retry-after: 2\r\n" in headers.lower()) == (429, True)
    assert len(service.commands) == 2
    assert (await via_fast_path(fast_path, BOB))[0] == 201
    assert (await via_fast_path(fast_path, ANN, "GET", "/v1/chats/9/messages", b""))[0] == 200
    autojump_clock.jump(2.0)
    assert (await via_fast_path(fast_path, ANN))[0] == 201


async def test_each_message_of_a_batch_counts(autojump_clock):
    service = FakeService()
    fast_path = FastPath(service, writes=RateLimiter(3, 1.0, TOO_MANY_WRITES))
    body = b'{"messages":[%b]}' % b",".join([b'{"chat_id":"9","txn_id":"t","text":"a"}'] * 2)
    assert (await via_fast_path(fast_path, ANN, "POST", "/v1/messages", body))[0] == 200
    assert (await via_fast_path(fast_path, ANN, "POST", "/v1/messages", body))[0] == 429
    assert len(service.commands) == 2
    assert (await via_fast_path(fast_path, ANN))[0] == 201


@pytest.mark.parametrize("operation", LIMITED, ids=lambda operation: operation.endpoint)
async def test_every_write_that_is_described_as_limited_counts(operation, autojump_clock):
    service = FakeService()
    app = create_app(service, writes=RateLimiter(0, 1.0, TOO_MANY_WRITES))
    target, body, headers = minimal_request(operation, 8, 9)
    assert (await call(app, operation.method, target, body, headers=headers)).status == 429
    assert service.commands == []


def test_all_that_users_write_is_limited():
    named = {"send", "send_many", "delete", "create_chat", "join", "invite", "move_marker", "set_profile"}
    assert named < {operation.endpoint for operation in LIMITED}


async def test_any_batch_is_taken_in_time_and_no_rate_is_no_limit(autojump_clock):
    user_write_limiter(1).count(7, limits.BATCH_MAX_MESSAGES)
    free = user_write_limiter(0)
    for _ in range(3):
        free.count(7, 10**9)
