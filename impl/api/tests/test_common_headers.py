"""The common response headers, including for concurrent requests."""

from random import Random

import pytest
import trio
from msgspec import structs
from structlog.testing import capture_logs

from telegraft.impl.api.app import create_app
from telegraft.impl.api.common_headers import CommonHeaders, request_ids
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.api.tests.fake_service import FakeCluster, FakeService, default_reply
from telegraft.impl.http.responses import FirstLines, first_lines
from telegraft.impl.node.service import NotDone, OutcomeUnknown

SEND = "/v1/chats/9/messages/t"
TEXT = b'{"text":"a"}'


# --- caches ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("method", "path", "body"),
    [
        ("GET", "/v1/users/me/chats", b""),
        ("HEAD", "/v1/chats/9/messages", b""),
        ("PUT", SEND, TEXT),
        ("PUT", SEND, b"no JSON"),
        ("GET", "/v1/chats/9/messages?limit=0", b""),
        ("GET", "/nowhere", b""),
        ("PATCH", "/v1/status", b""),
        ("GET", "/v1/status", b""),
        ("GET", "/v1/cluster/snapshot", b""),
        ("GET", "/metrics", b""),
        ("GET", "/livez", b""),
        ("GET", "/readyz", b""),
    ],
)
async def test_no_response_may_be_stored(method, path, body):
    app = create_app(FakeService(), cluster=FakeCluster(), metrics=lambda: b"")
    answer = await call(app, method, path, body)
    assert (answer.headers["cache-control"], answer.headers["vary"]) == ("no-store", "Authorization, Telegraft-User")


@pytest.mark.parametrize("error", [NotDone("a", "A."), OutcomeUnknown("B."), RuntimeError("a bug")])
async def test_no_failure_may_be_stored(error):
    service = FakeService()
    service.raises(error)
    with capture_logs():
        answer = await call(create_app(service), "PUT", SEND, TEXT)
    assert (answer.headers["cache-control"], answer.headers["vary"]) == ("no-store", "Authorization, Telegraft-User")


def test_endpoint_can_override_the_cache_headers():
    headers = CommonHeaders(FakeService()).extend([(b"Cache-Control", b"max-age=60"), (b"vary", b"accept")], b"r")
    stated = [(name, value) for name, value in headers if name.lower() in (b"cache-control", b"vary")]
    assert stated == [(b"Cache-Control", b"max-age=60"), (b"vary", b"accept")]


# --- the leader --------------------------------------------------------------------------------------------------


async def test_a_response_names_the_current_leader():
    service = FakeService()
    app = create_app(service)
    for change in ({"term": 8}, {"leader_id": 2}, {"leader_url": "http://moved"}, {"leader_id": 0, "leader_url": ""}):
        service.current = structs.replace(service.current, **change)
        headers = (await call(app, "GET", "/livez")).headers
        told = headers["telegraft-term"], headers.get("telegraft-leader-id"), headers.get("telegraft-leader")
        now = service.current
        assert told == (str(now.term), str(now.leader_id) if now.leader_id else None, now.leader_url or None)


# --- request ids -------------------------------------------------------------------------------------------------


async def test_each_of_two_requests_at_once_is_answered_under_its_own_id():
    """The first request is still in progress when the second one arrives and is answered."""
    answers = {}
    arrived, go_on = trio.Event(), trio.Event()

    class Slow(FakeService):
        async def execute(self, command, **how):
            if getattr(command, "txn_id", "") == "first":
                arrived.set()
                await go_on.wait()
            return default_reply(command)

    app = create_app(Slow())

    async def send(txn_id):
        path = f"/v1/chats/9/messages/{txn_id}"
        answers[txn_id] = await call(app, "PUT", path, TEXT, headers={"X-Request-Id": f"id-{txn_id}"})

    async with trio.open_nursery() as nursery:
        nursery.start_soon(send, "first")
        await arrived.wait()
        await send("second")
        go_on.set()
    assert {txn_id: answer.headers["x-request-id"] for txn_id, answer in answers.items()} == {
        "first": "id-first",
        "second": "id-second",
    }


async def test_a_bug_is_answered_with_all_headers_so_that_it_can_be_found_in_the_log():
    service = FakeService()
    fine = await call(create_app(service), "PUT", SEND, TEXT, headers={"X-Request-Id": "mine"})
    service.raises(RuntimeError("a bug"))
    with capture_logs() as logged:
        answer = await call(create_app(service), "PUT", SEND, TEXT, headers={"X-Request-Id": "mine"})
    assert answer.status == 500
    assert set(answer.headers) == set(fine.headers)
    assert answer.headers["x-request-id"] == logged[0]["request_id"] == "mine"


def test_generated_request_ids_differ_and_have_one_length():
    make_id = request_ids(Random(1))
    assert [*map(len, {make_id() for _ in range(350)})] == [32] * 350


def test_the_cached_date_follows_the_clock_in_both_directions():
    cached = FirstLines()
    for status, unix_s in ((200, 9.5), (201, 9.9), (200, 10.0), (201, 10.5), (201, 9.9)):
        assert cached.at(status, unix_s) == first_lines(status, int(unix_s))
