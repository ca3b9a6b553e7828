"""Small histories: corner cases that random ones seldom have, and an example of each class of anomaly."""

from typing import Any, NamedTuple

from linearizability.history import UNKNOWN, Operation, Outcome


def ok(index: int, call: int, ret: int, f: str, value: Any, output: Any = UNKNOWN) -> Operation:
    return Operation(index, index, call, ret, (f, value), output)


def unknown(index: int, call: int, f: str, value: Any) -> Operation:
    return Operation(index, index, call, None, (f, value), UNKNOWN, Outcome.UNKNOWN)


CORNERS: dict[str, list[Operation]] = {
    "of two unlocated appends the later call has the earlier deadline, and a read lies between": [
        ok(0, 0, 10, "append", "a", None),
        ok(1, 1, 3, "append", "b", None),
        ok(2, 5, 6, "read", 2, []),
    ],
    "no room for two unlocated appends before a read that saw one": [
        ok(0, 0, 3, "append", "a", None),
        ok(1, 1, 3, "append", "b", None),
        ok(2, 5, 6, "read", 2, []),
    ],
    "a conditional append of unknown outcome stands elsewhere": [
        unknown(0, 0, "append_if", [5, "x"]),
        ok(1, 1, 2, "read", None, ["x"]),
    ],
    "a conditional append of unknown outcome fills its hole": [
        ok(0, 0, 1, "append", "a", 1),
        unknown(1, 2, "append_if", [1, "x"]),
        ok(2, 3, 4, "append", "b", 3),
    ],
    "a conditional append of unknown outcome cannot fill another hole": [
        unknown(0, 0, "append_if", [1, "x"]),
        ok(1, 3, 4, "append", "b", 2),
    ],
    "a refusal is explained by an append that nobody saw": [
        ok(0, 0, 1, "append", "a", 1),
        unknown(1, 0, "append", "u"),
        ok(2, 3, 4, "append_if", [1, "b"], {"refused": None}),
    ],
    "a refusal has no explanation": [
        ok(0, 0, 1, "append", "a", 1),
        unknown(1, 5, "append", "u"),
        ok(2, 3, 4, "append_if", [1, "b"], {"refused": None}),
    ],
    "two refusals, each possible in two ways, and not together": [
        ok(0, 0, 20, "append", "a", 1),
        ok(1, 2, 18, "append", "b", 2),
        ok(2, 4, 6, "append_if", [1, "x"], {"refused": None}),
        ok(3, 7, 9, "append_if", [0, "y"], {"refused": None}),
        ok(4, 10, 12, "append_if", [2, "z"], {"refused": None}),
        ok(5, 11, 12, "append_if", [1, "w"], {"refused": None}),
    ],
    "an acknowledged append prefers the hole that an unknown one fits as well": [
        unknown(0, 0, "append", "u"),
        ok(1, 1, 4, "append", "a", None),
        ok(2, 2, 6, "append", "b", 2),
        ok(3, 8, 9, "size", None, 2),
    ],
    "the same message twice": [
        ok(0, 0, 1, "append", "a", 1),
        ok(1, 2, 3, "append", "a", 2),
        ok(2, 4, 5, "read", None, ["a", "a"]),
    ],
    "a read of nothing that asks for nothing": [
        ok(0, 0, 1, "append", "a", 1),
        ok(1, 2, 3, "read", {"from": 1, "limit": 0}, []),
    ],
    "a length that no history has room for": [ok(0, 0, 1, "size", None, 10**12)],
    "a position that no history has room for": [ok(0, 0, 1, "append", "a", 10**12)],
    "a window that no history has room for": [
        ok(0, 0, 1, "append", "a", 1),
        ok(1, 2, 3, "read", 10**12, ["a"]),
    ],
}


class Anomaly(NamedTuple):
    """An invalid history with the verdict on it: its class, the operations that contradict each other, and the least
    clock error that excuses it (None: none does)."""

    kind: str
    core: list[int]
    clock_error: int | None
    operations: list[Operation]


APPENDED = ok(0, 0, 10, "append", "a", 1)
ALSO_APPENDED = ok(1, 20, 30, "append", "b", 2)

ANOMALIES: dict[str, Anomaly] = {
    "a read misses what had been acknowledged": Anomaly(
        "stale-read", [1, 2], 5, [APPENDED, ALSO_APPENDED, ok(2, 40, 50, "read", None, ["a"])]
    ),
    "a read misses what an earlier read showed": Anomaly(
        "time-travel",
        [1, 2],
        5,
        [unknown(0, 0, "append", "a"), ok(1, 20, 30, "size", None, 1), ok(2, 40, 50, "read", None, [])],
    ),
    "a read shows what is appended later": Anomaly(
        "read-from-the-future",
        [1, 2],
        5,
        [APPENDED, ok(1, 20, 30, "read", None, ["a", "b"]), ok(2, 40, 50, "append", "b", 2)],
    ),
    "the later append has the earlier position": Anomaly(
        "order-inverted",
        [0, 1],
        5,
        [unknown(2, 0, "append", "x"), ok(0, 0, 10, "append", "a", 2), ok(1, 20, 30, "append", "b", 1)],
    ),
    "two messages at one position": Anomaly(
        "diverged",
        [0, 2],
        None,
        [APPENDED, ok(1, 0, 10, "append", "b"), ok(2, 20, 30, "read", {"from": 1, "limit": 1}, ["b"])],
    ),
    "a message at two positions": Anomaly(
        "duplicate", [0, 1], None, [APPENDED, ok(1, 20, 30, "read", None, ["a", "a"])]
    ),
    "a message that nobody appended": Anomaly(
        "phantom", [1], None, [APPENDED, ok(1, 20, 30, "read", None, ["a", "x"])]
    ),
    "more entries than appends": Anomaly("phantom", [1], None, [APPENDED, ok(1, 20, 30, "size", None, 2)]),
    "an acknowledged message is nowhere": Anomaly(
        "lost-write",
        [1, 2],
        5,
        [APPENDED, ok(1, 0, 10, "append", "b"), ok(2, 20, 30, "read", None, {"messages": ["a"], "as_of": 1})],
    ),
    "a refused append is there": Anomaly(
        "refused-yet-done",
        [0, 1],
        None,
        [ok(0, 0, 10, "append_if", [1, "a"], {"refused": 0}), ok(1, 20, 30, "read", None, ["a"])],
    ),
    "an append is refused although its condition holds": Anomaly(
        "wrong-predicate",
        [0, 1],
        5,
        [APPENDED, ok(1, 20, 30, "append_if", [1, "b"], {"refused": None}), ok(2, 40, 50, "size", None, 1)],
    ),
    "more messages than were asked for": Anomaly(
        "impossible-reply", [1], None, [APPENDED, ok(1, 20, 30, "read", {"from": 1, "limit": 0}, ["a"])]
    ),
}
