"""The verdict tells a stop of the processing from jobs that did not arrive, and both from data that vanished."""

from collections import Counter
from itertools import count
from pathlib import Path
from types import SimpleNamespace

import pytest

from linearizability.shared_output.markup import html
from telegraft.harness.campaign.real.processes import RunOutcome, RunPlan
from telegraft.harness.campaign.real.shrink import RunShrinker
from telegraft.harness.campaign.real.suspects import read_timeline
from telegraft.harness.checks.history.lost_writes import Losses
from telegraft.harness.checks.tests.support import check_of, cluster_of, invalid
from telegraft.harness.faults.tests.support import plan, system
from telegraft.harness.report.next_steps import next_steps
from telegraft.harness.report.summary import headline_text
from telegraft.harness.run.tests.conclusion import set_course
from telegraft.harness.systems.tests.table_system import Table
from telegraft.harness.verdict.decide import result_of
from telegraft.harness.verdict.findings import Findings
from telegraft.harness.verdict.merge import explained
from telegraft.harness.verdict.remarks import HARNESS_RUN
from telegraft.harness.workloads.add_backlog import Shortfall
from telegraft.harness.workloads.recorder import Recorder
from telegraft.harness.workloads.workload import FINAL_READ, Request

MANY = "+" * 10


def write_history(stream, steps, is_counter):
    """``+`` adds a job, ``!`` does the oldest and reads, ``-`` drops it, ``/`` erases results, and a letter kills.

    ``*`` adds a job to another key, and finds it done.
    """
    recorder = Recorder(stream, lanes=1, clock_ns=count(0, 10**9).__next__)
    queue = []
    done = []

    def call(f, value=None, key="a"):
        request = Request(f, key, value).recorded
        results = done if key == "a" else [1]
        reply = len(results) if is_counter else results
        recorder.invoke(0, f, request)
        recorder.complete(0, "ok", {"request": request, "reply": None if f == "add" else reply, "node": 1})

    for number, step in enumerate(steps):
        if step == "*":
            call("add", 1, "b")
            call(FINAL_READ, key="b")
        elif step == "+":
            queue.append(number)
            call("add", 1 if is_counter else number)
        elif step == "!":
            call("read")
            done.append(queue.pop(0))
            call("read")
        elif step == "-":
            queue.pop(0)
        elif step == "/":
            done.clear()
        else:
            for phase in ("start", "end"):
                recorder.nemesis("kill", {"phase": phase, "description": f"kill {step}", "nodes": [1]})
    call(FINAL_READ)


def result_after(folder, steps, model="eventual-set", anomaly=""):
    is_counter = model == "eventual-counter"
    cluster = cluster_of(5, reply_bytes=lambda: Counter([(1, 4), (5, 4)]))
    check = check_of(Losses, cluster, Table(model), tiers={"broker": 1, "shipper": 1})
    set_course(check.run, has_read_everything=True, shortfall=Shortfall(60, False))
    check.run.folder = SimpleNamespace(history=folder / "history.jsonl")
    with check.run.folder.history.open("wb") as stream:
        write_history(stream, steps, is_counter)

    findings = Findings(invalid(anomaly or ("undercount" if is_counter else "lost-write")), {}, {}, 0)
    findings = explained(findings, list(check.explain(findings)))
    return result_of(check.params, findings, run_dir="run", replay="", duration_s=1)


@pytest.mark.parametrize(("model", "anomaly"), [("eventual-set", "lost-write"), ("eventual-counter", "undercount")])
@pytest.mark.parametrize(
    ("steps", "title", "words"),
    [
        (f"A+!B{MANY}C", "Processing stopped", "after: kill B. None of the last 10 "),
        (f"+++A++!B{MANY}C", "Processing stopped", "after: kill B. "),
        (f"AB+!{MANY}", "Processing stopped", "after: kill B. "),
        (f"+!B{MANY}", "Processing stopped", "logs of shipper and the top-level nodes (shipper.log, 1.log"),
        (f"+!B/{MANY}", "Processing stopped", "are gone too"),
        (f"*A{MANY}", "Processing stopped", "after: kill A. "),
        (f"A{MANY}", "Processing never began", "shipper"),
        (f"+!B{MANY[1:]}", "Acknowledged jobs did not arrive", "within `patience_s`"),
        (f"+{MANY}!B", "Acknowledged jobs did not arrive", "may be lost"),
        (f"{MANY}A----------+!", "Acknowledged jobs did not arrive", "may be lost, or may wait in the queue"),
        (f"{MANY}A*", "Acknowledged jobs did not arrive", "may be lost"),
    ],
)
def test_headline_says_what_happened_to_the_jobs(tmp_path, model, anomaly, steps, title, words):
    result = result_after(tmp_path, steps, model)
    text = headline_text(result, HARNESS_RUN)
    assert text.startswith(f"INVALID  {title}")
    assert text.lower().count(title.lower()) == 1
    assert words in text
    assert "lost write" not in text
    assert result.anomaly == anomaly
    run = SimpleNamespace(verdict=result, own_steps=html, params={}, relocation=SimpleNamespace(location=Path()))
    assert "shipper.log" in next_steps(run).source


@pytest.mark.parametrize("model", ["eventual-set", "eventual-counter"])
@pytest.mark.parametrize("steps", ["+!+!A/+!", "+!+!A/+!*"])
def test_no_lease_explains_a_result_that_was_read_and_is_gone(tmp_path, model, steps):
    assert "lease" not in headline_text(result_after(tmp_path, steps, model), HARNESS_RUN)


def test_no_lease_is_blamed_for_a_sum_that_a_repeated_add_explains(tmp_path):
    result = result_after(tmp_path, "+A-+!", "eventual-counter", "impossible-sum")
    assert "lease" not in result.model_dump_json()


def test_job_that_never_arrived_fits_every_later_fault(tmp_path):
    assert result_after(tmp_path, "+A-+!B+C-+!").faults_at_loss == ["kill A", "kill B", "kill C"]


def test_shrinking_begins_with_the_fault_at_the_stop_and_takes_no_lost_job_for_it(tmp_path):
    lost = RunOutcome(tmp_path, result_after(tmp_path, "+A-+!"))
    stopped = RunOutcome(tmp_path, result_after(tmp_path, f"+A-+!B{MANY}C"))
    params = system().with_schedule(plan("kill", "one", index=index) for index in range(3))
    assert read_timeline(params, stopped).started_at_loss == 2

    shrinker = RunShrinker(RunPlan(params, tmp_path), stopped, None, [], None)
    assert [shrinker.accepts(shrinker.plan, outcome) for outcome in (stopped, lost)] == [True, False]
