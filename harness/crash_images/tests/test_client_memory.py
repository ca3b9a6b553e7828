"""A client that remembers the future of an image causes no violation, and hides none."""

import math
from dataclasses import replace
from errno import EMFILE
from types import SimpleNamespace

import pytest

from telegraft.harness.cluster.tracer.crash_images import END_OF_WORKLOAD
from telegraft.harness.cluster.tracer.messages import StartFault
from telegraft.harness.crash_images import check as crash_images
from telegraft.harness.crash_images.recovery.recovery_clients import QUICK_START_S, RecoveryClients
from telegraft.harness.crash_images.tests.stand_ins import GOOD, Files, Hit, Store, prepared, take
from telegraft.harness.systems.system import System
from telegraft.harness.workloads.keyed_workload import PROGRESS_KEY

pytestmark = pytest.mark.usefixtures("without_threads")

EARLY = Files(value=1)
"""Correct until the second update has been acknowledged."""


class Client(System):
    """Knows the value ``latest``, and asks the node through ``answer``."""

    patience_s = Store.patience_s
    commands = leader = None

    def __init__(self, node, answer):
        super().__init__("register")
        self.is_healthy = node.is_healthy
        self.connect = node.connect
        self.node_ask = node.ask
        self.answer = answer
        self.latest = None

    async def ask(self, connection, f, key, value):
        reply = await self.node_ask(connection, f, key, value)
        return self.answer(self.latest, reply) if key == "k" else reply


Client.__abstractmethods__ = frozenset()


class Program(Client):
    description = SimpleNamespace(client=["program"], check=None)
    replacements = 0

    def replace_clients(self):
        self.latest = None
        self.replacements += 1

    async def reconnect(self, site): ...

    async def ask(self, connection, f, key, value):
        reply = await super().ask(connection, f, key, value)
        if key == "k":
            self.latest = reply
        return reply


def from_cache(latest, reply):
    return latest or reply


def refusing_the_past(latest, reply):
    if latest and reply != latest:
        raise LookupError("no such version")
    return reply


def needing(answer):
    return lambda latest, reply: answer(latest, reply) if latest else None


@pytest.fixture
def search(tmp_path, monkeypatch):
    async def search(answer, *takes, kind=Client, start_s=0, **traits):
        check = prepared(tmp_path, takes, **traits)
        client = kind(check.system, answer)
        client.client_start_s = start_s
        check.system = client
        await check.before_clients(None)
        client.latest = 2
        await check.before_faults(None)
        await check.before_stop()
        verdict = "invalid" if check._outcome.findings else "unknown" if check._doubts else "valid"
        return verdict, client, check._outcome

    # The node is no part of the adapter, although it is defined beside it.
    monkeypatch.setattr("telegraft.harness.crash_images.recovery.adapter_memory._folder", lambda module: None)
    monkeypatch.setattr("telegraft.harness.crash_images.recovery.recovery_clients.DescribedService", Program)
    monkeypatch.setattr(crash_images, "save", lambda number, failures, *rest: failures)
    monkeypatch.setattr(crash_images, "CrashOutcome", SimpleNamespace)
    return search


@pytest.mark.parametrize("answer", [from_cache, refusing_the_past])
@pytest.mark.parametrize(("kind", "start_s"), [(Client, 0), (Program, 0), (Program, 2 * QUICK_START_S)])
@pytest.mark.parametrize(("at_ns", "expected"), [(25, "valid"), (45, "invalid")])
async def test_verdict_is_that_of_a_fresh_client(search, autojump_clock, answer, kind, start_s, at_ns, expected):
    takes = [take("a", at_ns=22, kill=replace(EARLY, for_s=1)), take("b", at_ns=at_ns, kill=EARLY)]
    verdict, _, _ = await search(answer, *takes, kind=kind, start_s=start_s)
    assert verdict == expected


async def test_slow_program_is_kept_while_all_images_pass(search, autojump_clock):
    takes = [take(str(n), kill=replace(GOOD, for_s=n)) for n in range(3)]
    verdict, client, _ = await search(from_cache, *takes, kind=Program, start_s=2 * QUICK_START_S)
    assert (verdict, client.replacements) == ("valid", 1)


async def test_adapter_gets_its_memory_back_after_the_search(search, autojump_clock):
    _, client, _ = await search(from_cache, take(kill=GOOD))
    assert client.latest == 2


@pytest.mark.parametrize(
    ("answer", "at_ns", "files", "expected"),
    [
        (refusing_the_past, 45, GOOD, "valid"),
        (refusing_the_past, 15, EARLY, "unknown"),
        (refusing_the_past, 45, EARLY, "invalid"),
        (from_cache, 25, EARLY, "unknown"),
        (lambda latest, reply: reply, 45, EARLY, "invalid"),
    ],
)
async def test_adapter_that_needs_its_memory_keeps_it(search, autojump_clock, answer, at_ns, files, expected):
    verdict, _, _ = await search(needing(answer), take(at_ns=at_ns, kill=files))
    assert verdict == expected


async def test_loss_at_the_real_kill_is_not_blamed_on_the_fresh_client(search, autojump_clock):
    verdict, _, _ = await search(refusing_the_past, real=EARLY)
    assert verdict == "invalid"


class KeepsIds(Program):
    """``answer`` gets the key, the node's reply and its files. No replacement changes that."""

    async def ask(self, connection, f, key, value):
        reply = await self.node_ask(connection, f, key, value)
        return self.answer(key, f, reply, self.node_ask.__self__.files)


def refusing(is_refused):
    def answer(key, f, reply, files):
        if files == EARLY and is_refused(key, f):
            raise LookupError("no such id")
        return reply

    return answer


@pytest.mark.parametrize(
    ("is_refused", "at_ns", "expected"),
    [
        (lambda key, f: key == "k", 15, "unknown"),  # its first update is in flight
        (lambda key, f: key == "k", 25, "invalid"),
        (lambda key, f: key == PROGRESS_KEY, 25, "unknown"),
        (lambda key, f: (key, f) == (PROGRESS_KEY, "write"), 25, "unknown"),
        (lambda key, f: f == "write", 25, "invalid"),  # also for a key that the client has never seen
        (lambda key, f: True, 15, "invalid"),
    ],
)
async def test_error_counts_only_if_no_later_id_explains_it(search, autojump_clock, is_refused, at_ns, expected):
    verdict, _, _ = await search(refusing(is_refused), take(at_ns=at_ns, kill=EARLY), kind=KeepsIds)
    assert verdict == expected


async def test_requests_of_the_file_itself_remember_no_ids(search, autojump_clock, monkeypatch):
    monkeypatch.setattr(KeepsIds, "description", SimpleNamespace(client=(), check=None))
    verdict, _, _ = await search(refusing(lambda key, f: key == "k"), take(at_ns=15, kill=EARLY), kind=KeepsIds)
    assert verdict == "invalid"


@pytest.mark.parametrize(("wrong_key", "expected"), [(PROGRESS_KEY, "unknown"), ("k", "invalid")])
async def test_key_of_the_recovery_may_have_the_id_of_another(search, autojump_clock, wrong_key, expected):
    def answer(key, f, reply, files):
        return 7 if (files, key, f) == (EARLY, wrong_key, "read") else reply

    verdict, _, _ = await search(answer, take(at_ns=25, kill=EARLY), kind=KeepsIds)
    assert verdict == expected


OUTER = "cannot run the query: cannot open the segment:"


def refusing_without_memory(latest, reply):
    if not latest:
        raise OSError(f"{OUTER} no id")
    return reply


@pytest.mark.parametrize(("for_s", "expected"), [(5, "valid"), (math.inf, "invalid")])
async def test_error_of_a_client_does_not_use_up_the_wait(search, autojump_clock, for_s, expected):
    verdict, _, _ = await search(refusing_without_memory, take(kill=Files(trouble=f"{OUTER} no index", for_s=for_s)))
    assert verdict == expected


async def test_slow_program_is_still_kept_after_a_slow_recovery(search, autojump_clock):
    slow = take("a", kill=Files(trouble="unhealthy", for_s=10))
    takes = [take(f"b{n}", kill=replace(GOOD, for_s=n)) for n in range(3)]
    verdict, client, _ = await search(from_cache, slow, *takes, kind=Program, start_s=2 * QUICK_START_S)
    assert (verdict, client.replacements) == ("valid", 2)


class Consumer(Client):
    """Has taken the values up to ``latest``. An image's value lists its queue. ``answer`` says whether to skip."""

    def __init__(self, node, answer):
        super().__init__(node, answer)
        self.queue = lambda: node.rows.setdefault("queue", list(node.files.value))

    async def ask(self, connection, f, key, value):
        if key != "k":
            return await self.node_ask(connection, f, key, value)
        while queue := self.queue():
            if not self.answer(self.latest, taken := queue.pop(0)):
                return taken
        return None


def skipping_taken(latest, value):
    return value <= (latest or 0)


@pytest.mark.parametrize(
    ("skips", "queue", "expected"),
    [
        (skipping_taken, (1, 2), "valid"),
        (skipping_taken, (1, 1, 2), "unknown"),
        (skipping_taken, (1, 1), "invalid"),
        (lambda latest, value: False, (1, 1, 2), "invalid"),
    ],
)
async def test_redelivery_is_no_violation_if_the_adapter_would_skip_it(search, autojump_clock, skips, queue, expected):
    real = Files(value=(2, 1))
    traits = {"model": "unordered-queue", "real": real, "copied": real}
    verdict, _, _ = await search(skips, take(kill=Files(value=queue)), kind=Consumer, **traits)
    assert verdict == expected


def test_adapter_that_needs_its_memory_forgets_earlier_recoveries():
    client = Client(SimpleNamespace(is_healthy=None, connect=None, ask=None), None)
    clients = RecoveryClients(client)
    client.latest = "from the workload"
    clients.renew()
    assert clients.give_memory_back()
    client.latest = "from a recovery"
    clients.renew()
    assert client.latest == "from the workload"


async def test_start_of_a_queue_gets_its_errors_before_the_final_reads_empty_it(search, autojump_clock):
    full = Files(value=(1, 2), hits=(Hit(StartFault("openat log", EMFILE), after=Files(value=())),))
    real = Files(value=(2, 1))
    traits = {"model": "unordered-queue", "real": real, "copied": real, "faults": ("start-errors",)}
    verdict, _, _ = await search(skipping_taken, take(END_OF_WORKLOAD.call, kill=full), kind=Consumer, **traits)
    assert verdict == "invalid"
