"""``--minutes`` without ``--faults``: its searches, their order, and the table, on a fake runner."""

import shlex
from collections import Counter

import pytest

from telegraft.harness.campaign.processes import NoResult
from telegraft.harness.campaign.real.campaign import CampaignRun
from telegraft.harness.campaign.real.capacity import Capacity
from telegraft.harness.campaign.real.pace import Pace
from telegraft.harness.campaign.real.processes import OutOfTime, RunOutcome, RunPlan
from telegraft.harness.campaign.real.report import detail_lines, write_report
from telegraft.harness.campaign.real.shrink import faults_of
from telegraft.harness.campaign.real.tests.fake_system import FakeSystem
from telegraft.harness.faults.schedule import draw_schedule
from telegraft.harness.saved_runs.run_folder import new_folder
from telegraft.harness.saved_runs.tests.saved_results import saved_result
from telegraft.harness.systems.tests import small_system
from telegraft.harness.verdict import doubts
from telegraft.harness.verdict.hints import TimeEnded

STORE = small_system.__file__
DEFAULTS = "kill,pause,partition,client-link"

WITH_ACTION = """
from telegraft.harness.systems import AdapterFault
from telegraft.harness.systems.tests import small_system

class Store(small_system.SmallStore):
    faults = (AdapterFault("compact", run="step", by_default=True), AdapterFault("backup", run="step"))

    def step(self, site): ...
"""


class Families(FakeSystem):
    """Every fault is tested. ``changes`` has, by family, the keys of its runs' results, or their ``NoResult``."""

    def __init__(self, changes=None, broken_by=""):
        super().__init__(self._verdict)
        self.changes = changes or {}
        self.broken_by = broken_by

    def _verdict(self, plan, rng):
        culprits = [fault.index for fault in faults_of(plan) if fault.family == self.broken_by]
        return ("lost-write", culprits[0]) if culprits else "valid"

    def _record(self, plan, result, elapsed_s):
        change = next((self.changes[name] for name in plan.params.faults if name in self.changes), {})
        if isinstance(change, NoResult):
            return change
        started = [fault.family for fault in faults_of(plan)] + list(plan.params.image_faults)
        keys = {"faults": {name: started.count(name) for name in started}, "duration_s": plan.params.duration_s}
        keys["fault_outcomes"] = {name: {"tested": count} for name, count in keys["faults"].items()}
        if plan.params.faults == ("crash-images",):
            keys["crash_images"] = {"nodes": plan.params.nodes, "places": 40, "checked": 40, "states": ["kill"]}
        if plan.params.faults == ("start-errors",):
            keys["crash_images"] = {"start_errors": {"kinds": 9, "injected": 9}}
        if not change and (absent := set(plan.params.required_faults) - set(started)):
            change = unknown(missed(not_fired=sorted(absent)))
        self.keys_of = lambda seed: keys | change
        outcome = super()._record(plan, result, elapsed_s)
        outcome.result.coded_doubts = list(change.get("coded_doubts", ()))
        return outcome

    @property
    def searches(self):
        return [",".join(plan.params.faults) for plan in self.plans]


@pytest.fixture
def survey(campaign_of, tmp_path):
    def run(system, *options, minutes=9, cores=2):
        campaign = campaign_of("--system", STORE, "--minutes", str(minutes), "--fixed-shape", *options)
        campaign.seeds = range(1, 100)
        folder = new_folder(tmp_path, "campaign", 1)
        pace = Pace(cores, is_mixed=True)
        running = CampaignRun(campaign, system.run, pace, folder, clock=lambda: system.now_s)
        summary = running.run()
        folder.save_verdict(summary)
        system.notes = running.notes()
        return summary

    return run


def table(summary):
    return {row.family: row.cells()[2] for row in summary.families}


def unknown(*found, **keys):
    return {"verdict": "unknown", "coded_doubts": found, **keys}


def missed(**families):
    empty = {"not_fired": [], "ineffective": [], "untested": [], "unreached": {}}
    return doubts.FaultsMissed(**empty | families, has_workload_begun=True, has_notes=False)


def test_every_family_that_a_correct_system_survives_is_tried_briefly_before_crash_images(survey):
    system = Families()
    summary = survey(system, minutes=12)
    assert system.searches[:7] == [
        DEFAULTS,
        "power-loss",
        "partial-partition,slow-link,rolling-restart",
        "clock-step",
        "disk-slow,disk-hung",
        "crash-images",
        "crash-images",
    ]
    assert [plan.params.duration_s for plan in system.plans if plan.params.faults == ("power-loss",)][:2] == [8, 120]
    assert [plan.params.file_system for plan in system.plans if plan.params.loses_power][:2] == ["ext4", "ext4"]
    assert "graceful" in [fault.kind for fault in draw_schedule(system.plans[2].params).faults]
    assert system.searches.count(DEFAULTS) > system.searches.count("power-loss") > system.searches.count("clock-step")

    not_tried = {name: result for name, result in table(summary).items() if result != "valid"}
    assert not_tried == {"disk-full": "not tried: only for Telegraft", "start-errors": "not tried: needs --nodes 1"}
    assert summary.verdict == "valid"
    assert list(detail_lines(summary, report=False))[-1].startswith("start-errors ")


def test_actions_join_the_default_families_or_get_a_search_with_kills(survey, tmp_path):
    (adapter := tmp_path / "with_action.py").write_text(WITH_ACTION)
    system = Families(broken_by="power-loss")
    summary = survey(system, "--system", str(adapter), "--no-shrink")
    assert system.searches == [f"{DEFAULTS},compact", "power-loss"]
    assert table(summary)["compact"] == "valid"
    assert faults_in(summary.other_families)[:2] == ["all", "kill,backup"]


def test_one_node_gets_start_errors_and_no_faults_between_nodes(survey):
    rows = {row.family: row.cells()[1:] for row in survey(Families(), "--nodes", "1").families}
    assert rows["start-errors"] == ("9 calls", "valid")
    assert rows["partition"] == rows["slow-link"] == ("", "not tried: needs 2 nodes")


def test_on_one_core_crash_images_wait_for_the_short_searches(survey):
    system = Families()
    survey(system, cores=1)
    assert system.searches.index("crash-images") > system.searches.index("disk-slow,disk-hung")


def test_crash_images_get_half_of_the_cores_and_leave_the_pace_of_other_runs_alone(campaign_of, tmp_path):
    survey = campaign_of("--system", STORE, "--minutes", "10").survey
    running = [survey.choose(seed, 0, 2, lambda params, earlier_s: True) for seed in range(12)]
    [images] = [params for params in running if params.image_faults]
    assert not images.shape.parts

    pace = Pace(2, capacity=Capacity(2, clock=lambda: 0), is_mixed=True)
    plain, heavy = pace.watch(RunPlan(params, tmp_path) for params in (running[0], images))
    pace.add(plain, RunOutcome(tmp_path, saved_result(verdict="valid"), elapsed_s=38))
    expected_s = pace.longest_s(plain)
    assert pace.jobs() == 3
    pace.add(heavy, RunOutcome(tmp_path, saved_result(verdict="valid"), elapsed_s=400))
    assert (pace.jobs(), pace.longest_s(plain)) == (2, expected_s)


def later_runs(campaign_of, *options, left_s=600):
    survey = campaign_of("--system", STORE, "--minutes", "10", *options).survey
    runs = [survey.choose(seed, 20 * seed, 2, lambda *_: True, left_s) for seed in range(40)]
    return [params for params in runs[6:] if "kill" in params.faults]


def test_most_later_runs_are_long_and_light_and_some_are_heavy(campaign_of):
    loads = Counter((params.duration_s, params.rate_per_client >= 25) for params in later_runs(campaign_of))
    assert loads.keys() == {(120, False), (30, True)}
    assert loads[120, False] > loads[30, True]
    assert max(params.duration_s for params in later_runs(campaign_of, left_s=100)) == 70


def test_later_runs_keep_a_given_duration_and_rate(campaign_of):
    assert {params.duration_s for params in later_runs(campaign_of, "--duration", "20")} == {20}
    given = later_runs(campaign_of, "--rate", "200")
    assert {params.rate_per_client for params in given} == {200}
    assert max(params.duration_s for params in given) == 62


def test_the_table_the_totals_and_the_headline_count_the_same_faults(survey):
    summary = survey(Families())
    tried = sum(row.tried for row in summary.families if row.unit == "fault")
    assert summary.has_crash_images
    assert summary.faults == summary.fault_outcomes["tested"] == tried
    assert f"under {tried:,} faults, and" in summary.headline()[0]


def test_a_stretched_run_must_make_way_only_while_another_search_waits(survey):
    system = Families()
    survey(system)
    limits_s = [plan.longest_faults_s for plan in system.plans]
    assert max(limits_s[:5]) < 110 < min(limits_s[5:])


def test_a_family_without_time_makes_the_campaign_unknown_until_it_gets_the_advised_minutes(survey):
    system = Families()
    summary = survey(system, minutes=1.5)
    assert (summary.verdict, table(summary)["power-loss"]) == ("unknown", "valid")
    assert summary.headline()[0].endswith("to test clock-step, disk-slow, disk-hung, crash-images")
    assert table(summary)["crash-images"] == table(summary)["disk-slow"] == "not tried: too little time was left"
    assert f"use --minutes {summary.minutes_needed}, or " in system.notes[-1]
    assert "--faults" in summary.reason
    assert survey(Families(), minutes=summary.minutes_needed).verdict == "valid"


def test_a_campaign_is_valid_without_crash_images_of_a_power_loss(survey):
    summary = survey(Families(), minutes=3.5)
    assert table(summary)["crash-images with power-loss"] == "not tried: too little time was left"
    assert summary.verdict == "valid"


def test_families_for_which_a_run_has_no_room_get_runs_of_their_own(survey):
    system = Families()
    summary = survey(system, "--duration", "2", "--fault-duration", "1.5")
    assert "pause,partition" in system.searches[: system.searches.index("crash-images")]
    assert {table(summary)[name] for name in (*DEFAULTS.split(","), "rolling-restart")} == {"valid"}


def test_a_family_that_valid_runs_inject_in_vain_is_not_required(survey):
    outcomes = {name: {"tested": 1} for name in ("kill", "partition", "client-link")} | {"pause": {"untested": 1}}
    system = Families({"kill": {"fault_outcomes": outcomes}})
    summary = survey(system)
    assert (summary.verdict, table(summary)["pause"]) == ("valid", "not tried: its faults had no effect")
    assert "pause" not in system.searches


def test_a_search_that_always_runs_out_of_time_does_not_starve_crash_images(survey):
    summary = survey(Families({"clock-step": OutOfTime("canceled")}), cores=1)
    assert table(summary)["crash-images"] == "valid"
    assert summary.headline()[0] == "the time did not suffice to test clock-step"


def test_crash_images_of_one_node_leave_time_for_start_errors(survey):
    system = Families()
    survey(system, "--nodes", "1")
    deadlines = {plan.params.faults[0]: plan.deadline for plan in reversed(system.plans)}
    assert deadlines["crash-images"] + 150 < deadlines["start-errors"] == deadlines["kill"]


def test_an_action_that_always_fails_leaves_the_tested_families_valid(survey, tmp_path):
    (adapter := tmp_path / "with_action.py").write_text(WITH_ACTION)
    failing = unknown(ALWAYS_FAILED, faults_missed=["compact"])
    rows = table(survey(Families({"compact": failing}), "--system", str(adapter)))
    assert (rows["compact"], rows["kill"]) == ("unknown", "valid")


UNSUPPORTED = doubts.FaultNotSupported(detail="no gcc")
CRASH = doubts.NodeCrashed(detail="node 1 exited")
NEVER_CALLED = doubts.ActionNeverSucceeded(action="compact", detail="")
ALWAYS_FAILED = doubts.ActionNeverSucceeded(action="compact", detail="it exited with status 1")
PLACES_LEFT = doubts.ImagesLeft(checked=10, places=40, detail="")
SOME_PLACES = {"nodes": 3, "places": 40, "checked": 10}
NO_SUCCESS = doubts.TooFew(event="cas that succeeded", required=1, observed=0, advice=None)
NOTHING = {"faults": {}, "fault_outcomes": {}}


@pytest.mark.long
@pytest.mark.parametrize(
    ("family", "change", "row", "verdict"),
    [
        ("clock-step", unknown(UNSUPPORTED, **NOTHING), "not tried: no gcc", "valid"),
        ("power-loss", unknown(CRASH, UNSUPPORTED, **NOTHING), "not tried: no gcc", "valid"),
        ("power-loss", unknown(CRASH, UNSUPPORTED), "unknown", "unknown"),
        ("power-loss", unknown(doubts.DiskNotTracked(detail="data in /tmp")), "unknown", "unknown"),
        ("kill", unknown(UNSUPPORTED, **NOTHING), "unknown", "unknown"),
        ("kill", unknown(missed(ineffective=["kill"]), **NOTHING), "unknown", "unknown"),
        ("disk-slow", unknown(missed(ineffective=["disk-slow"]), **NOTHING), "not tried: its faults had no", "valid"),
        ("disk-slow", unknown(missed(untested=["disk-slow"]), **NOTHING), "unknown", "unknown"),
        ("crash-images", unknown(PLACES_LEFT, crash_images=SOME_PLACES), "valid so far: the time ended", "valid"),
        ("crash-images", unknown(CRASH, PLACES_LEFT, crash_images=SOME_PLACES), "unknown", "unknown"),
        ("crash-images", unknown(PLACES_LEFT, NO_SUCCESS, crash_images=SOME_PLACES), "unknown", "unknown"),
        ("power-loss", unknown(NO_SUCCESS, coded_hints=[TimeEnded()]), "valid so far: the time ended", "valid"),
        ("power-loss", unknown(missed(), coded_hints=[TimeEnded()], **NOTHING), "not tried: too little", "unknown"),
        ("power-loss", unknown(doubts.NoProgress(detail=""), coded_hints=[TimeEnded()]), "unknown", "unknown"),
        ("power-loss", unknown(NEVER_CALLED, coded_hints=[TimeEnded()]), "valid", "valid"),
        ("power-loss", unknown(ALWAYS_FAILED, coded_hints=[TimeEnded()]), "unknown", "unknown"),
        ("power-loss", unknown(NEVER_CALLED), "unknown", "unknown"),
        ("power-loss", OutOfTime("canceled"), "not tried: too little time", "unknown"),
        ("power-loss", NoResult("its process died"), "unknown", "unknown"),
    ],
)
def test_only_a_family_that_left_a_doubt_or_had_no_time_makes_the_campaign_unknown(
    survey, family, change, row, verdict
):
    summary = survey(Families({family: change}), minutes=5)
    assert (summary.verdict, table(summary)[family][: len(row)]) == (verdict, row)
    assert bool(summary.incomplete) == (row != "unknown")
    assert bool(summary.minutes_needed) == ("too little" in row)


@pytest.mark.parametrize(
    ("injected", "is_out_of_time", "row"),
    [(0, False, "not tried: no call"), (0, True, "not tried: too little time was left"), (4, False, "unknown")],
)
def test_start_errors_blame_the_time_only_if_it_has_ended(survey, injected, is_out_of_time, row):
    left = doubts.StartErrorsLeft(injected=injected, kinds=9, detail="no call", is_out_of_time=is_out_of_time)
    found = [left] if injected else [left, missed(ineffective=["start-errors"])]
    change = unknown(*found, crash_images={"start_errors": {"kinds": 9, "injected": injected}})
    assert table(survey(Families({"start-errors": change}), "--nodes", "1"))["start-errors"] == row


def test_a_doubt_stays_in_the_table_if_its_family_is_given_up_later(campaign_of, tmp_path):
    survey = campaign_of("--system", STORE, "--minutes", "10").survey
    runs = {seed: survey.choose(seed, 0, 2, lambda params, earlier_s: True) for seed in range(30)}
    seeds = [seed for seed, params in runs.items() if params.faults == ("power-loss",)]
    for seed, doubt in zip(seeds, (CRASH, UNSUPPORTED), strict=False):
        result = saved_result(verdict="unknown", **NOTHING)
        result.coded_doubts = [doubt]
        survey.add(seed, RunOutcome(tmp_path, result), 0)
    assert [row.result for row in survey.rows(has_ended_early=False) if row.family == "power-loss"] == ["unknown"]


def test_very_short_faults_leave_room_for_each_family(survey):
    rows = table(survey(Families(), "--fault-duration", "0.1"))
    assert rows["rolling-restart"] == rows["disk-slow"] == rows["disk-hung"] == "valid"


def test_a_family_that_cannot_work_is_tried_once(survey):
    system = Families({"power-loss": unknown(UNSUPPORTED, **NOTHING)})
    summary = survey(system, minutes=12)
    assert system.searches.count("power-loss") == 1
    assert summary.reason.startswith(f"{summary.seeds - 1} seeds passed;")


def test_faults_that_cannot_work_here_count_nowhere(survey):
    summary = survey(Families({"clock-step": unknown(UNSUPPORTED)}))
    assert table(summary)["clock-step"] == "not tried: no gcc"
    assert summary.faults == sum(row.tried for row in summary.families if row.unit == "fault")


def test_a_campaign_without_any_complete_run_is_unknown(survey):
    late = dict.fromkeys(("kill", "power-loss"), OutOfTime("canceled"))
    assert survey(Families(late), minutes=1.5).verdict == "unknown"


def faults_in(commands):
    return [command.partition("--faults ")[2] for command in commands]


def test_a_violation_names_its_family_and_the_commands_that_try_the_others(survey, tmp_path):
    summary = survey(Families(broken_by="power-loss"), "--no-shrink")
    assert summary.reason.startswith("under power-loss: seed 2 failed (lost-write)")
    assert table(summary)["power-loss"] == "invalid"
    assert table(summary)["clock-step"] == "not tried: the campaign ended early"
    assert faults_in(summary.other_families) == [
        "all",
        "partial-partition,slow-link,rolling-restart",
        "clock-step",
        "disk-slow,disk-hung",
        "crash-images --nodes 3",
    ]
    page = write_report(next(tmp_path.glob("campaign/2*"))).read_text()
    assert "not tried: the campaign ended early" in page
    assert "--faults clock-step" in page


@pytest.mark.long
def test_shrinking_narrows_the_families_of_a_violation(survey):
    summary = survey(Families(broken_by="pause"))
    assert summary.reason.startswith("under pause: ")
    assert [name for name, result in table(summary).items() if result == "invalid"] == ["pause"]
    assert faults_in(summary.other_families)[0] == "kill,partition,client-link"


@pytest.mark.long
@pytest.mark.parametrize(
    "options",
    [
        "--nodes 1",
        "--file-system ext4 --targets all --fault-duration 1..2 --fault-ports client",
        "--unsynced-loss random --option bug=memory --nodes 5 --rate 3",
    ],
)
def test_the_command_of_each_search_gives_its_runs(campaign_of, options):
    first = campaign_of("--system", STORE, "--minutes", "5", "--duration", "20", "--keep-going", *options.split())
    for seed in range(9):
        first.survey.choose(seed, 0, 16, lambda params, earlier_s: True)
        params = first.survey.params_of_search(seed)
        second = campaign_of(*shlex.split(first.survey.command(params))[3:])
        assert second.survey is None
        assert second.params_of(7).replay_command(params.workdir) == first.survey._params_of(
            params, 7, "drawn"
        ).replay_command(params.workdir)


@pytest.mark.parametrize("options", ["--seeds 1..3", "--minutes 5 --faults all"])
def test_other_campaigns_keep_the_default_families(campaign_of, options):
    campaign = campaign_of("--system", STORE, *options.split())
    assert (campaign.survey, ",".join(campaign.params_of(1).faults)) == (None, DEFAULTS)
