"""Whole runs of an application with tiers."""

import json
import shlex
import sys
from pathlib import Path

import pytest

from telegraft.dev.sizes import sampled, sized
from telegraft.harness.cluster.machines.tests.local_images import programs, save_image
from telegraft.harness.systems.tests.forked_commands import run_command, run_harness

pytestmark = pytest.mark.long

RUN = shlex.join([sys.executable, "-I", "-S", str(Path(__file__).with_name("tiered_app.py"))])

WORKERS = f'[tier.worker]\ncommand = "{RUN} worker"\nnodes = 2\nrestart = true'

LIGHT_LOAD = sized(["--clients=3", "--rate=7"], [])
"""The clients also work while a run waits for its tiers, so its CPU time depends on the rate more than the duration.

Each node has pinned writers only if there are more clients than nodes. A run waits in vain for a node without clients.
"""

SHORT = ("--faults=none", "--duration=2", *LIGHT_LOAD)

BRIEF_OUTAGES = sized(["--fault-duration=0.5..1.2"], [])

QUICK_WORKERS = {"faults.worker_readiness.WORKING_S": 0.5, "faults.worker_readiness.CYCLE_S": 0.1}
"""The constants for workers that poll all the time."""

IDLE_TIER = {"faults.activity.wait_until.__defaults__": (2.0,), "faults.worker_readiness.START_S": 1.0, **QUICK_WORKERS}
"""The constants of a run that waits in vain for a tier."""

USED_UP_PATIENCE_S = sized(3, 8)
"""For a run that waits until the end of its patience."""


def application(app="", db="", more="", patience_s=8):
    return f"""
command = "{RUN} app {app}"
port = 8000
model = "eventual-set"
patience_s = {patience_s}
keeps_startup_names = true
http.add.request = "POST /$key/$value"
http.read.request = "GET /$key"
http.healthy.request = "GET /any"

[tier.db]
command = "{RUN} db {db}"
{more}
"""


def codes(record):
    return [doubt["code"] for doubt in record["coded_doubts"]]


def saved_faults(record):
    return json.loads(Path(record["run_dir"], "schedule.json").read_text())["faults"]


def test_default_faults_find_a_retry_of_the_last_round_trip_and_save_their_links(flags):
    arguments = flags(application("retries"), "--duration=4", "--fault-duration=0.5..1.2")
    record = run_harness([flag for flag in arguments if flag != "--no-report"])
    assert record["anomaly"] == "duplicate-element", record["reason"]
    assert record["node_names"] == {"3": "db"}
    assert Path(record["run_dir"], "nodes/db/rows").exists()
    assert "kill -9 of db" in Path(record["report"]).read_text()

    *others, loaded, idle = saved_faults(record)
    assert [fault["order"][: fault["count"]] for fault in (loaded, idle)] == [[3], [3]]
    links = [fault for fault in others if "callers" in fault]
    assert links
    assert all(fault["tier"] == "db" and set(fault["callers"]) <= {1, 2} for fault in links)
    assert record["replay"].startswith("telegraft harness replay")


def test_correct_application_is_valid_and_only_its_callers_are_deployed(flags, tmp_path):
    options = [f"--duration={sized(12, 16)}", "--fail-fast", *BRIEF_OUTAGES, *LIGHT_LOAD]
    record = run_harness(flags(application(more=WORKERS), *options), constants=QUICK_WORKERS)
    assert record["verdict"] == "valid", record["reason"]
    assert "left out" not in record["reason"]
    assert "run-not-shortened" in [warning["code"] for warning in record["coded_warnings"]]  # the model is eventual
    assert record["restarts"]["worker1"] > 0
    logs = (tmp_path / "latest/nodes").glob("*.log")
    assert {log.stem for log in logs if "by SIGTERM" in log.read_text()} == {"1", "2", "worker1", "worker2"}


def test_short_run_names_what_it_left_out_and_a_replay_hits_the_same_links(flags, tmp_path):
    options = ["--duration=3", *BRIEF_OUTAGES, *sized(LIGHT_LOAD, ["--rate=50"])]
    record = run_harness(flags(application(more=WORKERS), *options), constants=QUICK_WORKERS)
    assert record["verdict"] == "valid", record["reason"]
    left_out = "warning: left out: kill of the top-level nodes, lost replies from db to "
    assert any(line.startswith(left_out) for line in record["headline"])

    replayed = run_command([*shlex.split(record["replay"])[1:], "--json", "--no-report"], constants=QUICK_WORKERS)
    assert saved_faults(json.loads(replayed.stdout)) == saved_faults(record)


@sampled("-invalid")
@pytest.mark.parametrize(("db", "verdict"), [("syncs", "valid"), ("", "invalid")])
def test_power_loss_and_clock_steps_reach_a_tier(flags, db, verdict):
    options = ["--faults=power-loss,clock-step", "--targets=db", "--duration=4", *BRIEF_OUTAGES, *LIGHT_LOAD]
    # The later crashes of a fault would wait in vain for the syncs of a database that makes none.
    few_crashes = {"faults.families.kill.REPEAT_S": 0, "faults.families.kill.MIXED_SHARE": 0}
    record = run_harness(flags(application(db=db, patience_s=USED_UP_PATIENCE_S), *options), constants=few_crashes)
    assert record["verdict"] == verdict, record["reason"]
    assert verdict == "valid" or any(note.startswith("power loss of db at") for note in record["fault_notes"])


@sampled("does not stay up-queues-eventual-set")
@pytest.mark.parametrize(("app", "model"), [("", "set"), ("queues", "set"), ("queues", "eventual-set")])
@pytest.mark.parametrize(("restart", "words"), [("true", "does not stay up"), ("false", "restart = true")])
def test_worker_that_never_stays_up_gives_neither_valid_nor_lost_jobs(flags, app, model, restart, words):
    worker = f"[tier.worker]\ncommand = \"sh -c 'echo no module; exit 1'\"\nrestart = {restart}"
    text = application(app, more=worker, patience_s=USED_UP_PATIENCE_S)
    record = run_harness(flags(text, f"--model={model}", *SHORT), constants=IDLE_TIER)
    assert codes(record)[:1] == ["node-crashed"], record["reason"]
    assert words in record["reason"]
    assert "no module" in record["reason"]


def test_faults_on_a_tier_that_nothing_uses_are_not_valid(flags):
    text = application(more='[tier.cache]\ncommand = "sleep 600"')
    options = ["--faults=kill", "--targets=cache", "--duration=2", *BRIEF_OUTAGES, *LIGHT_LOAD]
    record = run_harness(flags(text, *options), constants=IDLE_TIER)
    assert codes(record) == ["tiers-unused"]


def test_each_tier_has_its_own_image_volumes_and_files(flags, tmp_path):
    more = ""
    for name in ("a", "b"):
        entry = f'#!/bin/sh\nread own < /own; echo "{name} $HOSTNAME $own" > /data/seen; exec sleep 600'
        save_image(tmp_path / f"{name}.tar", [{**programs("sh", "sleep"), "entry": entry}], Entrypoint=["/entry"])
        more += f'[tier.{name}]\nimage = "{name}.tar"\nnodes = 2\nvolumes = ["/data"]\nfiles."/own" = "$id $peers"\n'

    record = run_harness(flags(application(more=more), *SHORT), constants=IDLE_TIER)
    assert (tmp_path / "latest/nodes/a1/data/seen").read_text() == "a a1 1 a1,a2\n"
    assert (tmp_path / "latest/nodes/b2/data/seen").read_text() == "b b2 2 b1,b2\n"
    assert "no traffic connects a or b" in record["reason"]


def test_run_without_faults_waits_for_a_tier_that_starts_slowly(flags):
    slow = f"[tier.late]\ncommand = \"sh -c 'sleep 5; exec {RUN} worker'\"\nrestart = true"
    record = run_harness(flags(application(more=slow).replace("eventual-set", "set"), *SHORT))
    assert record["verdict"] == "valid", record["reason"]


def test_reads_that_return_one_page_are_not_lost_writes(flags):
    text = application(db="pages", patience_s=USED_UP_PATIENCE_S)
    assert codes(run_harness(flags(text, "--faults=none", "--duration=2")))[0] == "reads-paged"


def test_restart_does_not_hide_a_database_that_a_kill_destroys(flags):
    text = application(db="fragile", more="restart = true", patience_s=USED_UP_PATIENCE_S)
    options = ["--faults=kill", "--targets=db", "--duration=2", *BRIEF_OUTAGES, *LIGHT_LOAD]
    waits = {"faults.outage.STOPPED_S": 1.0, "faults.nemesis.START_S": 1.0, "run.fault_phase.WARM_UP_S": 3.0}
    record = run_harness(flags(text, *options), constants=IDLE_TIER | waits)
    assert record["anomaly"] == "failed-restart"


def test_campaign_ends_the_faults_of_a_slow_run_in_time_for_a_verdict(flags):
    slow = f"[tier.worker]\ncommand = \"sh -c 'sleep 4; exec {RUN} worker'\"\nrestart = true"
    load = sized(["--clients=3", "--rate=12"], [])
    arguments = flags(application(more=slow), "--minutes=0.9", "--faults=all", "--jobs=1", "--fixed-shape", *load)
    record = run_harness([flag for flag in arguments if flag != "--seed=1"])
    assert record["verdict"] == "valid", record["reason"]
    assert "left out: " in record["reason"]


def test_fail_fast_leaves_out_the_faults_after_a_duplicate_but_saves_them(flags):
    text = application("retries one-trip").replace("eventual-set", "set")
    record = run_harness(flags(text, "--fail-fast", "--duration=60"))
    assert "more than once" in record["reason"]
    [ended] = [hint for hint in record["coded_hints"] if hint["code"] == "faults-ended-early"]
    assert len(saved_faults(record)) == ended["planned"] == ended["left_out"] + sum(record["faults"].values())
    assert ended["left_out"] > 0
    assert "fail_fast" not in json.loads(Path(record["run_dir"], "params.json").read_text())
