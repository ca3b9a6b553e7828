"""The visitors' calls against the OpenAPI description, and their checks of plain requests."""

import json
import re
from contextlib import suppress
from random import Random

import httpx2
import pytest

from telegraft.harness.chat.workloads.api_calls import CALLS, CLOSING, REVOKED, THEMES, UNRECORDABLE
from telegraft.harness.chat.workloads.client_calls import CLIENT_ERRORS, Service
from telegraft.harness.chat.workloads.subscribers import TRANSPORTS
from telegraft.harness.chat.workloads.visitors import Visitor, Visitors
from telegraft.impl.api.openapi import OPERATIONS
from telegraft.impl.http.connection_limiter import NoFreeSlot
from telegraft.impl.http.problems import TOO_MANY_REQUESTS
from telegraft.impl.http.responses import final_response

EXERCISED_ELSEWHERE = {
    *(f"GET /v1/{transport}" for transport in TRANSPORTS),
    "GET /v1/cluster",
    "GET /v1/cluster/health",
    "GET /v1/cluster/snapshot",
    "POST /v1/cluster/changes",
    "POST /v1/cluster/comparisons",
    "POST /v1/cluster/transfer",
    "POST /v1/state-machine/commands",
    "POST /v1/state-machine/queries",
    "GET /v1/state-machine/digests",
}
"""The routes of subscribers, of the simulated operator and of a plug-in's clients. Campaigns require them too."""


OVERLOADED = json.dumps({"reason": "overloaded"})
RATE_LIMITED = json.dumps({"type": TOO_MANY_REQUESTS.type})
NO_LEADER = json.dumps({"reason": "no-leader", "detail": "the old one is overloaded, with 5 connections open"})


async def call(name, respond):
    """Make one of ``CALLS`` against a server that is the function ``respond``, and return the visitors' violation."""
    async with Service({1: "http://127.0.0.1:1"}, 1, transports=[httpx2.MockTransport(respond)]) as service:
        visitors, visitor = Visitors(service, Random(1), {}, 1.0, lambda: None), Visitor("ann", 7)
        visitors._visitors.append(visitor)
        with suppress(*CLIENT_ERRORS):
            await CALLS[name].make(service.client(0).as_user(7), visitors._arguments(visitor))
        return visitors.violation


def test_every_route_of_the_api_is_exercised():
    routes = {f"{operation.method} {operation.path}" for operation in OPERATIONS}
    exercised = {call.route for call in CALLS.values()} | EXERCISED_ELSEWHERE
    assert exercised == routes, (
        f"add or correct {sorted(exercised ^ routes)} in ADDED_CALLS in harness/chat/workloads/api_calls.py"
    )


def test_the_table_refers_only_to_its_own_rows():
    assert {call.shown_by for call in CALLS.values()} | {*UNRECORDABLE, *CLOSING}.union(*THEMES) <= {
        "",
        REVOKED,
        *CALLS,
    }


async def test_each_call_requests_the_route_that_it_names():
    requested = []

    def respond(request):
        requested.append(f"{request.method} {request.url.path}")
        return httpx2.Response(422, json={})

    for name, row in CALLS.items():
        requested.clear()
        await call(name, respond)
        pattern = re.sub(r"\{\w+\}", "[0-9]+", row.route)
        pattern = re.sub(r"\{\w+:path\}", ".+", pattern)
        assert re.fullmatch(pattern, requested[0]), name


@pytest.mark.parametrize(
    ("name", "responses", "error"),
    [
        ("poll", [(200, "a", b"1"), (304, "a", b"")], ""),
        ("poll", [(200, "a", b"1"), (200, "b", b"2")], ""),
        ("poll", [(403, "", b"")], ""),
        ("poll", [(200, "a", b"1"), (200, "a", b"1")], "200 with the ETag a for If-None-Match a"),
        ("poll", [(200, "a", b"1"), (304, "b", b"")], "304 with the ETag b for If-None-Match a"),
        ("poll", [(200, "a", b"1"), (200, "a", b"2")], "200 with the ETag a of a different body"),
        ("poll", [(500, "", b"")], "500 with an unexpected status"),
        ("livez", [(503, "", b"")], "503 with an unexpected status"),
        ("livez", [(503, "", OVERLOADED)], "503 with an unexpected status"),
        ("livez", [(429, "", RATE_LIMITED)], "429 with an unexpected status"),
        ("metrics", [(429, "", RATE_LIMITED)], ""),
        ("metrics", [(503, "", OVERLOADED)], ""),
        ("metrics", [(503, "", NO_LEADER)], "503 with an unexpected status"),
        ("openapi", [(304, "a", b"")], ""),
    ],
)
async def test_responses_to_plain_requests_are_checked(name, responses, error):
    remaining = iter(responses)

    def respond(_):
        status, etag, body = next(remaining)
        return httpx2.Response(status, headers={"ETag": etag} if etag else {}, content=body)

    assert (await call(name, respond)).partition(" returned ")[2] == error


async def test_refusal_at_a_connection_limit_is_accepted_with_any_wording():
    refusal = final_response(NoFreeSlot("Full").problem(), b"GET /livez HTTP/1.1\r\n\r\n", lambda: 0.0)
    head, _, body = refusal.partition(b"\r\n\r\n")
    status_line, *lines = head.splitlines()
    headers = [tuple(line.split(b": ", 1)) for line in lines]
    response = httpx2.Response(int(status_line.split()[1]), headers=headers, content=body)

    assert response.status_code == 503
    assert await call("livez", lambda _: response) == ""
