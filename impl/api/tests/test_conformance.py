"""Rules of RFC 9110, 9112 and 6455, checked through the real server and application."""

import json

import pytest
import trio

from telegraft.impl.api.openapi import OPERATIONS, template
from telegraft.impl.api.tests.subscription_server import HANDSHAKE, Events, subscription_server
from telegraft.impl.http.tests.memory_net import PlainClient, request_bytes

pytestmark = pytest.mark.long

LIVE = request_bytes("GET", "/livez")
TEXT = b'{"text":"hi"}'
LONG_NUMBERS = ("9" * 5000, "0" * 5000 + "1")


def request(service, method, path, body=b"", **headers):
    return request_bytes(method, path.format(chat=service.chat), body, **{"Telegraft_User": service.ann, **headers})


def as_http_1_0(data):
    return data.replace(b" HTTP/1.1\r\n", b" HTTP/1.0\r\n", 1)


async def head_of_response(stream, data):
    await stream.send_all(data)
    return bytes(await stream.receive_some()).partition(b"\r\n\r\n")[0].decode().lower()


# --- event streams ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("version", "coding"), [(bytes, "chunked"), (as_http_1_0, None)])
async def test_an_event_stream_is_a_complete_response(version, coding, autojump_clock):
    async with subscription_server() as (service, connect):
        client = PlainClient(connect())
        await client.stream.send_all(version(request(service, "GET", "/v1/events?people=true")))
        await trio.sleep(15)
        await service.say("hello")
        await trio.sleep(1)
        service.subscriptions.close("stopping")
        answer = await client.answer()
        assert answer.headers.get("transfer-encoding") == coding
        blocks = answer.body.decode().split("\n\n")
        assert blocks[0].startswith("retry: ")
        assert ":" in blocks
        assert any(block.startswith("event: people") for block in blocks)
        assert any(block.startswith("id: ") and '"hello"' in block for block in blocks)
        assert (blocks[-2].split("\n")[0], blocks[-1]) == ("event: end", "")
        assert await client.is_closed()


async def test_an_event_stream_names_its_encoding(autojump_clock):
    """Without it, ``requests`` decodes text as Latin-1."""
    async with subscription_server() as (service, connect):
        head = await head_of_response(connect(), request(service, "GET", "/v1/events"))
        assert "content-type: text/event-stream; charset=utf-8" in head.split("\r\n")


async def test_an_event_takes_one_write(autojump_clock):
    async with subscription_server() as (service, connect):
        events = Events(stream := connect(trio.testing.lockstep_stream_pair))
        await events.listen("/v1/events", service.bob)
        await service.say("hello")
        size, _, rest = bytes(await stream.receive_some(4096)).partition(b"\r\n")
        assert (len(rest), rest[-4:]) == (int(size, 16) + 2, b"\n\n\r\n")


async def test_head_states_no_length_for_a_stream(autojump_clock):
    async with subscription_server() as (service, connect):
        head = await head_of_response(stream := connect(), request(service, "HEAD", "/v1/events"))
        assert head.startswith("http/1.1 200 ")
        assert "content-length" not in head
        assert (await PlainClient(stream).ask(LIVE)).status == 200


# --- the request line ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "pieces", [[b"\r\n" + LIVE], [b"\r\n\r\n" + LIVE], [b"\r", b"\n", b"\r\n" + LIVE[:5], LIVE[5:]]]
)
async def test_empty_lines_before_a_request_are_ignored(pieces, autojump_clock):
    async with subscription_server() as (service, connect):
        client = PlainClient(connect())
        assert (await client.ask(request(service, "PUT", "/v1/chats/{chat}/messages/a", TEXT) + b"\r\n")).status == 201
        for piece in pieces:
            await client.stream.send_all(piece)
            await trio.sleep(0.1)
        assert (await client.answer()).status == 200


async def test_empty_lines_do_not_keep_a_connection_open(autojump_clock):
    async with subscription_server() as (_, connect):
        stream = connect()
        with pytest.raises(trio.BrokenResourceError):  # noqa: PT012
            for _ in range(1000):
                await stream.send_all(b"\r\n")
                await trio.sleep(1)


async def test_methods_are_case_sensitive(autojump_clock):
    async with subscription_server() as (service, connect):
        for method, path, body in (
            ("put", "/v1/chats/{chat}/messages/a", TEXT),
            ("Get", "/v1/chats/{chat}/messages", b""),
        ):
            assert (await PlainClient(connect()).ask(request(service, method, path, body))).status == 405


@pytest.mark.parametrize("length", [16_350, 17_000, 100_000])
async def test_a_long_target_gets_414(length, autojump_clock):
    async with subscription_server() as (service, connect):
        answer = await PlainClient(connect()).ask(request(service, "GET", "/v1/users?ids=" + "1" * length))
        assert (answer.status, answer.json["type"].rpartition(":")[2]) == (414, "target-too-long")


async def test_http_1_0_gets_no_interim_response(autojump_clock):
    async with subscription_server() as (service, connect):
        data = as_http_1_0(request(service, "PUT", "/v1/chats/{chat}/messages/a", TEXT, Expect="100-continue"))
        await (stream := connect()).send_all(data.removesuffix(TEXT))
        await trio.sleep(0.1)
        assert (await head_of_response(stream, TEXT)).startswith("http/1.1 201 ")


# --- conditions ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("path", ["/v1/chats/{chat}/messages", "/v1/chats/{chat}/members", "/"])
async def test_conditional_read_follows_its_preconditions(path, autojump_clock):
    async with subscription_server() as (service, connect):
        client = PlainClient(connect())
        tag = (await client.ask(request(service, "GET", path))).headers["etag"]
        for headers, status in [
            ({"If_Match": tag}, 200),
            ({"If_Match": f'"a" , {tag}'}, 200),
            ({"If_Match": '"a"', "if_match": tag}, 200),
            ({"If_Match": "*"}, 200),
            ({"If_Match": '"a"'}, 412),
            ({"If_Match": ""}, 412),
            ({"If_Match": f"W/{tag}"}, 412),
            ({"If_Match": '"a"', "If_None_Match": tag}, 412),
            ({"If_Match": tag, "If_None_Match": tag}, 304),
            ({"If_None_Match": '"a"', "if_none_match": tag}, 304),
            ({"If_Unmodified_Since": "Thu, 01 Jan 1970 00:00:00 GMT"}, 200),
            ({"If_Modified_Since": "Fri, 01 Jan 2100 00:00:00 GMT"}, 200),
            ({"If_Range": tag, "Range": "bytes=0-1"}, 200),
        ]:
            assert (await client.ask(request(service, "GET", path, **headers))).status == status, headers


@pytest.mark.parametrize(("headers", "status"), [({"If_Match": '"a"'}, 412), ({"If_None_Match": "*"}, 304)])
async def test_conditional_read_without_an_etag_follows_its_preconditions(headers, status, autojump_clock):
    async with subscription_server() as (service, connect):
        head = await head_of_response(connect(), request(service, "GET", "/v1/events", **headers))
        assert int(head.split()[1]) == status
        assert not service.subscriptions.has_subscribers()


@pytest.mark.parametrize(
    ("headers", "statuses"),
    [
        ({"If_Match": '"a"'}, [412, 412, 412]),
        ({"If_Match": "*"}, [412, 200, 200]),
        ({"If_None_Match": "*"}, [201, 412, 412]),
        ({"If_None_Match": '"a"'}, [201, 200, 200]),
    ],
)
async def test_a_write_whose_condition_fails_has_no_effect(headers, statuses, autojump_clock):
    async with subscription_server() as (service, connect):
        batch = json.dumps({"messages": [{"chat_id": str(service.chat), "txn_id": "b", "text": "hi"}]}).encode()
        writes = [
            ("PUT", "/v1/chats/{chat}/messages/a", TEXT),
            ("POST", "/v1/messages", batch),
            ("PUT", "/v1/chats/{chat}/private"),
        ]
        client, before = PlainClient(connect()), len(await service.log())
        assert [(await client.ask(request(service, *write, **headers))).status for write in writes] == statuses
        assert len(await service.log()) - before == len(writes) - statuses.count(412)


# --- long numbers ----------------------------------------------------------------------------------------------------


def requests_with(number, service):
    """Yield requests that have the number in one path segment, query parameter, header or body field."""
    for operation in OPERATIONS:
        path = template(operation.path)
        if path.startswith("/v1/state-machine"):  # takes any JSON, and needs a plug-in
            continue
        usual = {"chat": service.chat, "user": service.bob, "txn_id": 1, "session": 1}
        usual |= {one["name"]: 1 for one in operation.parameters if one["in"] == "path" and one["name"] not in usual}
        method, target = operation.method, path.format(**usual)
        for one in operation.parameters:
            if one["in"] == "path":
                yield request(service, method, path.format(**usual | {one["name"]: number}))
            elif one["in"] == "query":
                yield request(service, method, f"{target}?{one['name']}={number}")
            else:
                yield request(service, method, target, **{one["name"].replace("-", "_"): number})
        for field in operation.request.model_fields if operation.request else ():
            for value in number, f'"{number}"', f"1e{number}", f"[{number}]":
                yield request(service, method, target, f'{{"{field}":{value}}}'.encode())
    for name, value in [
        ("Host", f"a:{number}"),
        ("Origin", f"http://a:{number}"),
        ("Authorization", f"Bearer {number}.{'s' * 43}"),
        ("Content_Length", number),
        ("X_Forwarded_For", number),
    ]:
        for method, path in ("GET", "/v1/chats/1/messages"), ("PUT", "/v1/chats/1/private"), ("GET", "/"):
            yield request(service, method, path, **{name: value})
    yield request(service, "GET", f"http://a:{number}/v1/chats/1/messages")
    yield request(service, "POST", "/v1/chats", f"{number}\r\n".encode(), Transfer_Encoding="chunked")


@pytest.mark.parametrize("number", LONG_NUMBERS, ids=range(len(LONG_NUMBERS)))
async def test_a_long_number_is_never_a_server_error(number, autojump_clock):
    async with subscription_server() as (service, connect):
        for data in requests_with(number, service):
            async with connect() as stream:
                assert int((await head_of_response(stream, data)).split()[1]) < 500, data.replace(number.encode(), b"N")


@pytest.mark.parametrize(
    ("since", "status"), [("0" * 4400, 200), ("0" * 30 + "7", 200), ("0" * 20 + "9" * 30, 422), ("", 422)], ids=range(4)
)
async def test_a_position_counts_by_its_value(since, status, autojump_clock):
    async with subscription_server() as (service, connect):
        assert (await PlainClient(connect()).ask(request(service, "GET", f"/v1/sync?since={since}"))).status == status


# --- the WebSocket handshake -----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("old", "new", "status"),
    [
        (b"Connection: Upgrade", b"Connection: keep-alive, UPGRADE", 101),
        (b"Connection: Upgrade", b"Connection: keep-alive\r\nConnection: upgrade", 101),
        (b"Upgrade: websocket", b"Upgrade: h2c, WebSocket", 101),
        (b"Connection: Upgrade", b"Connection: no-upgrade", 426),
        (b"Connection: Upgrade", b"X: y", 426),
        (b"Upgrade: websocket", b"X: y", 426),
        (b"Version: 13", b"Version: 8", 426),
        (b"GET ", b"HEAD ", 426),
        (b"HTTP/1.1", b"HTTP/1.0", 426),
        (b"Sec-WebSocket-Key", b"X", 400),
        (b"Key: dGhl", b"Key: ", 400),
        (b"Key: dGhl", b"Key: dG\xe9!", 400),
        (b"Host: test", b"Host: test\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==", 400),
    ],
)
async def test_a_handshake_must_be_complete(old, new, status, autojump_clock):
    async with subscription_server() as (service, connect):
        head = await head_of_response(connect(), request(service, "GET", "/v1/socket", **HANDSHAKE).replace(old, new))
        assert int(head.split()[1]) == status
        assert "transfer-encoding" not in head
        assert ("connection: upgrade" in head) == ("upgrade: websocket" in head) == (status != 400)
        assert status != 426 or "sec-websocket-version: 13" in head
