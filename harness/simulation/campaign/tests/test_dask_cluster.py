"""Campaigns on a real Dask scheduler and its workers, all on loopback."""

import time
from contextlib import ExitStack
from functools import partial

import pytest
from msgspec.structs import replace

from telegraft.harness.campaign.processes import NoResult, RunnerError
from telegraft.harness.campaign.tests.support import DaskCluster
from telegraft.harness.saved_runs.run_folder import new_folder
from telegraft.harness.simulation.campaign import campaign
from telegraft.harness.simulation.campaign.campaign import Campaign, run_campaign
from telegraft.harness.simulation.campaign.processes import DEFAULT_SANDBOX, WARM_UP, Sandbox, run_plans
from telegraft.harness.simulation.campaign.tests.stand_ins import act
from telegraft.harness.simulation.cluster.plan import Plan
lazy from telegraft.harness.campaign import dask_cluster, versions

pytestmark = pytest.mark.long


def test_dask_runner_matches_local_results_and_handles_lost_or_mismatched_workers(tmp_path, monkeypatch):
    """One test, because each process takes seconds to start."""

    def assert_gives_up(message, results):
        with monkeypatch.context() as patch:
            patch.setattr(dask_cluster, "WORKER_WAIT_S", 0.1)
            with pytest.raises(RunnerError, match=message):
                list(results)

    def summary_of(runner):
        monkeypatch.setattr(campaign, "draw_plan", lambda seed, **_: replace(WARM_UP, seed=seed))
        return run_campaign(Campaign(range(1, 3), keep_going=True), runner, new_folder(tmp_path, "simulate", 1))

    def on_cluster(plans, sandbox=DEFAULT_SANDBOX, state_machine=""):
        local = partial(run_plans, jobs=1, sandbox=sandbox)
        return dask_cluster.run_plans_on_cluster(plans, cluster.address, local, state_machine)

    def endless():
        results = on_cluster((Plan(seed=seed, duration_s=0.05) for seed in range(100_000)), sandbox=Sandbox(act))
        next(results)
        return results

    with ExitStack() as exit_stack:
        cluster = DaskCluster(tmp_path, exit_stack)
        assert_gives_up("no workers", on_cluster([]))
        first, second = cluster.start_worker("first"), cluster.start_worker("second")
        cluster.wait_for_log("Register worker", 2)

        remote, local = summary_of(on_cluster), summary_of(partial(run_plans, jobs=2))
        assert (remote.seeds, remote.without_result, remote.digest) == (2, [], local.digest)

        [(_, result)] = on_cluster([Plan(seed=1, duration_s=0, bug="exit")], sandbox=Sandbox(act))
        assert result == NoResult("its process exited with code 7")

        # Mismatches: here the client differs from both workers, and then one that joins later from the client.
        with monkeypatch.context() as patch:
            ours = versions.versions("") | {"trio": "0.1"}
            patch.setattr(versions, "_loaded_versions", lambda: ours)
            assert_gives_up(r"worker tcp://127.0.0.1:\d+ is refused: trio is \S+ there and 0.1 here", on_cluster([]))
        (tmp_path / "client").mkdir()
        (tmp_path / "client" / "store.py").touch()
        with monkeypatch.context() as patch:
            patch.chdir(tmp_path / "client")
            assert_gives_up("the file store.py is missing there", on_cluster([], state_machine="store.py"))
        results = endless()
        late = cluster.start_worker("late", "--preload", "import sqlite3; sqlite3.sqlite_version = '2.0'")
        assert_gives_up("is refused: SQLite is 2.0 there", results)
        late.kill()

        results = on_cluster([Plan(seed=seed, duration_s=0.2) for seed in range(8)], sandbox=Sandbox(act))
        outcomes = [next(results)]
        time.sleep(0.05)
        first.kill()
        assert [outcome.seed for _, outcome in [*outcomes, *results]] == list(range(8))

        results, other_results = endless(), endless()
        monkeypatch.setattr(dask_cluster, "TIMEOUT_S", 1.5)
        second.kill()
        assert_gives_up("no workers", results)
        cluster.scheduler.kill()
        assert_gives_up("lost the connection", other_results)
        assert_gives_up("cannot connect", on_cluster([]))
