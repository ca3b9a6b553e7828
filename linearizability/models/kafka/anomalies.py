"""Names, collects and describes the anomalies of the model ``kafka``, in the classes of Jepsen's test of that name."""

from collections import Counter
from collections.abc import Iterable

from linearizability.history import Operation, by_call, by_end
from linearizability.message import Text
from linearizability.models.kafka.operations import Entry
from linearizability.values import literal, shorten
from linearizability.verdict import AnomalyExample, Dependency

INCONSISTENT_OFFSET = "inconsistent-offset"
DUPLICATE = "duplicate"
PHANTOM = "phantom"
ABORTED_READ = "G1a"
PRECOMMITTED_READ = "precommitted-read"
CIRCULAR_READS = "G1c"
LOST = "lost-write"
UNSEEN = "unseen-write"
POLL_SKIP = "poll-skip"
NONMONOTONIC_POLL = "nonmonotonic-poll"
NONMONOTONIC_SEND = "nonmonotonic-send"

INTERNAL = "internal-"
"""The prefix of the last three classes if both messages belong to one operation."""

CLASSES = (
    INCONSISTENT_OFFSET,
    DUPLICATE,
    PHANTOM,
    ABORTED_READ,
    PRECOMMITTED_READ,
    CIRCULAR_READS,
    LOST,
    INTERNAL + NONMONOTONIC_SEND,
    NONMONOTONIC_SEND,
    INTERNAL + NONMONOTONIC_POLL,
    NONMONOTONIC_POLL,
    INTERNAL + POLL_SKIP,
    POLL_SKIP,
    UNSEEN,
)
"""In the order of reports, after the earliest violation: a class comes before those that it often causes."""

EXPLAINED_BY_POLLS = frozenset((LOST, UNSEEN, POLL_SKIP, NONMONOTONIC_POLL))
"""The classes that may be due to a poll whose results are not known."""


class Anomalies:
    """The ``counts`` of forbidden anomalies, and one ``allowed`` and the earliest ``forbidden`` example of each."""

    def __init__(self) -> None:
        self.counts: Counter[str] = Counter()
        self.forbidden: dict[str, AnomalyExample] = {}
        self.allowed: dict[str, AnomalyExample] = {}

    def report(
        self, anomaly: str, sentence: Text, operations: Iterable[Operation], cycle: tuple[Dependency, ...] = ()
    ) -> None:
        self.counts[anomaly] += 1
        example = AnomalyExample(anomaly, "", _core(operations), cycle).with_sentence(sentence)
        self.forbidden[anomaly] = min(self.forbidden.get(anomaly, example), example, key=proven_at)

    def allow(self, anomaly: str, sentence: Text, operations: Iterable[Operation]) -> None:
        if anomaly not in self.allowed:
            example = AnomalyExample(anomaly, "", _core(operations), is_allowed=True)
            self.allowed[anomaly] = example.with_sentence(sentence)


def proven_at(example: AnomalyExample) -> tuple[int, int]:
    return max(map(by_end, example.core))


def _core(operations: Iterable[Operation]) -> tuple[Operation, ...]:
    return tuple(sorted({op.index: op for op in operations}.values(), key=by_call))


def describe_caller(op: Operation) -> str:
    return f"operation {op.index} of process {op.process}"


def describe_message(entry: Entry) -> str:
    position = "for" if entry.offset is None else f"at offset {entry.offset} of"
    return f"{shorten(literal(entry.message))} {position} key {shorten(literal(entry.key))}"


def describe_poll(entry: Entry) -> str:
    return f"{describe_caller(entry.op)} polled {describe_message(entry)}"
