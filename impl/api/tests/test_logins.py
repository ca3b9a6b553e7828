"""Guesses of passwords, codes and claims are throttled (``docs/operations/security.md``), and tokens are cached."""

import math
from dataclasses import replace

import pytest
import trio
from hypothesis import example, given, settings
from hypothesis import strategies as st

from telegraft.impl.api.auth.sessions import Authenticator
from telegraft.impl.api.tests.in_memory_api import PASSWORD, InMemoryApi, problem_of
from telegraft.impl.api.tests.token_bucket import TokenBucket
from telegraft.impl.api.tests.virtual_time import in_virtual_time
from telegraft.impl.runtime.limits import DEFAULT_LIMITS
from telegraft.impl.tests.budget import examples

pytestmark = pytest.mark.long

LIMITS = {"address": (50, 1.0), "username": (10, 6.0), "password": (10, 6.0), "claim": (10, 6.0)}
BOTH = ("address", "username")

# The request, its problem unless it is throttled, and the limits that count it, in order.
ATTEMPTS = {
    "login": ("POST /v1/sessions", {"username": "ann", "password": PASSWORD}, "", BOTH),
    "wrong login": ("POST /v1/sessions", {"username": "ann", "password": "a"}, "wrong-credentials", BOTH),
    "wrong code": (
        "POST /v1/password-resets",
        {"username": "ann", "code": "a", "password": PASSWORD},
        "wrong-reset-code",
        BOTH,
    ),
    "weak registration": ("POST /v1/users", {"username": "a", "password": "a" * 10}, "invalid-request", ["address"]),
    "taken name": ("POST /v1/users", {"username": "ann"}, "username-taken", ["address"]),
    "weak reset": ("PUT /v1/users/1/password", {"new": "a" * 10}, "invalid-request", ["address"]),
    "wrong change": ("PUT /v1/users/me/password", {"old": "a", "new": PASSWORD}, "wrong-credentials", ["password"]),
    "wrong closing": ("PUT /v1/users/me/closed", {"password": "a"}, "wrong-credentials", ["password"]),
    "wrong claim": ("POST /v1/administrators", {"claim": "a"}, "wrong-claim", ["claim"]),
    "API token's claim": ("POST /v1/administrators", {"claim": "a"}, "out-of-scope", ["claim"]),
}
STEPS = st.tuples(st.sampled_from(list(ATTEMPTS)), st.sampled_from([1, 6, 11, 30]), st.sampled_from([0, 0, 0.75, 6]))


def count_attempt(buckets):
    """Take a token from each bucket up to the first empty one, and return the wait for that."""
    for bucket in buckets:
        if wait_s := bucket.wait_s(1):
            return math.ceil(wait_s)
        bucket.take(1)
    return 0


@settings(max_examples=examples(10))
@given(st.lists(STEPS, max_size=8))
@example([(name, 11, 0) for name in ATTEMPTS])
@example([("wrong login", 11, 0), ("login", 1, 6), ("login", 1, 0), ("wrong code", 11, 0)])
@example([("wrong claim", 6, 0), ("API token's claim", 6, 0), ("wrong claim", 6, 0)])
@in_virtual_time
async def test_an_attempt_is_throttled_exactly_when_one_of_its_limits_is_used_up(steps):
    api = InMemoryApi()
    _, login = await api.register("ann")
    program = (await api.ask(login, "POST", "/v1/tokens", {"label": "a"})).json["token"]
    await trio.sleep(60)
    buckets = {name: TokenBucket(*limit) for name, limit in LIMITS.items()}

    for name, count, pause_s in steps:
        line, body, problem, limits = ATTEMPTS[name]
        token = {"API token's claim": program, "weak registration": ""}.get(name, login)
        for _ in range(count):
            wait_s = count_attempt(buckets[limit] for limit in limits)
            answer = await api.ask(token, *line.split(), body)
            assert int(answer.headers.get("retry-after", 0)) == wait_s
            assert problem_of(answer) == ("too-many-attempts" if wait_s else problem)
            if not wait_s and name == "login":
                buckets["username"].fill()
                login = answer.json["token"]  # the oldest sessions end when a user has too many
            if not wait_s and token == program:
                buckets["claim"].take(-1)
        await trio.sleep(pause_s)


async def test_a_reset_forgives_the_failures_of_its_account_from_all_addresses(autojump_clock):
    api = InMemoryApi(proxies=["127.0.0.1"])
    ann, token = await api.register("ann")
    bob, _ = await api.register("bob")
    await api.ask(token, "PUT", f"/v1/administrators/{ann}")
    code = (await api.ask(token, "POST", f"/v1/users/{bob}/password-reset")).json["code"]

    async def guess(username, count):
        body = {"username": username, "password": PASSWORD + " "}
        clients = [{"X-Forwarded-For": f"192.0.2.{number}"} for number in range(count)]
        return [(await api.ask("", "POST", "/v1/sessions", body, client)).status for client in clients]

    await guess("bob", 9)
    await api.ask("", "POST", "/v1/password-resets", {"username": "bob", "code": code, "password": PASSWORD})
    assert await guess("bob", 11) == [401] * 10 + [429]
    assert await guess("ann", 1) == [401]


async def test_a_token_is_looked_up_only_after_it_has_expired_or_was_the_oldest_in_a_full_cache(autojump_clock):
    api = InMemoryApi()
    tokens = {name: (await api.register(name))[1] for name in "abc"}
    limits = replace(DEFAULT_LIMITS, token_cache_size=2, token_cache_ttl_s=10.0)
    authenticator = Authenticator(api.service, request_timeout_s=1.0, limits=limits)
    for time_s, name, lookups in [
        (0, "a", 1),
        (5, "b", 1),
        (9, "a", 0),
        (10, "a", 1),
        (11, "c", 1),
        (11, "a", 0),
        (11, "b", 1),
    ]:
        await trio.sleep_until(time_s)
        api.service.consistencies.clear()
        await authenticator.authenticate([f"Bearer {tokens[name]}".encode()])
        assert api.service.consistencies == ["linearizable"] * lookups, (time_s, name)
