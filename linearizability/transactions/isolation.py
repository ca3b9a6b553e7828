"""Gives the verdict on a history of transactions at an isolation level."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from linearizability.history import Operation, Order
from linearizability.limits import gc_paused
from linearizability.model import Model, ModelError, State
from linearizability.transactions.examples import Finding
from linearizability.transactions.findings import Analysis, Infer, analyze
from linearizability.transactions.inference import Inference
from linearizability.transactions.levels import (
    DEFAULT_LEVEL,
    KNOWN_LEVELS,
    LEVELS,
    PLAIN,
    SERIALIZABLE,
    SESSION,
    SNAPSHOT_ISOLATION,
    STRONG,
    Anomaly,
    Level,
    level_of,
    weakest_violated,
)
from linearizability.transactions.sentences import show
from linearizability.vacuity import require
from linearizability.verdict import AnomalyExample, Decision, Verdict

FORBIDS_STALE_READS = level_of(SNAPSHOT_ISOLATION, STRONG)
"""The weakest level under which a read must include every write that was acknowledged before it began."""

NEEDED_ORDER = {PLAIN: Order.NONE, SESSION: Order.PROCESS, STRONG: Order.REAL_TIME}
"""By form, what a history must show about the order of its transactions."""

NOTHING_OBSERVED = (
    "every read returned its key's initial value, so the history shows little. Make sure that reads use the keys that "
    "were written"
)


class IsolationModel(Model[State]):
    """A model whose transactions are checked against the isolation level ``level``."""

    def __init__(self, level: str = DEFAULT_LEVEL) -> None:
        if level not in LEVELS:
            raise ModelError(f"unknown level {level!r}. Known levels: {KNOWN_LEVELS}")
        self.level = LEVELS[level]
        self.guarantee = self.level.noun
        self.needs_order = NEEDED_ORDER[self.level.form]

    def order_advice(self, known: Order) -> str:
        return level_advice(self.level.strength, known)

    @gc_paused()
    def _decide(self, operations: Sequence[Operation], infer: Infer) -> Decision:
        """Implement ``decide``. The inference may have rewritten the ``operations``, but keeps their positions."""
        analysis = analyze(infer, self.level)
        inference = analysis.inference
        vacuous = require(has_update=inference.has_writes, has_read=inference.has_reads)
        if vacuous and not analysis.findings:
            return vacuous

        decision = decide(analysis, self.level, operations)
        warnings = [] if self.level.implies(FORBIDS_STALE_READS) else _lost_write_warnings(inference)
        if decision.verdict is Verdict.VALID and not inference.has_observed_writes:
            warnings.append(NOTHING_OBSERVED)
        return replace(decision, warnings=tuple(warnings))


def level_advice(strength: int, known: Order) -> str:
    """Name the forms of a level that a history can be checked against, if it shows only the order ``known``."""
    names = [level_of(strength, form).name for form, needed in NEEDED_ORDER.items() if needed <= known]
    return f"Give --level {' or '.join(names)}, or record an invoke before each call"


def decide(analysis: Analysis, level: Level, operations: Sequence[Operation]) -> Decision:
    """Return the decision for an analysis, with an example of each class of anomaly."""
    findings = {anomaly: analysis.findings[anomaly] for anomaly in sorted(analysis.findings, key=Anomaly.rank)}
    forbidden = {anomaly: finding for anomaly, finding in findings.items() if level.implies(anomaly.level)}
    allowed = {anomaly: finding for anomaly, finding in findings.items() if anomaly not in forbidden}

    examples = []
    for anomaly, (_, transactions, sentence, cycle) in (forbidden | allowed).items():
        core = tuple(operations[number] for number in sorted(set(transactions)))
        examples.append(AnomalyExample(anomaly.name, sentence, core, cycle, is_allowed=anomaly in allowed))

    decision = _violation(level, forbidden, examples[0]) if forbidden else _no_violation(analysis, level, operations)
    return replace(decision, allowed_anomalies=tuple(anomaly.name for anomaly in allowed), examples=tuple(examples))


def _violation(level: Level, forbidden: Mapping[Anomaly, Finding], first: AnomalyExample) -> Decision:
    weakest = weakest_violated(forbidden)
    names = " and ".join(each.name for each in weakest)
    size = f", a cycle of {len(first.cycle):,} transactions" if first.cycle else ""
    return Decision(
        Verdict.INVALID,
        f"{level.noun} is violated by {first.anomaly}{size}; the weakest "
        f"{'level violated is' if len(weakest) == 1 else 'levels violated are'} {names}. {first.sentence.rstrip('.')}",
        core=first.core,
        anomaly=first.anomaly,
        counts={anomaly.name: finding.occurrences for anomaly, finding in forbidden.items()},
        weakest_violated=weakest[0].name,
        cycle=first.cycle,
    )


def _no_violation(analysis: Analysis, level: Level, operations: Sequence[Operation]) -> Decision:
    if not analysis.is_replayed:
        return Decision(Verdict.UNKNOWN, "the order of the transactions failed its replay: the checker is wrong")
    if analysis.schedule is None or level.strength < SERIALIZABLE:
        return Decision(Verdict.VALID, f"{level.noun} holds: the history has none of the anomalies that it forbids")

    reason = f"{level.noun} holds: one serial order of the committed transactions explains every read; replayed"
    serial = tuple(map(operations.__getitem__, analysis.schedule.commit_order()))
    return Decision(Verdict.VALID, reason, order=serial)


def _lost_write_warnings(inference: Inference) -> list[str]:
    missing = list(inference.missing_writes())
    if not missing:
        return []
    writer, reader, key, value = missing[0]
    return [
        f"{len(missing):,} of {inference.count_acknowledged_writes():,} acknowledged {inference.writes_noun} may be "
        f"lost: the last read of the key began later, and lacks them. For example, {inference.name(reader)} missed the "
        f"{show(value)} of {inference.name(writer)} in key {show(key)}. This level allows stale reads; "
        f"{FORBIDS_STALE_READS.name} and {DEFAULT_LEVEL} do not"
    ]
