"""Builds the headline of an invalid run from its violations, for the terminal summary and the report."""

from linearizability.report.headline import NO_FAULT_YET, counts_sentence
from telegraft.harness.message import as_message
from telegraft.harness.report.crash_findings import POWER_LOSS_NOT_TRIED, extent
from telegraft.harness.verdict.hints import (
    DoublingSuspected,
    FaultsEndedEarly,
    FilesLost,
    SearchEndedEarly,
    StartupNamesLost,
    SyncSuspected,
)
from telegraft.harness.verdict.remarks import Command
from telegraft.harness.verdict.result import Result
from telegraft.harness.verdict.violations import (
    FAILED_RESTART,
    LOST_WRITE,
    CrashImage,
    InvalidHistory,
    Loss,
    LostWrites,
)

COINCIDENCE = "A fault at that time need not be the cause; `telegraft harness shrink` shows which ones are needed."


def opening(result: Result, command: Command) -> list[str]:
    """Return the terminal's first lines. The first names the violation, and says where it is."""
    first, *others = result.violation.opening
    lead = as_message(first)  # it may quote a log
    return list(filter(None, [lead.summary, lead.details, *others, *_context(result, command)]))


def statements(result: Result, command: Command) -> list[str]:
    """Return the sentences that follow the violation's title in a report."""
    found = [result.violation.summary, *_context(result, command)]
    if isinstance(result.violation, CrashImage) and result.crash_images and len(result.crash_images.states) == 1:
        found[-1] += f" {POWER_LOSS_NOT_TRIED}"  # which the terminal has in its line on the scope
    return list(filter(None, found))


def _context(result: Result, command: Command) -> list[str]:
    """Return the count of each anomaly, the faults, the other violations, and the hints on a cause."""
    first, *others = result.coded_violations
    early_ends = result.hint_sentences(command, FaultsEndedEarly, SearchEndedEarly)
    if isinstance(first, CrashImage) and result.crash_images:  # its other findings are listed in full
        of_real_kills = [other.summary for other in others if first.is_of_cluster and not isinstance(other, CrashImage)]
        return [*of_real_kills, *early_ends, extent(result.crash_images)]

    found = [] if first.anomaly == FAILED_RESTART else [_counts(result), _faults(result), _coincidence(result)]
    found += [other.summary for other in others if not isinstance(other, InvalidHistory | CrashImage)]
    found += result.hint_sentences(command, DoublingSuspected, SyncSuspected, StartupNamesLost, FilesLost)
    return list(dict.fromkeys([*found, *early_ends]))


def _counts(result: Result) -> str:
    is_counted = isinstance(result.violation, Loss) and len(result.violations) == 1  # by its claim
    is_single = sum(result.violations.values()) == 1  # the title says as much
    if is_counted or is_single:
        return ""

    # The checker may prove fewer losses than the final reads show, and two numbers would seem to contradict each other.
    has_loss = any(isinstance(violation, Loss) for violation in result.coded_violations)
    return counts_sentence({name: n for name, n in result.violations.items() if not (has_loss and name == LOST_WRITE)})


def _faults(result: Result) -> str:
    first = result.violation
    if result.failed_control:
        return f"{result.failed_control}."
    if isinstance(first, Loss) and first.faults:  # it names them itself
        return ""
    if result.core or result.evidence or first.at_s is not None:
        return result.fault_context
    fired = ", ".join(f"{family} {times}" for family, times in result.faults.items() if times)
    return f"The time of the violation is not known. Faults in this run: {fired}." if fired else NO_FAULT_YET


def _coincidence(result: Result) -> str:
    """A race that needs no fault also occurs during faults."""
    first = result.violation
    is_uncertain = bool(result.active_faults)
    if isinstance(first, Loss) and first.faults:  # a single fault between the last sight and the loss is evidence
        is_uncertain = len(first.faults) > 1 or (isinstance(first, LostWrites) and bool(first.during))
    can_shrink = result.can_shrink and not result.failed_control
    return COINCIDENCE if is_uncertain and can_shrink else ""


def details(result: Result) -> str:
    """Return what the checker says about the history, as far as the headline leaves it out."""
    for violation in result.coded_violations:
        if isinstance(violation, InvalidHistory) and violation is not result.violation:
            return violation.whole
        if isinstance(violation, InvalidHistory) and violation.operations:
            return violation.details
    return ""
