"""Gives the verdict on a history of transactions at an isolation level."""

from collections.abc import Hashable, Mapping, Sequence
from dataclasses import replace

from linearizability.history import Operation, Order
from linearizability.limits import gc_paused
from linearizability.message import sentences, without_period
from linearizability.model import Model, ModelError
from linearizability.models.transactions.dependency_graph.examples import Argument, Finding
from linearizability.models.transactions.dependency_graph.findings import Analysis, Infer, allowed_argument, analyze
from linearizability.models.transactions.dependency_graph.inference import Inference, MissingWrite
from linearizability.models.transactions.levels import (
    DEFAULT_LEVEL,
    KNOWN_LEVELS,
    LEVELS,
    PLAIN,
    SEQUENTIAL,
    SERIALIZABLE,
    SESSION,
    STRONG,
    VISIBILITY_EDGES,
    Anomaly,
    Level,
    allows_stale_reads,
    level_of,
    weakest_violated,
)
from linearizability.models.transactions.sentences import show
from linearizability.models.transactions.steps import READ, function_of, is_answered, request_of
from linearizability.vacuity import require
from linearizability.values import as_key
from linearizability.verdict import AnomalyExample, Decision, Verdict
from linearizability.wording import holds, no_decision

NEEDED_ORDER = {PLAIN: Order.NONE, SESSION: Order.PROCESS, STRONG: Order.REAL_TIME}
"""By form, what a history must show about the order of its transactions."""


class IsolationModel[State: Hashable](Model[State]):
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
def decide_level(level: Level, operations: Sequence[Operation], infer: Infer) -> Decision:
    """Implement ``Model.decide``. The inference may have rewritten the ``operations``, but keeps their positions."""
    analysis = analyze(infer, level, finds_weakest=level != SEQUENTIAL)
    inference = analysis.inference
    vacuous = require(has_update=inference.has_writes, has_read=inference.has_reads)
    if vacuous and not analysis.findings:
        return vacuous

    decision = decide(analysis, level, operations)
    if decision.verdict is not Verdict.VALID:
        return decision
    if unread := _without_final_answer(inference):
        fault = (
            f"no final read of {inference.key_name(unread[0])} was answered, so its {inference.writes_noun} may be lost"
        )
        return no_decision(fault, "Repeat each final read until it succeeds")
    if unseen := list(inference.unseen_writes()):
        return _unseen_writes(inference, unseen)
    warnings = _durability_warnings(inference, level)
    if not inference.has_observed_writes:
        warnings.append(inference.describe_unobserved())
    return replace(decision, warnings=tuple(warnings))


def level_advice(strength: int, known: Order) -> str:
    """Name the forms of a level that a history can be checked against, if it shows only the order ``known``."""
    names = [level_of(strength, form).name for form, needed in NEEDED_ORDER.items() if needed <= known]
    return f"Give --level {' or '.join(names)}, or record an invoke before each call"


def decide(analysis: Analysis, level: Level, operations: Sequence[Operation]) -> Decision:
    """Return the decision for an analysis, with an example of each class of anomaly, the smallest first."""
    inference = analysis.inference
    forbidden = {anomaly: finding for anomaly, finding in analysis.findings.items() if level.implies(anomaly.level)}
    violations = _simplest_first({anomaly: finding.smallest for anomaly, finding in forbidden.items()})

    harmless = {}
    for anomaly, finding in analysis.findings.items():
        if anomaly.name in violations:
            continue
        if argument := allowed_argument(inference, finding, level, violations.values()):
            harmless[anomaly] = argument
    allowed = _simplest_first(harmless)

    examples = [
        AnomalyExample(
            name,
            "",
            tuple(operations[number] for number in sorted(argument.transactions)),
            argument.cycle,
            is_allowed=name in allowed,
            cases=argument.cases,
            labels=argument.labels(inference),
        ).with_sentence(argument.sentence)
        for name, argument in (violations | allowed).items()
    ]
    decision = _violation(level, forbidden, examples) if forbidden else _no_violation(analysis, level, operations)
    return replace(decision, allowed_anomalies=tuple(allowed), examples=tuple(examples))


def _simplest_first(arguments: Mapping[Anomaly, Argument]) -> dict[str, Argument]:
    """Return the arguments by the names of their classes."""

    def complexity(anomaly: Anomaly) -> tuple[object, ...]:
        # A non-repeatable read may also be a breach of atomic visibility, but is the more familiar name.
        return arguments[anomaly].size(), anomaly.base in VISIBILITY_EDGES, anomaly.rank()

    by_name: dict[str, Argument] = {}
    for anomaly in sorted(arguments, key=complexity):
        by_name.setdefault(anomaly.name, arguments[anomaly])
    return by_name


def violation_headline(level: Level, example: AnomalyExample, unit: str = "transaction") -> str:
    """Name a violation. The size of a cycle counts every transaction that its edges rest on."""
    headline = f"{level.noun} is violated by {example.anomaly}"
    if not example.cycle:
        return headline
    size = f"{len(example.core):,} {unit}s"
    if example.cases:
        number = len(example.cases) if all(case.cycle for case in example.cases) else "many"
        return f"{headline} among {size}, in each of {number} cases"
    return f"{headline}, a cycle of {size}" if len(example.cycle) == len(example.core) else f"{headline} among {size}"


def _violation(level: Level, forbidden: Mapping[Anomaly, Finding], examples: Sequence[AnomalyExample]) -> Decision:
    first = examples[0]
    counts = {example.anomaly: 0 for example in examples if not example.is_allowed}
    for anomaly, finding in forbidden.items():
        counts[anomaly.name] = max(counts[anomaly.name], finding.occurrences)

    weakest = weakest_violated(forbidden)
    names = []
    for each in weakest:
        cause = min((anomaly.name for anomaly in forbidden if anomaly.level == each), key=list(counts).index)
        names.append(each.name if cause == first.anomaly else f"{each.name} (by {cause})")
    levels = f"{'level violated is' if len(weakest) == 1 else 'levels violated are'} {' and '.join(names)}"
    return Decision(
        Verdict.INVALID,
        sentences(f"{violation_headline(level, first)}; the weakest {levels}", without_period(first.message)),
        core=first.core,
        core_is_minimal=len(first.core) == 1,
        anomaly=first.anomaly,
        counts=counts,
        weakest_violated=weakest[0].name,
        cycle=first.cycle,
    )


def _no_violation(analysis: Analysis, level: Level, operations: Sequence[Operation]) -> Decision:
    if not analysis.is_replayed:
        return no_decision("the order of the transactions failed its replay: the checker is wrong")
    if analysis.schedule is None or level.strength < SERIALIZABLE:
        return holds(level.noun, "the history has none of the anomalies that it forbids")

    decision = holds(level.noun, "one serial order of the committed transactions explains every read; replayed")
    serial = tuple(map(operations.__getitem__, analysis.schedule.commit_order()))
    return replace(decision, order=serial)


def _without_final_answer(inference: Inference) -> list[Hashable]:
    """Return the keys that have final reads, but none with a reply."""
    is_read: dict[Hashable, bool] = {}
    for op in inference.operations:
        for function, name, *_ in request_of(op) if op.is_final else ():
            if function_of(function) == READ:
                is_read[as_key(name)] = is_read.get(as_key(name), False) or is_answered(op)
    return [key for key, has_answer in is_read.items() if not has_answer]


def _unseen_writes(inference: Inference, unseen: Sequence[MissingWrite]) -> Decision:
    first = unseen[0]
    example = f"{inference.name(first.reader)} missed the {show(first.value)} of {inference.name(first.writer)}"
    return no_decision(
        f"{len(unseen):,} of the acknowledged {inference.writes_noun} may be lost: the reads that began after the last "
        "one to their key all lack them, but this level allows stale reads",
        f"For example, {example} in {inference.key_name(first.key)}",
        "Read each key once the database has converged, and mark those reads with final?",
    )


def _durability_warnings(inference: Inference, level: Level) -> list[str]:
    """Say what a valid verdict does not cover, if the last reads are stale and are not marked as final."""
    if level == SEQUENTIAL or not allows_stale_reads(level):  # a sequential store often lags at its last read
        return []
    missing = list(inference.missing_writes(lambda readers: readers[-1:]))
    if not missing:
        return []
    first = missing[0]
    example = f"{inference.name(first.reader)} missed the {show(first.value)} of {inference.name(first.writer)}"
    return [
        sentences(
            f"durability was not checked: the last reads lack {len(missing):,} of the acknowledged "
            f"{inference.writes_noun}, but this level allows stale reads",
            f"For example, {example} in {inference.key_name(first.key)}",
            "To check it, read each key once the database has converged, and mark those reads with final?",
        ).text
    ]
