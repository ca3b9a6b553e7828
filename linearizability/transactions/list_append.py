"""The model ``list-append``: transactions on lists, checked against an isolation level."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any, TypeAlias

from linearizability.history import UNKNOWN, Operation
from linearizability.limits import gc_paused, ticking
from linearizability.model import Model, ModelError
from linearizability.transactions import levels
from linearizability.transactions.cycles import Cycle, find_cycles, with_session_shortcuts
from linearizability.transactions.graph import peel, without_nodes
from linearizability.transactions.inference import Inference
from linearizability.transactions.levels import DEFAULT_LEVEL, KNOWN_LEVELS, LEVELS, Anomaly
from linearizability.transactions.sentences import describe_transaction, explain_cycle, show
from linearizability.transactions.steps import APPEND, function_of
from linearizability.values import as_key
from linearizability.verdict import AnomalyExample, Decision, Verdict

Lists: TypeAlias = frozenset[tuple[Hashable, tuple[Hashable, ...]]]

MAX_EDGES_IN_REASON = 12
"""The reason explains this many edges of a cycle. ``Result.cycle`` has all."""

NO_READS = (
    "nothing to check: no ok transaction read a key, and appends alone show no dependency. Add reads to the workload"
)
NOTHING_OBSERVED = (
    "every read returned an empty list, so the history shows little. Make sure that reads use the keys of the appends"
)


class ListAppend(Model[Lists]):
    """Lists by key, all empty at first. ``step`` executes a transaction alone; ``decide`` checks ``level``."""

    name = "list-append"

    def __init__(self, level: str = DEFAULT_LEVEL) -> None:
        if level not in LEVELS:
            raise ModelError(f"unknown level {level!r}. Known levels: {KNOWN_LEVELS}")
        self.level = LEVELS[level]
        self.guarantee = self.level.noun

    def init(self) -> Lists:
        return frozenset()

    def step(self, state: Lists, input: Any, output: Any) -> Iterable[Lists]:
        lists = dict(state)
        for function, name, value in input[1] if output is UNKNOWN else output:
            current = lists.get(as_key(name), ())
            if function_of(function) == APPEND:
                lists[as_key(name)] = (*current, as_key(value))
            elif output is not UNKNOWN and tuple(map(as_key, value or ())) != current:
                return []
        return [frozenset(lists.items())]

    def describe_operation(self, operation: Operation) -> str:
        return describe_transaction(operation)

    @gc_paused()
    def decide(self, operations: Sequence[Operation], tick: Callable[[], None]) -> Decision:
        inferred = Inference(operations, self.level.form, tick)
        if not inferred.counts and not any(key.reads for key in inferred.keys.values()):
            return Decision(Verdict.UNKNOWN, NO_READS)

        order = peel(inferred.nodes, inferred.edges, tick)
        cycles: dict[Anomaly, set[Cycle]] = {}
        if len(order) < inferred.nodes:
            cycles = find_cycles(without_nodes(inferred.edges, order), len(operations), self.level.form, tick)

        counts = {Anomaly(name): count for name, count in inferred.counts.items()}
        counts |= {anomaly: len(examples) for anomaly, examples in cycles.items()}
        anomalies = sorted(counts, key=Anomaly.rank)
        forbidden = {anomaly: counts[anomaly] for anomaly in anomalies if self.level.implies(anomaly.level)}
        allowed = tuple(anomaly.name for anomaly in anomalies if anomaly not in forbidden)
        examples = [_example(inferred, anomaly, cycles, anomaly not in forbidden) for anomaly in anomalies]
        examples.sort(key=lambda example: example.is_allowed)
        if forbidden:
            decision = self._violation(forbidden, examples[0])
        else:
            decision = self._confirm(inferred, order, allowed, tick)
        return replace(decision, allowed_anomalies=allowed, examples=tuple(examples))

    def _confirm(
        self, inferred: Inference, order: Sequence[int], allowed: tuple[str, ...], tick: Callable[[], None]
    ) -> Decision:
        """Decide a history without forbidden anomalies. It is serializable only if ``order`` passes a replay."""
        operations = inferred.operations
        warnings = () if any(key.order for key in inferred.keys.values()) else (NOTHING_OBSERVED,)
        if self.level.strength < levels.SERIALIZABLE:
            return Decision(Verdict.VALID, self._no_violation(inferred), warnings=warnings, allowed_anomalies=allowed)

        if len(order) < inferred.nodes or not _replays(inferred, order, tick):
            return Decision(Verdict.UNKNOWN, "the serial order failed its replay: the checker is wrong")
        serial = tuple([operations[node] for node in order if node in inferred.committed])
        reason = f"{self.guarantee} holds: one serial order of the committed transactions explains every read; replayed"
        return Decision(Verdict.VALID, reason, warnings=warnings, order=serial)

    def _no_violation(self, inferred: Inference) -> str:
        """Return the reason for a valid verdict at a level below serializable, saying whether it is a proof."""
        keys = inferred.unordered_keys
        if self.level.strength < levels.SNAPSHOT_ISOLATION or not keys:
            return f"{self.guarantee} holds: the history has none of the anomalies that it forbids"
        where = f"key {show(keys[0].name)}" + (f" and {len(keys) - 1:,} more" if len(keys) > 1 else "")
        return (
            f"no violation of {self.guarantee} was found, but the check is not complete: no read shows the order of "
            f"the last appends to {where}. End the workload with a read of each key"
        )

    def _violation(self, counts: Mapping[Anomaly, int], first: AnomalyExample) -> Decision:
        """Return the decision for the anomalies ``counts``, with an example of the first."""
        weakest = levels.weakest_violated(counts)
        details = first.sentence
        example = f", a cycle of {len(first.cycle):,} transactions" if first.cycle else ""
        names = " and ".join(level.name for level in weakest)
        return Decision(
            Verdict.INVALID,
            f"{self.guarantee} is violated by {first.anomaly}{example}; the weakest "
            f"{'level violated is' if len(weakest) == 1 else 'levels violated are'} {names}. {details.rstrip('.')}",
            core=first.core,
            anomaly=first.anomaly,
            counts={anomaly.name: count for anomaly, count in counts.items()},
            weakest_violated=weakest[0].name,
            cycle=first.cycle,
        )


def _example(
    inferred: Inference, anomaly: Anomaly, cycles: Mapping[Anomaly, set[Cycle]], is_allowed: bool
) -> AnomalyExample:
    operations = inferred.operations
    if anomaly in cycles:
        examples = cycles[anomaly]
        if anomaly.form == levels.SESSION:
            examples = {with_session_shortcuts(cycle, operations) for cycle in examples}
        shortest = min(examples, key=lambda cycle: (len(cycle), cycle))
        involved = tuple(node for node, _ in shortest)
        cycle = tuple(explain_cycle(operations, inferred.keys, shortest, inferred.tick))
        details = " ".join(edge.sentence for edge in cycle[:MAX_EDGES_IN_REASON])
        if len(cycle) > MAX_EDGES_IN_REASON:
            details += f" The cycle has {len(cycle):,} edges in all."
    else:
        involved, details = inferred.examples[anomaly.base]
        cycle = ()
    core = tuple(operations[node] for node in sorted(set(involved)))
    return AnomalyExample(anomaly.name, details, core, cycle, is_allowed)


def _replays(inferred: Inference, order: Sequence[int], tick: Callable[[], None]) -> bool:
    """Return whether executing the committed transactions in ``order`` gives every read its list. Uses no edge."""
    turn = [0] * len(order)
    for position, node in enumerate(order):
        turn[node] = position
    for key in ticking(list(inferred.keys.values()), tick):
        turns = {element: turn[writer] for element, writer in key.writers.items() if writer in inferred.committed}
        final = sorted(turns, key=turns.__getitem__)
        longest = list(key.order or ())
        if final[: len(longest)] != longest:
            return False
        times = sorted(turns.values())
        for reader, values, _ in key.reads:  # each is a prefix of the longest, and ends with the reader's own appends
            if bisect_left(times, turn[reader]) != len(values) and not (values and turns[values[-1]] == turn[reader]):
                return False
    return True
