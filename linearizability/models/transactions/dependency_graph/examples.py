"""Turns cycles of dependencies into arguments: the evidence for each edge, with every transaction that it needs."""

from collections import defaultdict
from collections.abc import Collection, Hashable, Iterable, Iterator, Sequence
from itertools import pairwise
from typing import Any, NamedTuple

from linearizability.history import OK
from linearizability.message import Text, sentences, with_period
from linearizability.models.transactions.dependency_graph.cycles import Cycle
from linearizability.models.transactions.dependency_graph.inference import Example, Inference
from linearizability.models.transactions.levels import PROCESS, REALTIME, VISIBILITY_EDGES, WR, WW
from linearizability.verdict import Case, Dependency

MAX_EDGES_IN_SENTENCE = 12
"""An argument's sentence explains this many edges of a cycle."""

MAX_PREFERRED = 64
"""The transactions of a cycle that are tried as witnesses of each edge, so that a long cycle takes linear time."""


class Argument(NamedTuple):
    """Why some transactions are an anomaly. All but the ``evidence`` is as in ``AnomalyExample``."""

    evidence: tuple[Example, ...]
    sentence: Text
    cycle: tuple[Dependency, ...] = ()
    cases: tuple[Case, ...] = ()

    @property
    def transactions(self) -> set[int]:
        return {number for example in self.evidence for number in example.transactions}

    def size(self) -> tuple[int, int, int]:
        """Return a sort key that puts the simplest argument first."""
        return len(self.transactions), len(self.cases), len(self.cycle)

    def labels(self, inference: Inference) -> dict[int, str]:
        """Describe each transaction, by index, with only its steps on the keys for which it is cited."""
        cited: defaultdict[int, dict[Hashable, set[Any]]] = defaultdict(dict)
        for example in self.evidence:
            for number in example.transactions:
                for key, values in example.cited.items():
                    cited[number].setdefault(key, set()).update(values)
        operations = inference.operations
        return {operations[each].index: inference.label(each, cited[each]) for each in sorted(self.transactions)}


class Finding(NamedTuple):
    """A lower bound on the ``occurrences`` of a class of anomaly, and the ``arguments`` for a few of them."""

    occurrences: int
    arguments: Sequence[Argument]

    @property
    def smallest(self) -> Argument:
        return min(self.arguments, key=Argument.size)


def edges_of(cycle: Cycle) -> Iterator[tuple[str, int, int]]:
    """Yield the kind, the source and the target of each edge."""
    for (source, kind), (target, _) in pairwise((*cycle, cycle[0])):
        yield kind, source, target


def evident_edge(
    inference: Inference, kind: str, source: int, target: int, among: Collection[int] = ()
) -> Example | None:
    """Return the evidence for a dependency that needs no assumption, or None. See ``Inference.explain_edge``."""
    if kind not in (PROCESS, REALTIME):
        return inference.explain_edge(kind, source, target, among)

    before = inference.operations[source]
    after = inference.operations[target]
    name = inference.name
    if kind == REALTIME and before.precedes(after):
        return Example((source, target), f"{name(source)} returned before {name(target)} was called", {})
    is_one_session = inference.has_sessions and before.process == after.process
    if kind == PROCESS and is_one_session and before.outcome is OK and source < target:
        return Example((source, target), f"{name(source)} came before {name(target)} in process {before.process}", {})
    return None


def evident_argument(inference: Inference, cycle: Cycle) -> Argument:
    """Return the argument for a cycle whose edges need no assumption."""
    among = _preferred(cycle)
    reasons = []
    for kind, source, target in edges_of(cycle):
        example = evident_edge(inference, kind, source, target, among)
        assert example is not None, "every edge of the graph has evidence"
        reasons.append([example])
        if len(among) < MAX_PREFERRED:  # one witness may do for several edges
            among.update(example.transactions)
    return cycle_argument(inference, cycle, reasons)


def cycle_argument(inference: Inference, cycle: Cycle, reasons: Iterable[Sequence[Example]]) -> Argument:
    """Return the argument for a cycle, given the ``reasons`` for each edge: a claim, and then its grounds if any."""
    operations = inference.operations
    evidence: list[Example] = []
    edges = []
    texts: list[Text] = []
    for (kind, source, target), examples in zip(edges_of(cycle), reasons, strict=True):
        claims = [", since ".join(str(example.sentence) for example in examples)]
        evidence += examples
        is_commit_shown = operations[source].outcome is OK or kind in (WR, *VISIBILITY_EDGES)
        among = _preferred(cycle).union(examples[0].transactions)
        if not is_commit_shown and (sighting := inference.explain_commit(source, among)):
            claims.append(f"{inference.name(source)} has no reply, but took effect: {sighting.sentence}")
            evidence.append(sighting)

        shown_kind = WW if kind in VISIBILITY_EDGES else kind
        texts.append(sentences(*claims))
        edges.append(Dependency(operations[source].index, operations[target].index, shown_kind, f"{texts[-1]}."))

    total = f"The cycle has {len(edges):,} edges in all" if len(edges) > MAX_EDGES_IN_SENTENCE else ""
    text = with_period(sentences(*texts[:MAX_EDGES_IN_SENTENCE], total))
    return Argument(tuple(evidence), text, tuple(edges))


def _preferred(cycle: Cycle) -> set[int]:
    return {node for node, _ in cycle[:MAX_PREFERRED]}
