"""The verdicts of the check on scripted cuts of a cluster, in virtual time."""

import math
from dataclasses import replace
from types import SimpleNamespace

import pytest

from telegraft.harness.crash_images import findings, search
from telegraft.harness.crash_images.tests.cluster_stand_ins import (
    BROKEN,
    FIRST_ERROR,
    GOOD,
    LATER_ERROR,
    STUCK,
    Cut,
    Files,
    prepared,
)
from telegraft.harness.crash_images.tests.stand_ins import PATIENCE_S
from telegraft.harness.faults.schedule import draw_schedule
from telegraft.harness.verdict.doubts import ImagesLeft

LOST = Files(value=1)


@pytest.fixture
def run(tmp_path, monkeypatch, without_threads):
    launch = SimpleNamespace(write=lambda folder: None, note=str)
    monkeypatch.setattr(findings, "launch_of_cluster", lambda system, cluster: launch)

    async def run(*cuts, **traits):
        check = prepared(tmp_path, cuts, **traits)
        await check.before_faults(None)
        await check.before_stop()
        found = check._outcome.findings
        doubts = " ".join(str(doubt.detail) for doubt in check._doubts)
        return SimpleNamespace(
            verdict=" ".join(finding.anomaly for finding in found) or ("unknown" if doubts else "valid"),
            blamed=[(finding.node, finding.cannot) for finding in found],
            found=found,
            doubts=doubts,
            codes=list(map(type, check._doubts)),
            outcome=check._outcome,
            system=check.system,
            tried=[request.image for request in check.system.disks[1].restored],
        )

    return run


def with_third(files, **fields):
    return Cut((GOOD, GOOD, files), **fields)


def distinct(number, **traits):
    return Files(version=1 + number, **traits), GOOD, GOOD


# --- which member is broken ---


async def test_member_that_exits_once_and_then_joins_is_no_finding(run, autojump_clock):
    assert (await run(with_third(Files(exits=1)))).verdict == "valid"


async def test_member_that_exits_until_a_slow_peer_is_ready_is_no_finding(run, autojump_clock):
    assert (await run(Cut((Files(loads_s=PATIENCE_S / 2), GOOD, Files(needs=1))))).verdict == "valid"


async def test_majority_that_exits_until_a_slow_leader_is_ready_is_no_finding(run, autojump_clock):
    result = await run(Cut((Files(loads_s=PATIENCE_S / 4), Files(needs=1), Files(needs=1))), fixed_leader=1)
    assert not result.found


async def test_member_that_exits_again_while_its_peers_serve_is_named_with_its_first_error(
    run, autojump_clock, tmp_path
):
    result = await run(with_third(BROKEN))
    assert result.blamed == [(3, "restart")]
    [finding] = result.found
    assert finding.error == FIRST_ERROR
    assert finding.reason.startswith("node 3 cannot restart")
    assert LATER_ERROR not in (tmp_path / finding.folder / "node3.log").read_text()


async def test_members_that_all_exit_for_good_are_a_finding(run, autojump_clock):
    result = await run(Cut((BROKEN, BROKEN, BROKEN)))
    assert (result.verdict, result.found[0].error) == ("failed-restart", FIRST_ERROR)


async def test_fixed_leader_that_exits_for_good_is_named_although_nobody_serves(run, autojump_clock):
    assert (await run(Cut((GOOD, BROKEN, GOOD)), fixed_leader=2)).blamed == [(2, "restart")]


async def test_member_that_exits_only_for_lack_of_a_broken_one_is_not_named(run, autojump_clock):
    result = await run(Cut((Files(needs=2), BROKEN, GOOD)), fixed_leader=2)
    assert result.blamed == [(0, "restart")]
    assert f"node 2: {FIRST_ERROR}" in result.found[0].error
    assert "node 1: fatal: cannot reach node 2" in result.found[0].error


@pytest.mark.parametrize(("exits", "verdict"), [(PATIENCE_S / 2, "valid"), (math.inf, "failed-restart")])
async def test_supervised_member_may_exit_for_all_of_the_patience_while_its_peers_stay_up(
    run, autojump_clock, exits, verdict
):
    result = await run(with_third(Files(exits=exits)), is_supervised=True)
    assert result.verdict == verdict
    assert result.system.most_starts[1] == 1


@pytest.mark.parametrize("files", [(STUCK, STUCK, STUCK), (GOOD, STUCK, STUCK)])
async def test_cluster_that_only_hangs_is_unknown_and_its_image_is_kept(run, autojump_clock, tmp_path, files):
    result = await run(Cut(files))
    assert result.verdict == "unknown"
    assert "the cluster did not restart in time" in result.doubts
    assert (tmp_path / "crash-images/undecided/data").is_dir()


@pytest.mark.parametrize("patience_s", [PATIENCE_S, 4])
async def test_member_that_stays_up_but_never_serves_cannot_rejoin(run, autojump_clock, patience_s):
    assert (await run(with_third(STUCK), patience_s=patience_s)).blamed == [(3, "rejoin")]


@pytest.mark.long
@pytest.mark.parametrize(
    ("size", "stuck"), [(2, [2]), (4, [1]), (4, [2, 4]), (5, [4, 5]), (5, [1, 3, 5]), (6, [1, 2, 6]), (7, [2, 6, 7])]
)
async def test_stuck_member_is_blamed_only_beside_a_majority_that_serves(run, autojump_clock, size, stuck):
    files = tuple(STUCK if number in stuck else GOOD for number in range(1, size + 1))
    result = await run(Cut(files), real=(GOOD,) * size, patience_s=4)
    if size - len(stuck) > len(stuck):
        assert result.blamed == [(stuck[0], "rejoin")]
    else:
        assert result.verdict == "unknown"


@pytest.mark.parametrize(
    ("files", "verdict"),
    [
        (Files(loads_s=0.9 * PATIENCE_S), "valid"),
        (Files(loads_s=1.8 * PATIENCE_S, logs_progress=True), "valid"),
        (Files(loads_s=math.inf, logs_progress=True), "unknown"),
    ],
)
async def test_slow_member_is_no_violation(run, autojump_clock, files, verdict):
    assert (await run(with_third(files))).verdict == verdict


@pytest.mark.parametrize("member", range(3))
async def test_wrong_value_on_just_one_member_is_found(run, autojump_clock, member):
    files = tuple(LOST if other == member else GOOD for other in range(3))
    assert (await run(Cut(files))).verdict == "stale-read"


async def test_command_that_works_only_once_is_no_finding(run, autojump_clock):
    result = await run(Cut(), works_once=True)
    assert (result.verdict, result.system.announced) == ("unknown", [])
    assert "even in an empty directory" in result.doubts


async def test_member_that_a_real_kill_breaks_is_a_finding(run, autojump_clock):
    assert (await run(Cut(), real=(GOOD, GOOD, BROKEN))).blamed == [(3, "restart")]


@pytest.mark.parametrize("copied", [BROKEN, LOST, STUCK])
async def test_cluster_that_fails_on_any_copy_of_its_files_is_no_finding(run, autojump_clock, copied):
    result = await run(with_third(BROKEN), copied=copied)
    assert (result.verdict, result.system.announced) == ("unknown", [])
    assert "not on a copy" in result.doubts


# --- cuts in which a member was down ---


async def test_member_that_is_not_needed_for_a_majority_starts_only_once_the_others_serve(run, autojump_clock):
    result = await run(Cut((Files(loads_s=1), GOOD, GOOD), down=(3,)))
    assert (result.verdict, result.system.started_late) == ("valid", {2})


async def test_members_that_exit_without_the_late_one_are_no_finding(run, autojump_clock):
    result = await run(Cut((Files(needs=2), GOOD, Files(needs=2)), down=(3,)), fixed_leader=2)
    assert result.verdict == "valid"


async def test_broken_member_that_starts_early_is_named_with_its_first_error(run, autojump_clock):
    [finding] = (await run(Cut((BROKEN, GOOD, GOOD), down=(3,)))).found
    assert (finding.node, finding.error) == (1, FIRST_ERROR)


# --- findings ---


async def test_finding_has_the_last_calls_and_the_log_of_every_member(run, autojump_clock, tmp_path):
    [finding] = (await run(with_third(BROKEN, call="write wal", leader=2, beside="rename snap", down=(1,)))).found
    assert (finding.node, finding.place_node, finding.down) == (3, 2, [1])
    assert finding.calls_by_node == {1: ["rename snap"], 2: ["write wal"], 3: ["rename snap"]}
    logs = {path.name: FIRST_ERROR in path.read_text() for path in (tmp_path / finding.folder).glob("*.log")}
    assert logs == {"node1.log": False, "node2.log": False, "node3.log": True}


@pytest.mark.parametrize("beside", ["rename snap", "write unrelated"])
async def test_cuts_that_other_members_led_join_the_finding_of_the_broken_one(run, autojump_clock, beside):
    result = await run(
        with_third(replace(BROKEN, version=1), call="write a", leader=1, at_ns=50, beside=beside),
        with_third(replace(BROKEN, version=2), call="write b", leader=2, at_ns=51, beside=beside),
        with_third(replace(BROKEN, version=3), call="rename snap", leader=3, at_ns=52),
    )
    assert [(finding.place_node, finding.last_call, finding.places) for finding in result.found] == [
        (3, "rename snap", 3)
    ]


async def test_cuts_of_other_members_alone_are_one_finding(run, autojump_clock):
    cuts = [with_third(replace(BROKEN, version=n), call=f"write {n}", leader=n, at_ns=50 + n) for n in (1, 2)]
    assert (await run(*cuts)).blamed == [(3, "restart")]


async def test_failures_at_unrelated_places_of_the_broken_member_are_two_findings(run, autojump_clock):
    calls = ("rename snap", "unlink epoch")
    cuts = [with_third(replace(BROKEN, version=n), call=call, leader=3, at_ns=50 + n) for n, call in enumerate(calls)]
    assert {finding.last_call for finding in (await run(*cuts)).found} == set(calls)


async def test_wrong_history_joins_the_finding_of_the_place_at_which_a_peer_was(run, autojump_clock):
    result = await run(
        Cut((LOST, GOOD, GOOD), "rename snap", 1, at_ns=50),
        *(Cut(distinct(n), "rename snap", 1, at_ns=51 + n) for n in range(2)),
        Cut((GOOD, LOST, GOOD), "write other", 3, at_ns=60, beside="rename snap"),
        duration_s=30,
    )
    assert [finding.places for finding in result.found] == [2]


async def test_each_bug_is_announced_once_and_before_the_search_goes_on(run, autojump_clock):
    result = await run(
        with_third(replace(BROKEN, version=1), call="rename snap", leader=3, at_ns=50),
        with_third(replace(BROKEN, version=2), call="write a", at_ns=51, beside="rename snap"),
        Cut((GOOD, LOST, GOOD), "write b", 2, at_ns=52),
        *(Cut(distinct(n), f"write c{n}", at_ns=60 + n) for n in range(3)),
    )
    (restart, first_at), (stale, second_at) = result.system.announced
    assert restart.startswith("found failed-restart")
    assert "node 3" in restart
    assert stale.startswith("found stale-read")
    assert first_at < second_at <= result.tried.index(distinct(0)[0])


# --- how far the search goes ---


def visits(number, **traits):
    return [Cut(distinct(n, **traits), at_ns=100 + n) for n in range(number)]


async def test_bug_that_only_an_old_visit_shows_is_found_although_each_start_is_slow(run, autojump_clock):
    result = await run(with_third(BROKEN), *visits(12, loads_s=2), duration_s=30)
    assert result.blamed == [(3, "restart")]


@pytest.mark.parametrize(("duration_s", "starts"), [(60, 8), (30, 8), (22.5, 6)])
async def test_further_visits_end_after_enough_starts(run, autojump_clock, monkeypatch, duration_s, starts):
    monkeypatch.setattr(search, "CLUSTER_TRIALS", 8)
    result = await run(*visits(12, loads_s=2), duration_s=duration_s)
    assert (result.verdict, result.outcome.visits) == ("valid", starts)


async def test_further_visits_end_soon_after_a_finding(run, autojump_clock):
    result = await run(with_third(BROKEN, call="rename snap", leader=3), *visits(30, loads_s=2), duration_s=30)
    assert result.verdict == "failed-restart"
    assert result.outcome.visits < 12


async def test_time_limit_during_further_visits_leaves_the_run_valid(run, autojump_clock, monkeypatch):
    monkeypatch.setattr(search, "CLUSTER_TRIALS", 10_000)
    result = await run(*visits(30, loads_s=2), patience_s=4)
    assert result.verdict == "valid"
    assert 2 < result.outcome.visits < 30


@pytest.mark.parametrize(
    ("patience_s", "duration_s", "verdict"), [(3, 2, "unknown"), (3, 5, "valid"), (10, 2, "valid")]
)
async def test_unfinished_first_round_is_unknown_and_either_advice_helps(
    run, autojump_clock, patience_s, duration_s, verdict
):
    cuts = [Cut(distinct(n, loads_s=2), f"write {n}", at_ns=100 + n) for n in range(14)]
    result = await run(*cuts, patience_s=patience_s, duration_s=duration_s)
    assert result.verdict == verdict
    if verdict == "unknown":
        assert result.codes == [ImagesLeft]
        assert "--duration" in result.doubts
        assert "patience_s" in result.doubts


@pytest.mark.parametrize(("started", "has_doubt"), [(3, False), (1, True)])
def test_run_whose_episodes_ended_early_cannot_be_valid(tmp_path, started, has_doubt):
    check = prepared(tmp_path, [])
    check.run.schedule = draw_schedule(check.params)
    check.run.nemesis = SimpleNamespace(started=check.run.schedule.faults[:started])
    check._require_episodes()
    assert bool(check._doubts) == has_doubt


async def test_second_stuck_image_is_not_waited_for(run, autojump_clock):
    cuts = [with_third(replace(STUCK, version=n), call=f"write {n}", leader=3, at_ns=50 + n) for n in range(3)]
    assert (await run(*cuts)).blamed == [(3, "rejoin")]


async def test_outcome_has_the_rare_calls_and_the_longest_absence(tmp_path, without_threads, autojump_clock):
    common = [Cut(call="write log", at_ns=100 + n) for n in range(40)]
    check = prepared(tmp_path, [*common, Cut(call="rename snap", leader=2)])
    ledger = check.run.recorder.ledger
    for node, state, updates in [(2, "down", 10), (2, "down", 30), (2, "up", 110), (1, "down", 500), (1, "up", 505)]:
        ledger.updates = updates
        check.node_changed(SimpleNamespace(node_id=node, state=state))
    await check.before_faults(None)
    await check.before_stop()
    assert (check._outcome.rare_calls, check._outcome.missed_updates) == (["rename snap"], 100)
