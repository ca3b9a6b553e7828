"""Opens streams with every kind of handshake, and sends every kind of frame on a WebSocket."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, NamedTuple

import httpx2
import trio
from wsproto.events import CloseConnection, Pong, TextMessage

from harness.chat.workloads.subscribers import CONNECTION_ERRORS, connect_to
from harness.chat.workloads.websocket_client import Socket
from harness.simulation.workloads.api.caller import TIMEOUTS_S, Caller, Draft, Interrupted, User
from harness.simulation.workloads.api.variants import handshake

CONTINUATION, TEXT, BINARY, CLOSE, PING, PONG = 0, 1, 2, 8, 9, 10
MAX_MESSAGE_BYTES = 128 * 1024
CONNECTION_LOST = 1006
PROTOCOL = "Sec-WebSocket-Protocol"


def _frame(opcode: int, payload: bytes, *, is_final: bool = True) -> bytes:
    """Encode a client's frame. Its mask is zero, which leaves the payload as it is."""
    length = bytes([0x80 | min(len(payload), 127)])
    if len(payload) >= 2**16:
        length = b"\xff" + len(payload).to_bytes(8)
    elif len(payload) > 125:
        length = b"\xfe" + len(payload).to_bytes(2)
    return bytes([opcode | 0x80 if is_final else opcode]) + length + bytes(4) + payload


class _Item(NamedTuple):
    """Frames that belong together, and what they must be answered with."""

    data: bytes
    messages: Sequence[object] = ()  # an outcome for each
    invalid_field: str = ""  # a 422 for this field
    ping: bytes = b""  # a pong with this payload


def _items(caller: Caller, user: User, chat_id: int) -> Iterator[_Item]:
    random = caller.random
    for chat, count in ((chat_id, 1), (chat_id, 3), (1, 1)):
        batch = caller.batch(user, chat, ["tea"] * count)
        yield _Item(_frame(TEXT, batch.content), batch.body["messages"])

    for size in (0, random.choice((300, MAX_MESSAGE_BYTES))):
        batch = caller.batch(user, chat_id, ["in pieces"])
        content = batch.content.ljust(size)
        cut = random.randrange(len(content))
        pieces = (_frame(TEXT, content[:cut], is_final=False), _frame(PING, b"a"), _frame(CONTINUATION, content[cut:]))
        yield _Item(b"".join(pieces), batch.body["messages"], ping=b"a")

    yield _Item(_frame(PING, b"p" * 125), ping=b"p" * 125)
    yield _Item(_frame(PONG, b"unasked"))
    yield _Item(_frame(TEXT, b'{"credits":%d}' % random.choice((1, 1_000_000))))
    yield _Item(_frame(TEXT, caller.batch(user, 2**63, ["a"]).content), invalid_field="messages.0.chat_id")
    for payload, field in (
        (b"{", "body"),
        (b'{"credits":%d}' % random.choice((0, 1_000_001)), "credits"),
        (caller.batch(user, chat_id, ["a", ""]).content, "messages.1.text"),
    ):
        yield _Item(_frame(TEXT, payload), invalid_field=field)


async def send_frames(caller: Caller) -> None:
    """For each way to end a WebSocket, first send frames of all kinds in random order and random writes."""
    user = await caller.new_user()
    chat_id = await caller.new_chat(user)
    for ending, code in (
        (_frame(CLOSE, (4001).to_bytes(2) + b"bye"), 4001),
        (_frame(BINARY, b"{}"), 1003),
        (_frame(TEXT, b"\xff"), 1007),
        (_frame(TEXT, b" " * (MAX_MESSAGE_BYTES + 1)), 1009),
        (_frame(CONTINUATION, b"{}"), 1002),
    ):
        last, *items = _items(caller, user, chat_id)
        caller.random.shuffle(items)
        ignored = _frame(TEXT, caller.batch(user, chat_id, ["too late"]).content)
        items.append(last._replace(data=last.data + ending + ignored))

        # To the checks of attempts, the valid messages are one batch.
        body = {"messages": [message for item in items for message in item.messages]}
        exchange = partial(_exchange, caller, user, items, code)
        await caller.send(Draft(user, "POST", "/v1/messages", body).extended(send_on_socket=exchange))


async def _exchange(caller: Caller, user: User, items: list[_Item], code: int, _: httpx2.Request) -> httpx2.Response:
    """Send the items, check what comes back, and return the outcomes of their messages as one response."""
    try:
        with trio.fail_after(TIMEOUTS_S["read"]):
            async with await connect_to(caller.cluster.machines[1].url, caller.cluster.tls) as stream:
                socket = Socket(stream)
                await socket.open(user.user_id, token=user.token)
                data = b"".join(item.data for item in items)
                cut = caller.random.randrange(len(data))
                await stream.send_all(data[:cut])
                await stream.send_all(data[cut:])
                replies, pongs, close = await _receive_all(socket)
    except (*CONNECTION_ERRORS, trio.TooSlowError) as error:
        raise httpx2.ReadError(str(error)) from error
    if close.code in (1000, CONNECTION_LOST):
        raise httpx2.ReadError(f"the WebSocket ends with {close}")

    is_echoed = code < 4000 or close.reason == "bye"
    caller.require(close.code == code and is_echoed, "websocket", f"node 1 closes with {close} instead of {code}")
    caller.require(pongs == [item.ping for item in items if item.ping], "websocket", "the pongs differ from the pings")
    requests = [item for item in items if item.messages or item.invalid_field]
    caller.require(len(replies) == len(requests), "websocket", f"{len(requests)} frames get {len(replies)} responses")

    outcomes = []
    for item, reply in zip(requests, replies, strict=False):
        fields = {error["field"] for error in reply.get("errors", ())}
        if reply.get("status") not in (429, 503):
            detail = f"a frame whose invalid field is {item.invalid_field or 'none'} gets {reply}"
            caller.require(fields == {item.invalid_field} - {""}, "websocket", detail)
        outcomes += reply.get("outcomes", [reply] * len(item.messages))
    return httpx2.Response(200, headers=socket.headers, json={"outcomes": outcomes})


async def _receive_all(socket: Socket) -> tuple[list[Any], list[bytes], CloseConnection]:
    """Return the responses to frames, the payloads of pongs, and the close frame. Deliveries are left out."""
    texts = [""]
    pongs = []
    while not isinstance(event := await socket.next(), CloseConnection):
        if isinstance(event, Pong):
            pongs.append(bytes(event.payload))
        elif isinstance(event, TextMessage):
            texts[-1] += event.data
            if event.message_finished:
                texts.append("")
    return [reply for reply in map(json.loads, texts[:-1]) if "items" not in reply], pongs, event


async def shake_hands(caller: Caller) -> None:
    """Open streams as browsers and old proxies do, and leave out each part of a WebSocket's handshake."""
    user = await caller.new_user(logs_in=True)
    opening = handshake(user)
    for name, _ in opening.headers:
        incomplete = replace(opening, headers=tuple(header for header in opening.headers if header[0] != name))
        await caller.expect(incomplete, "malformed-request" if name.endswith("Key") else "upgrade-required", name)
    await caller.expect(opening.extended(version=b"1.0"), "upgrade-required", "HTTP/1.1")
    await caller.expect(replace(opening, method="HEAD"), "426")

    bearer = f"telegraft.bearer.{user.token}"
    await caller.expect(handshake(None).with_headers((PROTOCOL, bearer)), "invalid-request", PROTOCOL)
    for draft, selected in (
        (handshake(None).with_headers((PROTOCOL, f"telegraft, {bearer}")), "telegraft"),
        (opening.with_headers((PROTOCOL, "other"), ("Connection", "keep-alive")), None),
    ):
        actual = (await caller.expect(draft, "")).headers.get(PROTOCOL)
        caller.require(actual == selected, "websocket", f"node 1 selects the subprotocol {actual}, not {selected}")

    chat_id = await caller.new_chat(user)
    program = await caller.new_token(user, "read", chat_id=str(chat_id))
    for draft in (opening, Draft(user, "GET", "/v1/events"), Draft(user, "GET", "/v1/sync")):
        await caller.expect(draft.with_query(chat=1), "not-a-member", "/1/")
        await caller.expect(replace(draft, user=program), "out-of-scope")
        await caller.expect(replace(draft, user=program).with_query(chat=chat_id), "")
    await caller.expect(handshake(program, "/v1/socket?since=0&invitations=true"), "out-of-scope")
    await caller.expect(Draft(user, "HEAD", "/v1/events"), "")

    for version in (b"1.0", b"1.1"):
        await _read_to_end(caller, user, version)


async def _read_to_end(caller: Caller, user: User, version: bytes) -> None:
    """Check that an event stream is well framed, up to the end that the deletion of its chat causes."""
    chat_id = await caller.new_chat(user)
    response = await caller.open(Draft(user, "GET", f"/v1/events?chat={chat_id}").extended(version=version))
    try:
        await caller.succeed(Draft(user, "DELETE", f"/v1/chats/{chat_id}"))
        with trio.fail_after(TIMEOUTS_S["read"]):
            body = await response.aread()
    except (httpx2.TransportError, trio.TooSlowError) as error:
        caller.require(not caller.is_undisturbed, "late-delivery", f"the stream of a deleted chat ends with {error!r}")
        raise Interrupted from error
    finally:
        await response.aclose()

    events = re.fullmatch(rb'retry: \d+\nevent: position\nid: \d+\ndata: {}\n\n.*event: end\n.*"}\n\n', body, re.DOTALL)
    caller.require(events or not caller.is_undisturbed, "wrong-delivery", f"an event stream is framed as {body!r}")
