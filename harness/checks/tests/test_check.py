"""What a run gives its checks, and how their findings reach its result."""

from importlib import import_module
from pkgutil import walk_packages

import pytest

from telegraft.harness import checks, crash_images
from telegraft.harness.checks.check import Check
from telegraft.harness.checks.system_check import ServiceCheck, SystemCheck
from telegraft.harness.checks.tests.support import (
    FAULT,
    VALID,
    check_of,
    cluster_of,
    invalid,
    params_of,
    record,
    service,
)
from telegraft.harness.run.tests.conclusion import codes, concluded, idle_run
from telegraft.harness.run.tracing import instruments
from telegraft.harness.systems.tests.scripted_system import SITES
from telegraft.harness.systems.tests.table_system import Table
from telegraft.harness.verdict.checker_process import HistoryCheck, check_history
from telegraft.harness.verdict.decide import MIN_UPDATES
from telegraft.harness.workloads.built_in_workloads import WORKLOADS
from telegraft.harness.workloads.words import words_of
from telegraft.harness.workloads.workload import FINAL_READ


def run_of(folder, system=None, succeeded=("read", "write"), **params):
    return idle_run(params_of(system, **params), folder, succeeded, adapter=system or Table())


@pytest.mark.parametrize(("position", "follows"), [(0, True), (1, True), (2, False)])
def test_violation_follows_a_fault_that_precedes_its_last_call(tmp_path, position, follows):
    calls = [("write", "a", 1, None), ("read", "a", None, None)]
    calls.insert(position, FAULT)
    result = check_history(record(check_of(SystemCheck), tmp_path, calls), 60, "register", "key")
    assert (result.verdict, result.follows_fault, result.others) == ("invalid", follows, [])


@pytest.mark.parametrize("order", [1, -1])
def test_each_class_of_violation_has_its_own_evidence_and_the_earliest_dates_them(tmp_path, order):
    loss = [("add", "a", 1, None), (FINAL_READ, "a", None, [])]
    phantom = [("add", "b", 2, None), (FINAL_READ, "b", None, [2, 9])]
    first, second = [loss, phantom][::order]
    result = check_history(record(check_of(SystemCheck), tmp_path, [*first, FAULT, *second]), 60, "eventual-set", "key")
    assert not result.follows_fault
    early, late = sorted([result, *result.others], key=lambda one: one.core)
    assert [early.anomaly, late.anomaly] == ["lost-write", "phantom"][::order]
    assert (early.active_faults, late.active_faults) == ([], ["pause node 1"])
    assert all(next(iter(one.violations)) == one.anomaly for one in (early, late))


@pytest.mark.parametrize("seed", [4, 5, 10])
@pytest.mark.parametrize(("faults", "is_traced"), [(("partition", "kill"), True), (("pause",), False)])
def test_the_faults_and_not_the_seed_decide_whether_nodes_are_traced(tmp_path, seed, faults, is_traced):
    run = run_of(tmp_path, seed=seed, faults=faults)
    state = run.state
    options = instruments(state.params, state.schedule, state.folder) | {"watch_files": run.system.may_share_files}
    assert options["watch_files"] == options["aim_kills"] == any(options.values()) == is_traced


def test_each_warning_has_its_code(tmp_path):
    _, result = concluded(run_of(tmp_path), HistoryCheck("valid", "", warnings=["a", "b"]))
    assert result["warnings"] == ["a", "b"]
    assert result["coded_warnings"] == [{"code": "about-history", "detail": text} for text in "ab"]


@pytest.mark.parametrize("succeeded", [(), ("read", "write")])
@pytest.mark.parametrize("faults", [(), ("kill",)])
@pytest.mark.parametrize(
    "history", [VALID, invalid(), HistoryCheck("unknown", "why"), HistoryCheck("unknown", "why", is_unreadable=True)]
)
def test_verdict_on_a_toml_file_names_no_adapter(tmp_path, history, faults, succeeded):
    system = service(tmp_path)
    run = run_of(tmp_path, system, succeeded=succeeded, adapter=str(tmp_path / "store.toml"), faults=faults)
    traffic = {"has_client_traffic": True, "nodes_with_clients": SITES.keys, "peer_bytes": lambda nodes: 0}
    run.state.cluster.links = cluster_of(0, **traffic).links
    _, result = concluded(run, history)
    texts = [result.get(key) for key in ("reason", "headline", "doubts", "warnings", "adapter")]
    assert "adapter" not in str([texts, words_of(system)]).replace(str(tmp_path), "")


def test_check_cannot_replace_a_part_of_the_course_or_of_the_findings(tmp_path):
    run = run_of(tmp_path)
    for frozen in (run.state.course, run.findings(VALID)):
        with pytest.raises(AttributeError):
            frozen.liveness = "no progress"


def test_every_check_is_registered(tmp_path):
    found = [each for room in (checks, crash_images) for each in walk_packages(room.__path__, f"{room.__name__}.")]
    modules = [import_module(module.name) for module in found if ".tests" not in module.name]
    classes = {value for module in modules for value in vars(module).values() if isinstance(value, type)}
    defined = {kind for kind in classes if issubclass(kind, Check)} - {Check, SystemCheck, ServiceCheck}
    systems = (service(tmp_path), *map(Table, WORKLOADS))
    used = {type(check) for system in systems for check in run_of(tmp_path, system).checks}

    assert defined == used


@pytest.mark.parametrize("tested", [("kill",), ("pause",), ("kill", "pause")])
def test_run_is_valid_only_if_its_ledger_has_tested_each_requested_family(tmp_path, tested):
    run = run_of(tmp_path, faults=("kill", "pause"), has_leader=False)
    ledger = run.state.recorder.ledger
    for _ in range(MIN_UPDATES):
        ledger.acknowledge([("add", "a")], ledger.tick())
    for family in tested:
        entry = ledger.start(family, family)
        entry.took_effect = True
        ledger.healed(entry)
    ledger.acknowledge([("read", "a")], ledger.tick())

    _, result = concluded(run)
    assert (result["verdict"], codes(result)) == (("valid", []) if len(tested) == 2 else ("unknown", ["faults-missed"]))
