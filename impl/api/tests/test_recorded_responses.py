"""The server's responses to thousands of generated requests, and the commands that it executes, match a record.

The record has the status and a digest for each request. After an intended change of the API, ``make generate`` rewrites
it, and shows the responses that differ.
"""

import hashlib
import re
from functools import partial
from pathlib import Path
from random import Random

import pytest
import trio
from msgspec.structs import replace
from structlog.testing import capture_logs
from trio.testing import MockClock

from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.fake_service import MESSAGE_ID, STATUS, WEBHOOK, FakeCluster, FakeService, default_reply
from telegraft.impl.api.tests.generated_requests import SECRET, generate
from telegraft.impl.api.tests.limited_api import limited
from telegraft.impl.api.tests.subscription_server import SubscribableService
from telegraft.impl.chat import commands
from telegraft.impl.chat.secrets import digest_of
from telegraft.impl.http.limits import CHUNK_TIMEOUT_S
from telegraft.impl.http.server import serve_on
from telegraft.impl.http.tests.memory_net import MemoryListener
from telegraft.impl.node.environment import Environment
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.transport.stream import READ_BYTES

RECORD = Path(__file__).with_name("recorded_responses.txt")

ERRORS = {
    "not done": partial(NotDone, "no-leader", "no leader"),
    "unknown": partial(OutcomeUnknown, "too late"),
    "bug": RuntimeError,
}
UNTIDY = 'a\u202e"\n\x7f\\ \U0001f375'
FULL_CHAT = commands.OwnChat(10, UNTIDY, 5, 3, 1, 1, UNTIDY, 8, True, True, commands.Activity(5, MESSAGE_ID, 1))


class ConstantEntropy(Random):
    def getrandbits(self, bits):
        return (1 << bits) // 3


async def without_thread(function, *arguments):
    return function(*arguments)


class Service(FakeService):
    """Replies as the ``conditions`` of the current case demand."""

    def __init__(self, chat):
        super().__init__(self._reply)
        self.conditions = frozenset()
        self.subscriptions = chat.subscriptions
        self._sessions = {3: commands.Session(3, chat.ann, digest_of(SECRET), "", 0, 0), WEBHOOK.session_id: WEBHOOK}

    def _reply(self, command):
        _, command = commands.in_session(command)
        if isinstance(command, commands.FindSession):
            self.commands.pop()  # depends on what earlier requests have left in the cache
            self.consistencies.pop()
            session = self._sessions.get(command.session_id)
            return commands.Sessions((session,) if session else (), 1000)

        for condition in self.conditions:
            if condition in ERRORS:
                raise ERRORS[condition]()
            if condition in ("not-a-member", "session-ended"):
                return commands.Rejected(condition, 3)

        match command:
            case commands.FindOwnChat():
                return FULL_CHAT
            case commands.ListOwnChats(page=page) if page.after >= 9:  # an export ends at an empty page
                return commands.OwnChats((), 1)
            case commands.ListOwnTexts():
                return commands.OwnTexts(())
            case commands.FindAccount():
                return commands.Account(7, "")
        return default_reply(command)

    async def search(self, question, *, timeout_s):
        return default_reply(commands.ListMentions(7, 1, 1))

    def requires_login(self):
        return False

    def status(self):
        return replace(STATUS, leader_id=0, leader_url="") if "no leader" in self.conditions else STATUS


class ScriptedStream:
    """The server's end of a connection whose client sends some pieces, and then only listens."""

    def __init__(self, pieces):
        self._pieces = [piece[at : at + READ_BYTES] for piece in pieces for at in range(0, len(piece), READ_BYTES)]
        self.written = b""

    async def receive_some(self, _):
        if self._pieces:
            return self._pieces.pop(0)
        if not self.written or self.written.startswith(b"HTTP/1.1 101 "):
            await trio.sleep(15)  # longer than the server waits for any body but a file's
        if not self.written:
            await trio.sleep(CHUNK_TIMEOUT_S)
        return b""

    async def send_all(self, data):
        self.written += data
        assert len(self.written) < 2_000_000, "the response has no end"

    async def send_eof(self):
        pass

    async def aclose(self):
        pass


def normalized(response):
    """Remove what may change: the order of the headers, generated ids, the reason phrase and the web UI's markup."""
    if generated := re.search(rb"x-request-id: ([0-9a-f]{32})\r", response):
        response = response.replace(generated[1], b"generated")
    head, _, body = response.partition(b"\r\n\r\n")
    status_line, *lines = head.split(b"\r\n")
    if b"content-security-policy" in head:
        lines = [line for line in lines if not line.startswith((b"etag", b"content-length"))]
        body = body[:9]
    return b"\n".join([status_line[9:12], *sorted(lines), body])


async def exchanges():
    """Return the cases of each operation, each with its normalized response and the commands that it caused."""
    chat = SubscribableService()
    await chat.begin()
    service = Service(chat)
    quotas = limited(0, 0.0)
    environment = Environment(
        entropy=ConstantEntropy(),
        clock_ms=lambda: 0,
        thread_pool=lambda _: without_thread,
        low_priority_thread=without_thread,
        password_cost=(1, 8),
    )
    app = create_app(
        service,
        cluster=FakeCluster(),
        metrics=lambda: b"up 1\n",
        allowed_origins=["https://allowed.test"],
        quotas=quotas,
        environment=environment,
    )
    listener = MemoryListener()

    async def exchange(case, tag):
        service.conditions = case.conditions
        service.commands.clear()
        service.consistencies.clear()
        refill_s = 60.0 if "no quota" in case.conditions else 0.0
        rates = limited(0, refill_s, reads=(0, refill_s))
        quotas.writes.rate = rates.writes.rate
        quotas.reads.rate = rates.reads.rate
        quotas.uploads.rate = rates.writes.rate
        quotas.downloads.rate = rates.reads.rate

        stream = ScriptedStream([piece.replace(b"TAG", tag) for piece in case.pieces()])
        listener.connect(lambda: (None, stream))
        await trio.sleep(20)
        if not stream.written:
            await trio.sleep(CHUNK_TIMEOUT_S)
        assert stream.written, case
        return stream.written

    results = {}
    async with trio.open_nursery() as nursery:
        await nursery.start(partial(serve_on, app, [listener], wall_clock_s=lambda: 0))
        for name, cases in generate(chat.ann):
            results[name] = []
            tags = []
            for case in cases:
                with capture_logs():
                    response = await exchange(case, tags[0] if tags else b'"none"')
                tags = tags or re.findall(rb"etag: (\S+)", response[:1000])
                executed = [] if name == "type" else service.commands  # any query that checks the membership will do
                results[name].append((case, normalized(response) + f"\n{executed} {service.consistencies}".encode()))
        nursery.cancel_scope.cancel()
    return results


def summary(outcome):
    return f"{outcome[:3].decode()}:{hashlib.sha256(outcome).hexdigest()[:5]}"


def excerpt(message):
    """Return a request or an outcome as indented text, with each line shortened."""
    lines = [repr(line)[2:-1] for line in message.splitlines() if line]  # escapes control characters
    return "\n".join(f"    {line[:200]}{'...' if line[200:] else ''}" for line in lines[:20])


def describe_change(case, outcome, before):
    if case.path.endswith("/openapi.json") and outcome.startswith(b"200") and before.startswith("200"):
        return "the OpenAPI document, which changes with any route or its description"
    return f"that to\n{excerpt(case.pieces()[0])}\n  which had the status {before[:3]}, and is now\n{excerpt(outcome)}"


def differences(results):
    """Describe each operation whose responses differ from the record, with the first such response."""
    record = {name: summaries for name, *summaries in map(str.split, RECORD.read_text().splitlines())}
    for name in sorted(record.keys() - results.keys()):
        yield f"{name}: removed"

    for name, outcomes in results.items():
        recorded = record.get(name, [])
        if name not in record:
            yield f"{name}: new operation, tested with {len(outcomes)} requests"
        elif len(recorded) != len(outcomes):
            yield f"{name}: now tested with {len(outcomes)} requests, formerly with {len(recorded)}"
        changed = [
            describe_change(case, outcome, before)
            for (case, outcome), before in zip(outcomes, recorded, strict=False)
            if summary(outcome) != before
        ]
        if changed:
            yield f"{name}: {len(changed)} of {len(outcomes)} responses have changed, such as {changed[0]}"


@pytest.mark.long
async def test_responses_to_generated_requests_match_the_record(autojump_clock):
    changes = "\n".join(differences(await exchanges()))
    assert not changes, f"run make generate if these changes are intended:\n{changes}"


def write_record(results):
    for difference in differences(results):
        print(difference)
    lines = [" ".join([name, *(summary(outcome) for _, outcome in outcomes)]) for name, outcomes in results.items()]
    RECORD.write_text("\n".join(lines) + "\n")


if __name__ == "__main__":
    write_record(trio.run(exchanges, clock=MockClock(autojump_threshold=0)))
