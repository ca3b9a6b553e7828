"""Makes runs that start no nodes, and concludes them as ``one_run`` does."""

import io
import json
from contextlib import nullcontext
from dataclasses import replace
from unittest.mock import patch

from telegraft.harness.faults.schedule import draw_schedule
from telegraft.harness.run.display import Display
from telegraft.harness.run.one_run import conclude
from telegraft.harness.run.phases import Run
from telegraft.harness.run.supervisor import Supervisor
from telegraft.harness.saved_runs.run_folder import create
from telegraft.harness.systems import registry
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.decide import MIN_SUCCEEDED
from telegraft.harness.verdict.remarks import HARNESS_RUN
from telegraft.harness.workloads.recorder import Recorder, Tally

VALID = HistoryCheck("valid", "all is explained")


def idle_run(params, out, succeeded=(), *, adapter=None, history=None, display=None, **options):
    """Return a run with an empty history, which counts enough successes of the ``succeeded`` operations.

    ``adapter`` stands in for the ``System`` that the parameters name, and ``history`` for the stream of the recorder.
    """
    schedule = draw_schedule(params)
    folder = create(out, params, schedule)
    folder.history.touch()
    recorder = Recorder(history or io.BytesIO(), lanes=params.clients)
    recorder.tallies.update({name: Tally(ok=MIN_SUCCEEDED) for name in succeeded})
    with patch.object(registry, "create", return_value=adapter) if adapter else nullcontext():
        return Run(params, schedule, folder, recorder, display or Display(), Supervisor(folder), **options)


def check_in(run, kind):
    [check] = [check for check in run.checks if type(check) is kind]
    return check


def set_course(state, **changes):
    state.course = replace(state.course, **changes)


def give_cluster(run, cluster):
    """Give the run, and new clients and checks, this stand-in. Unlike ``use``, this needs nothing of its nodes."""
    run._assemble(replace(run.state, cluster=cluster))


def fail_with(run, error):
    supervisor = run.state.supervisor
    supervisor.doubts.append(supervisor._doubt_about(error))


def concluded(run, history_check=VALID):
    """Return the exit code of the run and the content of its verdict.json."""
    done = conclude(run, history_check, HARNESS_RUN, report=False)
    return done.exit_code, json.loads(run.state.folder.verdict.read_text())


def codes(record):
    return [doubt["code"] for doubt in record["coded_doubts"]]


def unmet(record):
    return [row["name"] for row in record["sanity"] if not row["ok"]]
