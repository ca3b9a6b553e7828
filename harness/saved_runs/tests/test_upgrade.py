"""Run folders of format 1 are upgraded while they are loaded, and those of today's format are read as they are."""

import json

import pytest

from linearizability.models.register import CasRegister
from linearizability.saved_runs.run_format import FORMAT
from telegraft.harness.faults.schedule import draw_schedule
from telegraft.harness.run.run_setup import params_of_system
from telegraft.harness.saved_runs import upgrade
from telegraft.harness.saved_runs.run_folder import NotARunFolder, create, load_params
from telegraft.harness.saved_runs.saved_verdict import ReportError, read_verdict
from telegraft.harness.saved_runs.tests.saved_results import saved_result

SYSTEM = {"kind": "system", "seed": 1, "adapter": "etcd", "model": "kv", "operations": ["get"]}

ADAPTER = f"""
from {CasRegister.__module__} import CasRegister
from telegraft.harness.systems import Workload
from telegraft.harness.systems.tests import small_system

class Swaps(Workload):
    model = CasRegister
    operations = ("read",)

    def generate(self, client):
        raise NotImplementedError

class Store(small_system.SmallStore):
    def workload(self):
        return Swaps()
"""


@pytest.mark.parametrize(
    ("stored", "model"),
    [
        ("harness.run.load_workload:LoadCalls", "load-calls"),
        ("telegraft.harness.run.load_workload:LoadCalls", "load-calls"),
        ("linearizability.models.cas_register:CasRegister", "cas-register"),
        ("linearizability.models.lease:ExpiringLease", "lease"),
        ("linearizability.transactions.list_append:ListAppend", "list-append"),
        ("shop.models:CasRegister", "shop.models:CasRegister"),
        ("linearizability.py:CasRegister", "linearizability.py:CasRegister"),
        ("shop.load_workload:LoadCalls", "shop.load_workload:LoadCalls"),
    ],
)
def test_only_the_path_of_one_of_our_models_becomes_a_name(tmp_path, stored, model):
    (tmp_path / "params.json").write_text(json.dumps(SYSTEM | {"checker": {"model": stored}}))
    assert load_params(tmp_path).model_name == model


@pytest.mark.parametrize(("model", "partition_by"), [("kv", ""), ("register", "key")])
def test_a_run_without_a_checker_is_checked_by_its_workload_name(tmp_path, model, partition_by):
    (tmp_path / "params.json").write_text(json.dumps(SYSTEM | {"model": model}))
    params = load_params(tmp_path)
    assert (params.model_name, params.partition_by) == (model, partition_by)


def test_a_new_folder_has_a_format_and_names_a_built_in_class_without_its_module(tmp_path):
    (tmp_path / "store.py").write_text(ADAPTER)
    params = params_of_system(str(tmp_path / "store.py"), "", [], {"seed": 1, "faults": ()})
    folder = create(tmp_path / "runs", params, draw_schedule(params))

    stored = json.loads(folder.params.read_text())
    assert (stored["format"], stored["checker"]["model"]) == (FORMAT, "cas-register")
    assert "--model cas-register " in (folder.path / "replay.txt").read_text()


@pytest.mark.parametrize("number", [FORMAT + 1, 0, "2", True, None])
def test_an_unknown_format_is_refused(tmp_path, number):
    (tmp_path / "params.json").write_text(json.dumps({"format": number, "kind": "run", "seed": 1}))
    (tmp_path / "verdict.json").write_text('{"verdict": "valid"}')
    with pytest.raises(NotARunFolder, match=f"its format is {number!r}, but this release reads 1 to"):
        load_params(tmp_path)
    with pytest.raises(ReportError, match="Upgrade Telegraft"):
        read_verdict(tmp_path)


def test_no_violation_is_recovered_from_a_sentence_in_the_current_format(tmp_path):
    (tmp_path / "verdict.json").write_text('{"verdict": "invalid", "reason": "two leaders"}')
    assert read_verdict(tmp_path).violation.detail == "two leaders"

    (tmp_path / "params.json").write_text(json.dumps({"format": FORMAT}))
    with pytest.raises(ReportError, match="needs `coded_violations`"):
        read_verdict(tmp_path)


def test_a_warning_that_has_become_a_doubt_leaves_a_saved_run_valid(tmp_path):
    stored = {"verdict": "valid", "warnings": ["it printed the same"], "coded_warnings": [{"code": "digest-unchanged"}]}
    (tmp_path / "verdict.json").write_text(json.dumps(stored))
    (tmp_path / "params.json").write_text(json.dumps({"format": FORMAT}))
    assert stored.items() <= read_verdict(tmp_path).record().items()


def test_missed_faults_are_counted_from_notes_and_stay_visible():
    notes = ["kill of node 1 (missed: down)", "pause of node 2 (missed: down)"]
    result = saved_result(verdict="valid", faults={"kill": 1, "pause": 4}, faults_missed=["kill"], fault_notes=notes)
    assert result.fault_totals == {"all": 5, "missed": 2, "tested": 3}
    assert result.warnings == ["requested faults were not tested: kill"]


def test_a_campaign_groups_its_unknown_seeds_and_lists_its_lost_files():
    reasons = ["node 1 exited with status 2", "node 3 exited with status 9", "node 2 exited with status 2"]
    lost = [{"seed": seed, "reason": reason} for seed, reason in enumerate(reasons, 1)]
    stored = upgrade.campaign({"without_result": lost, "crash_findings": [{"lost": "the wal"}, {"lost": ""}]})
    assert [seed["like"] for seed in stored["without_result"]] == [1, 2, 1]
    assert [finding["lost_files"] for finding in stored["crash_findings"]] == [["the wal"], []]
