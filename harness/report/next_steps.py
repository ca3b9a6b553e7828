"""Writes the report section with the next steps: commands to copy, and after a violation where to look in the logs.

The history shows what clients saw, not why. A run with ``--trace`` records the nodes' steps, and ``telegraft model
trace`` finds the first one that the specification does not allow.
"""

import shlex
from collections.abc import Iterable, Iterator
from pathlib import Path

from linearizability.history import Operation
from linearizability.report.sections import copyable
from linearizability.shared_output.html_document import section
from linearizability.shared_output.markup import EMPTY, Html, html
from telegraft.harness.cluster.log_reading import contains
from telegraft.harness.report.crash_findings import findings_of
from telegraft.harness.report.recorded_run import RecordedRun
from telegraft.harness.verdict.hints import DoublingSuspected, FurtherSearch, ProcessingStopped, SyncSuspected
from telegraft.harness.verdict.result import FAILED_SYNCS
from telegraft.harness.verdict.violations import FAILED_RESTART, REJOIN, FailedRestart, MissingJobs, RefusingMember

TRACE_PURPOSE = "This finds the first step that violates the specification, if there is one."

SECOND_END = len("2026-08-01T12:00:13")
MINUTE_END = len("2026-08-01T12:00:")
DATE_END = len("2026-08-01T")


def next_steps(run: RecordedRun) -> Html:
    """Render the "Next steps" section as HTML, or return ``EMPTY`` if there are none."""
    if run.verdict.verdict != "invalid":
        return _section(_further_searches(run))
    if findings_of(run.verdict) and not run.core:  # each finding ends with its own
        return EMPTY
    steps = _set_up(run) + _copies(run) + _stuck_members(run) + _syncs(run) + run.own_steps() + _traces(run)
    return _section(steps + (_jobs(run) or _logs(run)))


def _section(steps: Html) -> Html:
    return section("next-steps", "Next steps", t'<ol class="steps">{steps}</ol>') if steps else EMPTY


def _further_searches(run: RecordedRun) -> Html:
    """Render the commands that search further after a valid run."""
    hints = (hint for hint in run.verdict.coded_hints if isinstance(hint, FurtherSearch))
    moved = run.relocation.command
    return html(t"<li><p>{hint.purpose}:</p>{copyable('', hint.code, moved(hint.command))}</li>" for hint in hints)


def _copies(run: RecordedRun) -> Html:
    """Render the advice for a ``check`` that has failed after doubled requests."""
    if not any(isinstance(hint, DoublingSuspected) for hint in run.verdict.coded_hints):
        return EMPTY
    log = run.relocation.location / "client.log"
    return html(
        t"<li><p>Find the request for the printed record in <code>{log}</code>, which lists every copy. In its "
        t"handler, look for a test and an update that no lock or unique constraint holds together.</p></li>"
    )


def _stuck_members(run: RecordedRun) -> Html:
    """Render where to find the files and the output of each member that cannot rejoin, or refuses its clients."""
    folder = run.relocation.location / "nodes"
    steps = EMPTY
    for violation in run.verdict.coded_violations:
        if isinstance(violation, FailedRestart) and violation.cannot == REJOIN:
            files = folder / str(violation.node)
            steps += html(
                t"<li><p>Look for what the crash has left in <code>{files}/</code>, such as a temporary file or a "
                t"marker. The output of {violation.name} after its last restart is in "
                t"<code>{files}.recovery.txt</code>.</p></li>"
            )
        elif isinstance(violation, RefusingMember):
            files = folder / str(violation.node)
            steps += html(
                t"<li><p>Read the end of <code>{files}.log</code>. The output of {violation.name} after its restart "
                t"is in <code>{files}.recovery.txt</code>.</p></li>"
            )
    return steps


def _set_up(run: RecordedRun) -> Html:
    """Render the advice for a failed control."""
    if not run.verdict.has_failed_control:
        return EMPTY
    name = str(run.params.get("adapter", ""))
    return html(
        t"<li><p>Check the set-up in <code>{name}</code>: the request of each operation, how its reply is read, and "
        t"whether the model is what the service promises.</p></li>"
        t"<li><p>Send the calls above to one node by hand. If the service itself gives these replies, and the model "
        t"is right, it has a bug.</p></li>"
    )


def _syncs(run: RecordedRun) -> Html:
    """Render the advice for a violation that follows a power loss which discarded something."""
    is_suspected = any(isinstance(hint, SyncSuspected) for hint in run.verdict.coded_hints)
    first = run.verdict.violation
    if not is_suspected and not (isinstance(first, FailedRestart) and first.lost):
        return EMPTY

    steps = EMPTY
    if run.verdict.faults.get(FAILED_SYNCS):
        steps += html(
            t"<li><p>Look for an ignored <code>fsync</code> error: syncs failed in this run. A node must not "
            t"acknowledge a write whose sync has failed.</p></li>"
        )
    if run.verdict.power_losses_during_sync and run.verdict.anomaly != FAILED_RESTART:
        steps += html(
            t"<li><p>Look for a reply that is sent before its <code>fsync</code> returns: the power failed during a "
            t"sync. A node must wait for a sync that began after the write.</p></li>"
        )
    return steps + html(
        t"<li><p>Look for a missing <code>fsync</code>: at each power loss, the nodes lost writes that they had not "
        t"synced. Before it acknowledges a write, a node must sync the data, and also the directory of a new or "
        t"renamed file. It must sync a file before renaming it over another. If runs with only plain kills "
        t"also show the violation, it has another cause.</p></li>"
    )


def _traces(run: RecordedRun) -> Html:
    """Render the advice to check the nodes' traces against the specification, if the run has recorded them."""
    if run.params.get("trace") is not True:
        return EMPTY
    check = shlex.join(["telegraft", "model", "trace", str(run.relocation.location)])
    return html(t"<li><p>Validate the recorded traces. {TRACE_PURPOSE}</p>{copyable('', 'trace', check)}</li>")


def _jobs(run: RecordedRun) -> Html:
    """Render the advice for missing jobs. The nodes that acknowledged them are rarely the cause."""
    if not isinstance(violation := run.verdict.violation, MissingJobs):
        return EMPTY
    fate = violation.hint
    folder = run.relocation.location / "nodes"
    files = [str(folder / name) for name in fate.logs]
    if isinstance(fate, ProcessingStopped):
        command = copyable("", "logs", shlex.join(["tail", "-n", "40", *files]))
        return html(
            t"<li><p>Read how the logs of {fate.suspects} end. Look for a lost connection that "
            t"was never opened again, or that was opened without a new subscription.</p>{command}</li>"
            t"<li><p>If a worker only waits long between attempts to connect, raise <code>patience_s</code>.</p></li>"
        )
    return html(
        t"<li><p>Look for the missing jobs in the broker’s data in <code>{folder}</code>. If they are "
        t"still there, make the queue’s lease shorter than <code>patience_s</code>, and run again.</p></li>"
        t"<li><p>If they are gone, look for a job that is acknowledged before it is stored or done. Begin with "
        t"<code>{', '.join(fate.logs)}</code> in that folder.</p></li>"
    )


def _logs(run: RecordedRun) -> Html:
    """Render the list item that tells the reader where to look in the nodes' logs."""
    folder = run.relocation.location / "nodes"
    text = t"Read the node logs in <code>{folder}</code>."
    if not run.core or not run.wall_clock.steps:
        return html(t"<li><p>{text}</p></li>")

    times = [run.wall_clock.at(at) for op in run.core for at in (op.call, run.end_time(op)) if at is not None]
    pattern = search_text(times, (run.folder / "nodes").glob("*.log"))
    if pattern:
        advice = "The conflicting operations have these times in the logs:"
        items = html(_by_time(run, op) for op in run.core)
        command = copyable("", "logs", f"grep {shlex.quote(pattern)} {shlex.quote(str(folder))}/*.log")
    else:
        advice = (
            f"No line has the time of the contradiction, {min(times)[DATE_END:SECOND_END]} UTC. Search for the "
            "requests and responses below, and for earlier restarts, lost connections and leader changes."
        )
        items = html(_by_content(run, op) for op in run.core)
        command = EMPTY
    return html(t"<li><p>{text} {advice}</p><ul>{items}</ul>{command}</li>")


def _by_time(run: RecordedRun, op: Operation) -> Html:
    until = run.end_time(op)
    start = run.wall_clock.at(op.call)
    end = "no response" if until is None else run.wall_clock.at(until)
    times = t"<code>{start}</code> to <code>{end}</code>"
    return html(t"<li><b>#{op.index}</b> {op.input[0]}, {times}{_log_file(run.completion_field(op, 'node'))}</li>")


def _by_content(run: RecordedRun, op: Operation) -> Html:
    node = run.completion_field(op, "node")
    has_files = node is not None and (run.folder / "nodes" / str(node)).is_dir()
    files = t", and its data in <code>{node}/</code>" if has_files else EMPTY
    return html(t"<li><b>#{op.index}</b> {run.request_text(op)}{_log_file(node)}{files}</li>")


def _log_file(node: int | None) -> Html:
    return EMPTY if node is None else html(t", answered by node {node}: <code>{node}.log</code>")


def search_text(times: Iterable[str], logs: Iterable[Path]) -> str:
    """Return a grep pattern for the log lines written at these times, or "" if no line matches.

    ``times`` have the format ``2026-08-01T12:00:13.221456Z``. Several timestamp formats are tried on the logs, first
    with a precision of seconds and then of minutes. If there are no logs, the input format is used.
    """
    known = sorted(times)
    first = known[0][:SECOND_END]
    last = known[-1]
    shared = first[: next((n for n, char in enumerate(first) if char != last[n]), SECOND_END)]
    files = [log for log in logs if log.is_file()]
    if not files:
        return shared
    return next((text for text in _formats(shared) if any(contains(log, text.encode()) for log in files)), "")


def _formats(shared: str) -> Iterator[str]:
    """Yield the ways in which a log might write the timestamp prefix ``shared``, the most precise first."""
    for time in dict.fromkeys((shared, shared[:MINUTE_END])):
        yield time
        yield time.replace("T", " ")
        if len(time) >= MINUTE_END:  # a shorter pattern matches many lines by chance
            yield time[DATE_END:]
