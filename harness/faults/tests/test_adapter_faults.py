"""An adapter's own faults are scheduled, injected and reported like the built-in ones."""

import io
import itertools
import json
from contextlib import nullcontext
from types import SimpleNamespace

import pytest
import trio
from typer.testing import CliRunner

from telegraft.harness.cli import harness_app
from telegraft.harness.faults.families.adapter_fault import AdapterFault
from telegraft.harness.faults.family import FaultMissed, Target
from telegraft.harness.faults.nemesis import RETRIES, Nemesis
from telegraft.harness.faults.schedule import Schedule, draw_schedule
from telegraft.harness.faults.tests.support import plan, target, with_adapter_faults
from telegraft.harness.run.adapter import clients
from telegraft.harness.run.adapter.waits import Waits
from telegraft.harness.saved_runs.run_folder import load_params
from telegraft.harness.systems.tests.table_system import VALID
from telegraft.harness.workloads.recorder import Recorder

MEMBER = AdapterFault("member", "remove", heal="add", recovered="has_joined", restarts_node=True)
COMPACT = AdapterFault("compact", "compact", by_default=True)


class Methods:
    remove = add = has_joined = compact = print


def declaring(*named, declared=(MEMBER, COMPACT), **changes):
    return with_adapter_faults(Methods, declared, named, **changes)


def test_all_selects_the_default_faults_and_requires_only_named_ones():
    assert (declaring("all").faults[4:], declaring("all").required_faults) == (("compact",), ())
    both = declaring("all", "member")
    assert (both.faults[4:], both.required_faults) == (("member", "compact"), ("member",))
    assert declaring("member", faults=()).faults == ("member",)


@pytest.mark.parametrize(
    ("named", "declared", "message"),
    [
        (["membr"], [MEMBER], "unknown fault family 'membr'; expected one of kill, .*, member"),
        ([], ["compact"], "must list AdapterFault objects"),
        ([], [AdapterFault("kill", "remove")], "'kill' needs an unused name"),
        ([], [AdapterFault("a,b", "remove")], "'a,b' needs an unused name"),
        ([], [COMPACT, COMPACT], "'compact' needs an unused name"),
        ([], [AdapterFault("drain", "remove", heal="undrain")], "a method of the adapter, not 'undrain'"),
    ],
)
def test_mistakes_in_the_declaration_are_explained(named, declared, message):
    with pytest.raises(ValueError, match=message):
        declaring(*named, declared=declared)


@pytest.mark.long
def test_a_fault_that_removes_a_node_is_scheduled_alone_and_on_a_minority():
    for seed in range(40):
        faults = draw_schedule(declaring("all", "member", seed=seed, duration_s=60, targets=("all",))).faults
        assert {"member", "compact"} <= {fault.family for fault in faults}
        assert {fault.count for fault in faults if fault.family == "member"} == {1}
        on_quorum = [fault for fault in faults if fault.family not in ("compact", "client-link")]
        for one, later in itertools.combinations(on_quorum, 2):
            assert one.end_ms <= later.start_ms or "member" not in (one.family, later.family)


async def executed(*plans, failing=""):
    """The nemesis after these plans, and each call of the adapter with the nodes that were down or allowed to exit."""
    cluster, calls = target().cluster, []

    async def call_adapter(method, node, poll):
        down = [n for n, one in cluster.nodes.items() if one.state == "down"]
        assert not cluster.nodes[node].crashed
        calls.append((method, poll, down, cluster.nodes[node].may_exit))
        if method == "remove":
            cluster.nodes[node].crashed = "exited"
        if method == failing:
            raise FaultMissed("refused")

    here, recorder = Target(cluster, lambda: 2, call_adapter=call_adapter), Recorder(io.BytesIO(), lanes=1)
    nemesis = Nemesis(Schedule(1, 4, plans), here, recorder, families=declaring().families)
    await nemesis.run()
    return nemesis, calls


REPLACEMENT = [("remove", False, [], True), ("add", False, [2], False), ("has_joined", True, [], False)]


@pytest.mark.parametrize("kill_ms", [500, 1500])
async def test_a_node_is_replaced_while_no_other_is_down(kill_ms, autojump_clock):
    kill = plan("kill", "one", index=1, aim="anyone", start_ms=kill_ms)
    nemesis, calls = await executed(plan("member", "one"), kill)
    assert (calls, nemesis.effective) == (REPLACEMENT, {"member", "kill"})


async def test_a_fault_that_fails_to_start_is_missed_and_healed(autojump_clock):
    nemesis, calls = await executed(plan("member", "one"), failing="remove")
    assert (calls, nemesis.effective, nemesis.problems) == (REPLACEMENT, set(), [])
    assert nemesis.notes == ["member on node 2 (leader) (missed: refused)"]


async def test_a_retried_fault_counts_if_it_succeeds_between_two_kills_of_its_node(autojump_clock):
    cluster = target().cluster

    async def call_adapter(method, node, poll):
        while cluster.nodes[node].state == "down":
            await trio.sleep(0.01)

    kills = [plan("kill", "one", index=i, start_ms=at, duration_ms=1000) for i, at in ((1, 0), (2, 1500))]
    schedule = Schedule(1, 4, (*kills, plan("compact", "one", start_ms=500, duration_ms=1500)))
    here, recorder = Target(cluster, lambda: 2, call_adapter=call_adapter), Recorder(io.BytesIO(), lanes=1)
    nemesis = Nemesis(schedule, here, recorder, families=declaring().families)
    await nemesis.run()
    assert nemesis.effective == {"kill", "compact"}


@pytest.mark.parametrize("method", ["add", "has_joined"])
async def test_a_fault_that_fails_to_heal_is_a_problem(method, autojump_clock):
    nemesis, _ = await executed(plan("member", "one"), failing=method)
    assert nemesis.problems == ["member on node 2 could not be healed: refused"]


@pytest.mark.parametrize(("may_exit", "attempts"), [(True, 3), (False, 1)])
async def test_polling_outlasts_only_an_expected_exit_of_the_node(may_exit, attempts, autojump_clock):
    calls = []

    async def compact(site):
        calls.append(site)
        return len(calls) == 3

    cluster = SimpleNamespace(sites={1: "site"}, nodes={1: SimpleNamespace(crashed="exited", may_exit=may_exit)})
    run = SimpleNamespace(
        cluster=cluster, machine=trio, supervisor=SimpleNamespace(ending_after_signal=trio.CancelScope)
    )
    with nullcontext() if may_exit else pytest.raises(FaultMissed, match="returned False"):
        await Waits(run, SimpleNamespace(patience_s=60, compact=compact)).call_fault_method("compact", 1, True)
    assert len(calls) == attempts


ADAPTER = """
from telegraft.harness.systems import AdapterFault
from telegraft.harness.systems.tests.table_system import Table

class Maintained(Table):
    faults = (AdapterFault("flush", "flush", heal="rest", retries=True), *(AdapterFault(n, n) for n in ("jam", "idle")))
    refusals = [ConnectionError()]

    def flush(self, site):
        if self.refusals:
            raise self.refusals.pop()
        (site.directory / "flushed").touch()
        return True

    async def rest(self, site):
        (site.directory / "flushed").rename(site.directory / "rested")

    async def jam(self, site):
        raise RuntimeError("<b>stuck</b>")

    def idle(self, site):
        return False
"""


@pytest.mark.long
def test_faults_of_an_adapter_reach_the_verdict_and_the_report(tmp_path, monkeypatch):
    async def check_in_subprocess(*_, **__):
        return VALID

    monkeypatch.setattr(clients, "check_in_subprocess", check_in_subprocess)
    (tmp_path / "adapter.py").write_text(ADAPTER)
    arguments = ["run", "--system", str(tmp_path / "adapter.py"), "--faults", "flush,jam,idle", "--duration", "2"]
    arguments += ["--fault-duration", "0.1..0.2", "--nodes", "1", "--json", "--out", str(tmp_path)]
    record = json.loads(CliRunner().invoke(harness_app, arguments).stdout)

    assert (tmp_path / "latest/nodes/1/rested").exists()
    assert record["faults"] == {"flush": 1, "jam": 1 + RETRIES, "idle": 1 + RETRIES}
    assert (record["verdict"], record["faults_missed"]) == ("unknown", ["jam", "idle"])
    assert "requested faults had no effect: jam, idle (see the fault notes; " in "\n".join(record["doubts"])
    assert "--faults flush,jam,idle --fault-duration 0.1..0.2" in load_params(tmp_path / "latest").replay_command(
        tmp_path
    )
    assert record["replay"].startswith("telegraft harness replay")  # only the folder has the retries
    assert load_params(tmp_path / "latest").faults == ("flush", "jam", "idle")
    report = (tmp_path / "latest/report.html").read_text()
    assert "flush on node 1" in report
    assert "&lt;b&gt;stuck" in report


def test_a_schedule_with_faults_that_the_system_lacks_is_rejected(tmp_path):
    (tmp_path / "adapter.py").write_text(ADAPTER)
    (tmp_path / "faults.json").write_text('[{"family": "flush"}, {"family": "disk-full"}]')
    arguments = ["run", "--system", str(tmp_path / "adapter.py"), "--schedule", str(tmp_path / "faults.json")]
    result = CliRunner().invoke(harness_app, [*arguments, "--out", str(tmp_path)], env={"COLUMNS": "300"})
    assert result.exit_code == 2
    assert "does not support disk-full;" in result.output
