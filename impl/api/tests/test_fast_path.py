"""The fast path responds exactly as the application does, or declines the request."""

import pytest
from structlog.testing import capture_logs

from impl.api.app import create_app
from impl.api.fast_path import FastPath
from impl.api.parameters import CONSISTENCIES
from impl.api.tests.asgi import call, head_of
from impl.api.tests.fake_service import FakeService, default_reply
from impl.chat import commands
from impl.chat.commands import Rejected
from impl.client.requests import request_of, requests_of_many
from impl.http.limits import BODY_MAX_BYTES, TEXT_MAX_CHARACTERS
from impl.node.service import NotDone, OutcomeUnknown
from impl.node.tests.counting import counted_calls

HOST, ANN = (b"host", b"a"), (b"telegraft-user", b"7")
SEND, READ, SEND_MANY = b"/v1/chats/9/messages/t-1", b"/v1/chats/9/messages", b"/v1/messages"
TEXT = b'{"text":"hello"}'
ONE = b'{"chat_id":"9","txn_id":"t","text":"a"}'

PLAIN = [
    ("PUT", SEND, TEXT),
    ("PUT", b"/v1/chats/%d/messages/0:a.b_c~" % (2**63 - 1), b' { "text" : "\\"\\u00e9\\ud83d\\ude00\\n\xc3\xa9" } '),
    ("GET", READ, b""),
    ("GET", READ + b"?after=0&limit=10", b""),
    ("GET", READ + b"?after=3&limit=250&consistency=stale", b""),
    ("GET", READ + b"?consistency=lease", b""),
    ("POST", SEND_MANY, b'{"messages": [%b, %b]}' % (ONE, ONE)),
]
REPLIES = [
    None,  # the usual one
    *(NotDone("no-leader", "no leader"), OutcomeUnknown("too late"), RuntimeError("a bug")),
    *(Rejected("unknown-user", 0), Rejected("not-a-member", 3)),
]


class BothPaths:
    """The fast path and the application, over one service."""

    def __init__(self, reply=None):
        self._service = service = FakeService(default_reply if reply is None else lambda command: reply)
        if isinstance(reply, Exception):
            service.raises(reply)
        self._quick = FastPath(service, make_id=lambda: "made")
        self._app = create_app(service, make_id=lambda: "made")

    async def ask(self, method, target, headers, body):
        """What each way answers, logs, and asks the service for; None if the fast path leaves the request alone."""
        with capture_logs() as logged:
            answer = await self._quick(head_of(method, target, headers), body)
        asked = self._asked()
        if answer is None:
            assert asked == []
            return None
        lines = answer.headers.decode("latin-1").removesuffix("\r\n").split("\r\n")
        named = {name.lower(): value for name, value in (line.split(": ", 1) for line in lines)}
        fast_path = answer.status, named, answer.body, asked, logged

        as_text = {name.decode(): value.decode("latin-1") for name, value in headers}
        with capture_logs() as logged:
            answer = await call(self._app, method, target.decode("ascii"), body, user=None, headers=as_text)
        del answer.headers["content-length"]  # the server adds it
        return fast_path, (answer.status, answer.headers, answer.body, self._asked(), logged)

    def _asked(self):
        """The commands since the last call, and how recent their replies have to be."""
        asked = list(zip(self._service.commands, self._service.consistencies, strict=True))
        self._service.commands.clear()
        self._service.consistencies.clear()
        return sorted(asked, key=lambda one: one[0].chat_id)  # messages to different chats have no order


@pytest.mark.long
@pytest.mark.parametrize("reply", REPLIES, ids=repr)
@pytest.mark.parametrize(("method", "target", "body"), PLAIN)
async def test_the_plain_form_is_answered_as_the_application_answers_it(method, target, body, reply):
    if method == "GET" and isinstance(reply, OutcomeUnknown):
        reply = None  # a query has no effect to be unsure of
    fast_path, usual = await BothPaths(reply).ask(method, target, [HOST, ANN], body)
    assert fast_path == usual


WAYS = BothPaths()


@pytest.mark.parametrize(
    "header",
    [
        *((b"telegraft-user", value) for value in (b"8", b"", b"07", b"7,7", b"\xb2", b"%d" % 2**63)),
        *((b"x-request-id", value) for value in (b"mine", b"", b"a b", b"~" * 129, b"\xe9")),
        *((b"origin", value) for value in (b"http://a", b"http://evil.example", b"null")),
        *((b"sec-fetch-site", value) for value in (b"same-origin", b"cross-site")),
        *((b"content-encoding", b"gzip"), (b"content-type", b"text/plain; charset=latin-1"), HOST),
    ],
)
async def test_headers_mean_the_same_on_both_paths(header):
    for method, target, body in PLAIN:
        for headers in ([HOST, ANN, header], [HOST, header]):
            both = await WAYS.ask(method, target, headers, body)
            if both is not None:
                assert both[0] == both[1]


IN_TARGETS = [
    *(b"0 9 - + . / %39 %2F ? & = # ; after=1& limit=0& limit=251 &limit=2 consistency=lease".split()),
    *(b"", b" ", b"\n", b"\xe9", b"x" * 128, b"consistency=Lease"),
]
IN_BODIES = [
    *(rb'0 a " \ \\ \" "a" , : [ ] { } 1 null \ud800 \ud83d\ude00 \u0000 \x41'.split()),
    *(rb'"text":"b", ,"text":"b" "t\u0065xt":"b", "messages":[], ,"messages":[] "txn_id":"b",'.split()),
    *(b"", b" ", b"\n", b"\0", b"\xff", b"\xc3\xa9", b"\xef\xbb\xbf", b"x" * 4000, ONE),
]


def variants(whole, pieces):
    return [whole[:at] + piece + whole[at + n :] for piece in pieces for at in range(len(whole) + 1) for n in (0, 1)]


@pytest.mark.long
@pytest.mark.parametrize(("method", "target", "body"), PLAIN)
async def test_both_paths_respond_alike_to_any_insertion(method, target, body):
    """At each place every piece, in front of what is there or instead of it."""
    odd = [(changed, body) for changed in variants(target, IN_TARGETS)]
    odd += [(target, changed) for changed in variants(body, IN_BODIES)]
    compared = 0
    for changed in odd:
        both = await WAYS.ask(method, changed[0], [HOST, ANN], changed[1])
        if both is not None:
            compared += 1
            assert both[0] == both[1]
    assert compared > 10


@pytest.mark.parametrize("text", rb"a a\\ \" \\\" \",\"text\":\" \\\\".split(), ids=bytes.decode)
async def test_duplicate_key_is_left_to_the_application(text):
    for times in range(2, 7):
        body = b"{%b}" % b",".join([b'"text":"%b"' % text] * times)
        assert await WAYS.ask("PUT", SEND, [HOST, ANN], body) is None
        others = [b'{"chat_id":"9","txn_id":"t","text":"%b"}' % text] * times
        twice = b'{"chat_id":"9","txn_id":"t","text":"a","text":"b"}'
        body = b'{"messages":[%b]}' % b",".join([*others, twice])
        assert await WAYS.ask("POST", SEND_MANY, [HOST, ANN], body) is None


@pytest.mark.parametrize("character", [b"x", "\N{GRINNING FACE}".encode(), rb"\ud83d\ude00"])
async def test_both_paths_count_text_length_in_characters(character):
    def text_of(length):
        return b'{"text":"%b"}' % (character * length)

    fast_path, application = await WAYS.ask("PUT", SEND, [HOST, ANN], text_of(TEXT_MAX_CHARACTERS))
    assert fast_path == application
    assert fast_path[0] == 201
    for length in (0, TEXT_MAX_CHARACTERS + 1):
        assert await WAYS.ask("PUT", SEND, [HOST, ANN], text_of(length)) is None


async def test_repeated_header_or_oversized_body_is_left_to_the_application():
    for header in (HOST, ANN, (b"telegraft-user", b"8")):
        assert await WAYS.ask("PUT", SEND, [HOST, ANN, header], TEXT) is None
    assert await WAYS.ask("PUT", SEND, [HOST, ANN], TEXT.ljust(BODY_MAX_BYTES)) is not None
    assert await WAYS.ask("PUT", SEND, [HOST, ANN], TEXT.ljust(BODY_MAX_BYTES + 1)) is None


OF_CLIENTS = [
    (request_of(commands.Send(7, 9, "0" * 32, 'a "text"\n\N{GRINNING FACE}')), 13),
    *((request_of(commands.ReadMessages(7, 9, 3, 10), how), 17) for how in CONSISTENCIES),
    (next(requests_of_many([commands.Send(7, 9, "t", "a")] * 2))[1], 28),
]


async def test_an_overloaded_service_refuses_many_messages_before_they_are_parsed():
    class Overloaded(FakeService):
        def overload(self, count):
            return NotDone("overloaded", f"no room for {count}")

    body = b'{"messages": [%b, %b, and what is no JSON' % (ONE, ONE)
    service = Overloaded()
    answer = await FastPath(service)(head_of("POST", SEND_MANY, [HOST, ANN]), body)
    assert answer.status == 503
    assert b"\r\nretry-after: 1\r\n" in answer.headers
    assert b"No room for 2" in answer.body
    assert service.commands == []


class Together(FakeService):
    async def execute_many(self, sends, *, timeout_s):
        return [default_reply(send) for send in sends]


@pytest.mark.parametrize(("request_", "most_calls"), OF_CLIENTS)
async def test_client_requests_take_the_fast_path_with_few_calls(request_, most_calls):
    """The bounds are a fifth above what is needed."""
    headers = [(name.lower().encode(), value.encode()) for name, value in request_.headers.items()]
    head, body = head_of(request_.method, request_.path.encode(), [HOST, ANN, *headers]), request_.body or b""
    fast_path = FastPath(Together())
    assert await fast_path(head, body) is not None  # with what is done only once

    with counted_calls() as calls:
        await fast_path(head, body)
    assert calls.total() <= most_calls
