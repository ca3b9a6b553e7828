"""Writes the report section with the next steps after a violation: commands to copy, and where to look in the logs.

The history shows what clients saw, not why. A run with ``--trace`` records the nodes' steps, and ``telegraft model
trace`` finds the first one that the specification does not allow.
"""

from __future__ import annotations

import mmap
import shlex
from collections.abc import Iterable, Iterator
from pathlib import Path, PurePosixPath

from harness.report.data import RecordedRun
from linearizability.history import Operation
from linearizability.report.formatting import escaped
from linearizability.report.html_document import section
from linearizability.report.sections import copyable

CAN_TRACE = ("telegraft demo ", "telegraft harness run ")
"""Commands that take ``--trace``, unless they test another system."""


TO_THE_SECOND = len("2026-08-01T12:00:13")
TO_THE_MINUTE = len("2026-08-01T12:00:")
DATE = len("2026-08-01T")


def next_steps(run: RecordedRun) -> str:
    """Render the section, or return "" unless the verdict is invalid."""
    if run.verdict.verdict != "invalid":
        return ""
    return section("next-steps", "Where to look next", f'<ol class="steps">{_traces(run)}{_logs(run)}</ol>')


def _traces(run: RecordedRun) -> str:
    """Render the steps for recording traces and checking them against the specification."""
    folder, replay = PurePosixPath(run.verdict.run_dir or "runs/latest"), run.verdict.replay or ""
    explained = "If a node left the specification, the check names its first step that does not fit."
    if run.params.get("trace") is True:
        check = copyable("", "trace", shlex.join(["telegraft", "model", "trace", str(folder)]))
        return f"<li><p>Check the steps that the nodes recorded. {explained}</p>{check}</li>"
    if not replay.startswith(CAN_TRACE) or run.verdict.system is not None:
        return ""
    newest = folder.parent.parent / "latest" if run.verdict.run_dir else folder
    return (
        "<li><p>Run it again with the same seed and options, and let the nodes record their steps. The machine’s own "
        f"timing differs, so it may take more than one run.</p>{copyable('', 'again', f'{replay} --trace')}</li>"
        f"<li><p>Check what they recorded. {explained}</p>"
        f"{copyable('', 'trace', shlex.join(['telegraft', 'model', 'trace', str(newest)]))}</li>"
    )


def _logs(run: RecordedRun) -> str:
    """Render the step that points to the nodes' logs."""
    folder = PurePosixPath(run.verdict.run_dir or "") / "nodes"
    words = f"Read the nodes’ logs, in <code>{escaped(str(folder))}</code>."
    if not run.core or not run.wall_clock.steps:
        return f"<li><p>{words}</p></li>"
    times = [run.wall_clock.at(at) for op in run.core for at in (op.call, run.until(op)) if at is not None]
    found = search_text(times, (run.folder / "nodes").glob("*.log"))
    if not found:
        return _without_times(run, words, min(times))
    items = "".join(_in_log(run, op) for op in run.core)
    command = copyable("", "logs", f"grep {shlex.quote(found)} {shlex.quote(str(folder))}/*.log")
    words += " The operations of the contradiction, by the time of day in those logs:"
    return f"<li><p>{words}</p><ul>{items}</ul>{command}</li>"


def _in_log(run: RecordedRun, op: Operation) -> str:
    until, node = run.until(op), run.noted(op, "node")
    ended = "no answer" if until is None else run.wall_clock.at(until)
    where = f", answered by node {node}: <code>{node}.log</code>" if node is not None else ""
    return (
        f"<li><b>#{op.index}</b> {escaped(op.input[0])}, <code>{run.wall_clock.at(op.call)}</code> to "
        f"<code>{ended}</code>{where}</li>"
    )


def _without_times(run: RecordedRun, words: str, first: str) -> str:
    """Render the log step for logs in which the contradiction's time was not found."""
    time = first[DATE:TO_THE_SECOND]
    words += (
        f" None of their lines has the time of the contradiction, {time} UTC. Look for what the operations below asked "
        "for and were told, and for restarts, lost connections and changes of the leader before them."
    )
    return f"<li><p>{words}</p><ul>{''.join(_in_files(run, op) for op in run.core)}</ul></li>"


def _in_files(run: RecordedRun, op: Operation) -> str:
    node = run.noted(op, "node")
    where = f", answered by node {node}: <code>{node}.log</code>" if node is not None else ""
    if node is not None and (run.folder / "nodes" / str(node)).is_dir():
        where += f", and its own files in <code>{node}/</code>"
    return f"<li><b>#{op.index}</b> {escaped(run.asked(op))}{where}</li>"


def search_text(times: Iterable[str], logs: Iterable[Path]) -> str:
    """Return a grep pattern for the log lines at these times, or "".

    ``times`` have the format ``2026-08-01T12:00:13.221456Z``. Several formats are tried on the logs, first to the
    second and then to the minute. If there are no logs, the input format is used.
    """
    known = sorted(times)
    first, last = known[0][:TO_THE_SECOND], known[-1]
    shared = first[: next((n for n, one in enumerate(first) if one != last[n]), TO_THE_SECOND)]
    there = [log for log in logs if log.is_file()]
    if not there:
        return shared
    return next((text for text in _forms(shared) if any(_has(log, text.encode()) for log in there)), "")


def _forms(shared: str) -> Iterator[str]:
    """Yield candidate formats of the timestamp prefix, the most precise first."""
    for time in dict.fromkeys((shared, shared[:TO_THE_MINUTE])):
        yield time
        yield time.replace("T", " ")
        if len(time) >= TO_THE_MINUTE:  # a shorter pattern matches many lines by chance
            yield time[DATE:]


def _has(log: Path, text: bytes) -> bool:
    with log.open("rb") as file:
        if not log.stat().st_size:  # nothing to map
            return False
        with mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content:
            return content.find(text) >= 0
