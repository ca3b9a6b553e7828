"""Values as Go and JavaScript write them denote the model's values, and no others."""

from enum import Enum
from typing import NamedTuple

import pytest

from telegraft.model_checks.conformance.program_logs.values import converted, matches


class Role(Enum):
    PRE_CANDIDATE = 0
    LEADER = 1


class Vote(NamedTuple):
    worker_id: int
    granted: bool


@pytest.mark.parametrize(
    ("value", "right", "wrong"),
    [
        (1, [1, 1.0, "1", "_"], [True, 2, None, [1]]),
        (False, [False, "false"], [0, None, True]),
        (None, [None], [0, "", []]),
        ("a", ["a"], ["A", ["a"]]),
        (b"hi", ["aGk="], ["hi"]),
        (Role.PRE_CANDIDATE, [0, "PreCandidate", "pre-candidate", "Role.PRE_CANDIDATE"], [1, "leader", False, None]),
        ((1, 2), [[1, 2], ["_", 2]], [[2, 1], [1], [1, 2, 3], None]),
        (frozenset(), [[], {}, None, {"1": False}], [[1], {"1": 0}, 0, ""]),
        (frozenset({1, 2}), [[2, 1], {"1": {}, "2": {}}, {"1": True, "2": True, "3": False}], [[1, 1], [1], {}, None]),
        (frozenset({(1, "a"), (2, "b")}), [{"2": "b", "1": "a"}, [[2, "b"], [1, "a"]]], [{"1": "b", "2": "a"}]),
        (Vote(1, True), [{"WorkerID": 1}, [1, True], Vote(1, "true")], [{"worker": 1}, {"granted": False}, [1]]),
        (
            frozenset({Vote(1, True), Vote(2, True)}),
            [[{"granted": True}, {"workerId": 1}], [{"granted": True}, {"workerId": 2}]],
            [[{"workerId": 1}, {"workerId": 1}]],
        ),
    ],
)
def test_logged_value_matches_only_what_it_denotes(value, right, wrong):
    assert [logged for logged in right if not matches(logged, value)] == []
    assert [logged for logged in wrong if matches(logged, value)] == []


def test_logged_value_takes_the_types_of_an_example():
    example = (Role.LEADER, frozenset({1}), Vote(1, True))
    logged = ["preCandidate", {"7": {}}, {"WorkerID": "5", "granted": "false"}]
    assert converted(logged, example) == (Role.PRE_CANDIDATE, frozenset({7}), Vote(5, False))
