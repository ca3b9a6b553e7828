"""Errors have one base class, survive pickling, carry the transaction id, and contain no secret."""

import pickle
import ssl
import traceback

import httpx2
import pytest

from telegraft import Client, NotDone, OutcomeUnknown, RequestInvalid, RequestRejected, TelegraftError, Unsendable
from telegraft.impl.chat import commands
from telegraft.impl.client import errors
from telegraft.impl.client.tests.clients import INVALID, REJECTED, client
from telegraft.impl.client.tests.scripted import LOST, REFUSED, ScriptedTransport, fails, posted, problem
from telegraft.impl.client.tests.team import team
from telegraft.impl.http.header_formats import token_of

SECRET = "s3cr-t_" * 6 + "x"
TOKEN = token_of(3, SECRET)

FAILURES = {NotDone: REFUSED, OutcomeUnknown: LOST, RequestInvalid: INVALID, RequestRejected: REJECTED}

WRITES = {
    "send": lambda ann: ann.send(9, "hello"),
    "join": lambda ann: ann.join(9),
    "register": lambda ann: ann.create_user("bob", password="a long password"),
    "command": lambda ann: ann.command({}),
}


def assert_pickles(error):
    copy = pickle.loads(pickle.dumps(error))
    assert (type(copy), str(copy), vars(copy)) == (type(error), str(error), vars(error))


def assert_no_secret(error):
    assert error.__cause__ is None
    assert error.__context__ is None
    assert SECRET not in repr((error, vars(error), traceback.format_exception(error)))


@pytest.mark.parametrize("write", WRITES)
@pytest.mark.parametrize("kind", FAILURES)
async def test_error_carries_the_transaction_id_that_was_sent(kind, write, autojump_clock):
    ann, transport = client(FAILURES[kind], timeout_s=0.05)
    with pytest.raises(TelegraftError) as caught:
        await WRITES[write](ann)
    sent = transport.seen[0]
    assert type(caught.value) is kind
    assert caught.value.txn_id == sent.headers.get("idempotency-key", sent.target.rpartition("/")[2])
    assert_pickles(caught.value)


@pytest.mark.parametrize("kind", FAILURES)
async def test_each_message_of_a_failed_batch_has_its_own_transaction_id(kind, autojump_clock):
    ann, _ = client(FAILURES[kind], timeout_s=0.05)
    results = await ann.send_many([(9, "one"), (9, "two")], txn_ids=["a", "b"])
    assert [(type(error), error.txn_id) for error in results] == [(kind, "a"), (kind, "b")]


@pytest.mark.parametrize("kind", [Unsendable, errors.ClientClosed, errors.CertificateUnusable])
def test_local_error_pickles_and_has_no_transaction_id(kind):
    assert_pickles(kind("why"))
    assert kind("why").txn_id is None


@pytest.mark.parametrize("saved", ["{}\n", "\ufeff{}\r\n", " {} "])
async def test_token_from_a_file_is_trimmed(saved):
    ann, transport = client(posted(), token=saved.format(TOKEN))
    await ann.send(9, "hello")
    await ann.in_session(saved.format(TOKEN)).send(9, "hello")
    assert {seen.headers["authorization"] for seen in transport.seen} == {f"Bearer {TOKEN}"}


@pytest.mark.parametrize("damaged", [f"{SECRET}\nmore", f"“{SECRET}”", f"{SECRET}\0"])
@pytest.mark.parametrize("call", [WRITES["send"], lambda ann: ann.events().begin()], ids=["send", "subscribe"])
async def test_malformed_credentials_are_neither_sent_nor_quoted(damaged, call):
    for options in ({"token": damaged}, {"credentials": lambda _: {"X-Key": damaged}}):
        ann, transport = client(posted(), **options)
        with pytest.raises(Unsendable) as caught:
            await call(ann)
        assert_no_secret(caught.value)
        assert transport.seen == []


ECHOES = [
    problem(400, "proxy", detail=f"bad header Bearer {TOKEN}", request={"headers": [TOKEN]}),
    problem(403, "proxy", detail=TOKEN, reason="not-allowed", as_of=1),
    fails(httpx2.RemoteProtocolError(f"illegal status line {TOKEN!r}")),
    REFUSED,
]


@pytest.mark.parametrize("step", ECHOES)
async def test_echoed_token_and_password_of_a_url_are_masked(step, autojump_clock):
    ann = Client([f"http://me:{SECRET}@a"], token=TOKEN, transport=ScriptedTransport([step]), timeout_s=0.05)
    with pytest.raises(TelegraftError, match=r"\*\*\*") as caught:
        await ann.send(9, "hello")
    assert_no_secret(caught.value)


@pytest.mark.parametrize("url", [TOKEN, f"htp://me:{SECRET}@a", f"me:{SECRET}@a", f"http://me:x/{SECRET}@a"])
def test_invalid_url_is_quoted_without_its_secret(url):
    for nodes in (url, [url]):
        with pytest.raises(ValueError, match="URL") as caught:
            Client(nodes)
        assert_no_secret(caught.value)


def test_tls_is_refused_beside_a_transport_that_would_ignore_it():
    with pytest.raises(ValueError, match="tls does not apply"):
        Client(["https://node"], transport=ScriptedTransport([]), tls=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))


UNSENDABLE = {
    "log out without a session": lambda ann: ann.log_out(),
    "too few transaction ids": lambda ann: ann.send_many([(9, "hello")], txn_ids=[]),
    "surrogate in a name": lambda ann: ann.find_user("\udce4"),
    "surrogate in a search": lambda ann: ann.search("\udce4"),
    "overlong URL": lambda ann: ann.search("x" * 70_000),
    "not a number": lambda ann: ann.command(float("nan")),
    "after and before": lambda ann: ann.read(9, after=10, before=15),
    "after and around": lambda ann: ann.read(9, after=10, around=15),
    "seqs and limit": lambda ann: ann.timeline(9, seqs=[1, 2], limit=1),
    "empty transaction id": lambda ann: ann.send(9, "hello", txn_id=""),
    "empty transaction id in a header": lambda ann: ann.create_chat("tea", txn_id=""),
    "messages of user 0": lambda ann: ann.forget_messages(0),
    "unknown kind of Manage": lambda ann: ann.execute(commands.Manage(1, 9, "t", "promote", 2)),
    "limit of a CatchUp": lambda ann: ann.execute(commands.CatchUp(1, 0, 5)),
    "remark of a deletion": lambda ann: ann.execute(commands.SendAbout(1, 9, "t", "delete", 2, "spam")),
}


@pytest.mark.parametrize("call", UNSENDABLE.values(), ids=UNSENDABLE)
async def test_argument_that_makes_no_request_raises_a_client_error(call):
    transport = httpx2.MockTransport(lambda _: pytest.fail("a request was sent"))
    with pytest.raises(Unsendable):
        await call(Client(["http://node"], user_id=1, transport=transport))


@pytest.mark.long
async def test_refused_password_is_not_quoted():
    async with team() as (_, nobody, ann, _):
        for password in (SECRET * 40, SECRET + "\ud800"):
            for call in (nobody.log_in, ann.set_password, lambda name, new: ann.create_user(name, password=new)):
                with pytest.raises(TelegraftError) as caught:
                    await call("ann", password)
                assert_no_secret(caught.value)


@pytest.mark.parametrize(
    ("message", "write"),
    [
        ("txn_id .* int", lambda ann: ann.send(9, "x", txn_id=17)),
        ("txn_id .* int", lambda ann: ann.send_many([(9, "x")], txn_ids=[17])),
        ("text .* bytes", lambda ann: ann.send(9, b"x")),
        ("text .* OSError", lambda ann: ann.reply(9, 2, OSError())),
        ("name .* bytes", lambda ann: ann.create_chat(b"x")),
    ],
)
async def test_argument_of_a_wrong_type_is_named(message, write):
    ann, transport = client(REFUSED)
    with pytest.raises(TypeError, match=message):
        await write(ann)
    assert not transport.seen
