"""One client alone shows a mistake in the set-up, and spares what needs concurrency or a second node."""

import json
from types import SimpleNamespace
from unittest.mock import AsyncMock, patch

import pytest
import trio

from telegraft.harness.checks.setup.control import FIRST_UPDATES_PER_CLIENT, FIRST_UPDATES_S, PROBES, TEST, Control
from telegraft.harness.checks.setup.crash_loops import CrashLoops
from telegraft.harness.checks.setup.initial_data import EmptyKeys
from telegraft.harness.checks.setup.read_values import WrittenValues
from telegraft.harness.checks.tests.support import (
    VALID,
    MemoryStore,
    beside,
    clients_of,
    cluster_of,
    invalid,
    merged,
    outcome,
    params_of,
    record,
    state_of,
)
from telegraft.harness.run.tests.conclusion import check_in, idle_run, set_course
from telegraft.harness.systems import NotDone
from telegraft.harness.systems.service.tests.line_store import Store
from telegraft.harness.systems.tests.scripted_system import SITES
from telegraft.harness.verdict.checker_process import check_history
from telegraft.harness.verdict.decide import sanity_rows
from telegraft.harness.workloads.built_in_workloads import WORKLOADS
from telegraft.harness.workloads.keyed_workload import KeyedWorkload
from telegraft.harness.workloads.recorder import Recorder


async def controlled(folder, system, leader=None, initial=None, first_updates=False, **params):
    """Return the check after its calls, and the checker's result. By default, only the lone client makes calls."""
    workload = system.workload()
    checker = {"model": workload.model, "partition_by": workload.partition_by}
    run = state_of(params_of(system, checker=checker, **params), cluster_of())
    run.observer = SimpleNamespace(leader=lambda: leader)
    history = record(SimpleNamespace(run=run), folder)
    clients = clients_of(run, system)
    updates = KeyedWorkload.run_first_updates if first_updates else AsyncMock()
    with patch.object(KeyedWorkload, "run_first_updates", updates), patch.object(EmptyKeys, "initial", initial):
        if not await clients.begin():
            await clients.final_reads()

    check = check_in(clients, Control)
    check.clients = clients.workload
    return check, check_history(history, 60, **checker)


def run_after(check, folder):
    """Return a whole run that has the calls of this check."""
    run = idle_run(check.params, folder, adapter=check.system)
    run.state.recorder = check.run.recorder
    return run


@pytest.mark.parametrize("model", [model for model in WORKLOADS if not model.startswith("eventual")])
async def test_correct_store_passes_with_one_call_at_a_time_through_one_node(tmp_path, autojump_clock, model):
    system = MemoryStore(model)
    check, history = await controlled(tmp_path, system)
    assert (check.run.course.has_ended_early, history.verdict, set(system.asked)) == (False, "valid", {1})
    types = [json.loads(line)["type"] for line in check.run.folder.history.read_text().splitlines()]
    assert types == ["invoke", "ok"] * len(system.asked)
    assert merged(check, invalid()).history_check.reason == "why"


@pytest.mark.parametrize("model", ["eventual-set", "eventual-counter"])
async def test_eventual_workload_has_no_control(tmp_path, autojump_clock, model):
    check, _ = await controlled(tmp_path, MemoryStore(model))
    assert (check.system.asked, check.run.course.has_ended_early) == ([], False)


def only_prepared_keys(apply, f, key, value):
    """Like an UPDATE on a table that has a row for each of the workload's first keys."""
    if f == "txn":
        return [apply(f, key, [step])[0] if len(step[1]) < 6 else step for step in value]
    return apply(f, key, value) if len(key) < 6 or f in ("read", "get", "dequeue") else None


@pytest.mark.parametrize("model", ["register", "set", "counter", "unordered-queue", "list-append"])
async def test_store_that_ignores_unknown_keys_passes_on_those_of_the_workload(tmp_path, autojump_clock, model):
    check, history = await controlled(tmp_path, MemoryStore(model, only_prepared_keys, 0.1), first_updates=True)
    assert (check.run.course.has_ended_early, history.verdict) == (False, "valid")


@pytest.mark.parametrize("lost", [1, 2])
async def test_lost_first_updates_count_if_a_later_one_shows(tmp_path, autojump_clock, lost):
    def lose_first(apply, *call):
        return apply(*call) if len(system.asked) > 2 * lost else None

    system = MemoryStore(flaw=lose_first, delay_s=0.25)
    check, _ = await controlled(tmp_path, system)
    assert check.run.course.has_ended_early


MISTAKES = {
    "wrong route": ("register", lambda apply, f, key, value: apply(f, f + key, value), "invalid writes-never-read"),
    "wrong reply": ("register", lambda apply, *call: "ok", "invalid writes-never-read"),
    "swapped cas": (
        "cas-register",
        lambda apply, f, key, value: apply(f, key, value[::-1] if f == "cas" else value),
        "invalid cas-never-swapped",
    ),
    "wrapped value": ("register", lambda apply, f, key, value: apply(f, key, {"v": value}), "unknown value-wrapped"),
    "ignored key": ("register", lambda apply, f, key, value: apply(f, "k", value), "unknown key-ignored"),
    "ignored amount": ("counter", lambda apply, f, key, value: apply(f, key, 1), "unknown amount-ignored"),
    "constant idempotency key": (
        "set",
        lambda apply, f, key, value: apply("read", key, None) or apply(f, key, value),
        "invalid",
    ),
}


@pytest.mark.long
@pytest.mark.parametrize("mistake", MISTAKES)
async def test_mistake_ends_the_run_and_keeps_its_doubt(tmp_path, autojump_clock, mistake):
    model, flaw, expected = MISTAKES[mistake]
    check, _ = await controlled(tmp_path, MemoryStore(model, flaw), first_updates=True)
    history = check.history
    assert check.run.course.has_ended_early
    assert min(history.core) >= check._first_index > 0
    assert outcome(check, history, *beside(check, WrittenValues).judge(history)) == expected


@pytest.mark.long
async def test_late_worker_fails_with_both_causes_and_its_adds_are_read_in_the_end(tmp_path, autojump_clock):
    jobs = []

    def worker(apply, f, key, value):
        if f == "add":
            return jobs.append((trio.current_time() + 0.4, key, value))
        return [job for due_s, of_key, job in jobs if of_key == key and due_s < trio.current_time()]

    check, history = await controlled(tmp_path, MemoryStore("set", worker), leader=2)
    assert (check.run.course.has_ended_early, set(check.system.asked)) == (True, {2})
    reason = merged(check, history).history_check.reason
    assert all(words in reason for words in ("No fault and no concurrency", "node 2", "the adapter", "a real bug"))
    assert reason.endswith("use the model eventual-set")
    last_reads = check.run.folder.history.read_text().splitlines()[-7::2]
    assert sum(len(json.loads(line)["value"]["reply"]) for line in last_reads) == len(jobs) - PROBES


class Racing(MemoryStore):
    async def ask(self, connection, f, key, value):
        old = await super().ask(connection, "read", key, None)
        return old if f == "read" else await super().ask(connection, "write", key, (old or 0) + value)


class StaleReplicas(MemoryStore):
    async def ask(self, connection, f, key, value):
        return await super().ask(connection, f, key, value) if connection == 1 or f != "read" else 0


@pytest.mark.parametrize("kind", [Racing, StaleReplicas])
async def test_bug_that_needs_a_second_client_or_node_passes(tmp_path, autojump_clock, kind):
    check, history = await controlled(tmp_path, kind("counter"))
    assert (check.run.course.has_ended_early, history.verdict) == (False, "valid")


class LateTable(MemoryStore):
    """The first updates each install an empty table. A bank instead loses money in its first transfers."""

    has_table = False
    waiting = 0

    async def ask(self, connection, f, key, value):
        is_update = f not in ("read", "get", "dequeue") and (f != "txn" or "append" in str(value))
        if is_update and not self.has_table:
            self.waiting += 1
            await trio.sleep(0.2 + 0.02 * self.waiting)
            if self.has_table:
                self.store = Store(self.model)
                self.balances["ann"] -= 1
            self.has_table = True
        return await super().ask(connection, f, key, value)


@pytest.mark.long
@pytest.mark.parametrize("model", [model for model in WORKLOADS if not model.startswith("eventual")])
@pytest.mark.parametrize("kind", [MemoryStore, LateTable])
async def test_race_in_a_set_up_is_found_but_not_blamed_on_the_control(tmp_path, autojump_clock, model, kind):
    check, _ = await controlled(tmp_path, kind(model, delay_s=0.01), first_updates=True)
    assert not check.run.course.has_ended_early
    assert check.run.recorder.uncounted.total() > check._first_index / 2 + 60

    assert await check.clients.read_everything() == ""
    workload = check.system.workload()
    history = check_history(check.run.folder.history, 60, workload.model, workload.partition_by)
    assert history.verdict == ("invalid" if kind is LateTable else "valid")


async def test_first_update_that_timed_out_leaves_out_the_control(tmp_path, autojump_clock):
    check, _ = await controlled(tmp_path, MemoryStore(delay_s=60), first_updates=True)
    assert check.run.recorder.records == check._first_index > 0


async def test_first_update_with_a_broken_connection_keeps_the_control(tmp_path, autojump_clock):
    def reset_once(apply, f, key, value):
        if f == "write" and not resets:
            resets.append(key)
            raise ConnectionResetError
        return apply(f, key, value)

    resets = []
    check, _ = await controlled(tmp_path, MemoryStore(flaw=reset_once, delay_s=0.1), first_updates=True)
    assert check.run.recorder.tallies["write"].unknown == 1
    assert check.run.recorder.records > check._first_index


async def test_clients_make_their_first_updates_and_later_go_on(tmp_path, autojump_clock):
    check, _ = await controlled(tmp_path, MemoryStore(delay_s=0.1), first_updates=True)
    first = [record for record in check._records() if record["index"] < check._first_index]
    updates = [record for record in first if (record["type"], record["f"]) == ("ok", "write")]
    assert len(updates) >= FIRST_UPDATES_PER_CLIENT * check.params.clients

    with trio.move_on_after(1):
        await check.clients.run()
    assert check.run.recorder.counted_successes


async def test_failed_control_reads_the_keys_of_the_first_updates_too(tmp_path, autojump_clock):
    system = MemoryStore(flaw=lambda apply, f, key, value: apply(f, "one key", value), delay_s=0.1)
    check, _ = await controlled(tmp_path, system, first_updates=True)
    keys = [(record["index"], record["value"]["key"]) for record in check._records() if record["type"] == "invoke"]
    earlier = {key for index, key in keys if index < check._first_index}
    assert set() < earlier < {key for index, key in keys if index >= check._first_index}


async def test_clients_with_a_low_rate_do_not_delay_the_control(tmp_path, autojump_clock):
    await controlled(tmp_path, MemoryStore(), first_updates=True, rate_per_client=0.05)
    assert trio.current_time() < FIRST_UPDATES_S + TEST.longest_s + 0.1


async def test_run_reports_the_violation_of_its_failed_control(tmp_path):
    run = idle_run(params_of(), tmp_path, adapter=MemoryStore())
    history = check_in(run, Control).history = invalid()
    assert await run.check_history() is history


async def test_no_call_follows_an_update_of_unknown_outcome(tmp_path, autojump_clock):
    calls = []

    def reset(apply, f, key, value):
        calls.append(f)
        if f == "write":
            raise ConnectionResetError

    check, _ = await controlled(tmp_path, MemoryStore(flaw=reset))
    assert (check.run.course.has_ended_early, calls[calls.index("write") :]) == (False, ["write"])


@pytest.mark.parametrize(("failures", "calls"), [(4, 126), (5, 5)])
async def test_five_failures_in_a_row_end_the_control_but_not_the_run(tmp_path, autojump_clock, failures, calls):
    def refuse(apply, *call):
        if len(system.asked) % 100 in range(1, failures + 1):
            raise NotDone("busy")
        return apply(*call)

    system = MemoryStore(flaw=refuse)
    check, _ = await controlled(tmp_path, system)
    assert (check.run.course.has_ended_early, len(system.asked)) == (False, calls)


async def test_slow_store_gets_three_seconds(tmp_path, autojump_clock):
    check, _ = await controlled(tmp_path, MemoryStore(delay_s=0.125))
    assert len(check.system.asked) == 24


async def test_calls_do_not_count_toward_the_required_operations_and_updates(tmp_path, autojump_clock):
    check, _ = await controlled(tmp_path, MemoryStore())
    run = run_after(check, tmp_path)
    run.state.recorder.tallies["read"].ok += 7
    assert sanity_rows(check.params, run.findings(VALID))[0].observed == 7
    assert run.state.recorder.ledger.updates == 0


async def test_failed_control_keeps_the_clients_from_starting(tmp_path, autojump_clock):
    system = MemoryStore(flaw=lambda apply, *call: 7, delay_s=0.25)
    run = idle_run(params_of(), tmp_path, adapter=system)
    run.state.cluster.sites = SITES
    with run.state.folder.history.open("wb", buffering=0) as history:
        run.state.recorder = Recorder(history, lanes=64)
        assert not await run.clients.begin()
    assert run.findings(VALID).has_ended_early
    assert system.asked


@pytest.mark.parametrize(("default", "fails"), [(-7, False), (None, True)])
async def test_keys_begin_with_the_value_that_another_check_has_found(tmp_path, autojump_clock, default, fails):
    system = MemoryStore(flaw=lambda apply, f, *rest: apply(f, *rest) or (default if f == "read" else None))
    check, _ = await controlled(tmp_path, system, initial="-7")
    assert check.run.course.has_ended_early == fails


async def test_checks_still_observe_the_nodes_after_a_failed_control(tmp_path):
    run = idle_run(params_of(), tmp_path, adapter=MemoryStore())
    observer = check_in(run, CrashLoops)
    observer.at_early_end = AsyncMock()
    set_course(run.state, has_ended_early=True)
    assert not await run.clients.final_reads()
    observer.at_early_end.assert_awaited_once()


async def test_every_call_is_recorded_with_its_real_interval(tmp_path, autojump_clock, monkeypatch):
    monkeypatch.setattr(Recorder, "now_ns", lambda self: round(trio.current_time() * 1e9))
    system = MemoryStore("set", delay_s=0.01)
    check, _ = await controlled(tmp_path, system)
    times = [json.loads(line)["time"] for line in check.run.folder.history.read_text().splitlines()]
    assert {round((end - begin) / 1e6) for begin, end in zip(times[::2], times[1::2], strict=True)} == {10}
