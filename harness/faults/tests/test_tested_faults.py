"""A fault counts only if it took effect, acknowledged updates were at stake, and they were read afterwards."""

import io

import pytest
import trio

from telegraft.harness.checks.setup.control import FIRST_UPDATES_S
from telegraft.harness.checks.setup.proxies import Proxies
from telegraft.harness.faults.ledger import FaultLedger
from telegraft.harness.faults.nemesis import Nemesis
from telegraft.harness.faults.schedule import Schedule
from telegraft.harness.faults.tests.support import plan, target
from telegraft.harness.report.tests.records import verdict_record
from telegraft.harness.run.fault_phase import WARM_UP_S
from telegraft.harness.run.tests.conclusion import check_in
from telegraft.harness.systems import NotDone
from telegraft.harness.systems.tests.scripted_system import SITES
from telegraft.harness.systems.tests.table_system import VALID, Table, system_run
from telegraft.harness.workloads.built_in_workloads import WORKLOADS, Mix
from telegraft.harness.workloads.operation_effects import OperationEffects
from telegraft.harness.workloads.recorder import Recorder
from telegraft.harness.workloads.workload import Request, Workload


class Lock(Workload):
    operations, model = ("acquire", "release"), "lock"

    def generate(self, client): ...


OPERATIONS = {
    "write": (Request("write", "x", 1), None),
    "read": (Request("read", "x"), 1),
    "read-other": (Request("read", "y"), None),
    "cas": (Request("cas", "x", [1, 2]), True),
    "mismatch": (Request("cas", "x", [7, 8]), False),
    "add": (Request("add", "x", 1), None),
    "enqueue": (Request("enqueue", "x", 1), None),
    "dequeue": (Request("dequeue", "x"), 1),
    "empty": (Request("dequeue", "x"), None),
    "txn-append": (Request("txn", value=[["append", "x", 1]]), []),
    "txn-read": (Request("txn", value=[["r", "x", None]]), []),
    "txn-own": (Request("txn", value=[["w", "x", 2], ["r", "x", None]]), []),
    "acquire": (Request("acquire", "x"), True),
    "refused": (Request("acquire", "x"), False),
}


@pytest.mark.parametrize(
    ("model", "events", "outcome"),
    [
        ("register", "write start down up heal read", "tested"),
        ("register", "start write down up heal read", "tested"),
        ("register", "read start down up heal write read", "untested"),
        ("register", "start down up write heal read", "untested"),
        ("register", "write start read down up heal write read", "untested"),
        ("register", "write start down up heal read-other", "untested"),
        ("register", "start write read heal write read", "tested"),
        ("register", "start write read heal", "untested"),
        ("cas-register", "mismatch start down up heal read", "untested"),
        ("cas-register", "write start down up heal mismatch", "untested"),
        ("cas-register", "write start down up heal cas", "tested"),
        ("set", "add start down up heal add read", "tested"),
        ("set", "add start down up heal add", "untested"),
        ("unordered-queue", "enqueue start down up heal dequeue", "tested"),
        ("unordered-queue", "enqueue dequeue start down up heal empty enqueue dequeue", "untested"),
        ("list-append", "txn-append start down up heal txn-read", "tested"),
        ("list-append", "txn-read start down up heal txn-append txn-read", "untested"),
        ("list-append", "txn-append start down up heal txn-append txn-own", "untested"),
        ("lock", "acquire start down up heal refused", "tested"),
        ("lock", "refused start down up heal acquire", "untested"),
    ],
)
def test_a_fault_is_tested_only_if_a_read_could_have_missed_an_update(model, events, outcome):
    workload = WORKLOADS.get(model, Lock())
    recorder = Recorder(io.BytesIO(), lanes=1)
    recorder.effects_of = OperationEffects(workload, workload.read_request("x"))
    ledger = recorder.ledger
    for event in events.split():
        if event == "start":
            entry = ledger.start("fault", "a fault", kills=(1,))
            entry.took_effect = True
        elif event == "heal":
            ledger.healed(entry)
        elif event in ("down", "up"):
            ledger.node_changed(1, event)
        else:
            request, reply = OPERATIONS[event]
            recorder.invoke(0, request.f, request.recorded)
            recorder.complete(0, "ok", {"reply": reply})
    assert ledger.outcome(entry) == outcome


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        (["add"], [], True),
        ([], ["add"], False),
        (["add"], ["overwrite"], False),
        (["add"], ["read", "overwrite"], True),
    ],
)
async def test_a_family_needs_no_retry_while_a_final_read_can_still_test_it(before, after, expected):
    recorder = Recorder(io.BytesIO(), lanes=1)
    ledger = recorder.ledger
    for kind in before:
        ledger.acknowledge([(kind, "x")], ledger.tick())
    entry = ledger.start("pause", "a pause")
    entry.took_effect = True
    ledger.healed(entry)
    for kind in after:
        ledger.acknowledge([(kind, "x")], ledger.tick())
    nemesis = Nemesis(Schedule(1, 4, ()), target(), recorder)
    assert (nemesis._may_have_tested("pause"), nemesis._may_have_tested("kill")) == (expected, False)


def test_a_fault_counts_as_missed_until_it_is_known_to_have_taken_effect():
    ledger = FaultLedger()
    assert ledger.outcome(ledger.start("crash-images", "a search that never began")) == "missed"


class Tickets(Workload):
    model = "tickets"
    reads = ()

    def __init__(self, *operations):
        self.operations = operations

    def generate(self, client): ...


@pytest.mark.parametrize(
    ("operations", "final_read", "f", "reply", "expected"),
    [
        (("add",), None, "add", None, ["add"]),
        (("add",), None, "add", 7, ["read", "add"]),
        (("sell", "count"), Request("count", "x"), "sell", 7, ["add"]),
        (("sell", "count"), Request("count", "x"), "count", 7, ["read"]),
        (("sell",), Request("sell", "x"), "sell", 7, ["read", "add"]),
    ],
)
def test_an_update_is_also_a_read_only_if_nothing_else_shows_the_state(operations, final_read, f, reply, expected):
    effects = OperationEffects(Tickets(*operations), final_read)
    assert [kind for kind, _ in effects(f, {"key": "x"}, reply)] == expected


class OneNode(Table):
    """Serves while its node is up, from ``serves_from_s`` on."""

    serves_from_s, latency_s, own_workload = 0, 0, None

    def workload(self):
        return self.own_workload or super().workload()

    async def ask(self, connection, f, key, value):
        await trio.sleep(self.latency_s)
        if self.node.state != "up" or trio.current_time() < self.serves_from_s:
            raise NotDone("unavailable")
        return await super().ask(connection, f, key, value)


async def killed_at_once(tmp_path, model, *, down_ms=300, **settings):
    """The verdict of a run of 2 s whose schedule begins with its only fault."""
    cluster = target(1).cluster
    cluster.sites = cluster.all_sites = {1: SITES[1]}
    system = OneNode(model)
    vars(system).update(settings, node=cluster.nodes[1])
    schedule = (plan("kill", "one", aim="anyone", order=(1,), start_ms=0, duration_ms=down_ms),)
    shape = {"nodes": 1, "duration_s": 2, "operations": system.workload().operations}
    run = system_run(system, tmp_path, io.BytesIO(), faults=("kill",), schedule=schedule, **shape)
    run.state.time_scale = 1
    run.use(cluster)
    run.state.observer.leader = lambda: 1
    await run.use_clients()
    check_in(run, Proxies).judge = lambda history: ()  # its links have carried nothing
    record = verdict_record(run.state.params, run.findings(VALID), run_dir="x", replay="y", duration_s=2)
    return record | {"in_control": run.state.recorder.uncounted.total()}


class WithoutFinalReads(Workload):
    operations, model = ("read", "add"), "set"

    def generate(self, client):
        return Request("read", "x") if client.operations % 2 else self.update_request(client, "x")

    def update_request(self, client, key):
        return Request("add", key, client.unique())


@pytest.mark.long
@pytest.mark.parametrize(
    ("model", "settings"),
    [
        ("kv", {}),
        ("unordered-queue", {}),
        ("set", {"serves_from_s": 5}),
        ("set", {"latency_s": 1}),
        ("set", {"down_ms": 2000}),
        ("set", {"down_ms": 2000, "own_workload": WithoutFinalReads()}),
        ("register", {"own_workload": Mix({"read": 0, "write": 100}, "register", accumulates=True, keys=1)}),
    ],
)
async def test_one_early_kill_of_a_correct_node_is_tested(model, settings, tmp_path, autojump_clock):
    record = await killed_at_once(tmp_path, model, **settings)
    succeeded = sum(tally["ok"] for tally in record["operations"].values()) - record["in_control"]
    advice = "use a longer --duration, or a higher --rate if you have set it"
    too_few = [f"too few operations that succeeded: {succeeded} of at least 200 ({advice})"]
    assert record["doubts"] == (too_few if succeeded < 200 else [])
    assert record["fault_outcomes"] == {"kill": {"tested": 1, "untested": 0, "missed": 0}}


@pytest.mark.long
async def test_a_node_that_serves_only_after_its_kill_is_unknown(tmp_path, autojump_clock, monkeypatch):
    async def in_this_thread(function, *arguments, **options):  # virtual time would pass during a thread's work
        return function(*arguments)

    monkeypatch.setattr(trio.to_thread, "run_sync", in_this_thread)
    record = await killed_at_once(tmp_path, "set", serves_from_s=FIRST_UPDATES_S + WARM_UP_S + 1)
    assert (record["verdict"], record["faults_missed"]) == ("unknown", ["kill"])
    assert record["reason"].startswith("requested faults tested nothing: kill")
    assert "(untested: no acknowledged update was at stake)" in record["fault_notes"][0]


@pytest.mark.parametrize(
    ("events", "outcome"),
    [
        ("start add invoke return heal other", "tested"),
        ("start invoke add return heal other", "untested"),
        ("add invoke start return heal other", "untested"),
        ("add start heal invoke return", "tested"),
        ("add start invoke heal return", "untested"),
        ("start add heal invoke return", "tested"),
        ("start heal add invoke return", "untested"),
    ],
)
def test_a_slow_read_counts_from_its_invocation(events, outcome):
    ledger = FaultLedger()
    for event in events.split():
        match event:
            case "start":
                entry = ledger.start("partition", "")
                entry.took_effect = True
            case "heal":
                ledger.healed(entry)
            case "add":
                ledger.acknowledge([("add", "x")], 0)
            case "invoke":
                invoked_at = ledger.tick()
            case "return":
                ledger.acknowledge([("read", "x")], invoked_at)
            case "other":
                ledger.acknowledge([("read", "y")], ledger.tick())
    assert ledger.outcome(entry) == outcome


def test_the_ledger_is_drained_only_after_an_update_and_its_removal():
    ledger = FaultLedger()
    for kind in ("add", "remove"):
        assert not ledger.is_drained
        ledger.acknowledge([(kind, "x")], ledger.tick())
    assert ledger.is_drained
