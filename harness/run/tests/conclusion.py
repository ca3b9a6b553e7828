"""Makes runs that start no nodes, and concludes them as ``one_run`` does."""

import io
import json

from telegraft.harness.faults.schedule import draw_schedule
from telegraft.harness.one_run import conclude
from telegraft.harness.run.display import Display
from telegraft.harness.saved_runs.run_folder import create
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.decide import MIN_SUCCEEDED
from telegraft.harness.verdict.remarks import HARNESS_RUN
from telegraft.harness.workloads.recorder import Recorder, Tally

VALID = HistoryCheck("valid", "all is explained")


def idle_run(kind, params, out, succeeded=()):
    """Return a run with an empty history, which counts enough successes of the ``succeeded`` operations."""
    schedule = draw_schedule(params)
    run = kind(params, schedule, create(out, params, schedule), Recorder(io.BytesIO(), lanes=1), Display())
    run.folder.history.touch()
    run.recorder.tallies.update({name: Tally(ok=MIN_SUCCEEDED) for name in succeeded})
    return run


def concluded(run, history_check=VALID):
    """Return the exit code of the run and the content of its verdict.json."""
    done = conclude(run, history_check, HARNESS_RUN, report=False)
    return done.exit_code, json.loads(run.folder.verdict.read_text())


def codes(record):
    return [doubt["code"] for doubt in record["coded_doubts"]]


def unmet(record):
    return [row["name"] for row in record["sanity"] if not row["ok"]]
