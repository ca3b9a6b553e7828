"""A frozendict gets the verdict of a dict wherever a model takes a map."""

import pytest

from linearizability import check
from linearizability.models import find
from linearizability.recording import copied
from linearizability.tests.support import sequence


def frozen(value):
    if isinstance(value, dict):
        return frozendict({name: frozen(field) for name, field in value.items()})
    return type(value)(map(frozen, value)) if isinstance(value, list | tuple) else value


READ = ("read", None)
TRANSFER = ("transfer", {"from": "a", "to": "b", "amount": 1})

# The model, its initial value, the earlier calls, the last request, and a right and a wrong reply to it.
CASES = [
    ("register", None, [(("write", {"a": (1, 2)}), None)], READ, {"a": [1, 2]}, {"a": [2, 1]}),
    ("register", None, [(("write", {"a": True}), None)], READ, {"a": True}, {"a": 1}),
    ("cas-register", {"a": 1}, [], ("cas", [{"a": 1}, 2]), True, False),
    ("map", {"k": {"a": 1}}, [], ("get", {"key": "k"}), {"a": 1}, {"a": 2}),
    ("kv", {"k": "a"}, [(("append", {"key": "k", "value": "b"}), None)], ("get", {"key": "k"}), "ab", "a"),
    ("set", None, [(("add", {"a": 1, "b": 2}), None)], READ, [{"b": 2, "a": 1}], [{"a": 1}]),
    ("queue", [{"id": 1}], [], ("dequeue", None), {"id": 1}, {"id": True}),
    ("bounded-queue", {"capacity": 1, "values": [1]}, [], ("enqueue", 2), False, True),
    ("bank", {"a": 3}, [(TRANSFER, None)], READ, {"a": 2, "b": 1}, {"a": 3}),
    ("bank-total", {"a": 3, "b": 0}, [(TRANSFER, None)], READ, {"a": {"balance": 2}, "b": 1}, {"a": 2}),
    ("echo", None, [], ("echo", "a"), {"echo": "a"}, {"echo": "b"}),
    ("log", None, [(("append", "a"), 1)], ("read", {"from": 1}), {"messages": ["a"], "as_of": 1}, {"messages": []}),
    ("multi-register", {"k": 1}, [], ("txn", [["r", "k", None]]), [["r", "k", 1]], [["r", "k", 2]]),
    (
        "kafka",
        None,
        [(("send", [["send", "k", 5]]), [["send", "k", [0, 5]]])],
        ("poll", [["poll"]]),
        [["poll", {"k": [[0, 5]]}]],
        [["poll", {"k": [[0, 6]]}]],
    ),
]


@pytest.mark.parametrize(("name", "initial", "earlier", "request_", "right", "wrong"), CASES)
@pytest.mark.parametrize("freezes", ["all", "earlier", "last"])
def test_a_frozendict_gets_the_verdict_of_a_dict(name, initial, earlier, request_, right, wrong, freezes):
    if freezes != "last":
        initial, earlier = frozen(initial), frozen(earlier)
    lasts = [(request_, right), (request_, wrong)]
    if freezes != "earlier":
        lasts = frozen(lasts)

    verdicts = [check(find(name), sequence(*earlier, last), initial=initial).verdict for last in lasts]
    assert verdicts == ["valid", "invalid"]


def test_a_recording_copies_the_lists_in_a_frozendict():
    value = frozendict(items=[1])
    recorded = copied(value)
    value["items"].append(2)
    assert (type(recorded), recorded) == (frozendict, {"items": [1]})
