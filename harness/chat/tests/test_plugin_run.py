"""The key-value workload detects an incorrect state machine plug-in, and its runs have their own kind."""

import io
import json
import os
import subprocess
import sys
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import httpx2
import pytest
import trio

from telegraft.dev.seed_search import seeds_from
from telegraft.dev.sizes import sized
from telegraft.harness.chat.params import PluginParams
from telegraft.harness.chat.plugin_clients import KeyValueCaller
from telegraft.harness.faults.schedule import draw_schedule
from telegraft.harness.run.run_setup import with_local_code
from telegraft.harness.saved_runs.run_folder import create, load_params
from telegraft.harness.saved_runs.user_code import CodeFinder
from telegraft.harness.verdict.checker_process import HistoryCheck, check_history
from telegraft.harness.verdict.decide import decide, sanity_rows, violations_in
from telegraft.harness.verdict.findings import Findings
from telegraft.harness.verdict.tests.sample_findings import all_tested
from telegraft.harness.verdict.violations import ReplicasDiffer
from telegraft.harness.workloads.built_in_workloads import MIXES
from telegraft.harness.workloads.keyed_workload import KeyedWorkload
from telegraft.harness.workloads.recorder import Recorder, Tally
from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.in_memory_service import InMemoryService
from telegraft.impl.chat.tests.custom import KV
from telegraft.impl.cli.portable_paths import portable
from telegraft.impl.client.client import Client
from telegraft.impl.plugin.process import PluginProcess
from telegraft.impl.runtime.processes.supervisor import children_of

PARAMS = PluginParams(seed=1, nodes=2, clients=4, state_machine=str(KV))

PATIENCE_S = 240.0
"""For one short run on a machine that does other things as well."""

PUT = "            state[key] = value\n"

BUGS = {
    "": ("", ""),
    "a compare-and-set that does not compare": ("if state.get(key) != expected:", "if False:"),
    "a put that is forgotten now and then": (PUT, f"            if state.index % 20:\n    {PUT}"),
}
"""What in the example has to be replaced, and by what."""


async def judged(program, seed, folder):
    """Run some clients against this store, and check their history."""
    params = PARAMS.model_copy(update={"seed": seed})
    service = InMemoryService()
    service.machine.plugin = PluginProcess(program)
    client = Client(["http://node"], transport=httpx2.ASGITransport(create_app(service)))
    clients = SimpleNamespace(client=lambda lane: client, through={1: client, 2: client})
    stream = io.BytesIO()
    workload = KeyedWorkload(
        params, Recorder(stream, lanes=params.clients), partial(KeyValueCaller, clients), MIXES["kv"]
    )
    async with client:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(workload.run)
            await trio.sleep(3)
            workload.stop()
        assert await workload.wait_for_progress() == ""
        assert await workload.read_everything() == ""
    service.machine.close()
    (folder / "history.jsonl").write_bytes(stream.getvalue())
    return check_history(folder / "history.jsonl", 60.0, params.model_name)


@pytest.mark.long
@pytest.mark.parametrize("bug", BUGS)
async def test_the_history_shows_whether_a_store_is_correct(bug, tmp_path, autojump_clock):
    program = tmp_path / "kv.py"
    right, wrong = BUGS[bug]
    assert right in KV.read_text()
    program.write_text(KV.read_text().replace(right, wrong, 1))
    for seed in seeds_from(PARAMS.seed):
        found = await judged(program, seed, tmp_path)
        if not bug or found.verdict == "invalid":
            break
    assert (found.verdict, found.operations > 200) == ("invalid" if bug else "valid", True), found


@pytest.mark.long
def test_short_plugin_run_on_real_nodes_has_a_valid_history(tmp_path: Path):
    options = ["--state-machine", str(KV), "--model", "kv", "--seed", "1", "--out", str(tmp_path)]
    options += sized(["--duration", "2", "--rate", "10"], ["--duration", "4"])
    command = [sys.executable, "-P", "-m", "telegraft.impl.cli.app", "harness", "run", "--json", *options]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S, check=False)
    record = json.loads(done.stdout)
    # A busy machine may do too little for "valid"; it never makes the history wrong.
    assert record["history_verdict"] == "valid", record
    assert record["crashes"] == record["problems"] == []
    assert done.returncode == {"valid": 0, "unknown": 3}[record["verdict"]]
    assert set(record["operations"]) == {"get", "put", "cas"}
    assert "/#nodes\n" in done.stderr


def findings(**found) -> Findings:
    operations = dict.fromkeys(PARAMS.kinds, Tally(ok=100))
    history_check = HistoryCheck("valid", "all is explained")
    return Findings(
        history_check,
        operations,
        {"kill": 1},
        1,
        fault_outcomes=all_tested({"kill": 1}),
        updates_until_healed=200,
        **found,
    )


def test_plugin_run_is_valid_only_with_all_operation_kinds_and_equal_replicas():
    found = findings()
    assert decide(found, sanity_rows(PARAMS, found)) == ("valid", "all is explained")
    differing = findings(violations=[ReplicasDiffer(detail="At log entry 7 nodes 1 and 2 differ")])
    assert decide(differing, sanity_rows(PARAMS, differing)) == ("invalid", "At log entry 7 nodes 1 and 2 differ")
    assert violations_in(differing)[0].violation_class == "not-deterministic"
    found.operations["cas"] = Tally()
    assert decide(found, sanity_rows(PARAMS, found))[0] == "unknown"


def test_plugin_run_folder_has_its_replay_commands(tmp_path: Path):
    folder = create(tmp_path, PARAMS, draw_schedule(PARAMS))
    assert with_local_code(load_params(folder.path), CodeFinder(folder.path)) == PARAMS
    replay = (folder.path / "replay.txt").read_text()
    assert f"--state-machine {portable(KV)} --model kv" in replay
    assert f"telegraft check {folder.history} --model kv" in replay
    assert json.loads(folder.params.read_text())["kind"] == "state-machine"


@pytest.mark.long
def test_the_programs_of_a_node_are_found_among_its_children():
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as program:
        assert program.pid in children_of(os.getpid())
    assert program.pid not in children_of(os.getpid())
