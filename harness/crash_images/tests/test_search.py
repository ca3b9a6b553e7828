"""The verdicts of the check on scripted images, in virtual time."""

import math
import time
from dataclasses import replace
from types import SimpleNamespace

import pytest
import trio
import typer

from telegraft.harness.cluster.tracer.crash_images import END_OF_WORKLOAD
from telegraft.harness.cluster.tracer.messages import Effect, Place
from telegraft.harness.crash_images import check as crash_images
from telegraft.harness.crash_images.grouping import anomaly_of
from telegraft.harness.crash_images.tests.stand_ins import BROKEN, GOOD, PATIENCE_S, Files, Store, prepared, take
from telegraft.harness.run.options import check_faults
from telegraft.harness.run.tests.conclusion import set_course
from telegraft.harness.systems.params import SystemParams
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.decide import MIN_SUCCEEDED

LOST = Files(value=1)


@pytest.fixture
def search(tmp_path, monkeypatch, without_threads):
    kept = []

    async def search(*takes, **traits):
        check = prepared(tmp_path, takes, **traits)
        await check.before_faults(None)
        await check.before_stop()
        found = check._outcome.findings
        doubts = " ".join(str(doubt.detail) for doubt in check._doubts)
        verdict = " ".join(anomaly_of(failures[0]) for failures in found) or ("unknown" if doubts else "valid")
        return SimpleNamespace(
            verdict=verdict,
            doubts=doubts,
            coded_doubts=check._doubts,
            found=found,
            store=check.system,
            outcome=check._outcome,
            kept=kept,
            entries=check._entries,
        )

    monkeypatch.setattr(crash_images, "save", lambda number, failures, *rest: failures)
    monkeypatch.setattr(crash_images, "save_image", lambda name, trial, *rest: kept.append(trial))
    monkeypatch.setattr(crash_images, "CrashOutcome", SimpleNamespace)
    return search


@pytest.mark.parametrize(
    ("at_ns", "value", "is_valid"), [(29, 2, False), (31, 2, True), (39, 1, True), (41, 1, False), (41, 2, True)]
)
async def test_only_a_call_in_flight_may_or_may_not_be_in_the_image(search, autojump_clock, at_ns, value, is_valid):
    result = await search(take(at_ns=at_ns, kill=Files(value)))
    assert (not result.found, result.doubts) == (is_valid, "")


async def test_equal_images_share_a_start_but_not_a_verdict(search, autojump_clock):
    result = await search(take("a", "b", 25, kill=LOST), take("c", "d", 45, kill=LOST))
    assert [failure.take.at_ns for failures in result.found for failure in failures] == [45]
    assert result.store.restored.count(LOST) == 1


async def test_image_before_the_first_update_needs_no_verdict(search, autojump_clock):
    assert (await search(take(at_ns=19, kill=Files(value=0)), model="eventual-set")).verdict == "valid"


async def test_image_after_an_update_needs_a_verdict(search, autojump_clock, monkeypatch):
    monkeypatch.setattr(
        "telegraft.harness.checks.system_check.check_history", lambda *arguments: HistoryCheck("unknown", "too hard")
    )
    result = await search(take(at_ns=21, kill=LOST))
    assert (result.verdict, result.outcome.checked) == ("unknown", 0)


async def test_client_programs_reconnect_after_each_start(search, autojump_clock, monkeypatch):
    monkeypatch.setattr("telegraft.harness.crash_images.recovery.start_nodes.DescribedService", Store)
    result = await search(take(at_ns=25, kill=LOST))
    assert result.store.reconnections == result.outcome.starts == 6  # two images, each started once and then twice


async def test_earlier_visit_is_checked_too(search, autojump_clock):
    assert (await search(take(at_ns=45, kill=LOST), take(kill=GOOD))).verdict == "stale-read"


@pytest.mark.long
@pytest.mark.parametrize("trouble", ["unhealthy", "closed", "silent", "status 503", "corrupt", "locked"])
@pytest.mark.parametrize("for_s", [PATIENCE_S - 3, PATIENCE_S + 4])
async def test_only_errors_that_outlast_the_patience_are_a_violation(search, autojump_clock, trouble, for_s):
    lasting = "failed-restart" if trouble in ("corrupt", "locked") else "unknown"
    result = await search(take(kill=Files(trouble=trouble, for_s=for_s)))
    assert result.verdict == ("valid" if for_s < PATIENCE_S else lasting)


@pytest.mark.parametrize(("for_s", "verdict"), [(PATIENCE_S - 3, "valid"), (3 * PATIENCE_S, "lost-write")])
async def test_backlog_gets_all_of_the_patience(search, autojump_clock, for_s, verdict):
    assert (await search(take(kill=Files(trouble="backlog", for_s=for_s)), model="eventual-set")).verdict == verdict


@pytest.mark.parametrize(
    ("exits", "policy", "verdict"),
    [(1, None, "unknown"), (2, None, "failed-restart"), (5, "restart", "valid"), (999, "restart", "failed-restart")],
)
async def test_exit_must_recur_and_only_a_supervisor_excuses_it(search, autojump_clock, exits, policy, verdict):
    assert (await search(take(kill=Files(exits=exits)), restart_policy=policy)).verdict == verdict


async def test_known_symptom_gets_no_second_start(search, autojump_clock):
    result = await search(*(take(str(n), kill=GOOD, ext4=replace(BROKEN, value=n)) for n in range(3)))
    assert [[failure.outcome.is_confirmed for failure in bug] for bug in result.found] == [[True, True, False]]


@pytest.mark.parametrize(
    ("traits", "doubt"),
    [
        ({"real": BROKEN}, ""),
        ({"real": BROKEN, "empty": BROKEN}, "empty directory"),
        ({"real": Files(trouble="unhealthy")}, "in time"),
        ({"copied": BROKEN}, "not on a copy"),
        ({"copied": LOST}, "not on a copy"),
        ({"copied": Files(loads_s=PATIENCE_S / 2)}, ""),
        ({"is_port_taken": True}, "its ports"),
    ],
)
async def test_failure_counts_only_if_the_controls_pass(search, autojump_clock, traits, doubt):
    result = await search(take(kill=BROKEN), **traits)
    assert result.verdict == ("unknown" if doubt else "failed-restart")
    assert doubt in result.doubts


async def test_read_outside_withdraws_earlier_findings(search, autojump_clock):
    result = await search(take("a", kill=LOST), take("b", kill=Files(reads_outside=True)))
    assert result.verdict == "unknown"
    assert "/elsewhere/log" in result.doubts


@pytest.mark.parametrize(("files", "verdict"), [(GOOD, "valid"), (BROKEN, "unknown")])
async def test_name_that_has_since_changed_outside_excuses_a_failure(search, autojump_clock, files, verdict):
    assert (await search(take(outside=[("/marker", "new")], kill=files))).verdict == verdict


async def test_neighbors_are_one_finding_with_its_mildest_state_and_first_place(search, autojump_clock):
    neighbors = [take("b", "c", kill=LOST), take("a", "b", kill=LOST)]
    result = await search(*neighbors, take("x", "y", kill=LOST), take("c", "d", kill=GOOD, ext4=LOST, posix=LOST))
    examples = [(bug[0].take.place.call, bug[0].state, len(bug)) for bug in result.found]
    assert examples == [("a", "kill", 2), ("x", "kill", 1), ("c", "ext4", 1)]


async def test_kills_with_one_error_at_separate_places_are_separate_findings(search, autojump_clock):
    result = await search(*(take(f"openat {n}", f"write {n}", kill=replace(BROKEN, value=n)) for n in range(3)))
    assert len(result.found) == 3


@pytest.mark.parametrize(("last_sync", "findings"), [("fsync log", 1), ("fsync index", 2)])
async def test_power_loss_that_returns_to_a_failing_kill_is_no_new_finding(search, autojump_clock, last_sync, findings):
    later = take("unlink lock", "openat lock", kill=GOOD, ext4=BROKEN)._replace(recent=(last_sync, "unlink lock"))
    result = await search(take("fsync log", "unlink lock", kill=BROKEN), later)
    assert len(result.found) == findings


async def test_power_loss_is_tried_before_the_next_kill_and_the_real_files_return(search, autojump_clock):
    later, kill = Files(for_s=1), Files(for_s=2)
    result = await search(take("a", kill=GOOD, **{"ext4-later": later}), take("b", kill=kill))
    assert result.store.restored[:3] == [GOOD, later, kill]
    assert result.store.restored[-1] == GOOD
    assert result.store.settings.keeps_startup_names


@pytest.mark.long
@pytest.mark.parametrize(("places", "verdict"), [(8, "valid"), (12, "unknown")])
async def test_time_limit_leaves_the_run_unknown(search, autojump_clock, places, verdict):
    slow = Files(trouble="unhealthy", for_s=PATIENCE_S - 1)
    result = await search(*(take(str(n), kill=replace(slow, loads_s=n / 1000)) for n in range(1, places)), real=slow)
    assert result.verdict == verdict
    assert (result.outcome.checked < places) == ("patience_s" in result.doubts) == (verdict == "unknown")


@pytest.mark.parametrize(
    ("traits", "verdict"), [({"unsteady": 2}, "valid"), ({"unsteady": 3}, "unknown"), ({"limit": "full"}, "unknown")]
)
async def test_most_places_need_an_image(search, autojump_clock, traits, verdict):
    assert (await search(take(kill=GOOD), **traits)).verdict == verdict


@pytest.mark.usefixtures("search")
@pytest.mark.parametrize(("missing", "extension_s"), [(0, 7), (1, crash_images.MAX_EXTENSION_S)])
async def test_workload_makes_up_for_the_takes_and_must_not_starve(tmp_path, autojump_clock, missing, extension_s):
    check = prepared(tmp_path, [])
    check.system.status.taking_s = 7
    check.run.recorder = SimpleNamespace(counted_successes=MIN_SUCCEEDED - missing, ledger=SimpleNamespace(updates=1))
    await check.after_faults(None)
    assert (round(trio.current_time()), len(check._doubts)) == (extension_s, missing)


@pytest.mark.usefixtures("search")
async def test_workload_that_has_failed_fast_is_neither_extended_nor_doubted(tmp_path, autojump_clock):
    check = prepared(tmp_path, [])
    set_course(check.run, faults_end="fail-fast")
    check.run.recorder = SimpleNamespace(counted_successes=0, ledger=SimpleNamespace(updates=1))
    await check.after_faults(None)
    assert (round(trio.current_time()), check._doubts) == (0, [])


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"nodes": 2, "faults": ("crash-images", "start-errors")}, "single node"),
        ({"faults": ("kill", "start-errors")}, "no other faults"),
        ({"nodes": 3, "targets": ("leader",)}, "kill,crash-images"),
        ({"tiers": {"db": 1}}, "tiers"),
        ({"faults": ("crash-images", "pause")}, "no other faults"),
        ({"targets": ("leader",)}, "only one node"),
        ({"fault_duration_s": (1, 2)}, "that last"),
        ({"unsynced_loss": "random"}, "draws none"),
        ({"file_system": "ext4"}, "requires --lose-unsynced"),
    ],
)
def test_unsuitable_option_is_refused_with_the_reason(change, reason):
    fields = {"seed": 1, "adapter": "table", "model": "register", "operations": ("read", "write")}
    fields |= {"nodes": 1, "faults": ("crash-images",)}
    check_faults(SystemParams(**fields), "--faults")
    with pytest.raises(typer.BadParameter, match=reason):
        check_faults(SystemParams(**fields | change), "--faults")


async def test_large_store_gets_each_state_somewhere_before_the_time_ends(search, autojump_clock):
    kills = [Files(loads_s=2, for_s=n) for n in range(150)]
    result = await search(*(take(str(n), kill=kill, ext4=LOST) for n, kill in enumerate(kills)))
    assert "patience_s" in result.doubts
    assert result.found[0][0].state == "ext4"


async def test_update_after_a_recovery_must_survive_the_next_start(search, autojump_clock):
    [[failure]] = (await search(take(kill=Files(is_torn=True)))).found
    assert failure.outcome.follows_kill


@pytest.mark.parametrize("trouble", ["unhealthy", "silent"])
@pytest.mark.parametrize(("for_s", "verdict"), [(PATIENCE_S - 3, "valid"), (PATIENCE_S + 4, "unknown")])
async def test_second_start_must_end_within_the_patience(search, autojump_clock, trouble, for_s, verdict):
    result = await search(take(kill=Files(recovered=Files(trouble=trouble, for_s=for_s))))
    assert result.verdict == verdict
    assert ("second kill" in result.doubts) == (verdict == "unknown")


async def test_second_start_keeps_the_doubt_of_the_first(search, autojump_clock):
    result = await search(take(kill=Files(repeated=Files(exits=1))))
    assert "until it was started once more" in result.doubts


@pytest.mark.parametrize(
    ("error", "verdict"),
    [
        ("Loading data", "unknown"),
        ("the server is starting up", "unknown"),
        ("Error loading the index", "failed-restart"),
        ("Unterminated string starting at line 1", "failed-restart"),
    ],
)
async def test_only_an_error_that_asks_to_wait_is_no_evidence(search, autojump_clock, error, verdict):
    assert (await search(take(kill=Files(trouble=error)))).verdict == verdict


async def test_many_errors_cost_one_wait_which_shows_progress(search, autojump_clock, monkeypatch):
    shown = []
    monkeypatch.setattr(crash_images, "PROGRESS_INTERVAL_S", PATIENCE_S / 4)
    monkeypatch.setattr(crash_images, "progress", lambda *arguments: shown.append(arguments[-1]))
    result = await search(*(take(name, name, kill=Files(trouble=f"{name} is damaged")) for name in "abcdef"))
    assert trio.current_time() < 2 * PATIENCE_S
    assert shown.count(PATIENCE_S) >= 4
    assert result.verdict == "failed-restart"
    assert "did not wait" in result.doubts


async def test_error_that_ends_is_no_finding_beside_one_that_lasts(search, autojump_clock):
    ending = Files(trouble="no index", for_s=PATIENCE_S - 3)
    result = await search(take("a", "b", kill=Files(trouble="corrupt")), take("x", "y", kill=ending))
    assert [failure.take.place.call for bug in result.found for failure in bug] == ["a"]


async def test_harsher_state_is_tried_once_the_error_of_a_kill_has_ended(search, autojump_clock):
    [[failure]] = (await search(take(kill=Files(trouble="no index", for_s=5), ext4=LOST))).found
    assert failure.state == "ext4"


@pytest.mark.parametrize("time_scale", [1, 4])
async def test_error_is_confirmed_before_the_time_ends(search, autojump_clock, time_scale):
    others = (take(f"b{n}", kill=Files(loads_s=2, for_s=n)) for n in range(150))
    result = await search(take("a", kill=Files(trouble="corrupt")), *others, time_scale=time_scale)
    assert result.verdict == "failed-restart"


@pytest.mark.long
@pytest.mark.parametrize(
    ("slowdown", "left_s", "is_finished"), [(1, math.inf, False), (3, math.inf, True), (3, 11 * PATIENCE_S, False)]
)
async def test_time_limit_grows_on_a_busy_machine_within_that_of_a_campaign(
    tmp_path, monkeypatch, without_threads, autojump_clock, slowdown, left_s, is_finished
):
    monkeypatch.setattr("telegraft.harness.cluster.machine_load.slowdown", lambda share: slowdown)
    monkeypatch.setattr("telegraft.harness.cluster.machine_load.SAMPLE_S", 5)
    monkeypatch.setattr(crash_images, "save_image", lambda *arguments: "")
    slow = [take(str(n), kill=Files(trouble="unhealthy", for_s=PATIENCE_S - 1, loads_s=n / 1000)) for n in range(12)]
    check = prepared(tmp_path, slow)
    check._deadline = time.time() + left_s
    await check.before_faults(None)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(check.run.machine.watch)
        await check.before_stop()
        nursery.cancel_scope.cancel()
    assert (check._outcome.checked == check._outcome.places) == is_finished


async def test_the_end_of_a_campaign_leaves_no_slow_recovery_undecided(
    tmp_path, without_threads, autojump_clock, monkeypatch
):
    monkeypatch.setattr(crash_images, "save_image", lambda *arguments: "")
    monkeypatch.setattr(crash_images, "time", SimpleNamespace(time=trio.current_time))
    slow = (take(f"a{n}", kill=Files(loads_s=PATIENCE_S / 4, for_s=n)) for n in range(3))
    others = (take(f"b{n}", kill=Files(loads_s=2, for_s=n)) for n in range(400))
    check = prepared(tmp_path, [*slow, *others])
    check._deadline = trio.current_time() + 8 * PATIENCE_S
    await check.before_faults(None)
    await check.before_stop()
    assert [doubt.code for doubt in check._doubts] == ["images-left"]


async def test_busy_machine_has_time_to_confirm_the_power_losses_too(search, autojump_clock):
    def corrupt(n):
        return Files(value=n, trouble="corrupt", loads_s=2)

    kills = (take(f"a{n}", kill=corrupt(n), ext4=corrupt(n)) for n in range(6))
    losses = (take(f"b{n}", kill=Files(loads_s=2, for_s=n), ext4=corrupt(n + 6)) for n in range(150))
    result = await search(*kills, *losses, time_scale=4)
    assert {failure.state for bug in result.found for failure in bug} >= {"kill", "ext4"}


async def test_recovery_that_hangs_keeps_its_image(search, autojump_clock):
    hangs = Files(trouble="unhealthy")
    result = await search(take("a", kill=GOOD), take("b", kill=hangs))
    assert [trial.take.images["kill"] for trial in result.kept] == [hangs]
    assert "crash-images/undecided" in result.doubts


async def test_workload_without_a_file_call_is_unknown(search, autojump_clock):
    result = await search(take(END_OF_WORKLOAD.call, "", kill=GOOD))
    assert result.verdict == "unknown"
    assert "no file call" in result.doubts


async def test_further_visits_get_a_bounded_time_and_are_counted(search, autojump_clock):
    visits = [take(at_ns=41 + n, kill=Files(loads_s=2, for_s=n)) for n in range(150)]
    result = await search(*visits)
    assert result.verdict == "valid"
    assert 2 < result.outcome.visits == len(set(result.store.restored)) < 12


@pytest.mark.parametrize(("spare_until_s", "effects"), [(0, range(1, 6)), (1000, range(15, 40))])
async def test_long_first_round_leaves_other_effects_less_time(
    search, autojump_clock, monkeypatch, spare_until_s, effects
):
    monkeypatch.setattr("telegraft.harness.crash_images.search.SPARE_UNTIL_S", spare_until_s)
    firsts = [take(str(n), kill=Files(loads_s=2, for_s=n)) for n in range(20)]
    cuts = [
        take(str(n), at_ns=45, kill=Files(loads_s=2, for_s=50 + n))._replace(effect=Effect(cuts_file=True))
        for n in range(20)
    ]
    result = await search(*cuts, *firsts)
    assert result.verdict == "valid"
    assert sum(one.images["kill"] in result.store.restored for one in cuts) in effects


async def test_visit_with_another_effect_is_tried_early_and_also_after_a_finding(search, autojump_clock):
    visits = [take(at_ns=41 + n, kill=Files(loads_s=2, for_s=n)) for n in range(50)]
    visits[30] = visits[30]._replace(effect=Effect(cuts_file=True), images={"kill": BROKEN})
    result = await search(*visits, take("x", "y", kill=LOST))
    assert sorted(result.verdict.split()) == ["failed-restart", "stale-read"]


async def test_failures_of_other_threads_join_the_finding_and_do_not_name_it(search, autojump_clock):
    def beside(other, one):
        return one._replace(other_places=frozenset({Place(other)}))

    result = await search(
        beside("write hits", take("write log", at_ns=42, kill=GOOD)),
        beside("unlink log", take("write hits", "write misses", 43, kill=LOST)),
        beside("write hits", take("unlink log", "openat new", 44, kill=LOST)),
    )
    assert [[failure.take.place.call for failure in bug] for bug in result.found] == [["unlink log", "write hits"]]


async def test_error_with_the_same_outer_causes_needs_no_wait_of_its_own(search, autojump_clock):
    outer = "cannot run the query: cannot open the segment: cannot read"
    result = await search(*(take(name, name, kill=Files(trouble=f"{outer} {name}")) for name in ("index", "labels")))
    assert (len(result.found), result.doubts) == (2, "")
    assert trio.current_time() < 2 * PATIENCE_S


async def test_missing_sync_puts_the_kills_first_and_halves_the_time(search, autojump_clock):
    takes = [
        take(f"{n:03}", kill=Files(loads_s=2, for_s=n), **{"ext4-later": Files(value=1, loads_s=2, for_s=n)})
        for n in range(150)
    ]
    takes[30].images["kill"] = BROKEN
    result = await search(*takes)
    assert [bug[0].state for bug in result.found] == ["kill", "ext4-later"]
    assert trio.current_time() < 0.6 * crash_images.SEARCH_PATIENCES * PATIENCE_S


async def test_only_wait_goes_to_data_that_cannot_be_read(search, autojump_clock):
    result = await search(take("a", "b", kill=Files(trouble="locked")), take("x", "y", kill=Files(trouble="corrupt")))
    assert [bug[0].outcome.symptom.verb for bug in result.found] == ["read its data"]
    assert "could not write" in result.doubts


@pytest.mark.parametrize(("before_sync", "findings"), [("ftruncate log", 1), ("write log", 2)])
async def test_power_loss_returns_to_a_failing_kill_only_after_its_calls(search, autojump_clock, before_sync, findings):
    commit = take("fsync log", at_ns=45, kill=GOOD)._replace(recent=("write log", "fsync log"))
    emptied = take("fsync log", "unlink lock", kill=BROKEN)._replace(recent=("ftruncate log", "fsync log"))
    later = take("unlink lock", kill=GOOD, ext4=BROKEN)._replace(recent=(before_sync, "fsync log", "unlink lock"))
    assert len((await search(commit, emptied, later)).found) == findings


async def test_error_that_has_ended_before_is_waited_for_despite_its_outer_causes(search, autojump_clock):
    outer = "cannot run the query: cannot open the segment: cannot read"
    ending = Files(trouble=f"{outer} cache", for_s=1)
    later = [take("a", "b", 45, kill=replace(ending, for_s=2)), take("a", "b", kill=ending)]
    result = await search(take("x", "y", kill=Files(trouble=f"{outer} index")), *later, real=ending)
    assert [failure.take.place.call for bug in result.found for failure in bug] == ["x"]
    assert later[0].images["kill"] in result.store.restored
