"""A run waits for the acknowledged adds that a worker has not applied yet, and tells late ones from lost ones."""

import io
import json
import math
import random
import re
from types import SimpleNamespace

import pytest
import trio

from telegraft.dev.sizes import sampled
from telegraft.harness.run.tests.conclusion import codes, concluded
from telegraft.harness.systems import NotDone
from telegraft.harness.systems.adapter_calls import SystemCaller
from telegraft.harness.systems.tests.scripted_system import SITES
from telegraft.harness.systems.tests.table_system import Table, recover_and_read, system_run
from telegraft.harness.verdict.checker_process import check_history
from telegraft.harness.workloads.built_in_workloads import WORKLOADS, Mix
from telegraft.harness.workloads.keyed_workload import KeyedWorkload
from telegraft.harness.workloads.recorder import Recorder

pytestmark = pytest.mark.long

both_models = pytest.mark.parametrize("model", ["eventual-set", "eventual-counter"])


class JobQueue(Table):
    """Acknowledges each add at once. ``due(number, at_s)`` says when the worker applies it."""

    patience_s = 30
    extra = ()  # what the reads of one key also return from ``extra_from_s`` on
    extra_from_s = 0
    unreadable_s = (0, 0)

    def __init__(self, model, due, **attributes):
        super().__init__(model)
        self.due, self.jobs, self.began_s = due, [], trio.current_time()
        vars(self).update(attributes)

    async def ask(self, connection, f, key, value):
        await trio.sleep(0.002)
        now_s = trio.current_time() - self.began_s
        if f == "add":
            return self.jobs.append((self.due(len(self.jobs), now_s), key, value))
        if self.unreadable_s[0] < now_s < self.unreadable_s[1]:
            raise NotDone("unavailable")
        seen = [value for due_s, of_key, value in self.jobs if of_key == key and due_s <= now_s]
        if key == self.jobs[0][1] and now_s >= self.extra_from_s:
            seen += self.extra
        return sum(seen) if self.model == "eventual-counter" else seen


class LaggingReplica(JobQueue):
    """Applies each add at once, but answers a third of the reads from a replica that is 20 s behind."""

    def __init__(self, model):
        super().__init__(model, delayed(0), rng=random.Random(2))

    async def ask(self, connection, f, key, value):
        reply = await super().ask(connection, f, key, value)
        if f == "read" and self.rng.random() < 1 / 3 and trio.current_time() - self.began_s < 20:
            return type(reply)()
        return reply


def delayed(delay_s):
    return lambda number, at_s: at_s + delay_s


def steady(number, at_s):
    return number


def leased(number, at_s):
    """The first jobs return to the empty queue one by one, since their worker has died."""
    return 28 + 5 * number if number < 5 else at_s


def batches(period_s, size):
    return lambda number, at_s: period_s * (1 + number // size)


def lossy(due):
    return lambda number, at_s: math.inf if number % 10 == 9 else due(number, at_s)


async def run_against(system, tmp_path, recoveries=1):
    """Return the run's record, its history's records, the notes on its screen, and how long it took."""
    history = io.BytesIO()
    shape = {"model": system.model, "operations": ("read", "add"), "faults": (), "rate_per_client": 15}
    run = system_run(system, tmp_path, history, **shape)
    delays_s = []
    run.state.progress.expect_delay = delays_s.append
    cluster = SimpleNamespace(nodes={}, serving=set(SITES), sites=SITES)
    run.state.recorder = Recorder(history, lanes=4, clock_ns=lambda: int(trio.current_time() * 1e9))
    generator = system.workload()
    workload = KeyedWorkload(
        run.state.params,
        run.state.recorder,
        lambda lane: SystemCaller(system, SITES, lane),
        generator,
        wait=run.clients._backlog_wait(generator),
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(workload.run)
        await trio.sleep(2)
        workload.stop()
    for _ in range(recoveries):
        await recover_and_read(run, workload, cluster)

    run.state.folder.history.write_bytes(history.getvalue())
    _, record = concluded(run, check_history(run.state.folder.history, 60, system.model, "key"))
    return SimpleNamespace(
        record=record,
        history=[json.loads(line) for line in run.state.folder.history.read_bytes().splitlines()],
        notes=[text for _, text, _ in run.state.progress.view.events],
        delays_s=delays_s,
        seconds=trio.current_time() - system.began_s,
    )


@both_models
@pytest.mark.parametrize(("delay_s", "longest_s"), [(0, 5.5), (20, 25)])
async def test_a_late_worker_is_awaited_no_longer_than_needed(model, delay_s, longest_s, tmp_path, autojump_clock):
    done = await run_against(JobQueue(model, delayed(delay_s)), tmp_path)
    assert done.record["history_verdict"] == "valid"
    assert done.seconds < longest_s
    assert done.delays_s == [30]
    assert any(re.match(r"waiting, after \d of 30 s: the .* \d+ ", note) for note in done.notes) == bool(delay_s)


@both_models
async def test_one_complete_read_does_not_end_the_wait_for_a_lagging_replica(model, tmp_path, autojump_clock):
    done = await run_against(LaggingReplica(model), tmp_path)
    assert done.record["history_verdict"] == "valid"
    assert done.seconds > 20


@sampled("eventual-set", "steady-and-lossy", "two-batches")
@both_models
@pytest.mark.parametrize(
    ("due", "patience_s"),
    [
        (steady, 30),
        (lossy(steady), 30),
        (batches(10, 10), 24),
        (batches(10, 10), 14),
        (batches(10, 10), 60),
        (lossy(batches(30, 1000)), 30),
    ],
    ids=["steady", "steady-and-lossy", "two-batches", "one-batch", "many-batches", "just-now"],
)
async def test_a_backlog_that_outlasts_the_wait_is_unknown(model, due, patience_s, tmp_path, autojump_clock):
    record = (await run_against(JobQueue(model, due, patience_s=patience_s), tmp_path)).record
    assert (record["verdict"], codes(record)[0], record["violations"]) == ("unknown", "still-catching-up", {})
    assert f"a wait of {patience_s} s" in record["reason"]
    assert record["adapter"]["works"]


@both_models
@pytest.mark.parametrize(
    ("due", "advice", "other"),
    [(steady, "--rate", "lease"), (leased, "lease", "--rate")],
    ids=["backlog", "leases"],
)
async def test_a_lower_rate_is_advised_only_for_a_backlog(model, due, advice, other, tmp_path, autojump_clock):
    record = (await run_against(JobQueue(model, due), tmp_path)).record
    assert (record["verdict"], codes(record)[0]) == ("unknown", "still-catching-up")
    assert advice in record["reason"]
    assert other not in record["reason"]


@both_models
@pytest.mark.parametrize("position", [0, -1], ids=["first", "last"])
async def test_a_single_missing_job_is_lost(model, position, tmp_path, autojump_clock):
    complete = JobQueue(model, delayed(0))
    await run_against(complete, tmp_path)
    missing = range(len(complete.jobs))[position]
    system = JobQueue(model, lambda number, at_s: math.inf if number == missing else at_s)
    assert (await run_against(system, tmp_path)).record["verdict"] == "invalid"


@sampled("eventual-set", "prompt", "half-late")
@both_models
@pytest.mark.parametrize(
    "due",
    [
        lossy(delayed(0)),
        lossy(delayed(20)),
        lossy(batches(10, 1000)),
        delayed(math.inf),
        lossy(lambda number, at_s: 20 * (number % 2)),
    ],
    ids=["prompt", "late", "one-batch", "dead", "half-late"],
)
async def test_adds_that_stopped_arriving_are_lost_after_the_wait(model, due, tmp_path, autojump_clock):
    record = (await run_against(JobQueue(model, due), tmp_path)).record
    assert record["verdict"] == "invalid"
    assert "after a wait of 30 s" in record["reason"]
    assert "after a wait of 30 s" in " ".join(record["headline"][:2])


@pytest.mark.parametrize("from_s", [0, 35])
@pytest.mark.parametrize(("model", "anomaly"), [("eventual-set", "phantom"), ("eventual-counter", "overcount")])
async def test_a_backlog_excuses_no_other_violation(model, anomaly, from_s, tmp_path, autojump_clock):
    record = (await run_against(JobQueue(model, steady, extra=[10**9], extra_from_s=from_s), tmp_path)).record
    assert (record["verdict"], list(record["violations"]), record["lost"]) == ("invalid", [anomaly], "")
    assert f"operation {record['core'][0]} " in record["reason"]


@both_models
@pytest.mark.parametrize(("until_s", "doubt"), [(28, None), (math.inf, "no-progress")])
async def test_reads_that_fail_during_the_wait_show_no_loss(model, until_s, doubt, tmp_path, autojump_clock):
    record = (await run_against(JobQueue(model, delayed(35), unreadable_s=(4, until_s)), tmp_path)).record
    assert record["history_verdict"] == ("unknown" if doubt else "valid")
    assert not doubt or doubt in codes(record)


async def test_a_long_wait_adds_few_reads_to_the_history(tmp_path, autojump_clock):
    system = JobQueue("eventual-set", lambda number, at_s: 0 if number else math.inf, patience_s=600)
    done = await run_against(system, tmp_path)
    polls = [one for one in done.history if (one["type"], one["f"]) == ("invoke", "read") and one["time"] > 6e9]
    assert {one["value"]["key"] for one in polls} == {system.jobs[0][1]}
    assert len(polls) < 60 * len(SITES)


async def test_a_second_recovery_gives_its_own_writes_time(tmp_path, autojump_clock):
    done = await run_against(JobQueue("eventual-set", delayed(10)), tmp_path, recoveries=2)
    assert done.record["history_verdict"] == "valid"


async def test_a_workload_of_the_user_waits_only_for_agreement(tmp_path, autojump_clock):
    class Own(Mix):
        pass

    own = Own(WORKLOADS["eventual-set"].weights, "eventual-set", accumulates=True, settle_s=1)
    done = await run_against(JobQueue("eventual-set", delayed(20), workload=lambda: own), tmp_path)
    assert done.record["verdict"] == "invalid"
    assert done.seconds < 4
