"""Describes a bug that crash images have shown, and saves one image of it in the run folder."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from pathlib import Path

from harness.cluster.log_errors import exception_line
from harness.cluster.tracer.messages import LostFile, Restore
from harness.report.crash_findings import FOLDER
from harness.report.result_keys import CrashFinding
from harness.report.start_faults import RARE
from harness.report.violations import FAILED_CHECK, FAILED_RESTART
from harness.run.disk_findings import describe_files, name_files, printable
from harness.systems.checks.check import Context
from harness.systems.checks.lost_writes import COLLECTIONS, lost_writes
from harness.systems.crashes.faulty_start import FaultyStart
from harness.systems.crashes.grouping import LOSSES, anomaly_of
from harness.systems.crashes.histories import Histories
from harness.systems.crashes.start_script import SCRIPT, launch_of
from harness.systems.crashes.trials import Trial
from harness.systems.history_calls import contradiction_lines
from impl.cli.portable_paths import portable
from linearizability.explaining.explanation import MAX_CORE_SIZE
from linearizability.report.formatting import shortened

LOG_LINES = 20
LOG_COLUMNS = 300
FAULTS_NAMED = 4


def save_image(name: str, trial: Trial, context: Context, histories: Histories) -> tuple[Path, list[LostFile], str]:
    """Blocks. Return the image's history, what it has lost with the power, and a note on its ``start.sh``."""
    take, state, outcome, _ = trial
    cluster = context.run.cluster
    assert cluster is not None
    node = cluster.nodes[1]
    assert node.traced_disk is not None

    folder = context.run.folder.path.resolve() / FOLDER / name
    folder.mkdir(parents=True)
    start = outcome.start
    image = start.image if start else take.images[state]
    request = Restore(image, copy=folder / "data", since=take.images["kill"], is_after_start=start is not None)
    lost = node.traced_disk.restore(request)
    history = folder / "history.jsonl"
    histories.write(history, take, outcome.history)
    (folder / "node.log").write_text(f"{outcome.log}\n", encoding="utf-8")
    if start:
        (folder / "faulty-start.log").write_text(f"{start.log}\n", encoding="utf-8")
    launch = launch_of(context.system, cluster.all_sites[1], node)
    launch.write(folder)
    return history, lost, launch.note()


def _with_start(reason: str, start: FaultyStart) -> str:
    """Add which of the two starts has gone wrong, and what else that takes."""
    when = "at the next start, which had no fault"
    if start.has_wrong_answer:
        when = "only during that start" if start.is_transient else "already during that start"

    sentences = [f"{when}, {reason}".removesuffix(".")]
    if start.earlier_crash:
        sentences.append(f"The node was recovering from a kill before `{printable(start.earlier_crash)}`")
    if start.fault and start.fault.is_rare:
        sentences.append(RARE)
    return ". ".join(sentences)


def _other_faults(failures: Sequence[Trial]) -> str:
    """Faults on one file with one symptom are one finding, but a repair must cover each of them."""
    faults = [
        f"{start.fault_name} at `{printable(failure.take.next_call)}`"
        for failure in failures
        if (start := failure.outcome.start)
    ]
    named = list(dict.fromkeys(faults))
    more = f", and {len(named) - FAULTS_NAMED} more" if named[FAULTS_NAMED:] else ""
    return f". The same follows {', '.join(named[:FAULTS_NAMED])}{more}" if named else ""


def save(number: int, failures: Sequence[Trial], context: Context, histories: Histories) -> CrashFinding:
    """Blocks. The first of the ``failures`` is the example."""
    take, state, outcome, check = failures[0]
    history, lost, start_note = save_image(str(number), failures[0], context, histories)

    anomaly = anomaly_of(failures[0])
    reason = check.reason
    if anomaly == FAILED_RESTART and outcome.symptom:
        reason = f"the node cannot {outcome.symptom.verb}. Its error: {outcome.symptom.error}"
        logged = exception_line(outcome.log)
        if logged not in reason:  # a client gets only the beginning of a long error
            reason += f". Its log: {logged}"
    elif anomaly == FAILED_CHECK and outcome.symptom:
        reason = f"`check` {outcome.symptom.error}"
    elif anomaly in LOSSES and context.params.model_name in COLLECTIONS and context.params.partition_by == "key":
        loss = lost_writes(history)
        reason = loss.summary if loss else reason
    if outcome.follows_kill:
        reason = f"the node recovers and accepts an update, but after a second kill, {reason}"
    if outcome.start:
        reason = _with_start(reason, outcome.start) + _other_faults(failures[1:])
    log = outcome.log.expandtabs(4).splitlines()[-LOG_LINES:] if anomaly == FAILED_RESTART else []
    restart = outcome.symptom if anomaly == FAILED_RESTART else None
    mentions = f"{outcome.symptom.error if outcome.symptom else ''} {outcome.log}"
    return CrashFinding(
        anomaly=anomaly,
        reason=reason,
        state=state,
        calls=list(map(printable, take.calls)),
        last_call=printable(take.last_call),
        next_call=printable(take.next_call),
        places=len({failure.take.place for failure in failures}),
        lost=describe_files(lost, mentions),
        lost_files=name_files(lost, mentions),
        start_fault=outcome.start.fault_name if outcome.start else "",
        lost_summary="" if outcome.start else "; ".join(name_files(lost, mentions, with_sizes=False)),
        contradiction=contradiction_lines(history, check.core[:MAX_CORE_SIZE], check.labels),
        folder=f"{FOLDER}/{number}",
        start=shlex.join(["sh", portable(context.run.folder.path / FOLDER / str(number) / SCRIPT)]),
        start_note=start_note,
        log=[shortened(printable(line), LOG_COLUMNS) for line in log],
        check_output=list(outcome.symptom.output) if outcome.symptom else [],
        cannot=restart.verb if restart else "",
        error=restart.error if restart else "",
    )
