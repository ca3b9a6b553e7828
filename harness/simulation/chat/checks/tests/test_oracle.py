"""The checks of the committed log and of each HTTP attempt, with a scripted client and injected bugs."""

import re
from contextlib import suppress
from dataclasses import replace
from random import Random

import msgspec
import pytest
import trio

from telegraft.harness.chat.replay.differences import contrast, shortened
from telegraft.harness.simulation.chat.checks.attempts import AttemptChecker
from telegraft.harness.simulation.chat.checks.client_conclusions import checked_client_class
from telegraft.harness.simulation.chat.checks.committed_log import CommittedLog
from telegraft.harness.simulation.chat.http_transport import new_transport
from telegraft.harness.simulation.chat.machines import ChatCluster
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.cluster.plan import Plan
from telegraft.harness.simulation.runtime.scheduler import VirtualClock, run_deterministically
from telegraft.impl.api import dispatcher, error_mapping, schemas
from telegraft.impl.api.auth import sessions
from telegraft.impl.api.auth.passwords import Passwords
from telegraft.impl.api.endpoints import user_views
from telegraft.impl.chat import commands
from telegraft.impl.chat.node.node import ChatNode
from telegraft.impl.chat.node.stamps import Stamper
from telegraft.impl.chat.rules import chats
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.client.attempts import outcomes
from telegraft.impl.client.errors import NotDone, OutcomeUnknown, RequestInvalid, RequestRejected
from telegraft.impl.client.http.connections import open_http
from telegraft.impl.client.requests import requests_of_many
from telegraft.impl.client.retry_loop import RetryingClient
from telegraft.impl.http import problems
from telegraft.impl.node.node import Node
from telegraft.impl.runtime.limits import DEFAULT_LIMITS
from telegraft.model_checks.mutants import Bug, injected, wrap
from telegraft.model_checks.mutants.node import BUGS

PASSWORD = "a password for a run"
pytestmark = pytest.mark.long

ERRORS = (NotDone, OutcomeUnknown, RequestInvalid, RequestRejected)


@pytest.fixture(autouse=True)
def batches_over_http(monkeypatch):
    """A checksum of its ids would decide whether the batch is split into WebSocket frames."""
    monkeypatch.setattr("telegraft.harness.simulation.chat.http_transport.SOCKET_PERIOD", 2**32)


async def script(client, http, cluster):
    """Make one request of each shape, on the leader unless stated."""
    await client.create_user("ann", password=PASSWORD)
    with suppress(*ERRORS):
        await client.log_in("ann", "not " + PASSWORD)
    ann = await client.log_in("ann", PASSWORD)
    with suppress(*ERRORS):
        await client.in_session(ann.token[:-4] + "AAAA").me()
    bob = client.as_user((await client.create_user("bob")).user_id)
    headers = {"Authorization": f"Bearer {ann.token}"}
    url = cluster.machines[1].url
    created = await http.post(f"{url}/v1/chats", json={"name": "a", "private": True}, headers=headers)
    chat = int(created.json()["chat_id"])
    await ann.send_many([(chat, "one word"), (chat, "two words")])
    for _ in range(2):
        await ann.send(chat, "three", txn_id="twice")
    await ann.edit(chat, 4, "another word")
    await ann.read(chat, limit=2)
    await ann.read(chat, before=99, limit=2)
    await ann.search("word", limit=1)
    await ann.chat(chat)
    await ann.say_typing(chat)
    with suppress(*ERRORS):
        await bob.read(chat)
    with suppress(*ERRORS):
        await bob.leave((await bob.open_direct(ann.user_id)).chat_id)
    leader = cluster.machines[cluster.leader_id()]
    leader.extra_disk_latency_s = 3.0 if len(cluster.machines) == 1 else 0.0  # so that the write times out in the log
    with suppress(*ERRORS):
        await ann.execute(commands.Send(0, chat, "late", "four"), timeout_s=0.22)
    leader.extra_disk_latency_s = 0.0
    await trio.sleep(4)
    await ann.set_administrator(ann.user_id)
    await http.get(f"{url}/v1/cluster")
    await ann.log_out()
    with suppress(*ERRORS):
        await ann.send(chat, "five")


async def read_from_a_follower(client, http, cluster):
    await client.create_user("ann")
    follower = next(machine for machine in cluster.machines.values() if machine.node_id != cluster.leader_id())
    await http.get(f"{follower.url}/v1/users?username=ann&consistency=stale")
    await http.get(f"{follower.url}/v1/users?username=ann")
    await trio.sleep(1)


def run(tmp_path, *replacements, voters=1, script=script, seed=0):
    clock = VirtualClock()
    journal, plan = Journal(clock), Plan(seed=seed, duration_s=0)
    cluster = ChatCluster(clock, tmp_path, voters, limits=replace(DEFAULT_LIMITS, request_timeout_s=0.2))
    log = CommittedLog(cluster, journal)
    attempts = AttemptChecker(log, cluster, journal)

    async def main():
        attempts.install()
        with journal.cancel_scope:
            async with cluster.running():
                await trio.sleep(2)
                urls = [cluster.machines[cluster.leader_id()].url]
                transport = new_transport(plan, journal)
                async with checked_client_class(journal)(urls, transport=transport, rng=Random(0)) as client:
                    try:
                        await script(client, open_http(5, transport), cluster)
                    except ERRORS:
                        await trio.lowlevel.checkpoint()  # cancelled if a check has failed
                        raise
                await log.check_final_states()
                attempts.count_unknown_outcomes()

    with injected(Bug("test", "a bug of this test", replacements)):
        run_deterministically(main, clock, 0)
    return journal


@pytest.mark.parametrize("seed", [0, 5], ids=["small transport", "httpx2"])
def test_a_correct_node_passes(tmp_path, seed):
    journal = run(tmp_path, seed=seed)
    assert journal.failure is None
    assert journal.coverage["retry answered from a stored response"] == 1
    assert journal.coverage["unknown outcome that committed"]
    assert journal.coverage["route: GET /v1/chats/{chat}/messages"] == 2  # a refused read does not count


def test_a_stale_read_is_allowed_only_on_request(tmp_path):
    assert run(tmp_path / "a", voters=3, script=read_from_a_follower).failure is None
    failure = run(tmp_path / "b", *BUGS["stale-read"].replaces, voters=3, script=read_from_a_follower).failure
    assert failure.property == "stale-read"
    write, read = failure.evidence
    assert re.fullmatch(r"POST /v1/users \(transaction \S+\) -> 201 as_of 1", write.text)
    assert read.text == "GET /v1/users?username=ann -> 200 as_of 0"
    assert write.end_s <= read.time_s


def changed(value, **fields):
    return value and msgspec.structs.replace(value, **fields)


async def reversed_batch(original, self, writes, **options):
    return (await original(self, writes[::-1], **options))[::-1]


async def slow_read(original, self, query, *arguments):
    await trio.sleep(2 if isinstance(commands.in_session(query)[1], commands.ReadMessages) else 0)
    return await original(self, query, *arguments)


async def with_a_wrong_cursor(original, reply):
    return (await original(reply)).replace(b'"next":2', b'"next":3')


async def always(value):
    return value


async def send_only_the_first(original, client, sends, _):
    ((_, request),) = requests_of_many(sends[:1])
    return await original(client, sends[:1], request) * len(sends)


def replace_text(original, head, body, model):
    return original(head, b'{"text":"x"}' if model is schemas.NewMessage else body, model)


BUGS_OF_ONE_NODE = {
    "apply-order": wrap(Node, "_applied", lambda original, *arguments: [original(*arguments) for _ in range(2)]),
    "specified-reply": wrap(
        chats, "post", lambda original, *values, **named: changed(original(*values, **named), as_of=0)
    ),
    "specified-state": wrap(
        ChatStateMachine, "_save", lambda original, self, now: original(self, changed(now, time_ms=1))
    ),
    "query-response: cursor": wrap(schemas, "message_page", with_a_wrong_cursor),
    "query-response: search": wrap(
        user_views, "search", lambda original, service, query, **options: always(commands.FoundMessages((), 0, 9))
    ),
    "stale-read: operator": wrap(sessions.Authenticator, "check_operator", lambda *_, **__: always(None)),
    "write-response": wrap(schemas, "sent", lambda original, reply: original(changed(reply, seq=1))),
    "uncommitted-write: refusal": wrap(Passwords, "is_right", lambda *_: always(False)),
    "uncommitted-write: early": BUGS["early-ack"].replaces[0],
    "unrequested-write: password": wrap(Passwords, "is_right", lambda *_: always(True)),
    "unrequested-write: text": wrap(dispatcher, "parse_body", replace_text),
    "unrequested-write: session": wrap(sessions.SessionService, "_wrap", lambda original, self, command: command),
    "invalid-request": wrap(sessions, "compare_digest", lambda *_: True),
    "false-not-done": BUGS["definite-failure-of-a-write-in-the-log"].replaces[0],
    "batch-order": wrap(ChatNode, "execute_many", reversed_batch),
    "declared-response": wrap(error_mapping, "rejection", lambda *_: problems.Problem(problems.NO_PASSWORD, "")),
    "leader-headers": wrap(Node, "leadership", lambda original, self: original(self)._replace(term=9)),
    "request-timeout": wrap(Node, "query", slow_read),
    "client-conclusion": wrap(outcomes, "of_problem", lambda original, *given: original(*given).of_query()),
    "client-conclusion: posted": wrap(RetryingClient, "_send_batch", send_only_the_first),
}


@pytest.mark.parametrize("name", BUGS_OF_ONE_NODE)
def test_injected_bug_violates_the_expected_property(tmp_path, name):
    failure = run(tmp_path, BUGS_OF_ONE_NODE[name]).failure
    assert failure.property == name.partition(":")[0]
    assert len(failure.detail) <= 200
    assert len(failure.evidence) <= 4
    assert any(event.client for event in failure.evidence) or name in ("apply-order", "unrequested-write: session")


def story(journal):
    """Return the evidence and the contradiction of a failure, without ids."""
    lines = [*(event.text for event in journal.failure.evidence), journal.failure.detail]
    return [re.sub(r"#\d+|\w{4}\.\.[\w-]{4}", "ID", line) for line in lines]


def test_a_repeated_write_is_shown_with_its_first_attempt(tmp_path):
    assert story(run(tmp_path, *BUGS["no-dedupe"].replaces)) == [
        "PUT /v1/chats/ID/messages/twice as ID -> 201 seq 5 as_of 5",
        "PUT /v1/chats/ID/messages/twice as ID -> pending",
        "node 1 applies entry 8",
        "node 1 answers Send twice (entry 8) with seq = 6, but the specification requires 5, "
        "because entry 7 has the same transaction id",
    ]


def test_a_query_is_shown_with_the_write_that_ended_its_access(tmp_path):
    assert story(run(tmp_path, BUGS_OF_ONE_NODE["stale-read: operator"])) == [
        "PUT /v1/administrators/ID as ID -> 200",
        "GET /v1/cluster -> 200",
        "node 1 answers with success, but the specification requires the error session-needed: "
        "it misses SetAdministrator (entry 14), committed before the request",
    ]


def test_a_wrong_page_is_shown_with_the_write_that_it_lacks(tmp_path):
    write, query, detail = story(run(tmp_path, BUGS_OF_ONE_NODE["query-response: search"]))
    assert write == "PUT /v1/chats/ID/messages/ID as ID -> 201 seq 6 as_of 6"
    assert query.startswith("GET /v1/search?text=word")
    assert detail.startswith("node 1 answers with items.0 = absent, but the specification requires {")
    assert detail.endswith("after SendAbout(edit) ID (entry 9)")


@pytest.mark.parametrize(
    ("name", "change"),
    [
        ("equal-replies", lambda entries, replies: (entries, [changed(reply, as_of=7) for reply in replies])),
        ("state-machine-safety", lambda entries, replies: ([changed(entry, term=9) for entry in entries], replies)),
    ],
)
def test_a_follower_that_differs_is_found(tmp_path, name, change):
    def applied(original, self, *batch):
        original(self, *(batch if self.driver.core.role == "leader" else change(*batch)))

    failure = run(tmp_path, wrap(Node, "_applied", applied), voters=3, script=read_from_a_follower).failure
    assert failure.property == name


def test_a_stamp_below_an_earlier_id_is_found(tmp_path):
    failure = run(tmp_path, wrap(Stamper, "stamp", lambda *_: 1 << 22)).failure
    assert failure.property == "stamp-order"


def test_differences_are_short():
    assert shortened("chat 269657412345678901, seq 12") == "chat #78901, seq 12"
    found, wanted = {"items": [{"seq": 1}]}, {"items": [{"seq": 1}, {"seq": 2}]}
    assert contrast(found, wanted)[0] == "items.1 = absent, but the specification requires {'seq': 2}"
