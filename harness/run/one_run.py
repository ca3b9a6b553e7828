"""One fault-injection run, from its options to its verdict. Read this file first.

    1. parameters              ``options.py`` has turned the command's options into ``Params`` (params/)
    2. schedule                the seed decides which faults strike, and when (faults/)
    3. folder                  everything that the run records goes there (saved_runs/)
    4. cluster                 the nodes of the system start, with a proxy on every link (systems/, cluster/)
    5. workload under faults   clients call the nodes while the nemesis follows the schedule (workloads/, faults/)
    6. final reads             after the faults have healed, clients read everything that was written (workloads/)
    7. checks                  of the history against its model, and of all else (verdict/, checks/, crash_images/)
    8. verdict                 valid, invalid or unknown (verdict/decide.py)
    9. report                  the headline and report.html (report/)

``Run`` in ``phases.py`` takes steps 4 to 7, the same for every system.
"""

import shlex
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from linearizability.verdict import EXIT_CODES
from telegraft.harness.faults.schedule import Schedule, draw_schedule
from telegraft.harness.params.base import Params
from telegraft.harness.report import page
from telegraft.harness.report.summary import headline
from telegraft.harness.run.display import Display
from telegraft.harness.run.phases import Run
from telegraft.harness.run.state import NO_LIMITS, TimeLimits
from telegraft.harness.run.supervisor import Supervisor
from telegraft.harness.saved_runs.run_folder import RunFolder, create, replay_command, saving_evidence
from telegraft.harness.saved_runs.saved_verdict import ReportError
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.decide import result_of
from telegraft.harness.verdict.remarks import HARNESS_RUN, Command
from telegraft.harness.verdict.result import Result
from telegraft.harness.workloads.history_file import HistoryFile
from telegraft.harness.workloads.recorder import Recorder
from telegraft.impl.runtime import event_loop
from telegraft.impl.runtime.output import EXIT_INTERRUPTED


@dataclass(frozen=True)
class RunResult:
    """A finished run."""

    folder: RunFolder
    result: Result
    interrupted: bool

    @property
    def record(self) -> dict[str, Any]:
        """The content of verdict.json."""
        return self.result.record()

    @property
    def exit_code(self) -> int:
        return EXIT_INTERRUPTED if self.interrupted else EXIT_CODES[self.result.verdict]


async def run(
    params: Params,
    out: Path,
    display: Display,
    *,
    report: bool = True,
    schedule: Schedule | None = None,
    command: Command = HARNESS_RUN,
    limits: TimeLimits = NO_LIMITS,
) -> RunResult:
    """Execute a run in a new folder under ``out``. Raise ``OSError`` if the folder cannot be created.

    A replay passes ``schedule``. The verdict's advice is for ``command``.
    """
    event_loop.install()  # for the proxies and the clients
    is_replay = schedule is not None
    schedule = schedule or draw_schedule(params)  # 2. schedule
    folder = create(out, params, schedule)  # 3. folder

    supervisor = Supervisor(folder)
    with HistoryFile(folder.history, supervisor.stop_recording) as stream:
        recorder = Recorder(stream, lanes=params.clients)
        running = Run(params, schedule, folder, recorder, display, supervisor, limits=limits, is_replay=is_replay)
        with running.state.resources as resources:
            async with running.supervised():
                await running.test_cluster()  # 4. to 6.
                recorder.end()
                history_check = await running.check_history()  # 7. the check of the history
            result = conclude(running, history_check, command, report=report)  # 7. to 9.
            with saving_evidence(folder.path):  # closing a log writes its end
                resources.close()
    display.close()
    return result


def conclude(running: Run, history_check: HistoryCheck, command: Command, *, report: bool) -> RunResult:
    """Decide the verdict, and write it and the report."""
    state = running.state
    folder = state.folder
    params = state.params
    findings = running.findings(history_check)  # 7. the other checks

    # 8. verdict
    replay = replay_command(folder, params, state.schedule)
    duration_s = state.course.duration_s
    result = result_of(params, findings, command, run_dir=str(folder.path), replay=replay, duration_s=duration_s)
    result.command_lines = state.cluster.command_lines()
    result.headline = headline(result, command)
    interrupted = findings.interrupted
    if not folder.save_verdict(result.record()):
        result.report_error = f"{folder.verdict.name} could not be written"
        return RunResult(folder, result, interrupted)

    # 9. report. It reads the verdict's file, and adds its own outcome to the result, so the file is written twice.
    if report:
        interrupted |= not write_report(folder, result, state.progress.enter)
        folder.save_verdict(result.record())
    return RunResult(folder, result, interrupted)


def write_report(folder: RunFolder, result: Result, enter: Callable[[str], None]) -> bool:
    """Write report.html; returns False if that was interrupted. A report that could not be written is noted in the
    result and does not change the verdict."""
    try:
        enter("writing the report")
        result.report = str(page.write_report(folder.path))
    except (ReportError, OSError) as error:
        result.report_error = str(error)
    except KeyboardInterrupt:
        result.report_error = f"interrupted; to write it: telegraft harness report {shlex.quote(str(folder.path))}"
        return False
    return True
