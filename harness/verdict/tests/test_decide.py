"""Verdicts: a violation stands, a doubt is unknown, and a run that did nothing is never valid."""

import subprocess
from itertools import product
from pathlib import Path
from typing import Any

import pytest

from telegraft.harness.chat.params import ChatParams
from telegraft.harness.chat.workloads.chat import KINDS
from telegraft.harness.faults.family import FaultPlan
from telegraft.harness.faults.ledger import Entry, Unreached
from telegraft.harness.faults.tests.support import plan
from telegraft.harness.report.tests.records import verdict_record
from telegraft.harness.systems.params import SystemParams
from telegraft.harness.verdict.checker_process import HistoryCheck, parse_checker_output
from telegraft.harness.verdict.decide import missed_faults, sanity_rows
from telegraft.harness.verdict.doubts import NodeCrashed, NodeUnusable
from telegraft.harness.verdict.hints import CoverMore
from telegraft.harness.verdict.remarks import HARNESS_RUN, Problem
from telegraft.harness.verdict.result_keys import PowerLossKeys, ScenarioKeys, SystemKeys
from telegraft.harness.verdict.tests.sample_findings import FAILED_RESTART, PARAMS, all_tested, findings, verdict
from telegraft.harness.verdict.violations import Loss, OtherViolation, ReplicasDiffer, TwoLeaders
from telegraft.harness.verify.checks import fault_run
from telegraft.harness.workloads.recorder import Tally


def class_of(found) -> str:
    return verdict_record(PARAMS, found, run_dir="x", replay="y", duration_s=1)["class"]


def test_a_good_run_is_valid() -> None:
    assert verdict(findings()) == ("valid", "all is explained")


def test_a_run_that_did_nothing_is_unknown_even_if_nothing_contradicts_it() -> None:
    word, reason = verdict(findings(operations={}, faults={}, leader_changes=0), ChatParams(seed=1, faults=()))
    assert word == "unknown"
    assert "operations that succeeded: 0 of at least 200" in reason


@pytest.mark.parametrize("kind", KINDS)
def test_a_kind_that_never_succeeded_is_a_doubt(kind: str) -> None:
    tallies = {name: Tally(ok=400) for name in KINDS} | {kind: Tally(ok=5, rejected=5, fail=100)}
    word, reason = verdict(findings(operations=tallies))
    assert word == "unknown"
    assert kind in reason


@pytest.mark.parametrize(
    ("change", "output"),
    [
        ({"fault_outcomes": {}}, "faults that were tested: 0 of at least 1"),
        ({"updates_until_healed": 9}, "before the last fault healed: 9 of at least 10"),
        ({"leader_changes": 0}, "leader changes: 0 of at least 1 (try another seed or a longer --duration)"),
        ({"markers_moved": 0}, "read marker moves: 0 of at least 1"),
        ({"told": {"events": 48, "socket": 1}}, "messages delivered to subscribers: 49 of at least 50"),
        ({"told": {"events": 800, "socket": 0}}, "messages delivered by /v1/socket: 0 of at least 1"),
        ({"history_check": HistoryCheck("unknown", "the deadline passed")}, "the deadline passed"),
        ({"crashes": [NodeCrashed(detail="node 2 exited unexpectedly")]}, "node 2 exited unexpectedly"),
        ({"doubts": [Problem(detail="node 1 did not come back")]}, "node 1 did not come back"),
        ({"liveness": "no write through node 3 succeeded"}, "no write through node 3"),
        ({"interrupted": True}, "interrupted"),
        (
            {"operations": {kind: Tally(ok=10) for kind in KINDS}},
            f"operations that succeeded: {10 * len(KINDS)} of at least 200",
        ),
    ],
)
def test_every_doubt_is_unknown_and_reported(change: dict[str, Any], output: str) -> None:
    word, reason = verdict(findings(**change))
    assert word == "unknown"
    assert output in reason


@pytest.mark.parametrize(
    ("change", "code"),
    [
        ({"interrupted": True}, "interrupted"),
        ({"unreached": {Entry("kill", "", (), 0): Unreached("why", doubt="kills miss")}}, "server-not-reached"),
        ({"doubts": [Problem(detail="why")]}, "problem"),
        ({"crashes": [NodeCrashed(detail="why")]}, "node-crashed"),
        ({"liveness": "no write"}, "no-progress"),
        ({"history_check": HistoryCheck("unknown", "the deadline passed")}, "history-undecided"),
        ({"faults": {"kill": 1, "pause": 0}, "faults_required": ("pause",)}, "faults-missed"),
        ({"leader_changes": 0}, "too-few"),
    ],
)
def test_each_doubt_is_stored_with_its_code_beside_its_sentence(change: dict[str, Any], code: str) -> None:
    record = verdict_record(PARAMS, findings(**change), run_dir="x", replay="y", duration_s=1)
    assert [doubt["code"] for doubt in record["coded_doubts"]] == [code]
    assert record["doubts"] == [record["reason"]]


@pytest.mark.parametrize("change", [{"leader_changes": 0}, {"faults": {"kill": 1, "pause": 0}}])
def test_a_stored_doubt_gets_new_advice_when_verify_shows_it(change: dict[str, Any]) -> None:
    record = verdict_record(PARAMS, findings(**change), run_dir="x", replay="y", duration_s=1)
    assert record["reason"].endswith("a longer --duration)")
    shown = fault_run("chat", "", 1, Path()).summarize(record)
    assert "a longer --duration with `telegraft harness run`)" in str(shown)


def test_sanity_thresholds_do_not_grow_with_the_duration() -> None:
    little = findings(operations={kind: Tally(ok=25) for kind in KINDS}, faults={"kill": 1}, updates_until_healed=10)
    for duration_s in (2.0, 30.0, 3600.0):
        assert verdict(little, ChatParams(seed=1, duration_s=duration_s)) == ("valid", "all is explained")


def test_the_reason_names_the_first_cause_and_the_record_every_doubt() -> None:
    set_up = "users and chats could not be created within 30 s"
    nothing = findings(
        operations={}, faults={}, leader_changes=0, updates_until_healed=0,
        doubts=[Problem(detail=set_up)], history_check=HistoryCheck("unknown", "nothing to check"),
    )  # fmt: skip
    assert verdict(nothing) == ("unknown", set_up)
    doubts = verdict_record(PARAMS, nothing, run_dir="runs/x", replay="telegraft demo", duration_s=0.0)["doubts"]
    assert doubts[:2] == [set_up, "nothing to check"]
    assert len(doubts) == 2 + 2 + len(KINDS) + 2


def test_a_crash_that_kept_a_node_from_starting_is_reported_once() -> None:
    crash = "node 2 exited unexpectedly"
    found = findings(crashes=[NodeCrashed(node=2, detail=crash)], doubts=[NodeUnusable(detail=crash)])
    record = verdict_record(PARAMS, found, run_dir="x", replay="y", duration_s=1)
    assert record["coded_doubts"] == [{"code": "node-crashed", "node": 2, "detail": crash}]


@pytest.mark.parametrize("loses_power", [False, True])
def test_a_run_with_power_loss_has_warnings_even_if_they_are_empty(loses_power: bool) -> None:
    params = ChatParams(seed=1, lose_unsynced=loses_power)
    record = verdict_record(params, findings(), run_dir="x", replay="y", duration_s=1)
    assert record.get("warnings") == record.get("coded_warnings") == ([] if loses_power else None)


def test_a_crash_that_a_check_reports_is_stored_as_a_problem() -> None:
    found = findings(crashes=[NodeCrashed(detail="of the run")], doubts=[NodeCrashed(detail="of a check")])
    record = verdict_record(PARAMS, found, run_dir="x", replay="y", duration_s=1)
    assert (record["crashes"], record["problems"]) == (["of the run"], ["of a check"])


@pytest.mark.parametrize("kind", [SystemKeys, PowerLossKeys, ScenarioKeys])
def test_further_keys_cannot_replace_the_verdict(kind: Any) -> None:
    found = findings(interrupted=True, keys=[kind(verdict="valid")])
    with pytest.raises(ValueError, match="'verdict' of the result is set twice"):
        verdict_record(PARAMS, found, run_dir="x", replay="y", duration_s=1)


def test_a_violation_stands_whatever_else_went_wrong() -> None:
    bad = HistoryCheck("invalid", "message 7 was lost", core=[3, 9], anomaly="lost-write")
    found = findings(
        history_check=bad, operations={}, faults={}, crashes=[NodeCrashed(detail="node 2 ended")], interrupted=True
    )
    assert verdict(found) == ("invalid", "message 7 was lost")
    assert class_of(found) == "lost-write"


def test_two_leaders_of_one_term_are_a_violation_whatever_clients_saw() -> None:
    found = findings(violations=[TwoLeaders(term=4, nodes=[1, 2])])
    assert verdict(found)[0] == "invalid"
    assert class_of(found) == "election-safety"


def test_any_check_of_the_workload_makes_the_run_invalid_whichever_others_pass() -> None:
    checks = ("read-marker-regression", "diverged-replica", "kept-bytes")
    for outcomes in product((False, True), repeat=len(checks)):
        failed = [name for name, has_failed in zip(checks, outcomes, strict=True) if has_failed]
        found = findings(violations=[OtherViolation(anomaly=name, detail=f"saw {name}") for name in failed])
        record = verdict_record(PARAMS, found, run_dir="x", replay="y", duration_s=1)

        expected = ("invalid", f"saw {failed[0]}") if failed else ("valid", "all is explained")
        assert (record["verdict"], record["reason"]) == expected
        assert list(record["violations"]) == failed


@pytest.mark.parametrize("required", [(), ("pause",), ("pause", "partition"), ("kill", "pause", "partition")])
@pytest.mark.parametrize("missed", [(), ("kill",), ("pause",), ("kill", "partition"), ("pause", "partition")])
@pytest.mark.parametrize("outcome", ["not fired", "missed", "untested"])
def test_each_required_fault_family_must_be_tested(
    required: tuple[str, ...], missed: tuple[str, ...], outcome: str
) -> None:
    faults = {"kill": 1, "pause": 1, "partition": 1}
    outcomes = all_tested(faults)
    for family in missed:
        outcomes[family] = {name: int(name == outcome) for name in outcomes[family]}
        faults[family] = sum(outcomes[family].values())

    word, reason = verdict(findings(faults=faults, fault_outcomes=outcomes, faults_required=required))
    assert word == ("unknown" if any(family in required for family in missed) else "valid")
    assert [family for family in missed if family not in reason] == []


@pytest.mark.parametrize(("harmless", "word"), [((True, True), "valid"), ((True, False), "unknown")])
def test_a_required_family_is_excused_only_if_each_miss_is_harmless(harmless: tuple[bool, ...], word: str) -> None:
    unreached = {Entry("pause", "", (), 0): Unreached("why", "", one) for one in harmless}
    found = findings(faults_required=("pause",), unreached=unreached)
    found.fault_outcomes["pause"] = {"tested": 0, "untested": 2, "missed": 0}
    assert verdict(found)[0] == word


def test_a_run_that_ended_early_is_unknown_even_if_no_check_says_why() -> None:
    assert verdict(findings(has_ended_early=True, faults={}, operations={}))[0] == "unknown"


VIOLATIONS = {
    "lost-write": Loss(anomaly="lost-write", detail="one is missing"),
    "not-deterministic": ReplicasDiffer(detail="they differ"),
    "election-safety": TwoLeaders(term=4, nodes=[1, 2]),
    "failed-restart": FAILED_RESTART,
}


@pytest.mark.parametrize(
    ("anomalies", "reason"),
    [
        (["lost-write"], "one is missing: why"),
        (["not-deterministic"], "they differ"),
        (["election-safety"], "election safety is violated: nodes 1 and 2 both led term 4"),
        (["failed-restart"], FAILED_RESTART.summary),
        (["not-deterministic", "failed-restart"], "they differ"),
        (["election-safety", "failed-restart"], "election safety is violated: nodes 1 and 2 both led term 4"),
        (list(VIOLATIONS), "one is missing: why"),
    ],
)
def test_the_record_names_the_first_violation_and_keeps_all_other_evidence(anomalies: list[str], reason: str) -> None:
    changes: dict[str, Any] = {"violations": [VIOLATIONS[name] for name in anomalies]}
    if "lost-write" in anomalies:
        changes["history_check"] = HistoryCheck("invalid", "why", anomaly="lost-write")
    restarts = [FAILED_RESTART.summary] if "failed-restart" in anomalies else []
    found = findings(crashes=[NodeCrashed(detail="exited")], faults={"kill": 1, "pause": 0}, **changes)
    record = verdict_record(PARAMS, found, run_dir="x", replay="y", duration_s=1)
    assert (record["verdict"], record["reason"], record["class"]) == ("invalid", reason, anomalies[0])
    assert list(record["violations"].items()) == [(name, 1) for name in anomalies]
    assert (record["crashes"], record["failed_restarts"]) == (["exited"], restarts)
    assert (record["coded_doubts"], record["coded_hints"], record["active_faults"]) == ([], [], None)


def test_a_violation_outside_the_history_has_its_evidence_and_its_faults() -> None:
    check = HistoryCheck("invalid", "why", evidence=["GET /v1/me"], active_faults=["kill of node 1"])
    found = findings(history_check=check, fault_outcomes={"kill": {"tested": 0, "untested": 2, "missed": 0}})
    record = verdict_record(PARAMS, found, run_dir="x", replay="y", duration_s=1)
    assert (record["evidence"], record["active_faults"]) == (check.evidence, check.active_faults)
    assert record["fault_outcomes"]["kill"]["tested"] == 2  # the violation may be why nothing was read


def scheduled(*, family: str = "partition", aim: Any = "leader", count: int = 1, duration_ms: int = 2000) -> dict:
    """Return the parameters of a schedule with one fault, by default the shortest that deposes the leader."""
    plan = FaultPlan(0, 1000, duration_ms, family, "one", aim, count, (1, 2, 3), reset=False)
    return {"faults": (family,), "schedule": (plan,)}


SUCCESSES = "operations that succeeded"
LEADER_CHANGES = "leader changes"
POWER_LOSSES = "power losses that were tested"


@pytest.mark.parametrize(
    ("changes", "event", "required"),
    [
        ({"faults": ()}, SUCCESSES, 0),
        ({"faults": ("pause",)}, SUCCESSES, 200),
        ({"faults": ()}, "add that succeeded and was not rejected", 1),
        ({"faults": ("kill",), "lose_unsynced": True}, POWER_LOSSES, 1),
        ({"faults": (), "lose_unsynced": True}, POWER_LOSSES, 0),
        (scheduled(), "scheduled faults that started", 1),
        (scheduled(), LEADER_CHANGES, 1),
        (scheduled() | {"has_leader": False}, LEADER_CHANGES, 0),
        (scheduled(family="client-link"), LEADER_CHANGES, 0),
        (scheduled(aim="follower"), LEADER_CHANGES, 0),
        (scheduled(count=2), LEADER_CHANGES, 0),
        (scheduled(duration_ms=1999), LEADER_CHANGES, 0),
        (scheduled() | {"fault_ports": ("peer",)}, LEADER_CHANGES, 0),
        (scheduled(family="pause") | {"fault_ports": ("peer",)}, LEADER_CHANGES, 1),
        ({"faults": ("pause",), "fault_duration_s": (0.5, 0.5)}, LEADER_CHANGES, 0),
        ({"faults": ("pause",), "fault_duration_s": (2.0, 2.0)}, LEADER_CHANGES, 1),
        ({"faults": ("pause",), "duration_s": 2.0}, LEADER_CHANGES, 1),
    ],
)
def test_a_run_must_observe_what_its_parameters_make_certain(changes: dict, event: str, required: int) -> None:
    params = SystemParams(seed=1, adapter="any", model="set", operations=("add",), **changes)
    assert sum(row.required for row in sanity_rows(params, findings()) if row.name == event) == required


@pytest.mark.parametrize(
    ("change", "advice"),
    [
        ({"markers_moved": 0}, None),
        ({"leader_changes": 0}, "try-again"),
        ({"leader_changes": 0, "leader_problem": "`leader` timed out"}, "problem"),
        ({"faults": {"kill": 0}}, "faults-missed"),
    ],
)
def test_too_few_events_come_with_the_advice_that_fits(change: dict[str, Any], advice: str | None) -> None:
    [doubt] = verdict_record(PARAMS, findings(**change), run_dir="x", replay="y", duration_s=1)["coded_doubts"]
    assert (doubt["advice"] and doubt["advice"]["code"]) == advice


def test_the_hints_of_a_run_are_kept_beside_that_about_missed_faults() -> None:
    found = findings(faults={"kill": 1, "pause": 0}, hints=[CoverMore()])
    record = verdict_record(PARAMS, found, run_dir="x", replay="y", duration_s=1)
    assert [hint["code"] for hint in record["coded_hints"]] == ["cover-more", "faults-missed"]


def test_a_control_run_without_faults_needs_neither_faults_nor_elections() -> None:
    params = ChatParams(seed=1, faults=())
    assert verdict(findings(faults={}, leader_changes=0), params)[0] == "valid"


def test_the_record_counts_pending_operations_as_unknown() -> None:
    found = findings(operations={"send": Tally(ok=1, unknown=2, pending=3)})
    record = verdict_record(PARAMS, found, run_dir="runs/x", replay="telegraft demo --seed 1", duration_s=30.0)
    assert record["operations"]["send"] == {"ok": 1, "fail": 0, "unknown": 5, "rejected": 0}
    assert {"verdict", "operations", "faults", "leader_changes", "seed", "run_dir", "check_s"} <= record.keys()


@pytest.mark.parametrize("stdout", [b"", b"{", b'{"verdict": "splendid"}', b"[]"])
def test_unreadable_checker_output_is_unknown(stdout: bytes) -> None:
    died = subprocess.CompletedProcess(["judge"], -9, stdout, b"out of memory")
    history_check = parse_checker_output(died, 1.0, HistoryCheck)
    assert history_check.verdict == "unknown"
    assert "out of memory" in history_check.reason


def test_a_longer_run_is_advised_only_if_the_workload_began() -> None:
    assert "longer --duration" in missed_faults(findings(faults={"partition": 0})).sentence(HARNESS_RUN)
    assert "longer --duration" not in missed_faults(findings(faults={"partition": 0}, operations={})).sentence(
        HARNESS_RUN
    )


@pytest.mark.parametrize(("lacking", "word"), [(0, "valid"), (1, "unknown")])
def test_each_sanity_row_is_met_by_exactly_its_minimum(lacking: int, word: str) -> None:
    one = 1 - lacking
    once = {kind: Tally(ok=1, fail=9, unknown=9) for kind in KINDS}
    changes: list[dict[str, Any]] = [
        {"operations": once | {"other": Tally(ok=200 - len(KINDS) - lacking)}},
        {"operations": once | {KINDS[0]: Tally(ok=300, rejected=300 - one)}},
        {"updates_until_healed": 10 - lacking},
        {"faults": {"kill": 5}, "fault_outcomes": {"kill": {"tested": one, "untested": 2, "missed": 2}}},
        {"leader_changes": one},
        {"markers_moved": one},
        {"told": {"events": 49 - lacking, "socket": 1}},
        {"told": {"events": 50, "socket": one}},
    ]
    for change in changes:
        assert verdict(findings(**change))[0] == word, change


@pytest.mark.parametrize(("kills", "word"), [(0, "unknown"), (1, "valid")])
def test_a_run_with_power_loss_needs_one_tested_kill(kills: int, word: str) -> None:
    assert verdict(findings(faults={"kill": kills, "pause": 3}), ChatParams(seed=1, lose_unsynced=True))[0] == word


@pytest.mark.parametrize(
    ("duration_s", "victims", "shorter_ms", "word"),
    [(20, 2, 0, "unknown"), (19.9, 2, 0, "valid"), (20, 3, 0, "valid"), (20, 2, 1, "valid")],
)
def test_a_leader_must_change_only_with_a_quorum_and_time_for_a_failover(
    duration_s: float, victims: int, shorter_ms: int, word: str
) -> None:
    params = ChatParams(seed=1, nodes=5, duration_s=duration_s)
    duration_ms = round(params.quorum_fault_s[0] * 1000) - shorter_ms
    kill = plan("kill", "minority", count=victims, order=(1, 2, 3, 4, 5), duration_ms=duration_ms)
    assert verdict(findings(leader_changes=0), params.with_schedule([kill]))[0] == word
