"""Records a run folder from the production API and state machine, in memory and in virtual time."""

from functools import partial
from itertools import count
from random import Random

import httpx2
import trio

from telegraft.harness.chat.cluster import ENTRIES_SUFFIX
from telegraft.harness.chat.node_main import copy_entries
from telegraft.harness.chat.replay.recording import Recording
from telegraft.harness.chat.workloads import push
from telegraft.harness.chat.workloads.client_calls import PASSWORD, Service
from telegraft.harness.chat.workloads.scenarios import SCENARIOS, Scenarios
from telegraft.harness.chat.workloads.sessions import ADMINISTRATOR
from telegraft.harness.simulation.runtime.scheduler import VirtualClock, run_deterministically
from telegraft.harness.verdict.checker_process import check_history
from telegraft.harness.workloads.recorded_calls import RecordedCaller
from telegraft.harness.workloads.recorder import Recorder
from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.fake_service import FakeCluster
from telegraft.impl.api.tests.in_memory_service import InMemoryService
from telegraft.impl.chat.commands import AskForSessions, CorrectClock, ExpireUploads, OfferClaim
from telegraft.impl.chat.rules.accounts import USE_STEP_MS
from telegraft.impl.chat.secrets import digest_of
from telegraft.impl.client.client import Client
from telegraft.impl.node.environment import Environment

URLS = {1: "http://127.0.0.1:1"}
CLAIM = "the secret of the first administrator"


async def _inline(function, *arguments):
    return function(*arguments)


class _Node(InMemoryService):
    push_settings = push.API_SETTINGS

    async def execute(self, command, **options):
        self.now_ms += 1
        reply = await super().execute(command, **options)
        await trio.lowlevel.checkpoint()  # like a real node, it lets the requests of other clients overlap
        return reply


class RecordedService:
    """``client`` is recorded, ``caller`` also in the history, and ``guest`` nowhere."""

    def __init__(self, folder, recorder):
        self.node = _Node()
        copy_entries(self.node.machine, folder / "nodes" / f"1{ENTRIES_SUFFIX}")
        environment = Environment(
            password_cost=(1, 8), low_priority_thread=_inline, thread_pool=lambda _: _inline, entropy=Random(0)
        )
        network = httpx2.ASGITransport(create_app(self.node, cluster=FakeCluster(), environment=environment))

        self.recording = Recording(folder, recorder)
        self.service = Service(URLS, 1, seed=0, transports=[self.recording.recorded(network, URLS)])
        self.client = self.service.client(0)
        self.caller = RecordedCaller(self.service.caller_of(0), recorder, 0)
        self.guest = Client(URLS, transport=network)

    async def call(self, f, **request):
        return (await self.caller.call(f, request, timeout_s=5)).reply


def record(folder, script, *, needs_login=False):
    """Run ``script`` with a ``RecordedService``, and leave the files of a run in ``folder``."""

    async def main(recorder):
        run = RecordedService(folder, recorder)
        if needs_login:
            await run.node.execute(AskForSessions(digest_of("on a lost disk")), timeout_s=1)
            await run.node.execute(OfferClaim(digest_of(CLAIM), is_requested=False), timeout_s=1)
            await run.client.create_user(ADMINISTRATOR, password=PASSWORD)
            administrator = await run.client.log_in(ADMINISTRATOR, PASSWORD)
            await administrator.claim_administration(CLAIM)
            await administrator.set_registration(True)
            run.service.caller_of(0).client = administrator
        await run.call("find_user", username="nobody", open_directory=True)
        run.service.caller_of(0).client = run.client
        await script(run)
        run.recording.finish()
        if run.recording.has_seen_guests:
            run.recording.note_influence(run.recording.find_influence(60))

    (folder / "nodes").mkdir()
    (folder / "params.json").write_text("{}")
    with (folder / "history.jsonl").open("wb") as stream:
        recorder = Recorder(stream, lanes=1, clock_ns=count(0, 1_000_000).__next__)
        run_deterministically(partial(main, recorder), VirtualClock(), 0)
        recorder.end()


async def play_scenarios(run, names=SCENARIOS):
    scenarios = Scenarios(run.service, 0, needs_login=run.node.machine.needs_sessions, names=names)
    await scenarios.set_up()
    run.node.now_ms += USE_STEP_MS
    await run.node.execute(CorrectClock(ahead_ms=60_000), timeout_s=1)
    await run.node.execute(ExpireUploads(), timeout_s=1)
    with trio.fail_after(10):  # a step that always fails is repeated forever
        await scenarios.finish()
    await scenarios.read_files(URLS)


def checked(folder):
    return check_history(folder / "history.jsonl", 60, "chat")
