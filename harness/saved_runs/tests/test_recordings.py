"""Saved runs of the chat, a plug-in, an adapter and a TOML file keep their schedules, commands and screens.

The runs of TOML files include tiers, ``protocol``, the bank, and the doubts and warnings about a set-up.

After an intended change of wording, edit ``screen.txt`` and ``ci.txt``. The JSON files stay as they were saved.
"""

import hashlib
import io
import json
from pathlib import Path

import pytest
from msgspec.structs import replace
from rich.console import Console

from telegraft.harness.faults.outage import is_outage
from telegraft.harness.faults.schedule import draw_schedule
from telegraft.harness.params.defaults import RUNS
from telegraft.harness.report.summary import headline_text, show
from telegraft.harness.saved_runs.run_folder import RunFolder, load_params, load_schedule, replay_command
from telegraft.harness.saved_runs.tests.saved_results import saved_result
from telegraft.harness.tests.released_folders import recorded_parameters
from telegraft.harness.verdict.counts import totals_sentence
from telegraft.harness.verdict.remarks import HARNESS_RUN

FOLDERS = sorted(Path(__file__).with_name("recordings").iterdir())

pytestmark = pytest.mark.parametrize("folder", FOLDERS, ids=lambda folder: folder.name)


def read(file):
    return json.loads(file.read_text())


@pytest.mark.long
def test_fixed_seeds_give_the_recorded_schedules(folder):
    params = load_params(folder)
    digest = hashlib.sha256()
    for seed in range(5):
        for changes in ({}, {"faults": params.default_faults, "duration_s": 60}):
            schedule = draw_schedule(params.model_copy(update={"seed": seed, **changes}))
            if params.subject.tiers:  # the outages and the waits for workers have tests of their own
                others = (fault for fault in schedule.faults if not is_outage(fault))
                schedule = replace(schedule, faults=tuple(replace(fault, awaits_workers=False) for fault in others))
            digest.update(schedule.encode())
    assert digest.hexdigest() == (folder / "schedules.sha256").read_text().strip()


def test_the_parameters_are_saved_and_repeated_as_recorded(folder):
    params = load_params(folder)
    assert recorded_parameters(folder).items() <= params.saved().items()

    # A recording has a schedule only if its parameters do not give it, as when tiers add their links.
    schedule = load_schedule(folder, params) if (folder / "schedule.json").exists() else draw_schedule(params)
    verdict = read(folder / "verdict.json")
    assert replay_command(RunFolder(RUNS, Path(verdict["run_dir"])), params, schedule) == verdict["replay"]


def test_the_result_knows_every_recorded_key_and_writes_it_unchanged(folder):
    recorded = read(folder / "verdict.json")
    result = saved_result(recorded)
    assert not result.model_extra
    written = {key: value for key, value in result.record().items() if key in recorded}
    assert json.dumps(written, sort_keys=True) == json.dumps(recorded, sort_keys=True)  # which tells 8 from 8.0


def test_the_verdict_gives_the_recorded_screen_and_ci_report(folder):
    result = saved_result(read(folder / "verdict.json"))
    console = Console(file=io.StringIO(), width=100)
    show(result, HARNESS_RUN, console)
    lines = [line.rstrip() for line in console.file.getvalue().splitlines()]
    assert lines == (folder / "screen.txt").read_text().splitlines()
    assert f"{headline_text(result, HARNESS_RUN)}\n{totals_sentence(result)}\n" == (folder / "ci.txt").read_text()
