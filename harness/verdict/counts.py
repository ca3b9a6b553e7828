"""Words the totals of a run's operations and faults, for every output that shows them."""

from collections import Counter
from collections.abc import Iterable, Mapping

from linearizability.shared_output.formatting import plural
from telegraft.harness.verdict import start_faults
from telegraft.harness.verdict.result import Result
from telegraft.harness.verdict.result_keys import CrashOutcome, OperationCounts

OPERATION_LABELS = {"ok": "ok", "rejected": "ok, rejected", "fail": "fail", "unknown": "unknown"}
"""By key in verdict.json. Rejected operations are among those that are ok."""


def operation_totals(rows: Iterable[OperationCounts]) -> Counter[str]:
    """Return the number of operations by outcome, and under ``all`` their sum."""
    totals: Counter[str] = Counter()
    for row in rows:
        totals.update(ok=row.ok, rejected=row.rejected, fail=row.fail, unknown=row.unknown)
        totals["all"] += row.ok + row.fail + row.unknown
    return totals


def with_outcomes(text: str, outcomes: Mapping[str, int]) -> str:
    """Append to a count of faults how many of them were tested, unless all were: ``3 (1 tested, 2 missed)``."""
    others = [f"{outcomes[name]:,} {name}" for name in ("untested", "missed") if outcomes.get(name)]
    return f"{text} ({outcomes.get('tested', 0):,} tested, {', '.join(others)})" if others else text


def operation_outcomes(totals: Mapping[str, int]) -> str:
    return ", ".join(f"{totals[name]:,} {name}" for name in ("ok", "fail", "unknown"))


def checked_places(outcome: CrashOutcome) -> str:
    places = plural(outcome.places, "place")
    return places if outcome.checked == outcome.places else f"{outcome.checked:,} of {places}"


def crash_facts(outcome: CrashOutcome) -> dict[str, str]:
    """Return how much each search has covered, by label."""
    facts = {"crash images": checked_places(outcome)} if outcome.states else {}
    if facts and outcome.visits:
        facts["crash images"] += f", at {plural(outcome.visits, 'visit')}"
    if facts and outcome.nodes > 1:
        facts["crash images"] += f", of {outcome.nodes} nodes"
    if outcome.start_kills and outcome.start_kills.kinds:
        facts["start kills"] = f"{start_faults.share(outcome.start_kills)} of changes"
    if outcome.start_errors:
        facts["start errors"] = f"{start_faults.share(outcome.start_errors)} of file calls"
    return facts


def crashes(nodes: int) -> str:
    return "crashes of all nodes" if nodes > 1 else "crashes"


def real_fault_totals(result: Result) -> Counter[str]:
    """Return ``fault_totals`` without crash images, which are counted in places."""
    faults = result.real_faults
    totals = Counter(all=sum(faults.values()))
    for family in faults:
        totals.update(result.fault_outcomes.get(family, {}))
    return totals


def survived(outcome: CrashOutcome, where: str = "") -> str:
    """Name the faults of a valid run. ``where`` follows the number of places."""
    parts = [f"{crashes(outcome.nodes)} at {checked_places(outcome)}{where}"] if outcome.states else []
    if outcome.start_errors:
        parts.append(start_faults.errors(outcome.start_errors))
    return " and ".join(parts)


def totals_sentence(result: Result) -> str:
    """Return both totals as a sentence, for CI reports."""
    operations = operation_totals(result.operations.values())
    faults = result.fault_totals
    started = with_outcomes(plural(faults["all"], "fault"), faults)
    if result.crash_images:
        images = result.crash_images
        started = f"crash images of {checked_places(images)}" if images.states else ""
        if images.start_errors:
            started = " and ".join(filter(None, [started, start_faults.errors(images.start_errors)]))
        if (kills := real_fault_totals(result))["all"]:
            started += f", beside {with_outcomes(plural(kills['all'], 'fault'), kills)}"
    return f"{plural(operations['all'], 'operation')} ({operation_outcomes(operations)}) and {started}."


def restart_counts(restarts: Mapping[str, int]) -> str:
    """Return how often nodes with ``restart`` exited by themselves, as in ``3 (node1: 1, worker: 2)``."""
    each = ", ".join(f"{name}: {times:,}" for name, times in restarts.items() if times)
    return f"{sum(restarts.values()):,} ({each})" if each else "0"
