"""Accounts and sessions over HTTP: login, session termination and error responses."""

import pytest
import trio

from telegraft.impl.api import rate_limiter
from telegraft.impl.api.app import create_app
from telegraft.impl.api.auth import passwords, sessions
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.api.tests.in_memory_service import InMemoryService
from telegraft.impl.chat.commands import is_write
from telegraft.impl.chat.rules import erasure
from telegraft.impl.http import limits
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.runtime.limits import DEFAULT_LIMITS

ANN = b'{"username":"ann","password":"correct horse"}'
PHRASES = "correct horse", "battery staple"


@pytest.fixture
def service():
    return InMemoryService()


@pytest.fixture
def app(service, monkeypatch):
    monkeypatch.setattr(passwords, "MEMORY_KIB", 8)  # hashes in no time
    monkeypatch.setattr(passwords, "TIME_COST", 1)
    passwords._hasher.cache_clear()
    yield create_app(service)
    passwords._hasher.cache_clear()


async def ask(app, token, method, path, body=b""):
    """With a token, and without the header that names a user."""
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    return await call(app, method, path, body, user=None, headers=headers)


async def log_in(app, body=ANN):
    answer = await ask(app, "", "POST", "/v1/sessions", body)
    assert answer.status == 201, answer
    return answer.json["token"]


def stored_by(service):
    """All that is in a snapshot, and so in backups."""
    with service.machine.open_snapshot() as snapshot:
        return b"".join(snapshot.blocks())


@pytest.fixture
async def ann(app):
    """The id of a user with a password."""
    answer = await ask(app, "", "POST", "/v1/users", ANN)
    assert answer.status == 201
    return answer.json["user_id"]


@pytest.mark.long
async def test_token_authenticates_its_user(app, ann):
    token = await log_in(app)
    assert (await ask(app, token, "GET", "/v1/users/me")).json["user_id"] == ann
    chat = (await ask(app, token, "POST", "/v1/chats", b'{"name":"a"}')).json["chat_id"]
    assert (await ask(app, token, "PUT", f"/v1/chats/{chat}/messages/t", b'{"text":"x"}')).status == 201
    other = {"Authorization": f"Bearer {token}"}
    assert (await call(app, "GET", "/v1/users/me", user="8", headers=other)).json["user_id"] == ann
    batch = b'{"messages":[{"chat_id":"%b","txn_id":"u","text":"y"}]}' % chat.encode()
    assert (await ask(app, token, "POST", "/v1/messages", batch)).json["outcomes"][0]["status"] == 201


@pytest.mark.parametrize("name", ["ann", "nobody"])
async def test_a_wrong_name_and_a_wrong_password_get_the_same_response(app, ann, name):
    body = b'{"username":"%b","password":"wrong"}' % name.encode()
    answer = await ask(app, "", "POST", "/v1/sessions", body)
    assert (answer.status, answer.json["detail"]) == (401, "The username or password is wrong.")
    assert answer.headers["www-authenticate"].startswith("Bearer")


async def test_a_user_without_a_password_cannot_log_in(app):
    await ask(app, "", "POST", "/v1/users", b'{"username":"bob"}')
    answer = await ask(app, "", "POST", "/v1/sessions", b'{"username":"bob","password":""}')
    assert answer.status == 401


@pytest.mark.parametrize(
    "token", ["", "x", "tgs_1_x", "tgs_99999999999999999999_" + "a" * 43, "tgs_1_" + "a" * 43, "tgs_1_" + "\N{BULLET}"]
)
async def test_malformed_token_is_refused(app, ann, token):
    await log_in(app)
    headers = {"Authorization": f"Bearer {token}".encode().decode("latin-1")}
    answer = await call(app, "GET", "/v1/users/me", user=ann, headers=headers)
    assert answer.status == 401


async def test_the_secret_of_another_session_is_refused(app, ann):
    one, two = await log_in(app), await log_in(app)
    mixed = "_".join([*one.split("_", 2)[:2], two.split("_", 2)[2]])
    assert (await ask(app, mixed, "GET", "/v1/users/me")).status == 401


async def test_a_session_that_was_ended_elsewhere_is_refused_at_once(app, service, ann):
    """Also by a node that knows the token from before."""
    elsewhere = create_app(service)
    one, two = await log_in(app), await log_in(app)
    for consistency in ("linearizable", "lease", "stale"):
        assert (await ask(elsewhere, one, "GET", f"/v1/users/me?consistency={consistency}")).status == 200
    assert "stale" not in service.consistencies
    assert (await ask(app, two, "DELETE", f"/v1/sessions/{one.split('_')[1]}")).status == 200
    for path in ("/v1/users/me", "/v1/users/me?consistency=stale", "/v1/sessions"):
        assert (await ask(elsewhere, one, "GET", path)).status == 401
    assert (await ask(elsewhere, one, "POST", "/v1/chats", b'{"name":"a"}')).status == 401
    batch = b'{"messages":[{"chat_id":"1","txn_id":"t","text":"x"}]}'
    assert (await ask(elsewhere, one, "POST", "/v1/messages", batch)).json["outcomes"][0]["status"] == 401
    assert (await ask(elsewhere, two, "GET", "/v1/users/me")).status == 200


@pytest.mark.parametrize("error", [OutcomeUnknown("no reply"), NotDone("disk-full", "no space")], ids=repr)
async def test_a_read_succeeds_although_the_use_of_its_session_cannot_be_recorded(
    app, service, ann, error, monkeypatch
):
    token, execute, refused = await log_in(app), service.execute, []

    async def refuse_writes(command, **options):
        if is_write(command):
            refused.append(command)
            raise error
        return await execute(command, **options)

    monkeypatch.setattr(sessions, "USE_STEP_MS", -1)
    monkeypatch.setattr(service, "execute", refuse_writes)
    assert (await ask(app, token, "GET", "/v1/users/me")).status == 200
    assert len(refused) == 1


async def test_a_cached_token_fails_once_another_node_has_ended_its_session(service, ann, app):
    token = await log_in(app)
    chat = (await ask(create_app(service), token, "POST", "/v1/chats", b'{"name":"a"}')).json["chat_id"]

    def send(txn_id, user=None):
        headers = {"Authorization": f"Bearer {token}"}
        return call(app, "PUT", f"/v1/chats/{chat}/messages/{txn_id}", b'{"text":"x"}', user=user, headers=headers)

    assert (await send("u")).status == 201
    assert (await send("v", "99")).status == 201  # the token counts
    await ask(create_app(service), token, "DELETE", f"/v1/sessions/{token.split('_')[1]}")
    answer = await send("w")
    assert (answer.status, b"session has ended" in answer.body) == (401, True)


async def test_login_succeeds_despite_the_token_of_an_ended_session(app, ann):
    token = await log_in(app)
    assert (await ask(app, token, "DELETE", f"/v1/sessions/{token.split('_')[1]}")).status == 200
    assert (await ask(app, token, "POST", "/v1/sessions", ANN)).status == 201


async def test_sessions_are_listed_and_ended(app, ann):
    body = ANN[:-1] + b',"label":"phone"}'
    phone, desk = await log_in(app, body), await log_in(app)
    listed = (await ask(app, desk, "GET", "/v1/sessions")).json["items"]
    assert [(item["label"], item["is_this"], item["idle_s"]) for item in listed] == [("phone", False, 0), ("", True, 0)]
    assert (await ask(app, desk, "DELETE", "/v1/sessions")).status == 200
    assert (await ask(app, phone, "GET", "/v1/sessions")).status == 401
    assert len((await ask(app, desk, "GET", "/v1/sessions")).json["items"]) == 1


@pytest.mark.long
async def test_api_token_is_limited_to_its_scope(app, ann):
    token = await log_in(app)
    chats = [(await ask(app, token, "POST", "/v1/chats", b'{"name":"a"}')).json["chat_id"] for _ in range(2)]

    async def made(body):
        answer = await ask(app, token, "POST", "/v1/tokens", body)
        assert answer.status == 201
        return answer.json["token"]

    nowhere = b'{"label":"bot","chat_id":"%d"}' % (10**19 - 1)
    assert (await ask(app, token, "POST", "/v1/tokens", nowhere)).status == 404
    reader = await made(b'{"label":"reader"}')
    writer = await made(b'{"label":"writer","scope":"write","chat_id":"%b"}' % chats[0].encode())
    for bot, chat, statuses in [(reader, 0, (200, 403)), (writer, 0, (200, 201)), (writer, 1, (403, 403))]:
        path = f"/v1/chats/{chats[chat]}/messages"
        read, sent = await ask(app, bot, "GET", path), await ask(app, bot, "PUT", f"{path}/t", b'{"text":"x"}')
        assert (read.status, sent.status) == statuses
        assert 403 not in statuses or sent.json["reason"] == "out-of-scope"
    for method, path, body in [
        ("PUT", "/v1/users/me/password", b'{"old":"correct horse","new":"battery staple"}'),
        ("PUT", f"/v1/users/{ann}/password", b'{"new":"battery staple"}'),
        ("POST", "/v1/tokens", b'{"label":"more"}'),
        ("GET", "/v1/sessions", b""),
        ("DELETE", "/v1/sessions", b""),
        ("DELETE", f"/v1/sessions/{token.split('_')[1]}", b""),
        ("PUT", f"/v1/administrators/{ann}", b""),
        ("POST", "/v1/administrators", b'{"claim":"x"}'),
        ("GET", "/v1/cluster", b""),
        ("GET", "/v1/cluster/snapshot", b""),
        ("POST", "/v1/cluster/transfer", b'{"target":0}'),
    ]:
        answer = await ask(app, writer, method, path, body)
        assert (answer.status, answer.json["reason"]) == (403, "out-of-scope"), path
    listed = (await ask(app, token, "GET", "/v1/sessions")).json["items"]
    assert [(item["label"], item["scope"], item["chat_id"], item["ends_in_s"]) for item in listed] == [
        ("", "all", None, None),
        ("reader", "read", None, None),
        ("writer", "write", chats[0], None),
    ]
    assert (await ask(app, token, "DELETE", f"/v1/sessions/{reader.split('_')[1]}")).status == 200
    assert (await ask(app, reader, "GET", "/v1/users/me")).status == 401


async def test_a_token_ends_when_its_time_is_over(app, service, ann):
    token = await log_in(app)
    made = await ask(app, token, "POST", "/v1/tokens", b'{"label":"bot","lasts_s":3600}')
    for status in (200, 401):
        assert (await ask(app, made.json["token"], "GET", "/v1/users/me")).status == status
        service.now_ms += 3600 * 1000
        await ask(app, "", "POST", "/v1/users", b'{"username":"bob"}')  # log time goes on with writes


async def test_a_new_password_ends_all_other_sessions(app, ann):
    one, two = await log_in(app), await log_in(app)
    wrong = b'{"old":"%b","new":"%b"}' % (b"wrong", PHRASES[1].encode())
    assert (await ask(app, one, "PUT", "/v1/users/me/password", wrong)).status == 401
    right = b'{"old":"%b","new":"%b"}' % tuple(phrase.encode() for phrase in PHRASES)
    assert (await ask(app, one, "PUT", "/v1/users/me/password", right)).status == 200
    assert (await ask(app, one, "GET", "/v1/users/me")).status == 200
    assert (await ask(app, two, "GET", "/v1/users/me")).status == 401
    assert (await ask(app, "", "POST", "/v1/sessions", ANN)).status == 401
    await log_in(app, ANN.replace(PHRASES[0].encode(), PHRASES[1].encode()))


async def test_first_administrator_makes_login_mandatory(app, ann):
    await ask(app, "", "POST", "/v1/users", b'{"username":"bob","password":"correct horse"}')
    assert (await call(app, "GET", "/v1/users/me", user=ann)).status == 200
    assert (await call(app, "PUT", f"/v1/administrators/{ann}", user=ann)).status == 200
    assert (await call(app, "GET", "/v1/status")).json["needs_sessions"] is True
    for method, path, body in [
        ("GET", "/v1/users/me", b""),
        ("GET", "/v1/users?username=ann", b""),
        ("POST", "/v1/chats", b'{"name":"a"}'),
        ("POST", "/v1/users", b'{"username":"cid"}'),
        ("PUT", f"/v1/administrators/{ann}", b""),
        ("GET", "/v1/cluster", b""),
        ("GET", "/v1/cluster/snapshot", b""),
        ("POST", "/v1/cluster/transfer", b'{"target":0}'),
        ("POST", "/v1/cluster/changes", b"{}"),
    ]:
        answer = await call(app, method, path, body, user=ann)
        assert (answer.status, "Log in" in answer.json["detail"]) == (401, True), path
    bob = await log_in(app, b'{"username":"bob","password":"correct horse"}')
    assert (await ask(app, bob, "GET", "/v1/cluster")).status == 403
    assert (await ask(app, bob, "PUT", f"/v1/administrators/{ann}")).status == 403
    # The service of this test is no cluster: 404 is what an administrator gets.
    assert (await ask(app, await log_in(app), "GET", "/v1/cluster")).status == 404


async def test_an_administrator_gives_a_user_another_password(app, ann):
    await ask(app, "", "POST", "/v1/users", b'{"username":"bob","password":"correct horse"}')
    assert (await call(app, "PUT", f"/v1/administrators/{ann}", user=ann)).status == 200
    bob, path = await log_in(app, ANN.replace(b"ann", b"bob")), f"/v1/users/{ann}/password"
    assert (await ask(app, bob, "PUT", path, b'{"new":"battery staple"}')).status == 403
    bobs_id = (await ask(app, bob, "GET", "/v1/users/me")).json["user_id"]
    token = await log_in(app)
    assert (await ask(app, token, "PUT", f"/v1/users/{bobs_id}/password", b'{"new":"battery staple"}')).status == 200
    assert (await ask(app, bob, "GET", "/v1/users/me")).status == 401
    await log_in(app, b'{"username":"bob","password":"battery staple"}')


@pytest.mark.long
async def test_closing_an_account_keeps_only_its_messages(app, service, ann):
    bob = (await ask(app, "", "POST", "/v1/users", ANN.replace(b"ann", b"bob"))).json["user_id"]
    token, bobs = await log_in(app), await log_in(app, ANN.replace(b"ann", b"bob"))
    chat = (await ask(app, bobs, "POST", "/v1/chats", b'{"name":"a"}')).json["chat_id"]
    await ask(app, token, "PUT", f"/v1/chats/{chat}/members/me")
    await ask(app, token, "PUT", f"/v1/chats/{chat}/messages/t", b'{"text":"x"}')
    bot = (await ask(app, token, "POST", "/v1/tokens", b'{"label":"bot"}')).json["token"]

    async def close(password):
        return (await ask(app, token, "PUT", "/v1/users/me/closed", b'{"password":"%b"}' % password)).status

    assert [await close(b"wrong"), await close(b"correct horse")] == [401, 200]
    kept = stored_by(service)
    assert b"\xa3bob" in kept  # a text of three characters
    assert b"\xa3ann" not in kept
    for ended in (token, bot):
        assert (await ask(app, ended, "GET", "/v1/users/me")).status == 401
    assert (await ask(app, "", "POST", "/v1/sessions", ANN)).status == 401
    assert (await ask(app, "", "POST", "/v1/users", ANN)).json["reason"] == "username-taken"
    assert (await ask(app, bobs, "GET", f"/v1/users/{ann}")).status == 404
    said = (await ask(app, bobs, "GET", f"/v1/chats/{chat}/messages?after=2")).json["items"]
    assert [(item["author"], item["kind"], item["text"]) for item in said] == [(ann, "text", "x"), (ann, "leave", "")]

    assert (await ask(app, bobs, "PUT", f"/v1/administrators/{bob}")).status == 200
    assert (await ask(app, bobs, "PUT", "/v1/users/me/closed", b'{"password":"correct horse"}')).status == 409


@pytest.mark.long
async def test_a_chat_is_deleted_with_its_messages(app, service, ann, monkeypatch):
    monkeypatch.setattr(erasure, "DELETE_LIMIT", 2)
    await ask(app, "", "POST", "/v1/users", ANN.replace(b"ann", b"bob"))
    token, bobs = await log_in(app), await log_in(app, ANN.replace(b"ann", b"bob"))
    chat = (await ask(app, token, "POST", "/v1/chats", b'{"name":"our plans"}')).json["chat_id"]
    await ask(app, bobs, "PUT", f"/v1/chats/{chat}/members/me")
    for number in range(5):
        said = await ask(app, bobs, "PUT", f"/v1/chats/{chat}/messages/t{number}", b'{"text":"for @ann alone"}')
        assert said.status == 201
    assert b"our plans" in stored_by(service)
    assert b"for @ann alone" in stored_by(service)
    assert (await ask(app, bobs, "DELETE", f"/v1/chats/{chat}")).json["reason"] == "not-allowed"
    for _ in range(2):
        assert (await ask(app, token, "DELETE", f"/v1/chats/{chat}")).status == 200
    assert b"our plans" not in stored_by(service)
    assert b"alone" not in stored_by(service)
    assert (await ask(app, bobs, "GET", f"/v1/chats/{chat}/messages")).json["reason"] == "unknown-chat"
    assert (await ask(app, token, "GET", "/v1/users/me/chats")).json["items"] == []


@pytest.mark.long
async def test_erasure_deletes_all_texts_of_a_user(app, service, ann, monkeypatch):
    monkeypatch.setattr(erasure, "ERASE_SCAN_LIMIT", 3)
    bob = (await ask(app, "", "POST", "/v1/users", ANN.replace(b"ann", b"bob"))).json["user_id"]
    token, bobs = await log_in(app), await log_in(app, ANN.replace(b"ann", b"bob"))
    chat = (await ask(app, token, "POST", "/v1/chats", b'{"name":"a"}')).json["chat_id"]
    await ask(app, bobs, "PUT", f"/v1/chats/{chat}/members/me")
    for number in range(4):
        for who in (token, bobs):
            await ask(app, who, "PUT", f"/v1/chats/{chat}/messages/t{number}", b'{"text":"secret %d"}' % number)

    async def texts():
        said = (await ask(app, token, "GET", f"/v1/chats/{chat}/messages")).json["items"]
        return [[item["text"] for item in said if item["author"] == of and item["kind"] == "text"] for of in (ann, bob)]

    secrets = [f"secret {number}" for number in range(4)]
    assert (await ask(app, bobs, "DELETE", f"/v1/users/{ann}/messages")).json["reason"] == "not-an-administrator"
    assert await texts() == [secrets, secrets]
    assert (await ask(app, bobs, "DELETE", "/v1/users/me/messages")).status == 200
    assert await texts() == [secrets, [""] * 4]

    assert (await ask(app, bobs, "PUT", f"/v1/administrators/{bob}")).status == 200
    assert (await ask(app, bobs, "PUT", f"/v1/users/{ann}/closed")).status == 200
    assert b"secret" in stored_by(service)
    assert (await ask(app, bobs, "DELETE", f"/v1/users/{ann}/messages")).status == 200
    assert b"secret" not in stored_by(service)


async def test_an_administrator_closes_the_account_of_another(app, ann):
    bob = (await ask(app, "", "POST", "/v1/users", ANN.replace(b"ann", b"bob"))).json["user_id"]
    token, bobs = await log_in(app), await log_in(app, ANN.replace(b"ann", b"bob"))
    assert (await ask(app, token, "PUT", f"/v1/administrators/{ann}")).status == 200
    assert (await ask(app, bobs, "PUT", f"/v1/users/{ann}/closed")).status == 403
    assert (await ask(app, token, "PUT", f"/v1/users/{bob}/closed")).status == 200
    assert (await ask(app, bobs, "GET", "/v1/users/me")).status == 401


@pytest.mark.long
async def test_only_a_known_proxy_may_name_the_client(service, ann, autojump_clock):
    """``call`` comes from 127.0.0.1."""
    at_once, _ = limits.LOGIN_LIMIT_PER_ADDRESS

    async def status_of_last(proxies, forwarded):
        app = create_app(service, proxies=proxies)
        for number in range(at_once + 1):
            body = b'{"username":"u%d","password":"x"}' % number
            headers = {"X-Forwarded-For": forwarded.format(number)}
            answer = await call(app, "POST", "/v1/sessions", body, user=None, headers=headers)
        return answer.status

    assert await status_of_last((), "10.0.0.{}") == 429
    assert await status_of_last(("127.0.0.1",), "10.0.0.{}") == 401
    assert await status_of_last(("127.0.0.1",), "10.0.0.{}, 10.0.1.1") == 429
    assert await status_of_last(("127.0.0.1", "10.0.1.1"), "10.0.0.{}, 10.0.1.1") == 401
    assert await status_of_last(("127.0.0.1",), "") == 429


@pytest.mark.long
async def test_login_under_a_name_that_equals_a_user_id_does_not_refill_that_users_attempts(app, ann, autojump_clock):
    token = await log_in(app)
    namesake = ANN.replace(b"ann", ann.encode())
    await ask(app, "", "POST", "/v1/users", namesake)
    guess = "PUT", "/v1/users/me/closed", b'{"password":"wrong"}'
    for _ in range(limits.LOGIN_LIMIT_PER_ACCOUNT[0]):
        await log_in(app, namesake)
        assert (await ask(app, token, *guess)).status == 401
    assert (await ask(app, token, *guess)).status == 429


GUESSES = [
    ("PUT", "/v1/users/me/password", b'{"old":"wrong","new":"battery staple"}'),
    ("PUT", "/v1/users/me/closed", b'{"password":"wrong"}'),
    ("POST", "/v1/administrators", b'{"claim":"guessed"}'),
]


@pytest.mark.parametrize("guess", GUESSES)
async def test_unauthorized_guesses_do_not_use_up_the_owners_attempts(app, ann, guess, mock_clock):
    burst, _ = limits.LOGIN_LIMIT_PER_ACCOUNT
    owner = await log_in(app)
    ended = await log_in(app)
    assert (await ask(app, ended, "PUT", f"/v1/administrators/{ann}")).status == 200  # login is now required
    assert (await ask(app, owner, "DELETE", "/v1/sessions")).status == 200
    read_only = (await ask(app, owner, "POST", "/v1/tokens", b'{"label":"bot","scope":"read"}')).json["token"]

    for _ in range(burst + 1):
        assert (await ask(app, read_only, *guess)).json["reason"] == "out-of-scope"
        assert (await ask(app, ended, *guess)).json["reason"] == "session-ended"
        assert (await call(app, *guess, user=ann)).json["reason"] == "session-needed"

    assert (await ask(app, owner, *guess)).status in (401, 403)
    change = b'{"old":"correct horse","new":"battery staple"}'
    assert (await ask(app, owner, "PUT", "/v1/users/me/password", change)).status == 200


@pytest.mark.parametrize("guess", GUESSES)
async def test_concurrent_guesses_are_rate_limited(app, service, ann, guess, mock_clock, monkeypatch):
    burst, _ = limits.LOGIN_LIMIT_PER_ACCOUNT
    token = await log_in(app)
    execute = service.execute
    statuses = []

    async def execute_after_other_tasks(command, **options):
        await trio.lowlevel.checkpoint()
        return await execute(command, **options)

    async def send_guess():
        statuses.append((await ask(app, token, *guess)).status)

    monkeypatch.setattr(service, "execute", execute_after_other_tasks)
    async with trio.open_nursery() as nursery:
        for _ in range(burst + 5):
            nursery.start_soon(send_guess)
    assert statuses.count(429) == 5


async def test_password_is_verified_even_for_an_unknown_username(app, ann, monkeypatch):
    """The response would come sooner otherwise."""
    hasher, checked = passwords._hasher(), []
    verify = type(hasher).verify
    monkeypatch.setattr(type(hasher), "verify", lambda *of: checked.append(of[1]) or verify(*of))
    for name in (b"ann", b"nobody"):
        await ask(app, "", "POST", "/v1/sessions", b'{"username":"%b","password":"wrong"}' % name)
    assert [one.split("$")[1:4] for one in checked] == [checked[0].split("$")[1:4]] * 2


@pytest.mark.long
async def test_reads_keep_a_session_alive(app, service, ann, autojump_clock):
    token = await log_in(app)

    async def idle_s():
        return (await ask(app, token, "GET", "/v1/sessions")).json["items"][0]["idle_s"]

    assert await idle_s() == 0
    for number in range(3):  # log time goes on with writes, by an hour at most
        service.now_ms += 3600 * 1000
        await ask(app, "", "POST", "/v1/users", b'{"username":"user-%d"}' % number)
    assert await idle_s() >= 2 * 3600
    wrong_secret = token[:-2] + ("A" if token[-2] != "A" else "B") + token[-1]
    assert (await ask(app, wrong_secret, "GET", "/v1/sessions")).status == 401
    assert await idle_s() >= 2 * 3600  # a rejected token is not a use
    autojump_clock.jump(DEFAULT_LIMITS.token_cache_ttl_s + 1)
    assert await idle_s() == 0


async def test_rate_limiter_evicts_the_least_recently_used_key(monkeypatch, autojump_clock):
    monkeypatch.setattr(rate_limiter, "MAX_KEYS", 2)
    counted = rate_limiter.RateLimiter(1, 1.0)
    for key in "abc":
        counted.count(key)
    counted.count("a")
    with pytest.raises(rate_limiter.Problem):
        counted.count("c")


@pytest.mark.parametrize("password", ["short", "x" * 257])
async def test_a_password_out_of_bounds_is_refused(app, password):
    body = b'{"username":"ann","password":"%b"}' % password.encode()
    assert (await ask(app, "", "POST", "/v1/users", body)).status == 422


@pytest.mark.long
async def test_an_interrupted_deletion_has_an_unknown_outcome_and_a_retry_finishes_it(app, service, ann):
    token = await log_in(app)
    chat = "/v1/chats/" + (await ask(app, token, "POST", "/v1/chats", b'{"name":"a"}')).json["chat_id"]
    await ask(app, token, "PUT", f"{chat}/messages/t", b'{"text":"secret"}')
    for number in range(4):
        await ask(app, token, "PUT", f"{chat}/messages/e{number}", b'{"text":"secret","kind":"edit","about":2}')
    service.step_limit, execute, end = 1, service.execute, service.machine.applied_index + 2

    async def until_the_leader_is_lost(command, **options):
        if service.machine.applied_index == end:
            raise NotDone("no-leader", "there is no leader")
        return await execute(command, **options)

    service.execute = until_the_leader_is_lost
    assert [(await ask(app, token, "DELETE", f"{chat}/messages-by-seq/2")).status for _ in range(2)] == [504, 503]
    end = 0
    assert (await ask(app, token, "DELETE", f"{chat}/messages-by-seq/2")).json["seq"] == 7
    assert b"secret" not in stored_by(service)
