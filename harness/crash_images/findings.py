"""Describes a bug that crash images have shown, and saves one image of it in the run folder."""

import shlex
import shutil
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from linearizability.explanation.explanation import MAX_CORE_SIZE
from linearizability.shared_output.formatting import shortened
from telegraft.harness.checks.history.lost_writes import COLLECTIONS, lost_writes
from telegraft.harness.checks.history_calls import contradiction_lines
from telegraft.harness.checks.nodes.disks import describe_files, name_files, printable
from telegraft.harness.cluster.fault_interface import FaultUnsupported
from telegraft.harness.cluster.log_errors import exception_line
from telegraft.harness.cluster.topology import list_nodes
from telegraft.harness.cluster.tracer.messages import LostFile, Restore, Take
from telegraft.harness.crash_images.cluster_disks import late_members
from telegraft.harness.crash_images.fault_during_start import FaultyStart
from telegraft.harness.crash_images.grouping import LOSSES, anomaly_of
from telegraft.harness.crash_images.reproduction.cluster_script import ClusterLaunch
from telegraft.harness.crash_images.reproduction.start_script import SCRIPT, Launch, launch_of, launch_of_cluster
from telegraft.harness.crash_images.trials import Trial, Trials
from telegraft.harness.report.crash_findings import FOLDER
from telegraft.harness.verdict.result_keys import CrashFinding
from telegraft.harness.verdict.start_faults import RARE
from telegraft.harness.verdict.violations import DIGEST_MISMATCH, FAILED_CHECK, FAILED_RESTART
from telegraft.impl.cli.portable_paths import portable

LOG_LINES = 20
LOG_COLUMNS = 300
FAULTS_NAMED = 4


def save_image(name: str, trial: Trial, trials: Trials) -> str:
    """Blocks. If the image cannot be saved whole, as on a full disk, leave nothing of it, and return why."""
    folder = trials.view.folder.path.resolve() / FOLDER / name
    try:
        _write_image(folder, trial, trials)
    except (OSError, FaultUnsupported) as error:
        shutil.rmtree(folder, ignore_errors=True)
        cause = error.strerror if isinstance(error, OSError) else None
        return f"Its image is missing, since it could not be saved: {cause or error}"
    return ""


def _write_image(folder: Path, trial: Trial, trials: Trials) -> None:
    take, _, outcome, check = trial
    folder.mkdir(parents=True)
    trials.disk.restore(Restore(_image(trial), copy=folder / "data"))
    trials.histories.write(folder / "history.jsonl", take, outcome.history, check.core[:MAX_CORE_SIZE])
    logs = {f"node{node}.log": log for node, log in outcome.logs} if take.peers else {"node.log": outcome.log}
    if outcome.start:
        logs["faulty-start.log"] = outcome.start.log
    for file_name, log in logs.items():
        (folder / file_name).write_text(f"{log}\n", encoding="utf-8")
    if outcome.symptom and outcome.symptom.sample:
        outcome.symptom.sample.save(folder)
    _launch(take, trials).write(folder)


def _image(trial: Trial) -> int:
    return trial.outcome.start.image if trial.outcome.start else trial.take.images[trial.state]


def _launch(take: Take, trials: Trials) -> Launch | ClusterLaunch:
    launch = launch_of_cluster if take.peers else launch_of
    return launch(trials.system, trials.view.cluster)


def _lost_files(trial: Trial, trials: Trials) -> list[LostFile]:
    """Return what the image has lost with the power, or what a faulty start has changed."""
    is_after_start = trial.outcome.start is not None
    request = Restore(_image(trial), since=trial.take.images["kill"], is_after_start=is_after_start, only_compares=True)
    with suppress(FaultUnsupported):  # the tracer has given up, which the run reports
        return trials.disk.restore(request)
    return []


def _with_start(reason: str, start: FaultyStart) -> str:
    """Add which of the two starts has gone wrong, and what else that takes."""
    when = "at the next start, which had no fault"
    if start.has_wrong_answer:
        when = "only during that start" if start.is_transient else "already during that start"

    sentences = [f"{when}, {reason}".removesuffix(".")]
    if start.has_wrong_answer and start.is_transient:
        sentences.append("The next start, which had no fault, had the right data again")
    if start.fault and start.fault.skip:
        sentences.append(f"The failed call was number {start.fault.skip + 1:,} of its kind in that start")
    if start.earlier_crash:
        sentences.append(f"The node was recovering from a kill before `{printable(start.earlier_crash)}`")
    if start.fault and start.fault.is_rare:
        sentences.append(RARE)
    return ". ".join(sentences)


def _other_faults(failures: Sequence[Trial]) -> str:
    """Faults on one file with one symptom are one finding, but a repair must cover each after the first."""
    faults = [
        f"{start.fault_name} at `{printable(failure.take.next_call)}`"
        for failure in failures
        if (start := failure.outcome.start)
    ]
    named = list(dict.fromkeys(faults))[1:]
    more = f", and {len(named) - FAULTS_NAMED} more" if named[FAULTS_NAMED:] else ""
    return f". The same follows {', '.join(named[:FAULTS_NAMED])}{more}" if named else ""


def _of_members(take: Take) -> dict[int, list[str]]:
    parts = sorted([take, *take.peers], key=lambda part: part.node) if take.peers else ()
    return {part.node: list(map(printable, part.calls)) for part in parts}


def describe(failures: Sequence[Trial], trials: Trials, loss: str = "") -> CrashFinding:
    """Return what is known without the image. The first of the ``failures`` is the example.

    ``loss`` describes the acknowledged writes that its history lacks.
    """
    take, state, outcome, check = failures[0]
    anomaly = anomaly_of(failures[0])
    reason = loss or check.reason
    if anomaly == FAILED_RESTART and outcome.symptom:
        subject = trials.recovery.subject(outcome.symptom)
        reason = f"{subject} cannot {outcome.symptom.verb}. Its error: {outcome.symptom.error}"
        logged = exception_line(outcome.log)
        if logged not in outcome.symptom.error:  # a client gets only the beginning of a long error
            reason += f". Its log: {logged}"
    elif anomaly == FAILED_CHECK and outcome.symptom:
        reason = f"`check` {outcome.symptom.error}"
    elif anomaly == DIGEST_MISMATCH and outcome.symptom:
        reason = f"the members still disagree on `digest` after {trials.patience_s:g} s: {outcome.symptom.error}"
    if late := late_members(take):
        reason = f"{reason.removesuffix('.')}. The recovery started {list_nodes(late, {})} only after the others"
    if outcome.follows_kill:
        reason = f"the node recovers and accepts an update, but after a second kill, {reason}"
    if outcome.start:
        reason = _with_start(reason, outcome.start) + _other_faults(failures)
    log = outcome.log.expandtabs(4).splitlines()[-LOG_LINES:] if anomaly == FAILED_RESTART else []
    restart = outcome.symptom if anomaly == FAILED_RESTART else None
    broken = outcome.symptom if anomaly in (FAILED_RESTART, DIGEST_MISMATCH) else None
    return CrashFinding(
        anomaly=anomaly,
        reason=reason,
        state=state,
        node=broken.node if broken and take.peers else 0,
        place_node=take.node,
        calls_by_node=_of_members(take),
        down=sorted(part.node for part in take.peers if part.is_down),
        calls=list(map(printable, take.calls)),
        last_call=printable(take.last_call),
        next_call=printable(take.next_call),
        places=len({failure.take.place for failure in failures}),
        start_fault=outcome.start.fault_name if outcome.start else "",
        log=[shortened(printable(line), LOG_COLUMNS) for line in log],
        check_output=list(outcome.symptom.output) if outcome.symptom else [],
        digests=broken.digests if broken and broken.digests else {},
        cannot=restart.verb if restart else "",
        error=restart.error if restart else "",
    )


def save(number: int, failures: Sequence[Trial], trials: Trials) -> CrashFinding:
    """Save the image of the first failure, and return the whole finding. Blocks."""
    take, _, outcome, check = failures[0]
    params = trials.view.params
    loss = None
    contradiction = []
    with suppress(OSError), trials.histories.written(take, outcome.history) as history:  # the disk may be full
        has_collections = params.model_name in COLLECTIONS and params.partition_by == "key"
        loss = lost_writes(history) if anomaly_of(failures[0]) in LOSSES and has_collections else None
        contradiction = contradiction_lines(history, check.core[:MAX_CORE_SIZE], check.labels)

    finding = describe(failures, trials, loss.summary if loss else "")
    lost = _lost_files(failures[0], trials)
    lost = [file for file in lost if file.node == finding.node] or lost  # the peers of a broken member have recovered
    mentions = f"{outcome.symptom.error if outcome.symptom else ''} {outcome.log}"
    finding.lost = describe_files(lost, mentions)
    finding.lost_files = name_files(lost, mentions)
    finding.lost_summary = "" if outcome.start else "; ".join(name_files(lost, mentions, with_sizes=False))
    finding.contradiction = contradiction
    if missing := save_image(str(number), failures[0], trials):
        finding.reason = f"{finding.reason.removesuffix('.')}. {missing}"
        return finding

    finding.folder = f"{FOLDER}/{number}"
    finding.start = shlex.join(["sh", portable(trials.view.folder.path / FOLDER / str(number) / SCRIPT)])
    finding.start_note = _launch(take, trials).note()
    return finding
