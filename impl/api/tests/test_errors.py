"""Every way in which a request can fail: its status, problem type and detail message."""

import gzip
import json
import zlib

import msgspec
import pytest
from structlog.testing import capture_logs

from telegraft.impl.api import error_mapping
from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.api.tests.fake_service import STATUS, FakeService
from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import ACCOUNT_REASONS, CUSTOM_REASONS, REASONS, Rejected
from telegraft.impl.http import limits
from telegraft.impl.node.service import NotDone, OutcomeUnknown

SEND = "/v1/chats/9/messages/t"
USERS = "/v1/users"
JSON_TEXT = '{"text": "hello"}'
BIG_TEXT = json.dumps({"text": "x" * 4_321}).encode()


async def failing(method, path, body=b"", **how):
    """A request that must fail before the service is asked."""
    service = FakeService()
    answer = await call(create_app(service), method, path, body, **how)
    assert service.commands == []
    return answer


REFUSED = [
    # what, method, path, body, status, type, words of the detail
    ("no such path", "GET", "/nowhere", b"", 404, "not-found", ["/nowhere", "openapi.json"]),
    ("trailing slash", "GET", "/v1/chats/", b"", 404, "not-found", ["/v1/chats/"]),
    ("path of another version", "GET", "/v2/chats", b"", 404, "not-found", ["/v2/chats"]),
    ("wrong method", "PATCH", "/v1/chats/9/members/me", b"", 405, "method-not-allowed", ["PATCH", "DELETE, PUT"]),
    ("chat not a number", "GET", "/v1/chats/general/members", b"", 404, "unknown-chat", ["'general'"]),
    ("chat negative", "PUT", "/v1/chats/-1/members/me", b"", 404, "unknown-chat", ["'-1'"]),
    ("chat beyond 64 bits", "DELETE", f"/v1/chats/{2**63}/members/me", b"", 404, "unknown-chat", [str(2**63)]),
    ("chat with a zero in front", "GET", "/v1/chats/09/messages", b"", 404, "unknown-chat", ["'09'"]),
    ("chat in other digits", "GET", "/v1/chats/\u0669/messages", b"", 404, "unknown-chat", []),
    ("user not a number", "GET", "/v1/users/ann", b"", 404, "no-such-user", ["'ann'", "username="]),
    ("ids not numbers", "GET", "/v1/users?ids=7,ann", b"", 422, "invalid-request", ["ids", "'ann'"]),
    ("ids empty", "GET", "/v1/users?ids=", b"", 422, "invalid-request", ["ids", "''"]),
    ("ids beyond 250", "GET", f"/v1/users?ids={'7,' * 250}7", b"", 422, "invalid-request", ["ids", "250", "251"]),
    ("a name nobody can have", "GET", "/v1/users?username=Ann", b"", 422, "invalid-request", ["username", "'Ann'"]),
    ("users by nothing", "GET", "/v1/users", b"", 422, "invalid-request", ["ids", "username"]),
    ("users by both", "GET", "/v1/users?ids=7&username=ann", b"", 422, "invalid-request", ["ids", "username"]),
    ("page of chats", "GET", "/v1/users/me/chats?limit=251", b"", 422, "invalid-request", ["limit", "250"]),
    ("page of members", "GET", "/v1/chats/9/members?after=ann", b"", 422, "invalid-request", ["after", "'ann'"]),
    (
        "two lines",
        "PUT",
        "/v1/users/me/profile",
        b'{"name":"a\\nb"}',
        422,
        "invalid-request",
        ["one line"],
    ),
    ("a search for nothing", "GET", "/v1/search?text=%2A%22", b"", 422, "invalid-request", ["text", "0 words"]),
    ("a search without a text", "GET", "/v1/search", b"", 422, "invalid-request", ["text", "1 to 32 words"]),
    ("a long search", "GET", f"/v1/search?text={'a' * 201}", b"", 422, "invalid-request", ["text", "200", "201"]),
    ("nothing read", "PUT", "/v1/chats/9/marker", b'{"read":0}', 422, "invalid-request", ["read", "1"]),
    ("after no integer", "GET", "/v1/chats/9/messages?after=x", b"", 422, "invalid-request", ["after", "'x'"]),
    ("after negative", "GET", "/v1/chats/9/messages?after=-1", b"", 422, "invalid-request", ["after", "-1"]),
    ("after empty", "GET", "/v1/chats/9/messages?after=", b"", 422, "invalid-request", ["after"]),
    ("limit fraction", "GET", "/v1/chats/9/messages?limit=1.5", b"", 422, "invalid-request", ["limit", "'1.5'"]),
    ("limit 0", "GET", "/v1/chats/9/messages?limit=0", b"", 422, "invalid-request", ["limit", "250"]),
    ("limit 251", "GET", "/v1/chats/9/messages?limit=251", b"", 422, "invalid-request", ["limit", "251", "250"]),
    ("limit huge", "GET", f"/v1/chats/9/messages?limit={'9' * 5000}", b"", 422, "invalid-request", ["limit"]),
    ("both", "GET", "/v1/chats/9/messages?limit=a&after=b", b"", 422, "invalid-request", ["limit", "after"]),
    ("before and after", "GET", "/v1/chats/9/messages?before=3&after=1", b"", 422, "invalid-request", ["either"]),
    ("two positions", "GET", "/v1/chats/9/timeline?after=0&seqs=3", b"", 422, "invalid-request", ["only one"]),
    ("negative position", "GET", "/v1/chats/9/timeline?before=-1", b"", 422, "invalid-request", ["before"]),
    ("empty number", "GET", "/v1/chats/9/timeline?seqs=3,", b"", 422, "invalid-request", ["sequence number"]),
    ("251 numbers", "GET", "/v1/chats/9/timeline?seqs=1" + ",1" * 250, b"", 422, "invalid-request", ["250"]),
    ("around 0", "GET", "/v1/chats/9/messages?around=0", b"", 422, "invalid-request", ["around", "1"]),
    ("around and after", "GET", "/v1/chats/9/messages?around=3&after=0", b"", 422, "invalid-request", ["only one"]),
    ("around and before", "GET", "/v1/chats/9/messages?around=3&before=9", b"", 422, "invalid-request", ["only one"]),
    ("empty body", "PUT", SEND, b"", 400, "malformed-json", ["empty", "text"]),
    ("cut JSON", "PUT", SEND, b'{"text": "a', 400, "malformed-json", ["line 1 column 11"]),
    ("bad JSON on line 2", "PUT", SEND, b'{\n"text": nope}', 400, "malformed-json", ["line 2 column 10"]),
    ("two JSON values", "PUT", SEND, b'{"text":"a"} 1', 400, "malformed-json", ["column 14"]),
    ("not UTF-8", "PUT", SEND, b'{"text":"\xff"}', 400, "malformed-json", ["byte 10", "0xFF", "UTF-8"]),
    ("surrogate in UTF-8", "PUT", SEND, b'{"text":"\xed\xa0\x80"}', 400, "malformed-json", ["byte 10", "UTF-8"]),
    ("raw control character", "PUT", SEND, b'{"text":"\x00"}', 400, "malformed-json", ["control character"]),
    ("deep", "PUT", SEND, b"[" * 60_000, 400, "malformed-json", ["recursion"]),
    ("half pair, deep", "PUT", SEND, b'{"a":%b"\\ud800"%b}' % (b"[" * 900, b"]" * 900), 400, "malformed-json", []),
    ("UTF-16", "PUT", SEND, JSON_TEXT.encode("utf-16"), 400, "malformed-json", ["in UTF-16:"]),
    ("UTF-16 without a mark", "PUT", SEND, JSON_TEXT.encode("utf-16-be"), 400, "malformed-json", ["in UTF-16:"]),
    ("UTF-32", "PUT", SEND, JSON_TEXT.encode("utf-32-le"), 400, "malformed-json", ["in UTF-32:"]),
    ("gzip", "PUT", SEND, gzip.compress(JSON_TEXT.encode()), 400, "malformed-json", ["compressed", "gzip"]),
    ("deflate", "PUT", SEND, zlib.compress(JSON_TEXT.encode()), 400, "malformed-json", ["compressed", "deflate"]),
    ("lone high surrogate", "PUT", SEND, b'{"text":"ab\\ud800"}', 422, "invalid-request", ["text", "\\ud800", "2"]),
    ("lone low surrogate", "PUT", SEND, b'{"text":"\\udc00!"}', 422, "invalid-request", ["text", "\\udc00"]),
    ("reversed pair", "PUT", SEND, b'{"text":"\\ude00\\ud83d"}', 422, "invalid-request", ["text", "\\ude00"]),
    ("surrogate in a name", "PUT", SEND, b'{"\\ud800":"a"}', 422, "invalid-request", ["body", "\\ud800"]),
    ("surrogate in the username", "POST", USERS, b'{"username":"\\ud800"}', 422, "invalid-request", ["username"]),
    ("about nothing", "PUT", SEND, b'{"text":"a","kind":"edit","about":%d}' % 2**63, 422, "invalid-request", ["about"]),
    ("array", "PUT", SEND, b"[]", 422, "invalid-request", ["body", "object"]),
    ("null", "PUT", SEND, b"null", 422, "invalid-request", ["body", "object"]),
    ("missing field", "PUT", SEND, b"{}", 422, "invalid-request", ["text", "missing"]),
    ("unknown field", "PUT", SEND, b'{"text":"a","txt":"b"}', 422, "invalid-request", ["txt", "unknown field"]),
    ("text a number", "PUT", SEND, b'{"text":5}', 422, "invalid-request", ["text", "string"]),
    ("text null", "PUT", SEND, b'{"text":null}', 422, "invalid-request", ["text", "string"]),
    ("text empty", "PUT", SEND, b'{"text":""}', 422, "invalid-request", ["text", "at least 1"]),
    ("text too long", "PUT", SEND, BIG_TEXT, 422, "invalid-request", ["text", "4,000", "4,321"]),
    ("txn id empty", "PUT", "/v1/chats/9/messages/", b'{"text":"a"}', 422, "invalid-request", ["txn_id", "empty"]),
    ("txn id a space", "PUT", "/v1/chats/9/messages/ ", b'{"text":"a"}', 422, "invalid-request", ["U+0020 (SPACE)"]),
    (
        "txn id with a line break",
        "PUT",
        SEND + "\n",
        b'{"text":"a"}',
        422,
        "invalid-request",
        ["U+000A", "2"],
    ),
    ("txn id a line break", "PUT", "/v1/chats/9/messages/\n", b'{"text":"a"}', 422, "invalid-request", ["U+000A"]),
    ("txn id of two lines", "PUT", SEND + "\r\nt", b'{"text":"a"}', 422, "invalid-request", ["U+000D"]),
    ("txn id with DEL", "PUT", SEND + "\x7f", b'{"text":"a"}', 422, "invalid-request", ["U+007F"]),
    ("line break after the path", "GET", "/v1/users/me/chats\n", b"", 404, "not-found", ["chats\\n"]),
    ("line break after the chat", "GET", "/v1/chats/9\n/members", b"", 404, "unknown-chat", ["'9\\n'"]),
    ("txn id long", "PUT", SEND + "t" * 128, b'{"text":"a"}', 422, "invalid-request", ["txn_id", "128", "129"]),
    ("txn id with a space", "PUT", SEND + " ", b'{"text":"a"}', 422, "invalid-request", ["txn_id", "visible", "SPACE"]),
    ("txn id not ASCII", "PUT", SEND + "\xe9", b'{"text":"a"}', 422, "invalid-request", ["txn_id", "ASCII"]),
    ("username empty", "POST", USERS, b'{"username":""}', 422, "invalid-request", ["username", "at least 1"]),
    ("username long", "POST", USERS, b'{"username":"%s"}' % (b"a" * 65), 422, "invalid-request", ["64", "65"]),
    ("username in capitals", "POST", USERS, b'{"username":"Ann"}', 422, "invalid-request", ["username", "a-z"]),
    ("username with newline", "POST", USERS, b'{"username":"ann\\n"}', 422, "invalid-request", ["username", "a-z"]),
    ("username with a dot first", "POST", USERS, b'{"username":".ann"}', 422, "invalid-request", ["first"]),
    ("chat name empty", "POST", "/v1/chats", b'{"name":""}', 422, "invalid-request", ["name", "at least 1"]),
    ("chat name long", "POST", "/v1/chats", b'{"name":"%s"}' % (b"a" * 201), 422, "invalid-request", ["200", "201"]),
    ("body over the cap", "PUT", SEND, b" " * 65_537, 413, "body-too-large", ["65,536"]),
]


@pytest.mark.long
@pytest.mark.parametrize(
    ("method", "path", "body", "status", "type_", "words"), [r[1:] for r in REFUSED], ids=[r[0] for r in REFUSED]
)
async def test_an_invalid_request_gets_its_problem(method, path, body, status, type_, words):
    answer = await failing(method, path, body)
    assert (answer.status, answer.json["type"]) == (status, f"urn:telegraft:problem:{type_}")
    for word in words:
        assert word in answer.json["detail"]
    assert "as_of" not in answer.json  # that would make it a reply of the state machine


@pytest.mark.parametrize(
    ("headers", "body", "word"),
    [
        ({"Content-Encoding": "br"}, b"\x0b\x05\x80{}\x03", "(br)"),
        ({"Content-Encoding": "deflate"}, zlib.compress(JSON_TEXT.encode(), wbits=-15), "(deflate)"),
        ({"Content-Type": "application/json; charset=ISO-8859-1"}, '{"text":"é"}'.encode("latin-1"), "ISO-8859-1"),
    ],
)
async def test_malformed_json_error_quotes_the_relevant_headers(headers, body, word):
    answer = await failing("PUT", SEND, body, headers=headers)
    assert (answer.status, answer.json["type"]) == (400, "urn:telegraft:problem:malformed-json")
    assert word in answer.json["detail"]


async def test_every_field_at_fault_is_named():
    answer = await failing("PUT", SEND, b'{"text":0,"a":1,"b":2}')
    assert [error["field"] for error in answer.json["errors"]] == ["text", "a", "b"]


async def test_a_refusal_does_not_quote_a_long_input():
    answer = await failing("PUT", SEND, json.dumps({"text": "x" * 60_000}).encode())
    assert len(answer.body) < 1_000


@pytest.mark.parametrize("method", ["GET", "PUT"])
async def test_allow_lists_every_method_of_the_path(method):
    assert (await failing(method, "/v1/chats")).headers["allow"] == "POST"
    assert (await failing("POST", "/v1/chats/9/members/me")).headers["allow"] == "DELETE, PUT"
    assert (await failing("POST", "/v1/chats/9/messages/5")).headers["allow"] == "PUT"
    assert (await failing("DELETE", "/v1/status")).headers["allow"] == "GET, HEAD"


@pytest.mark.parametrize("user", [None, "", "ann", "-7", "0", "07", "7 ", "7,8", str(2**63)])
async def test_an_unknown_caller_learns_what_to_send(user):
    answer = await failing("GET", "/v1/users/me/chats", user=user)
    assert answer.status == 401
    assert "Telegraft-User" in answer.json["detail"]
    assert "POST /v1/users" in answer.json["detail"]
    assert answer.headers["www-authenticate"] == "Bearer, Telegraft-User"


async def test_a_repeated_user_header_is_rejected():
    """As where a proxy adds the header to one that the client has sent."""
    answer = await failing("GET", "/v1/users/me/chats", headers={"Telegraft-User": "8"})
    assert answer.status == 401
    assert "2 times" in answer.json["detail"]


@pytest.mark.long
@pytest.mark.parametrize("txn_id", ["", "a b", "t" * 129, "\xe9"])
async def test_a_bad_idempotency_key_is_named(txn_id):
    answer = await failing("POST", "/v1/users", b'{"username":"ann"}', headers={"Idempotency-Key": txn_id})
    assert answer.status == 422
    assert answer.json["errors"][0]["field"] == "Idempotency-Key"


async def test_the_body_is_capped_while_it_is_read():
    """One that is somewhat too large is read to its end first."""
    asked = []

    async def receive():
        asked.append(1)
        return {"type": "http.request", "body": b" " * limits.BODY_MAX_BYTES, "more_body": True}

    answer = await failing("PUT", SEND, receive=receive)
    assert (answer.status, answer.json["limit_bytes"]) == (413, limits.BODY_MAX_BYTES)
    assert len(asked) == limits.BODY_DRAIN_MAX_BYTES // limits.BODY_MAX_BYTES + 1


async def test_a_body_declared_far_too_large_is_not_read():
    declared = str(limits.BODY_DRAIN_MAX_BYTES + 1)
    answer = await failing("PUT", SEND, headers={"Content-Length": declared})
    assert answer.status == 413
    assert "1,048,577" in answer.json["detail"]
    assert answer.headers["connection"] == "close"


async def test_a_body_of_exactly_the_cap_is_taken():
    body = b'{"text":"a"}'.ljust(limits.BODY_MAX_BYTES)
    assert (await call(create_app(FakeService()), "PUT", SEND, body)).status == 201


async def test_a_client_that_leaves_during_its_body_is_not_answered():
    async def receive():
        return {"type": "http.disconnect"}

    assert await failing("PUT", SEND, receive=receive) is None


# --- what the service says ---------------------------------------------------------------------------------------

REJECTED = [
    ("unknown-user", 401, "POST /v1/users"),
    ("unknown-chat", 404, "9"),
    ("username-taken", 409, "another"),
    ("not-a-member", 403, "PUT /v1/chats/9/members/me"),
    ("transaction-reused", 409, "new id"),
    ("no-such-message", 404, "text or reply"),
    ("not-the-author", 403, "Reply"),
    ("not-invited", 403, "invitations"),
    ("banned", 403, "lift the ban"),
    ("not-allowed", 403, "owner"),
    ("no-such-user", 404, "username"),
    ("no-such-member", 404, "GET /v1/chats/9/members"),
    ("file-quota-full", 409, "file_quota_mib"),
    ("too-many-uploads", 409, "cancel"),
    ("no-such-file", 404, "Upload the file again"),
    ("wrong-chunk", 409, "65,536"),
    ("chunk-differs", 409, "another upload"),
    ("incomplete-file", 409, "new transaction id"),
    ("file-removed", 410, "author"),
]


@pytest.mark.parametrize(("reason", "status", "word"), REJECTED)
async def test_a_rejection_is_a_problem_that_carries_the_whole_reply(reason, status, word):
    service = FakeService(lambda command: Rejected(reason, 42))
    asked = {
        "username-taken": ("POST", "/v1/users", b'{"username":"a"}'),
        "not-invited": ("PUT", "/v1/chats/9/members/me"),
        "banned": ("PUT", "/v1/chats/9/members/me"),
        "no-such-user": ("PUT", "/v1/users/8/chat"),
        "not-allowed": ("DELETE", "/v1/chats/9/members/8"),
        "no-such-member": ("PUT", "/v1/chats/9/members/8/role", b'{"role":"owner"}'),
        "file-quota-full": ("POST", "/v1/chats/9/files", b'{"name":"a","size":1}'),
        "too-many-uploads": ("POST", "/v1/chats/9/files", b'{"name":"a","size":1}'),
        "wrong-chunk": ("PUT", "/v1/chats/9/files/1/chunks/0"),
        "chunk-differs": ("PUT", "/v1/chats/9/files/1/chunks/0"),
        "file-removed": ("GET", "/v1/chats/9/files/1"),
    }.get(reason, ("PUT", SEND, b'{"text":"a"}'))
    answer = await call(create_app(service), *asked)
    assert answer.status == status
    assert answer.json["type"] == f"urn:telegraft:problem:{reason}"
    assert Rejected(answer.json["reason"], answer.json["as_of"]) == Rejected(reason, 42)
    assert word in answer.json["detail"]


@pytest.mark.parametrize("request_", ["GET /v1/chats/9/members", "GET /v1/chats/9", "DELETE /v1/chats/9"])
async def test_a_refusal_names_the_chat_that_does_not_exist(request_):
    service = FakeService(lambda command: Rejected("unknown-chat", 0))
    answer = await call(create_app(service), *request_.split(" "))
    assert "No chat has the id 9:" in answer.json["detail"]


async def test_a_user_that_does_not_exist_is_404():
    service = FakeService(lambda command: commands.Users((), 2))
    answer = await call(create_app(service), "GET", "/v1/users/77")
    assert (answer.status, answer.json["type"]) == (404, "urn:telegraft:problem:no-such-user")
    assert "'77'" in answer.json["detail"]


def test_every_reason_has_its_problem():
    assert set(error_mapping.REJECTIONS) == {*REASONS, *ACCOUNT_REASONS, *CUSTOM_REASONS, "cluster-restored"}
    assert set(REASONS) == {reason for reason, *_ in REJECTED}


@pytest.mark.parametrize("method", ["PUT", "GET"])
async def test_not_done_is_503_with_a_reason_and_a_time_to_retry(method):
    service = FakeService()
    service.raises(NotDone("no-leader", "no leader is known"))
    path, body = (SEND, b'{"text":"a"}') if method == "PUT" else ("/v1/chats/9/messages", b"")
    answer = await call(create_app(service), method, path, body)
    assert (answer.status, answer.json["type"]) == (503, "urn:telegraft:problem:not-done")
    assert (answer.json["reason"], answer.json["detail"]) == ("no-leader", "No leader is known.")
    assert answer.headers["retry-after"] == "1"
    assert "as_of" not in answer.json


async def test_unknown_outcome_is_504_with_retry_advice():
    service = FakeService()
    service.raises(OutcomeUnknown("the leader was lost"))
    answer = await call(create_app(service), "PUT", SEND, b'{"text":"a"}')
    assert (answer.status, answer.json["type"]) == (504, "urn:telegraft:problem:outcome-unknown")
    assert answer.json["detail"].startswith("The leader was lost. Send it again with the same transaction id")
    assert "retry-after" not in answer.headers


async def test_a_bug_is_500_without_a_traceback_on_the_wire_and_with_one_in_the_log():
    service = FakeService()
    service.raises(RuntimeError("secret detail"))
    with capture_logs() as logged:
        answer = await call(create_app(service, make_id=lambda: "r-1"), "PUT", SEND, b'{"text":"a"}')
    assert (answer.status, answer.json["type"]) == (500, "urn:telegraft:problem:internal-error")
    assert b"secret" not in answer.body
    assert b"Traceback" not in answer.body
    assert "r-1" in answer.json["detail"]
    assert [(entry["log_level"], entry["request_id"]) for entry in logged] == [("error", "r-1")]


async def test_a_reply_to_another_command_is_a_bug():
    def wrong(command):
        return commands.Members((), 0)

    with capture_logs() as logged:
        for path, body in ((SEND, b'{"text":"a"}'), ("/v1/chats/9/members/me", b"")):
            assert (await call(create_app(FakeService(wrong)), "PUT", path, body)).status == 500
    assert len(logged) == 2


async def test_not_ready_while_reads_are_refused():
    service = FakeService()
    service.current = msgspec.structs.replace(STATUS, refuses_reads="disk-full")
    answer = await call(create_app(service), "GET", "/readyz", user=None)
    assert (answer.status, answer.json["reason"]) == (503, "disk-full")
    assert "free some disk space" in answer.json["detail"]


async def test_not_ready_without_a_leader():
    service = FakeService()
    service.current = msgspec.structs.replace(STATUS, role="candidate", leader_id=0, leader_url="")
    answer = await call(create_app(service), "GET", "/readyz", user=None)
    assert (answer.status, answer.json["type"]) == (503, "urn:telegraft:problem:not-ready")
    assert answer.headers["retry-after"] == "1"


@pytest.mark.parametrize(
    ("membership", "words"),
    [
        ("waiting", "telegraft member add"),
        ("removed", "was removed from the cluster"),
        ("superseded", "Another data directory has superseded"),
    ],
)
async def test_not_ready_unless_a_member_of_the_cluster(membership, words):
    service = FakeService()
    service.current = msgspec.structs.replace(STATUS, membership=membership)
    assert service.current.leader_id
    answer = await call(create_app(service), "GET", "/readyz", user=None)
    assert (answer.status, answer.json["type"]) == (503, "urn:telegraft:problem:not-ready")
    assert words in answer.json["detail"]


@pytest.mark.parametrize(
    ("path", "named"),
    [
        ("/v1/chats/9/messages?after=1&limits=5", "limits"),
        ("/v1/users/9?after=1", "after"),
        ("/v1/status?consistency=stale", "consistency"),
        ("/livez?verbose", "verbose"),
        ("/v1/openapi.json?version=2", "version"),
        ("/v1/chats/9/messages?after=1&after=2", "after"),
    ],
)
async def test_unknown_or_repeated_parameter_is_named(path, named):
    service = FakeService()
    answer = await call(create_app(service), "GET", path)
    assert (answer.status, answer.json["type"]) == (400, "urn:telegraft:problem:unknown-parameter")
    assert repr(named) in answer.json["detail"]
    assert service.commands == []


async def test_duplicate_json_key_is_refused():
    service = FakeService()
    body = b'{"text": "one", "text": "other"}'
    answer = await call(create_app(service), "PUT", "/v1/chats/9/messages/t", body)
    assert (answer.status, answer.json["type"]) == (400, "urn:telegraft:problem:malformed-json")
    assert "'text'" in answer.json["detail"]
    assert service.commands == []


# --- a body where none is expected -------------------------------------------------------------------------------

BODILESS = [
    ("PUT", "/v1/chats/9/members/me"),
    ("DELETE", "/v1/chats/9/members/me"),
    ("GET", "/v1/chats/9/messages"),
    ("GET", "/v1/status"),
    ("GET", "/livez"),
    ("GET", "/v1/openapi.json"),
]


@pytest.mark.long
@pytest.mark.parametrize(("method", "path"), BODILESS)
@pytest.mark.parametrize("body", [b'{"role":"admin"}', b"[]", b"0", b"role=admin", b"\0", b" " * 65_537])
async def test_a_body_where_none_is_expected_is_refused(method, path, body):
    answer = await failing(method, path, body)
    assert (answer.status, answer.json["type"]) == (400, "urn:telegraft:problem:unexpected-body")
    assert "takes no body" in answer.json["detail"]


@pytest.mark.parametrize(("method", "path"), BODILESS)
@pytest.mark.parametrize("body", [b"", b"{}", b" {}\r\n", b"null"])
async def test_an_empty_object_counts_as_no_body(method, path, body):
    """Generic clients send one with every request."""
    headers = {"Content-Type": "application/json", "Content-Length": str(len(body))}
    assert (await call(create_app(FakeService()), method, path, body, headers=headers)).status == 200
