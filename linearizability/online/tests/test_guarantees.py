"""A guarantee other than linearizability is followed only if its model knows which violations are final."""

import json

import pytest

from linearizability import CheckError, Verdict, models
from linearizability.models.bank.bank_total import BankTotal
from linearizability.models.keyed import Keyed
from linearizability.online.follow import StopReason, can_follow, follow
from linearizability.online.tests.recordings import MARK, Recording


class Overdrafts(BankTotal):
    def decide(self, operations, tick):
        return super().decide(operations, tick)


@pytest.mark.parametrize(
    ("model", "initial"),
    [
        (models.find("eventual-set"), None),
        (Keyed(models.find("eventual-counter"), "key"), None),
        (models.find("register", level="sequential"), None),
        (BankTotal(), 100),
        (Overdrafts(), None),
    ],
)
def test_model_whose_violation_may_not_be_final_is_refused(tmp_path, model, initial):
    assert not can_follow(model, initial)
    with pytest.raises(CheckError, match="needs a whole history"):
        follow(model, tmp_path / "absent", initial=initial)


@pytest.mark.parametrize(
    ("balances", "end"),
    [
        ({"a": 59, "b": 41}, (Verdict.VALID, StopReason.MARK)),
        ({"a": 59.00000001, "b": 41}, (Verdict.VALID, StopReason.MARK)),
        ({"a": 59, "b": 40}, (Verdict.INVALID, StopReason.VIOLATION)),
        ({"a": -1, "b": 101}, (Verdict.INVALID, StopReason.VIOLATION)),
        ({"a": None, "b": 100}, (Verdict.INVALID, StopReason.VIOLATION)),
    ],
)
def test_bank_is_followed_up_to_its_first_wrong_read(tmp_path, balances, end):
    transfer = {"from": "a", "to": "b", "amount": 1}
    records = []
    for f, value, reply in [
        ("read", None, {"a": 60, "b": 40}),
        ("transfer", transfer, transfer),
        ("read", None, balances),
    ]:
        records += [{"process": 0, "type": "invoke", "f": f, "value": value}]
        records += [{"process": 0, "type": "ok", "f": f, "value": reply}]
    lines = [json.dumps(record) + "\n" for record in (*records, MARK)]
    assert Recording(tmp_path / "history.jsonl", lines).followed(BankTotal()) == end
