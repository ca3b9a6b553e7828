"""Look-ups of users in a history: the right ones are explained, and each kind of wrong answer is found."""

import pytest

from linearizability import UNKNOWN, Operation, Outcome, Verdict, check
from telegraft.harness.chat.oracle import chat_model

ANN, BOB, CID = {"user_id": "1", "username": "ann"}, {"user_id": "2", "username": "bob"}, {"username": "cid"}


def users(*items, count=3):
    return {"type": "users", "items": list(items), "as_of": count}


def created(index, call, ret, user, as_of):
    request = ("create_user", {"username": user["username"], "txn_id": f"t{index}"})
    return Operation(index, 0, call, ret, request, {"type": "user_created", "user_id": user["user_id"], "as_of": as_of})


def by_name(index, call, ret, name, *found, count=3):
    return Operation(index, 1, call, ret, ("find_user", {"username": name}), users(*found, count=count))


def by_id(index, call, ret, ids, *found, count=3):
    return Operation(
        index, 1, call, ret, ("look_up_users", {"actor": "1", "user_ids": ids.split()}), users(*found, count=count)
    )


LOST = Operation(2, 2, 25, None, ("create_user", {"username": "cid", "txn_id": "t2"}), UNKNOWN, outcome=Outcome.UNKNOWN)
HISTORY = [
    created(0, 0, 10, ANN, 1),
    created(1, 15, 30, BOB, 2),
    LOST,
    by_name(3, 16, 29, "bob", count=1),  # while it is being created, both answers are right
    by_name(4, 30, 40, "bob", BOB, count=2),
    by_id(5, 41, 50, "2 1 7 2", ANN, BOB, count=2),
    by_name(6, 51, 60, "cid", count=2),
    by_name(7, 61, 70, "cid", CID | {"user_id": "3"}),
    by_name(8, 71, 80, "nobody"),
]


def test_correct_lookups_are_valid() -> None:
    for fast in (True, False):
        assert check(chat_model(), HISTORY, fast=fast).verdict is Verdict.VALID


@pytest.mark.parametrize(
    ("wrong", "anomaly", "core"),
    [
        (by_name(9, 90, 99, "bob", count=1), "stale-read", [1, 9]),
        (by_id(9, 90, 99, "1 2", ANN, count=1), "stale-read", [1, 9]),
        (by_name(9, 90, 99, "cid", count=2), "time-travel", [7, 9]),
        (by_name(9, 90, 99, "bob", BOB | {"user_id": "1"}), "diverged", [0, 9]),
        (by_id(9, 90, 99, "1", ANN | {"username": "bob"}), "diverged", [0, 9]),
        (by_name(9, 90, 99, "dan", {"username": "dan", "user_id": "4"}), "phantom-message", [9]),
        (by_name(9, 11, 14, "bob", BOB, count=1), "phantom-message", [9]),
        (by_id(9, 90, 99, "1", ANN, BOB), "impossible-reply", [9]),
        (by_name(9, 90, 99, "bob", ANN), "impossible-reply", [9]),
    ],
)
def test_wrong_lookup_is_invalid_with_the_conflicting_operations(wrong, anomaly, core) -> None:
    operations = sorted([*HISTORY, wrong], key=lambda op: op.call)
    for fast in (True, False):
        result = check(chat_model(), operations, fast=fast)
        assert (result.verdict, result.anomaly) == (Verdict.INVALID, anomaly)
    assert sorted(op.index for op in check(chat_model(), operations).core) == core


@pytest.mark.parametrize("is_open", [False, True])
def test_only_other_clients_can_have_closed_registration(is_open):
    mark = Operation(10, 1, 90, 91, ("find_user", {"username": "ann", "open_directory": is_open}), users(ANN))
    for reason, is_possible in (("registration-closed", is_open), ("username-taken", False)):
        refusal = {"type": "rejected", "reason": reason, "as_of": 0}
        refused = Operation(11, 1, 92, 93, ("create_user", {"username": "dan", "txn_id": "d"}), refusal)
        assert check(chat_model(), [*HISTORY, mark, refused]).verdict == ("unknown" if is_possible else "invalid")
