"""Varies a valid request in the ways that apply to every route (``docs/chat/http_protocol.md``).

A variant may send its request several times, so a write must have a transaction id or be harmless to repeat.
"""

from __future__ import annotations

import codecs
import json
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import replace
from itertools import product
from typing import NamedTuple

import httpx2

from harness.chat.workloads.websocket_client import HANDSHAKE_HEADERS
from harness.randomness import deck
from harness.simulation.checks.api_contract import header_errors
from harness.simulation.workloads.api.caller import Caller, Draft, User
from impl.http.header_formats import REQUEST_ID_HEADER, USER_HEADER

CHANGING_HEADERS = ("date", "x-request-id", "connection", "transfer-encoding", "telegraft-")
PROXY_HEADERS = ("Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-IP")


def handshake(user: User | None, target: str = "/v1/socket") -> Draft:
    return Draft(user, "GET", target, headers=tuple(item for item in HANDSHAKE_HEADERS.items() if item[0] != "Host"))


def _head_of(response: httpx2.Response) -> tuple[int, list[tuple[str, str]]]:
    lasting = [header for header in response.headers.multi_items() if not header[0].startswith(CHANGING_HEADERS)]
    return response.status_code, sorted(lasting)


def _spellings(caller: Caller, draft: Draft) -> Iterator[Draft]:
    """Yield requests that mean the same as ``draft``."""
    yield draft.with_headers(("Accept", "*/*"), ("Accept", "application/json"), (REQUEST_ID_HEADER, "r" * 128))
    yield draft.with_headers((REQUEST_ID_HEADER, caller.new_name()), ("Range", "bytes=0-1"))
    yield draft.with_headers((REQUEST_ID_HEADER, caller.random.choice(("r" * 129, "two words"))))
    yield draft.extended(target=draft.target.replace("/v1", "/v%31", 1).encode())
    yield draft.extended(target=f"HTTP://node{draft.target}".encode()).with_headers(("Origin", "http://node"))
    if draft.user and draft.user.token:
        yield replace(draft, user=None).with_headers(("authorization", f"bEARER  {draft.user.token}"))
        yield draft.with_headers((USER_HEADER, "1"))

    if draft.body is None:
        yield replace(draft, body=caller.random.choice((b"{}", b" null\n")))
    else:
        yield replace(draft, body=codecs.BOM_UTF8 + draft.content)
        yield replace(draft, body=json.dumps(draft.body, ensure_ascii=False, indent=1).encode())
    if draft.method == "GET":
        yield replace(draft, method="HEAD")


async def respell(caller: Caller, draft: Draft) -> None:
    """Check that all spellings of a request get the same response."""
    log = caller.workload.log
    index = log.last_index
    plain = await caller.send(draft)
    for spelling in _spellings(caller, draft):
        response = await caller.send(spelling)
        if draft.method == "GET" and log.last_index != index:
            continue
        heads = f"{_head_of(response)}, but the plain request {_head_of(plain)}"
        caller.require(_head_of(response) == _head_of(plain), "equal-responses", f"another spelling gets {heads}")
        is_equal = spelling.method == "HEAD" or response.content == plain.content
        caller.require(is_equal, "equal-responses", f"another spelling gets {response.text}, not {plain.text}")


async def add_conditions(caller: Caller, draft: Draft) -> None:
    """Send conditions that fail and conditions that hold. The checks of attempts judge each 304."""
    if draft.method == "GET":
        index = caller.workload.log.last_index
        plain = await caller.send(draft)
        if plain.is_error:
            return
        tag = plain.headers.get("ETag", '"none"')
        for known in (tag, f'"other", W/{tag}', '"other"', "*"):
            await caller.send(draft.with_headers(("If-None-Match", known)))
        await caller.expect(draft.with_headers(("If-Match", f"W/{tag}")), "precondition-failed")
        matched = await caller.send(draft.with_headers(("If-Match", tag)).extended(is_invalid=True))
        if "ETag" in plain.headers and caller.workload.log.last_index == index:
            caller.check_problem(matched, "")
        return

    is_new = draft.method == "PUT" and "/messages/" in draft.target
    await caller.expect(draft.with_headers(("If-Match", '"other"')), "precondition-failed")
    await caller.expect(draft.with_headers(("If-Match" if is_new else "If-None-Match", "*")), "precondition-failed")
    await caller.send(draft.with_headers(("If-None-Match" if is_new else "If-Match", "*")))


async def spoil_credentials(caller: Caller, draft: Draft) -> None:
    """Send a request with credentials that identify nobody, and through a proxy that the cluster must not trust."""
    assert draft.user is not None
    token = draft.user.token or f"tgs_1_{'a' * 43}"
    bearer = ("Authorization", f"Bearer {token}")
    named = (USER_HEADER, str(draft.user.user_id))
    wrong_secret = ("Authorization", f"Bearer {token[:-43]}{'b' * 43}")
    flawed = ((), (bearer, bearer), (wrong_secret, named), (("Authorization", f"Basic {token}"), named))
    for headers in (*flawed, (("Sec-WebSocket-Protocol", f"telegraft, telegraft.bearer.{token}"),)):
        await caller.expect(replace(draft, user=None).with_headers(*headers), "unauthenticated")

    forwarded = draft.with_headers((caller.random.choice(PROXY_HEADERS), caller.new_address()))
    if caller.needs_login:
        await caller.send(forwarded)
    else:
        await caller.expect(forwarded, "reachable")


VARIANTS: tuple[Callable[[Caller, Draft], Awaitable[None]], ...] = (respell, add_conditions, spoil_credentials)


# --- browsers --------------------------------------------------------------------------------------------------------


class _Page(NamedTuple):
    """The page from which a browser sends a request."""

    origins: tuple[str, ...]
    host: str = "node"  # the name under which it calls the node
    is_own: bool = False  # it was served under that name
    is_trusted: bool = False
    is_member: bool = False
    may_be_rebound: bool = False  # an outsider could point its name at the node

    def may_write(self, site: str) -> bool:
        if self.is_trusted:
            return True
        if self.may_be_rebound:
            return False
        return site in ("same-origin", "none") if site else self.is_own

    def headers(self, site: str) -> list[tuple[str, str]]:
        headers = [("Host", self.host), *(("Origin", origin) for origin in self.origins)]
        return [*headers, ("Sec-Fetch-Site", site)] if site else headers


def _pages(caller: Caller) -> Iterator[_Page]:
    member = caller.cluster.machines[1].url
    foreign = "http://other.test"
    yield _Page((), is_own=True)
    yield _Page((member,), is_trusted=True, is_member=True)
    yield _Page((member, foreign), may_be_rebound=True)
    for allowed in caller.cluster.options.get("allowed_origins", ()):
        yield _Page((allowed,), is_trusted=True)
        yield _Page((allowed, foreign), may_be_rebound=True)

    for host in ("node:8101", "chat.local", caller.random.choice(("127.0.0.9:81", "127.9.0.1"))):
        yield _Page((f"http://{host}",), host, is_own=True)
    yield _Page(("https://chat.test",), "chat.test:443", is_own=True)
    yield _Page(("http://chat.test",), "chat.test", is_own=True, may_be_rebound=True)
    for origin in ("http://node:81", "https://other.test", "null"):
        yield _Page((origin,))
    yield _Page(("http://[",), "node:99999")


async def call_from_browsers(caller: Caller) -> None:
    """Write, read and ask for permission from every kind of page, with and without ``Sec-Fetch-Site``."""
    random = caller.random
    user = await caller.new_user()
    chat_id = await caller.new_chat(user)
    read = Draft(user, "GET", f"/v1/chats/{chat_id}/messages?limit=1")
    message = caller.message(user, chat_id)
    muting = Draft(user, "DELETE", f"/v1/chats/{chat_id}/muted")
    writes = deck(random, (message, caller.batch(user, chat_id, ["a"]), muting, handshake(user)))
    sites = ("", random.choice(("same-origin", "none")), random.choice(("cross-site", "same-site")))

    for page, site in product(_pages(caller), sites):
        draft = next(writes) if page.origins else message
        problem = "" if page.may_write(site) else "foreign-page"
        hints = [] if len(page.origins) > 1 else ["".join(page.origins) or "another site"]
        if len(page.origins) == 1 and page.origins[0].endswith(".test"):
            hints.append("allowed_origins")
        _check_sharing(caller, page, await caller.expect(draft.with_headers(*page.headers(site)), problem, *hints))

    asking = ("Access-Control-Request-Method", "PUT")
    for page in _pages(caller):
        reading = read.with_headers(*page.headers(random.choice(sites)))
        _check_sharing(caller, page, await caller.expect(reading.with_headers(asking), ""))
        options = replace(reading, user=None, method="OPTIONS")
        preflight = await caller.expect(options.with_headers(asking), "" if page.is_member else "method-not-allowed")
        _check_sharing(caller, page, preflight)
        if page.is_member:
            allows_tokens = "Authorization" in preflight.headers.get("Access-Control-Allow-Headers", "")
            caller.require(allows_tokens and preflight.status_code == 204, "cross-site", "a preflight is incomplete")
            await caller.expect(options, "method-not-allowed")

    policy = (await caller.expect(Draft(None, "HEAD", "/"), "")).headers["Content-Security-Policy"]
    caller.require(caller.cluster.machines[1].url in policy, "cross-site", "the web UI may not call its own node")


def _check_sharing(caller: Caller, page: _Page, response: httpx2.Response) -> None:
    is_shared = "Access-Control-Allow-Origin" in response.headers and "Origin" in response.headers["Vary"]
    detail = f"exactly the pages of members may read responses, but for {page.origins} that is {is_shared}"
    caller.require(is_shared == page.is_member, "cross-site", detail)
    error = next(header_errors(response.request, response), "")
    caller.require(not error, "declared-response", f"the response {error}")
