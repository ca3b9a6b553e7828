"""Drives clients over their quotas, and makes requests fail at each of their steps.

``checks.http_layer`` judges the refusals.
"""

import json
from collections.abc import Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, AsyncExitStack, suppress
from dataclasses import replace
from typing import Any

import trio

from telegraft.harness.randomness import deck
from telegraft.harness.simulation.chat.faults.service_errors import Effect, disturbing
from telegraft.harness.simulation.chat.workloads.api.caller import PAUSE_S, Caller, Draft, Interrupted, User, handshake
from telegraft.impl.api.auth.passwords import MAX_WAITING
from telegraft.impl.api.endpoints.exports import PAGE_RETRIES
from telegraft.impl.chat.commands import UseSession
from telegraft.impl.client.credentials import session_of
from telegraft.impl.http.limits import BODY_DRAIN_MAX_BYTES, BODY_TIMEOUT_S, RETRY_AFTER_S

HOUR_MS = 3_600_000


def _disturbing_user(caller: Caller, user: User, effects: Iterable[Effect]) -> AbstractContextManager[None]:
    """Apply the effects, in order, to the calls that nodes make for a user."""
    remaining = iter(effects)

    def choose(command: Any) -> Effect:
        is_lookup = user.token and getattr(command, "session_id", 0) == session_of(user.token)
        if not is_lookup and getattr(command, "actor", 0) != user.user_id:
            return ""
        effect: Effect = next(remaining, "")
        if effect and isinstance(effect, str):
            caller.workload.journal.note("fault", f"a call of {type(command).__name__} on node 1 fails: {effect}", 1)
        return effect

    return disturbing(caller.cluster, choose)


async def _volley(caller: Caller, drafts: Iterable[Draft], gap_s: float = 0.0) -> list[int]:
    """Send requests without waiting for responses, and return the statuses."""
    statuses = []

    async def send(draft: Draft) -> None:
        with suppress(Interrupted):
            statuses.append((await caller.attempt(draft)).status_code)

    async with trio.open_nursery() as nursery:
        for draft in drafts:
            nursery.start_soon(send, draft)
            await trio.sleep(gap_s)
    return statuses


def _delays_s(caller: Caller) -> Iterator[float]:
    """Yield durations of calls on both sides of the time for which a request may wait."""
    timeout_s = caller.cluster.limits.request_timeout_s
    return deck(caller.random, [share * timeout_s for share in (0.01, 0.03, 0.1, 0.2, 0.6)])


def _mixed(caller: Caller, drafts: Sequence[Draft]) -> list[Draft]:
    """Return the requests in random order. Every third one closes its connection for sending."""
    shuffled = caller.random.sample(drafts, len(drafts))
    return [draft.extended(half_closes=number % 3 == 2) for number, draft in enumerate(shuffled)]


async def read_too_much(caller: Caller) -> None:
    user = await caller.new_user(logs_in=True)
    chat_id = await caller.new_chat(user)
    path = f"/v1/chats/{chat_id}"
    await caller.succeed(caller.batch(user, chat_id, ["\U0001f375" * 4000] * 2))
    targets = (path, f"{path}/members", f"{path}/timeline?limit=1", "/v1/sync", "/livez", f"{path}/export")
    cheap = [Draft(user, "GET", target).extended(may_break=target.endswith("export")) for target in targets]
    cheap += [Draft(user, "GET", f"{path}/messages?limit={limit}") for limit in (1, 1, 2, 250, 250)]
    search = Draft(user, "GET", "/v1/search?text=tea")

    with _disturbing_user(caller, user, _delays_s(caller)):
        await _volley(caller, _mixed(caller, cheap * 2))
    with _disturbing_user(caller, user, [caller.cluster.limits.request_timeout_s * 0.7] * 6):
        await _volley(caller, _mixed(caller, cheap))
    await _volley(caller, _mixed(caller, [search, search, *cheap]), 0.03)

    # A debt that arises between two steps of a request.
    costly = Draft(user, "POST", "/v1/markdown", {"texts": ["*" * 2000]})
    for target in (f"/v1/sync?since=0&chat={await caller.new_chat(user)}", f"{path}/export"):
        await _wait_out_debt(caller, cheap[0])
        with _disturbing_user(caller, user, [0.2]):
            await _volley(caller, [Draft(user, "GET", target).extended(may_break=True), costly, cheap[-1]], 0.05)

    await _wait_out_debt(caller, cheap[0])
    await caller.succeed(caller.batch(user, chat_id, ["\U0001f375" * 4000] * 2))
    await _volley(caller, [caller.message(user, chat_id, "tea " * 500), cheap[-1]], 0.1)


async def _wait_out_debt(caller: Caller, draft: Draft) -> None:
    """Send a request. If it is over the rate limit, check that it is not after the wait that the node asks for."""
    response = await caller.attempt(draft)
    if response.status_code == 429:
        await trio.sleep(int(response.headers["Retry-After"]))
        response = await caller.attempt(draft)
        is_true = response.status_code != 429 or not caller.is_undisturbed
        caller.require(is_true, "quota", "node 1 refuses a request that has waited for its Retry-After")


async def write_too_much(caller: Caller) -> None:
    user = await caller.new_user()
    chat_id = await caller.new_chat(user)

    def writes() -> list[Draft]:
        texts = ("a", "b", "c", "@a @b", "a" * 2048, "d", "e")
        drafts = [caller.message(user, chat_id, text) for text in texts]
        drafts += [caller.batch(user, chat_id, caller.random.sample(texts, count)) for count in (2, 5, 7)]
        return _mixed(caller, [*drafts, Draft(user, "PUT", f"/v1/chats/{chat_id}/muted")])

    timeout_s = caller.cluster.limits.request_timeout_s
    with _disturbing_user(caller, user, _delays_s(caller)):
        await _volley(caller, writes() + writes())
    with _disturbing_user(caller, user, [0.3 * timeout_s] * 3):
        await caller.attempt(caller.batch(user, chat_id, ["a"] * 10))

    small = caller.batch(user, chat_id, ["a"])
    large = replace(small, body=small.content.ljust(128 * 1024))
    mentions = caller.message(user, chat_id, "`@a " * 999)
    await _volley(caller, [large] * 4 + [mentions] * 2 + writes(), 0.01)
    await _wait_out_debt(caller, Draft(user, "DELETE", "/v1/sessions"))


async def log_in_at_once(caller: Caller) -> None:
    """Send more logins than may wait for the thread that verifies passwords."""
    served = 1 + MAX_WAITING
    names = [caller.new_name() for _ in range(served + 2)]
    together_s = trio.current_time() + PAUSE_S

    def align(command: Any) -> Effect:
        """Make the lookups of all accounts end at once."""
        return max(together_s - trio.current_time(), 0.0) if getattr(command, "username", "") in names else ""

    logins = [Draft(None, "POST", "/v1/sessions", {"username": name, "password": ""}) for name in names]
    with disturbing(caller.cluster, align):
        statuses = await _volley(caller, (replace(login, address=caller.new_address()) for login in logins))

    plan = caller.workload.plan
    is_alone = plan.auth == "header" and len(plan.workloads) == 1 and not plan.visits
    is_quick = max(*plan.latency_s, plan.disk_latency_s) <= 0.001 and plan.voters == 1
    if caller.is_undisturbed and is_alone and is_quick and "max_open_requests" not in plan.limits:
        detail = f"node 1 serves {statuses.count(401)} of {len(names)} logins, of which {MAX_WAITING} may wait"
        caller.require(statuses.count(401) == served, "http-refusal", detail)


async def open_too_many_streams(caller: Caller) -> None:
    limit = caller.cluster.limits.address_streams_max
    user = await caller.new_user()
    address = caller.new_address()
    drafts = deck(caller.random, (Draft(user, "GET", "/v1/events"), handshake(user)))
    async with AsyncExitStack() as streams:
        for count in range(1, min(limit, 8) + 3):
            response = await caller.open(replace(next(drafts), address=address))
            streams.push_async_callback(response.aclose)
            if caller.is_undisturbed:
                detail = f"node 1 answers stream {count} of an address with {response.status_code}; it allows {limit}"
                caller.require(response.is_error == (count > limit), "http-refusal", detail)


async def fail_at_each_step(caller: Caller) -> None:
    """Make the first or second call of each kind of request fail in every way, and then repeat the request."""
    user = await caller.new_user()
    chat_id = await caller.new_chat(user)
    path = f"/v1/chats/{chat_id}"
    effects: tuple[Effect, ...] = ("refuse", "lose reply", "raise")

    async def fail(draft: Draft, *plan: Effect) -> None:
        assert draft.user is not None
        with _disturbing_user(caller, draft.user, plan):
            await caller.attempt(draft)

    for effect in effects:
        for target in (f"{path}/messages", path, "/v1/sync", "/v1/events"):
            await fail(Draft(user, "GET", target), effect)
        await fail(Draft(await caller.new_token(user, "read"), "GET", path), effect)
        await fail(caller.message(user, chat_id), effect)
        await fail(caller.batch(user, chat_id, ["a"] * 4), effect)
        await fail(caller.batch(user, chat_id, ["a"] * 7), "", effect)

        # An earlier release created a chat as public, and the retry makes it private.
        public = caller.write(user, "POST", "/v1/chats", {"name": "a"})
        await caller.succeed(public)
        await fail(replace(public, body={"name": "a", "private": True}), "", effect)
        await caller.attempt(replace(public, body={"name": "a", "private": True}))

    timeout_s = caller.cluster.limits.request_timeout_s
    await fail(Draft(user, "POST", "/v1/markdown", {"texts": ["a"]}), timeout_s)

    seq = (await caller.succeed(caller.message(user, chat_id)))["seq"]
    for _ in range(5):
        await caller.succeed(caller.message(user, chat_id, kind="edit", about=seq))
    await caller.attempt(caller.write(user, "DELETE", f"{path}/messages-by-seq/{seq}"))
    for deletion in (Draft(user, "DELETE", "/v1/users/me/messages"), Draft(user, "DELETE", path)):
        await fail(deletion, "", "refuse")
        await fail(deletion.extended(half_closes=True), 0.2)
        await caller.attempt(deletion)


async def alert_through_webhook(caller: Caller) -> None:
    """Post to a webhook, retry that, and post anew."""
    user = await caller.new_user()
    chat_id = await caller.new_chat(user)
    webhook = await caller.new_token(user, "webhook", chat_id=str(chat_id))
    old, new = (caller.write(None, "POST", f"/v1/webhooks/{webhook.token}", {"text": "@all"}) for _ in range(2))

    async with caller.listening(caller.subscription(user, "events")):
        for draft in (old, old, new, Draft(user, "GET", f"/v1/chats/{chat_id}")):
            await caller.send(draft)


async def overtake_subscribers(caller: Caller) -> None:
    """Make each kind of change after new subscribers have read the state, and before they get the reply."""
    owner, user = [await caller.new_user() for _ in range(2)]
    chat_id = await caller.new_chat(owner, user)
    for change in (
        caller.message(owner, chat_id),
        caller.write(owner, "PUT", f"/v1/users/{user.user_id}/chat"),
        caller.write(owner, "DELETE", f"/v1/chats/{chat_id}/members/{user.user_id}"),
    ):
        with _disturbing_user(caller, user, [2 * PAUSE_S] * 2):
            async with caller.listening(caller.subscription(user, "events"), caller.subscription(user, "socket")):
                await caller.attempt(change)
                await trio.sleep(2 * PAUSE_S)
                await caller.attempt(caller.message(owner, chat_id))


async def interrupt_exports(caller: Caller) -> None:
    """An export outlasts a few failures of a page. After more, it says why it ends, and is visibly incomplete."""
    user = await caller.new_user()
    export = Draft(user, "GET", f"/v1/chats/{await caller.new_chat(user)}/export")
    cases: tuple[tuple[list[Effect], str], ...] = (
        (["refuse"] * PAGE_RETRIES, "end"),
        (["refuse"] * (PAGE_RETRIES + 1), "error"),
        (["raise"], "chat"),
    )
    for effects, last_record in cases:
        received = bytearray()
        is_complete = False
        begin_s = trio.current_time()
        with _disturbing_user(caller, user, ["", *effects]), suppress(Interrupted):
            await caller.attempt(export.extended(may_break=True, on_body=received.extend))
            is_complete = True
        if not caller.is_undisturbed:
            continue

        last = json.loads(received.splitlines()[-1])["type"]
        detail = f"after {len(effects)} failed calls, an export ends with the record {last}, not {last_record}"
        caller.require(last == last_record, "export", detail)
        caller.require(is_complete == (last == "end"), "export", "an export that has failed ends like a complete one")
        has_paused = "refuse" not in effects or trio.current_time() - begin_s >= RETRY_AFTER_S
        caller.require(has_paused, "export", "an export retries a page too fast to outlast an election")


async def send_unfinished_bodies(caller: Caller) -> None:
    """Announce more bytes than are sent or allowed. The part that arrives is valid, and must have no effect."""
    user = await caller.new_user()
    chat_id = await caller.new_chat(user)
    message = caller.message(user, chat_id)
    bodiless = Draft(user, "PUT", f"/v1/chats/{chat_id}/muted", b"{}")

    async def expect(draft: Draft, length: int, problem: str, least_s: float = 0.0) -> None:
        begin_s = trio.current_time()
        with suppress(Interrupted):
            response = await caller.expect(draft.with_headers(("Content-Length", str(length))), problem)
            taken_s = trio.current_time() - begin_s
            is_timely = least_s <= taken_s and (taken_s < least_s + 2 or not caller.is_undisturbed)
            caller.require(is_timely, "http-refusal", f"node 1 responds with {problem} after {taken_s:.1f} s")
            caller.require(response.headers.get("Connection") == "close", "http-refusal", "the connection stays open")

    async with trio.open_nursery() as nursery:
        nursery.start_soon(expect, message, 100, "body-timeout", BODY_TIMEOUT_S)
        nursery.start_soon(expect, message, BODY_DRAIN_MAX_BYTES, "body-timeout", BODY_TIMEOUT_S)
        nursery.start_soon(expect, bodiless, 100, "unexpected-body", BODY_TIMEOUT_S)
        nursery.start_soon(expect, message, BODY_DRAIN_MAX_BYTES + 1, "body-too-large")
        nursery.start_soon(expect, replace(message, body=message.content.ljust(300_000)), 300_000, "body-too-large")
        nursery.start_soon(
            expect, message.extended(half_closes=True, may_break=True), BODY_DRAIN_MAX_BYTES, "no response"
        )


async def return_after_hours(caller: Caller) -> None:
    """Stop the cluster for hours, and then use tokens that were idle or have expired meanwhile."""
    if caller.workload.plan.mode != "faults":
        return
    user = await caller.new_user(logs_in=True)
    idle = [await caller.log_in(user.name) for _ in range(3)]
    expiring = await caller.new_token(user, "read", lasts_s=1800)
    await caller.send(Draft(expiring, "GET", "/v1/users/me"))

    caller.workload.journal.note(
        "fault", "all nodes are killed for two hours, by their clocks", *caller.cluster.machines
    )
    for machine in caller.cluster.machines.values():
        with caller.workload.supervisor.holding(machine):
            machine.kill()
            machine.set_clock(machine.clock_offset_ms + 2 * HOUR_MS)
    for _ in range(2):  # one entry advances the log's time by an hour at most
        await trio.sleep(0.5)
        await caller.succeed(Draft(user, "PUT", "/v1/users/me/profile", {}))
    await caller.send(Draft(user, "GET", "/v1/sessions"))

    # A failure to record the use of a session must not fail the request.
    effects: dict[int, Effect] = {session_of(idle[0].token): "refuse", session_of(idle[1].token): "lose reply"}
    with disturbing(caller.cluster, lambda call: effects.get(call.session_id, "") if type(call) is UseSession else ""):
        for session in (*idle, expiring):
            await caller.send(Draft(session, "GET", "/v1/users/me"))
