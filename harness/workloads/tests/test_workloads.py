"""Workloads of adapters, the built-in ones beyond linearizability, pinned writers, and options drawn per seed."""

import io
import json
import re
import shutil
from collections import defaultdict
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace

import msgspec
import pytest
import trio
from typer.testing import CliRunner

from telegraft.harness.campaign.track_record import expected_verdicts
from telegraft.harness.chat.params import ChatParams
from telegraft.harness.checks.history.lost_writes import lost_writes
from telegraft.harness.checks.history_calls import contradiction_lines
from telegraft.harness.cli import harness_app
from telegraft.harness.report.page import write_report
from telegraft.harness.run.tests.conclusion import concluded, set_course
from telegraft.harness.saved_runs.tests.saved_results import saved_result
from telegraft.harness.systems import NotDone, Request, System, Workload
from telegraft.harness.systems.adapter_calls import SystemCaller
from telegraft.harness.systems.adapters.postgresql import PostgreSQL
from telegraft.harness.systems.registry import SystemUnusable
from telegraft.harness.systems.tests.forked_commands import run_command
from telegraft.harness.systems.tests.scripted_system import SITES, params_for
from telegraft.harness.systems.tests.table_system import Table, recover_and_read, system_run, waits_of
from telegraft.harness.verdict.checker_process import check_history, check_in_subprocess
from telegraft.harness.workloads.built_in_workloads import WORKLOADS
from telegraft.harness.workloads.keyed_workload import KeyedWorkload
from telegraft.harness.workloads.recorded_calls import PINNED_WRITERS, SetUpFailed
from telegraft.harness.workloads.recorder import Recorder

OWN = Path(__file__).with_name("small_workload.py")


async def used(system, tmp_path, *, seconds=3, finish=True, **check_options):
    """Run the system's workload with pinned writers, and check the history. Returns the result and the records."""
    stream, workload = io.BytesIO(), system.workload()
    recorder = Recorder(stream, lanes=4, clock_ns=lambda: int(trio.current_time() * 1e9))
    clients = KeyedWorkload(
        ChatParams(seed=1, clients=4),
        recorder,
        lambda lane: SystemCaller(system, SITES, lane, workload.reads),
        workload,
        pinned_writers=PINNED_WRITERS,
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(clients.run)
        await trio.sleep(seconds)
        clients.stop()
    if finish:
        assert await clients.wait_for_progress() == await clients.read_everything() == ""
    history = tmp_path / "history.jsonl"
    history.write_bytes(stream.getvalue())
    found = check_history(
        history, 60, workload.model, workload.partition_by, {**workload.check_options, **check_options}
    )
    return found, [json.loads(line) for line in stream.getvalue().splitlines()]


# --- options ---


def own_params(*options, seed=1):
    return params_for(OWN, options=options, seed=seed)


@pytest.mark.long
def test_each_seed_draws_options_and_explicit_ones_win():
    first = own_params()
    drawn = [first.with_seed(seed).drawn_options for seed in range(12)]
    assert drawn[1] == first.drawn_options == {"size": "163", "color": "green"}
    assert {one["color"] for one in drawn} == {"red", "green", "blue"}
    assert first.with_seed(7) == own_params(seed=7)
    pinned = own_params("size=5").with_seed(7)
    assert (pinned.options, pinned.drawn_options) == ({"size": "5"}, {"color": drawn[7]["color"]})
    assert "--option size=163 --option color=green" in first.replay_command(Path("runs"))
    assert ChatParams(seed=1).with_seed(2) == ChatParams(seed=2)


def test_a_drawn_option_that_is_given_without_a_value_is_rejected():
    with pytest.raises(SystemUnusable, match="color needs a value, as in color=red"):
        own_params("color")


@pytest.mark.long
@pytest.mark.parametrize(
    ("old", "new", "output"),
    [
        ('("red", "green", "blue")', '{"red", "green"}', r"option_ranges\['color'\] must be a non-empty tuple"),
        ('("red", "green", "blue")', '"red"', "must be a non-empty tuple"),
        ("set_up_first = True", "data_files = ('data/*')", "`data_files` of the adapter must be a tuple"),
        ("set_up_first = True", "faults = None", "`faults` of the adapter must be a tuple"),
        ("set_up_first = True", "udp_ports = 'client'", "`udp_ports` of the adapter must be a tuple"),
        ("set_up_first = True", "udp_ports = ('serf',)", r"expected a tuple of names from `ports` \(client\)"),
        ("set_up_first = True", "fault_s = 3", r"`fault_s` of the adapter must be \(shortest, longest\)"),
        ("set_up_first = True", "fault_s = (4, 2)", r"`fault_s` of the adapter must be \(shortest, longest\)"),
        ("set_up_first = True", "option_ranges = ['a']", "`option_ranges` of the adapter must be a dictionary"),
        ('("read", "write")', '"read"', "`operations` of the workload must be a tuple of names"),
        ("def workload(", "def other(", r"unsupported model 'highest'\. The adapter"),
        ("range(1000)", "()", "must be a non-empty tuple"),
        ("return Writes()", "return Writes", "must return an instance of a subclass of Workload"),
        ("    model = Highest\n", "", "`workload` of mine failed: AttributeError.*'model'"),
        ("model = Highest", "model = Highest()", "`model` must be a name, or a class at the top level"),
        ("model = Highest", "model = 'eventual-set'; settle_s = 1", "eventual-set needs `read_request` and a"),
        ("model = Highest", "model = 'eventual-counter'; read_request = print", "and a positive `settle_s`"),
        ("model = Highest", "model = 'lowest'", "cannot be checked: unknown model 'lowest'"),
        ("model = Highest", "model = 'bank'; check_options = {'speed': '1'}", "unknown check option 'speed'"),
    ],
)
def test_a_mistake_in_the_adapter_is_named_before_the_run(old, new, output, tmp_path):
    (tmp_path / "mine.py").write_text(OWN.read_text().replace(old, new))
    with pytest.raises(SystemUnusable, match=output):
        params_for(tmp_path / "mine.py", faults=())


DRAIN = "from telegraft.harness.systems import AdapterFault as F; faults = (F('drain', {}, removes_node=True),); del F"


@pytest.mark.parametrize(
    ("attribute", "options", "message"),
    [
        (DRAIN.format("print"), "", "--system: the fault drain must name"),
        (DRAIN.format("'close'"), "--faults drian", "--faults: unknown fault family"),
        (DRAIN.format("'close'"), "--faults drain --targets all", "--targets: drain may hit only a minority"),
        ("has_leader = False", "--targets all,leader", "--targets: mine has no leader"),
        ("", "--targets=", "--targets: it is empty"),
    ],
)
def test_a_usage_error_names_the_option_at_fault(attribute, options, message, tmp_path):
    (tmp_path / "mine.py").write_text(OWN.read_text().replace("set_up_first = True", attribute))
    words = ["run", "--system", str(tmp_path / "mine.py"), "--out", str(tmp_path), *options.split()]
    result = CliRunner().invoke(harness_app, words)
    assert (result.exit_code, message in re.sub(r"[\s│]+", " ", result.output)) == (2, True), result.output


@pytest.mark.long
def test_an_adapter_may_have_any_names_but_an_override_must_exist(tmp_path):
    def params_with(name, attributes):
        (tmp_path / name).write_text(OWN.read_text().replace("set_up_first = True", attributes))
        return params_for(tmp_path / name, faults=())

    marked = "from typing import override as _override\n    @_override\n    def {}(self): return ''"
    with pytest.raises(SystemUnusable, match="`verison` of the adapter is marked with @override"):
        params_with("typo.py", marked.format("verison"))
    assert params_with("mine.py", f"port = option = model = closed = 1\n    {marked.format('version')}").operations


# --- set_up before health ---


@pytest.mark.parametrize(
    ("retry", "output"), [(False, "failed: OSError: 1$"), (True, r"last attempt failed: OSError: \d\d")]
)
async def test_an_early_set_up_that_never_succeeds_names_its_error(retry, output, tmp_path, autojump_clock):
    class Refusing(Table):
        async def set_up(self, sites):
            self.set_ups += 1
            raise OSError(self.set_ups)

    run = system_run(Refusing(), tmp_path, io.BytesIO())
    cluster = SimpleNamespace(sites=SITES, nodes={1: SimpleNamespace(label="node 1", crashed="", log_tail=str)})
    with pytest.raises(SetUpFailed, match=output):
        await waits_of(run, cluster).set_up(retry=retry)


async def test_recovery_leaves_out_a_node_that_rejected_a_damaged_file(tmp_path, autojump_clock):
    class Two(Table):
        async def is_healthy(self, sites):
            return 3 not in sites

        async def connect(self, site):
            if site.node == 3:
                raise ConnectionRefusedError
            return site.node

    system = Two()
    await system.set_up(SITES)
    run = system_run(system, tmp_path, io.BytesIO())
    nodes = {node: SimpleNamespace(state="up", crashed=node == 3) for node in SITES}
    workload = KeyedWorkload(
        run.state.params, run.state.recorder, lambda n: SystemCaller(system, SITES, n), system.workload()
    )
    await recover_and_read(run, workload, SimpleNamespace(sites=SITES, nodes=nodes, serving={1, 2}))
    assert run.state.course.liveness == ""


# --- pinned writers ---


@pytest.mark.long
@pytest.mark.parametrize("model", WORKLOADS)
async def test_writes_stay_pending_at_a_node_that_does_not_answer(model, tmp_path, autojump_clock):
    class Deposed(Table):
        pending, most_late = 0, 0

        async def ask(self, connection, f, key, value):
            if (model, f) == ("bank-total", "read") and connection != 3:
                return {"a": 5, "b": 5}
            if connection != 3:
                raise NotDone
            is_write = f not in ("read", "get", "dequeue") and (f != "txn" or any(s[0] == "append" for s in value))
            self.pending += is_write
            if trio.current_time() > 6:  # after several timeouts
                self.most_late = max(self.most_late, self.pending)
            try:
                await trio.sleep_forever()
            finally:
                self.pending -= is_write

        async def connect(self, site):
            # The clients that fail over leave, and never come back.
            if site.node != 3:
                return site.node
            return 3 if site is pinned[3] else 1

    system, stream, workload = Deposed(model), io.BytesIO(), WORKLOADS[model]
    pinned = {node: SimpleNamespace(node=node) for node in SITES}

    def caller_of(lane):
        free, fixed = SystemCaller(system, SITES, lane), SystemCaller(system, pinned, lane)
        return SimpleNamespace(
            call=lambda *call, node, **more: (fixed if node else free).call(*call, node=node, **more)
        )

    params = ChatParams(seed=1, clients=4, rate_per_client=8)
    clients = KeyedWorkload(params, Recorder(stream, lanes=4), caller_of, workload, pinned_writers=PINNED_WRITERS)
    with trio.move_on_after(20):
        await clients.run()
    assert system.most_late == PINNED_WRITERS


@pytest.mark.long
async def test_pinned_writers_slow_down_after_errors_of_unknown_outcome(tmp_path, autojump_clock):
    _, records = await used(
        Table("set"), tmp_path, seconds=5, finish=False
    )  # it has no table, so all calls fail at once
    assert 9 < len([one for one in records if one["type"] == "info" and one["process"] % 16 >= 4]) <= 9 * 11


# --- eventual consistency ---


class Replicated(Table):
    """Each node applies an add at once, and the others ``lag_s`` later."""

    def __init__(self, model, lag_s):
        super().__init__(model)
        self.lag_s, self.adds = lag_s, defaultdict(list)

    async def ask(self, connection, f, key, value):
        await trio.sleep(0.01)
        now = trio.current_time()
        if f == "add":
            return self.adds[key].append((connection, now, value))
        assert f == "read"
        seen = [value for node, at, value in self.adds[key] if node == connection or at + self.lag_s <= now]
        return sum(seen) if self.model == "eventual-counter" else seen


@pytest.mark.long
@pytest.mark.parametrize(
    ("model", "lag_s", "anomaly"),
    [
        ("eventual-set", 10, ""),
        ("eventual-counter", 10, ""),
        ("eventual-set", 1000, "lost-write"),
        ("eventual-counter", 1000, "undercount"),
    ],
)
async def test_final_reads_wait_for_slow_replicas_but_not_forever(model, lag_s, anomaly, tmp_path, autojump_clock):
    found, records = await used(Replicated(model, lag_s), tmp_path, seconds=1)
    assert (found.verdict, found.anomaly) == ("invalid" if anomaly else "valid", anomaly), found
    assert {one["value"]["node"] for one in records if (one["f"], one["type"]) == ("final-read", "ok")} == {1, 2, 3}


def history_of(path, steps):
    """Each step is an operation on one key, its value or reply, and the node."""
    with path.open("wb") as stream:
        recorder = Recorder(stream, lanes=1, clock_ns=iter(range(0, 10**12, 10**9)).__next__)
        for f, value, node in steps:
            request = Request(f, "a", value if f == "add" else None).recorded
            recorder.invoke(0, f, request)
            recorder.complete(0, "ok", {"request": request, "reply": None if f == "add" else value, "node": node})
    return path


def test_stale_read_without_final_reads_is_not_a_violation(tmp_path):
    run = system_run(Table("eventual-set"), tmp_path, io.BytesIO(), model="eventual-set")
    history_of(run.state.folder.history, [("add", 1, 1), ("read", [], 2)])
    checked = check_history(run.state.folder.history, 60, "eventual-set", "key")
    assert run.findings(checked).history_check.verdict == "unknown"
    set_course(run.state, has_read_everything=True)
    assert run.findings(checked).history_check.verdict == "invalid"


# --- lost writes ---

ADDS = [("add", 1, 1), ("add", 2, 1), ("add", 3, 2)]


@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize(
    ("reads", "output"),
    [
        ([[1, 2, 3], [1, 2, 3]], ""),
        ([[1, 3], [1, 3]], "1 of 3 acknowledged adds is missing"),
        (
            [[1, 2, 3], [3]],
            "2 of 3 acknowledged adds are missing on at least one node (node 2 lacks 2 that node 1 has)",
        ),
        (
            [[1], [3]],
            "3 of 3 acknowledged adds are missing on at least one node (node 1 lacks 1 that "
            "node 2 has, node 2 lacks 1 that node 1 has, no node has the other 1)",
        ),
    ],
)
def test_replicas_that_lack_writes_are_named_whichever_was_read_last(reads, output, order, tmp_path):
    finals = [("read", elements, node) for node, elements in enumerate(reads, 1)][::order]
    assert getattr(lost_writes(history_of(tmp_path / "h", [*ADDS, *finals])), "summary", "").partition(";")[0] == output


@pytest.mark.parametrize(
    ("model", "early_read", "anomaly"),
    [("set", [], "stale-read"), ("eventual-set", [1, 9], "phantom"), ("set", [1], "lost-write")],
)
def test_a_loss_leads_the_verdict_only_if_no_other_violation_came_first(model, early_read, anomaly, tmp_path):
    run = system_run(Table(model), tmp_path, io.BytesIO(), model=model)
    set_course(run.state, has_read_everything=True)
    history_of(run.state.folder.history, [ADDS[0], ("read", early_read, 1), *ADDS[1:], ("read", [1, 3], 1)])
    _, record = concluded(run, check_history(run.state.folder.history, 60, model, "key"))
    title, *lines = record["headline"]
    assert record["anomaly"] == anomaly
    assert title.lower().startswith(f"invalid  {anomaly.replace('-', ' ')}{' value' * (anomaly == 'phantom')}")
    assert record["lost"].startswith("1 of 3")
    if anomaly == "lost-write":
        assert title == f"INVALID  Lost write: {record['lost']}."
    else:
        assert title.endswith("#2 of key a.")
        assert record["lost"] in lines[1:]


def test_the_earliest_loss_is_described_although_a_later_one_is_larger(tmp_path):
    with (tmp_path / "h").open("wb") as stream:
        now_s = 0
        recorder = Recorder(stream, lanes=1, clock_ns=lambda: now_s * 10**9)
        for now_s in (5, 50, 51, 60):
            f, request = ("add", {"key": "a", "value": now_s}) if now_s < 60 else ("read", {"key": "a"})
            recorder.invoke(0, f, request)
            recorder.complete(0, "ok", {"request": request, "reply": None if f == "add" else [], "node": 1})
    assert lost_writes(tmp_path / "h").summary.endswith("one was acknowledged by node 1 at 5.0 s")


def test_a_node_that_was_last_read_during_the_run_has_lost_nothing(tmp_path):
    steps = [ADDS[0], ("read", [], 3), *ADDS[1:], ("read", [1, 2, 3], 1)]
    assert lost_writes(history_of(tmp_path / "h", steps)) is None


@pytest.mark.long
async def test_the_checker_finds_a_model_on_a_path_that_the_adapter_added(tmp_path, monkeypatch):
    (tmp_path / "own_models.py").write_text("from telegraft.harness.workloads.tests.small_workload import Highest")
    monkeypatch.syspath_prepend(tmp_path)
    history = history_of(tmp_path / "h", [("read", 0, 1)])
    assert (await check_in_subprocess(history, 60, "own_models:Highest", "key")).verdict == "valid"


# --- workloads without keys ---


class Lists(Table):
    """Executes a transaction at once or, if not ``is_atomic``, step by step."""

    is_atomic = True

    async def ask(self, connection, f, key, value):
        assert (f, key) == ("txn", None)
        await trio.sleep(0.01)
        for step in value:
            if not self.is_atomic:
                await trio.sleep(0.02)
            if step[0] == "append":
                self.rows[step[1]].append(step[2])
            else:
                step[2] = list(self.rows[step[1]])
        return value


@pytest.mark.long
@pytest.mark.parametrize("is_atomic", [True, False])
async def test_transactions_are_checked_and_every_list_is_read_at_the_end(is_atomic, tmp_path, autojump_clock):
    system = Lists("list-append")
    system.rows, system.is_atomic = defaultdict(list), is_atomic
    found, records = await used(system, tmp_path)
    assert (found.verdict, found.guarantee) == ("valid" if is_atomic else "invalid", "serializability"), found
    last = {step[1]: step[2] for one in records if one["type"] == "ok" for step in one["value"]["reply"]}
    assert last == system.rows

    sent = msgspec.json.decode(msgspec.json.encode(found), type=type(found))
    lines = "\n".join(contradiction_lines(tmp_path / "history.jsonl", sent.core, sent.labels))
    assert all(f"#{index} {found.labels[index]}, from" in lines for index in found.core)


@pytest.mark.long
async def test_a_built_in_model_takes_its_options_and_plain_values(tmp_path, autojump_clock):
    class Counting(Workload):
        operations, model, partition_by = ("add", "read"), "counter", ""

        def generate(self, client):
            return Request("add", value=1) if client.rng.getrandbits(1) else Request("read")

    class Counter(Table):
        total = 100

        def workload(self):
            return Counting()

        async def ask(self, connection, f, key, value):
            await trio.sleep(0.001)
            self.total += value or 0
            return self.total if f == "read" else None

    assert (await used(Counter(), tmp_path, seconds=1, initial="100"))[0].verdict == "valid"
    assert (await used(Counter(), tmp_path, seconds=1))[0].verdict == "invalid"


def test_the_level_to_check_is_an_option(tmp_path):
    adapter = tmp_path / "mine.py"
    adapter.write_text(OWN.read_text().replace('"highest"', '"list-append"').replace("Writes()", "super().workload()"))

    def check_options(*options):
        return params_for(adapter, options=options, faults=()).check_options

    assert check_options() == {"level": "serializable"}
    assert check_options("level=read-committed") == {"level": "read-committed"}
    with pytest.raises(SystemUnusable, match=r"cannot be checked.*'best'") as raised:
        check_options("level=best")
    assert raised.value.option == "--option"


@pytest.mark.parametrize(
    ("expected", "found", "status"),
    [
        ("invalid: only G2-item", ["G2-item"], 0),
        ("invalid: only G2-item", ["G2-item", "G-single"], 1),
        ("invalid: G-single", ["G2-item", "G-single"], 0),
        ("invalid: G-single", ["G2-item"], 3),
        ("invalid: G-single", [], 3),
    ],
)
def test_an_expected_verdict_can_name_the_anomaly(expected, found, status):
    record = {"verdict": "invalid" if found else "valid", "core": [1, 2], "violations": dict.fromkeys(found, 1)}
    assert expected_verdicts.status_of(saved_result(record).record(), expected) == status


# --- runs ---


def harness_run(out, *arguments):
    done = run_command(["harness", "run", "--seed", "1", "--faults", "none", "--out", out, *arguments])
    assert (out / "latest").exists(), done.stderr
    return json.loads((out / "latest" / "verdict.json").read_text()), done.stdout


@pytest.mark.long
def test_a_run_with_an_adapters_own_workload_and_model(tmp_path):
    adapter = Path(shutil.copy(OWN, tmp_path))
    record, terminal = harness_run(tmp_path, "--system", str(adapter), "--duration", "2", "--no-report")
    assert (record["verdict"], record["problems"]) == ("invalid", []), record
    assert record["system"]["options"] == own_params().drawn_options
    assert "size=163" in terminal
    again = re.search("telegraft (check .*)", (tmp_path / "latest" / "replay.txt").read_text())[1].split()
    checked = run_command(again)
    assert checked.returncode == 1, checked.stderr
    adapter.unlink()
    assert "size=163" in write_report(tmp_path / "latest").read_text()


@pytest.mark.external
@pytest.mark.skipif(bool(PostgreSQL().missing()), reason=PostgreSQL().missing())
def test_postgresql_at_read_committed_is_not_serializable():
    with TemporaryDirectory() as name:
        out = Path(name)
        out.chmod(0o755)  # as root, the server runs as another user
        options = ["--model", "list-append", "--option", "isolation=read-committed", "--nodes", "1", "--rate", "500"]
        record, terminal = harness_run(out, "--system", "postgresql", "--duration", "3", *options)
        assert "G-single" in record["violations"], record
        assert "G-single" in terminal
        assert "G-single" in (out / "latest" / "report.html").read_text()


@pytest.mark.parametrize("elects", [False, True])
def test_only_an_adapter_without_a_leader_may_omit_the_method(elects):
    methods = dict.fromkeys(("commands", "is_healthy", "connect", "ask"), print)
    adapter = type("Mine", (System,), methods | {"has_leader": elects})
    assert adapter.__abstractmethods__ == ({"leader"} if elects else set())
