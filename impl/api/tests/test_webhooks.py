"""``POST /v1/webhooks/{token}``: encodings, retries, credentials, and the secrecy of the URL."""

import io
import json
from types import SimpleNamespace
from urllib.parse import urlencode

import pytest
import structlog
import trio
from structlog.testing import capture_logs

from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.api.tests.fake_service import WEBHOOK_TOKEN, FakeService
from telegraft.impl.api.tests.in_memory_service import InMemoryService
from telegraft.impl.http.redaction import redacted_target
from telegraft.impl.node import reasons
from telegraft.impl.node.environment import Environment
from telegraft.impl.node.service import NotDone
from telegraft.impl.runtime import log_config

TEXT = b'{"text":"up"}'
SECRET = WEBHOOK_TOKEN[-20:]
APPRISE_XML = b"""<?xml version='1.0' encoding='utf-8'?>
<s:Envelope xmlns:s="http://schemas.xmlsoap.org/soap/envelope/"><s:Body><Notification>
  <Version>1.1</Version><Subject>d</Subject><Message>e</Message><MessageType>success</MessageType>
  <Attachments format="base64"><Attachment filename="a.log" mimetype="text/plain">dXA=</Attachment></Attachments>
</Notification></s:Body></s:Envelope>"""


def multipart(*parts):
    return b"".join(b"--x\r\nContent-Disposition: form-data; %b\r\n" % part for part in parts) + b"--x--\r\n"


class Team:
    """A user, a chat and its webhook."""

    async def create(self):
        self.app = create_app(InMemoryService())
        self.user = None
        self.user = (await self.ask("POST", "/v1/users", username="ann"))["user_id"]
        self.chat = (await self.ask("POST", "/v1/chats", name="alerts"))["chat_id"]
        self.webhook = await self.make_token("webhook")
        return self

    async def ask(self, method, path, **body):
        return (await call(self.app, method, path, json.dumps(body).encode(), user=self.user)).json

    async def make_token(self, scope):
        return await self.ask("POST", "/v1/tokens", label="monitor", scope=scope, chat_id=self.chat)

    async def post(self, body, headers=None):
        return await call(self.app, "POST", f"/v1/webhooks/{self.webhook['token']}", body, user=None, headers=headers)

    async def texts(self):
        return [item["text"] for item in (await self.ask("GET", f"/v1/chats/{self.chat}/messages?after=1"))["items"]]


@pytest.fixture
async def team():
    return await Team().create()


@pytest.mark.long
async def test_bodies_as_tools_encode_them_are_posted(team):
    texts = {
        b'{"text":"up","kind":"edit","about":1}': "up",
        urlencode({"token": "a", "payload": '{"text":"1+1 & 100% é"}'}).encode(): "1+1 & 100% é",
        b'payload={"text": "not encoded"}': "not encoded",
        b'\xef\xbb\xbf {"text":"a+b&payload=%41"}\r\n': "a+b&payload=%41",
        b'{"text":"raw\n\tbreak"}': "raw\n\tbreak",
        b'{"text":"cut \\ud83d"}': "cut ?",
        b' {"icon": "\\ud83c", "icon": "\\ud83c\n", "text": "pasted"}': "pasted",
        b'{"text":"a &amp; *b*","mrkdwn":false}': "a & \\*b*",
        b'{"text":"up","channel":"#other","username":"bob","blocks":null}': "up",
        b'{"text":"a","text":"b","keys":"c"}': "b\n\ntext: a",
        b'{"title":1.10,"message":1e999}': "**1.10**\n1e999",
        b"text=R&D is down": "R&D is down",
        b"text=up&context=a&b&": "up",
        b"payload=" + TEXT + b"&debug": "up",
        multipart(b'name="payload"; filename="a.json"\r\n\r\n' + TEXT): "up",
        multipart(b"name=text\r\nContent-Type: text/plain; charset=koi8-r\r\n\r\n\xc4\xc1"): "да",
        multipart(b'name="a"; filename="a.log"\r\n\r\n*a*\n', b'name="a"; filename="b.png"\r\n\r\n\x89PNG\0'): (
            "a.log\n```\n*a*\n```\n\nb.png (5 bytes, not posted: webhooks take only text)"
        ),
        b"<?xml version='1.0'?><a b='c'><Subject>d</Subject><Message>e</Message></a>": "**d**\ne",
        b"<?xml version='1.0'?><message>up</message>": "up",
        APPRISE_XML: "🟢 **d**\ne\n\na.log\n```\nup\n```",
        b"a=1&" * 1000 + b"text=R&D&context=a": "R&D",
        TEXT.ljust(128 * 1024): "up",
    }
    for body in texts:
        answer = await team.post(body, {"Content-Type": "application/x-www-form-urlencoded"})
        assert (answer.status, answer.body) == (200, b"ok")
    assert await team.texts() == [*texts.values()]


async def test_malformed_and_empty_bodies_post_nothing(team):
    for body in (b"", b"up", b"payload={", b'{"text":"\xe9"}', b"[" * 100_000):
        assert (await team.post(body)).status == 400
    for body in (b"{}", b"[]", b'{"text":" "}', b'{"text":{}}', b'{"text":1}', b'{"attachments":[{"color":"good"}]}'):
        assert (await team.post(body)).status == 422
    assert await team.texts() == []


async def test_malformed_form_or_xml_is_refused_with_its_cause(team):
    bodies = {
        "boundary": multipart(b"name=text\r\n\r\nup")[:-7],
        "1,000 parts": multipart(*[b"name=text\r\n\r\nup"] * 1001),
        "blank line": multipart(b"name=text\r\nup"),
        "payload is not JSON": b"payload={",
        "DOCTYPE": b"<?xml version='1.0'?><!DOCTYPE a><a>up</a>",
        "malformed XML": b"<?xml version='1.0'?><a>up",
        "not UTF-8": b'{"text":"\xe9"}',
    }
    for cause, body in bodies.items():
        assert cause in (await team.post(body, {"Content-Type": "text/plain; charset=zlib"})).json["detail"]
    assert await team.texts() == []


@pytest.mark.parametrize(("charset", "text"), [("ISO-8859-1", "für"), ("windows-1252", "5 €"), ("Shift_JIS", "茶")])
async def test_declared_charset_applies_unless_the_body_is_unicode(team, charset, text):
    payload = f'{{"text":"{text}"}}'
    forms = [urlencode(form, encoding=charset).encode() for form in ({"payload": payload}, {"text": text})]
    for body in (*map(payload.encode, (charset, "utf-8", "utf-16")), *forms):
        await team.post(body, {"Content-Type": f'application/json; charset="{charset}"'})
    assert await team.texts() == [text] * 5


async def test_url_with_the_segment_that_a_client_inserts_posts(team):
    for segment in ("hooks", "notify"):
        await call(team.app, "POST", f"/v1/webhooks/{segment}/{team.webhook['token']}", TEXT, user=None)
    assert await team.texts() == ["up"] * 2


@pytest.mark.long
async def test_longest_text_is_posted_whole_and_once_when_it_is_retried(team):
    text = "\n".join(f"line {number}" for number in range(11_000))
    for _ in range(2):
        assert (await team.post(json.dumps({"text": text}).encode(), {"Idempotency-Key": "k" * 128})).status == 200
    assert "\n".join(await team.texts()) == text


@pytest.mark.parametrize(("posted", "status"), [(0, 503), (1, 504), (2, 200)])
async def test_long_text_is_acknowledged_only_if_every_part_is_posted(posted, status):
    async def execute_until_busy(command, **options):
        if len(service.commands) > posted:  # the first command looks up the token
            raise NotDone(reasons.OVERLOADED, "busy")
        return await execute(command, **options)

    service = FakeService()
    execute = service.execute
    service.execute = execute_until_busy
    body = json.dumps({"text": "a" * 5000}).encode()
    assert (await call(create_app(service), "POST", f"/v1/webhooks/{WEBHOOK_TOKEN}", body)).status == status


@pytest.mark.parametrize(("takes_s", "status", "timeouts_s"), [(3.5, 200, [0.5]), (4.0, 503, []), (60.0, 503, [])])
async def test_the_translation_counts_toward_the_timeout(takes_s, status, timeouts_s, autojump_clock):
    async def run_slowly(function, *arguments):
        await trio.sleep(takes_s)
        return function(*arguments)

    await trio.sleep(1)
    service = FakeService()
    app = create_app(service, environment=Environment(thread_pool=lambda _: run_slowly))
    with trio.fail_after(5):
        assert (await call(app, "POST", f"/v1/webhooks/{WEBHOOK_TOKEN}", TEXT)).status == status
    assert service.timeouts_s[1:] == timeouts_s  # after the lookup of the token


async def test_body_is_not_parsed_while_the_thread_is_busy(autojump_clock):
    async def never_run(*_):
        await trio.sleep_forever()

    app = create_app(FakeService(), environment=Environment(thread_pool=lambda _: never_run))
    assert (await call(app, "POST", f"/v1/webhooks/{WEBHOOK_TOKEN}", b"{")).status == 503


@pytest.mark.parametrize("length", [10, 5000], ids=["first part differs", "second part differs"])
async def test_key_that_is_reused_for_a_longer_text_posts_none_of_it(team, length):
    await team.post(b"text=" + b"a" * length, {"Idempotency-Key": "a"})
    answer = await team.post(b"text=" + b"a" * 13_000, {"Idempotency-Key": "a"})
    assert answer.json["reason"] == "transaction-reused"
    assert "".join(await team.texts()) == "a" * length


async def test_header_of_apprise_posts_only_with_the_token_of_a_webhook(team):
    body = b"title=Backup&body=done&type=success&format=text"
    for token in ("", (await team.make_token("post"))["token"], team.webhook["token"]):
        await call(team.app, "POST", "/v1/webhooks/notify", body, user=None, headers={"X-Apprise-Config-ID": token})
    assert await team.texts() == ["🟢 **Backup**\ndone"]


async def test_equal_posts_are_merged_only_by_an_idempotency_key(team):
    for headers in ({}, {}, {"Idempotency-Key": "a"}, {"Idempotency-Key": "a"}):
        assert (await team.post(TEXT, headers)).status == 200
    assert await team.texts() == ["up"] * 3


async def test_revoked_url_stops_working_although_its_token_is_cached(team):
    assert (await team.post(TEXT, {"Authorization": "Basic ignored"})).status == 200
    await team.ask("DELETE", f"/v1/sessions/{team.webhook['session_id']}")
    assert (await team.post(TEXT)).status == 401
    assert await team.texts() == ["up"]


async def test_webhook_stays_ended_after_its_creator_rejoins(team):
    assert (await team.post(TEXT)).status == 200
    for method in ("DELETE", "PUT"):
        await team.ask(method, f"/v1/chats/{team.chat}/members/me")
    assert (await team.post(TEXT)).status == 401
    assert (await team.texts()).count("up") == 1


@pytest.mark.parametrize("is_cached", [False, True])
@pytest.mark.parametrize(
    ("deleted", "cause"),
    [("sessions/{session_id}", "revoked"), ("chats/{chat}/members/me", "has left"), ("chats/{chat}", "not exist")],
)
async def test_rejection_names_its_cause_and_no_route_that_needs_a_login(team, deleted, cause, is_cached):
    if is_cached:
        await team.post(TEXT)
    await team.ask("DELETE", "/v1/" + deleted.format(chat=team.chat, **team.webhook))
    detail = (await team.post(TEXT)).json["detail"]
    assert cause in detail
    assert "/v1/" not in detail


async def test_other_tokens_are_refused_in_a_url(team):
    for token in ((await team.make_token("write"))["token"], team.webhook["token"][:-5] + "wrong", "é"):
        assert (await call(team.app, "POST", f"/v1/webhooks/{token}", TEXT, user=team.user)).status == 401
    assert await team.texts() == []


@pytest.mark.parametrize(
    ("method", "path", "status"),
    [
        ("POST", "/v1/webhooks/{}", 500),
        ("GET", "/v1/webhooks/{}", 405),
        ("POST", "/v1/webhooks/{}/", 404),
        ("POST", "/hook/{}", 404),
    ],
)
async def test_errors_and_logs_lack_the_secret(method, path, status):
    service = FakeService()
    service.raises(RuntimeError("a bug"))
    with capture_logs() as lines:
        answer = await call(create_app(service), method, path.format(WEBHOOK_TOKEN), TEXT)
    assert answer.status == status
    assert "[redacted]" in f"{answer} {lines}"
    assert SECRET not in f"{answer} {lines}"


def test_percent_encoded_target_is_redacted():
    assert redacted_target(b"/v1/%77ebhooks/tgs%5F1%5Fsecret?a") == "/v1/webhooks/[redacted]"


def test_traceback_on_a_terminal_lacks_local_variables(monkeypatch):
    def fail(token):
        raise RuntimeError("a bug")

    output = io.StringIO()
    monkeypatch.setattr(log_config, "ERROR", output)
    monkeypatch.setattr(log_config, "sys", SimpleNamespace(stderr=SimpleNamespace(isatty=lambda: True)))
    before = structlog.get_config()
    try:
        log_config.configure_logging()
        fail(SECRET)
    except RuntimeError:
        structlog.get_logger().exception("request failed")
    finally:
        structlog.configure(**before)
    assert "a bug" in output.getvalue()
    assert SECRET not in output.getvalue()
