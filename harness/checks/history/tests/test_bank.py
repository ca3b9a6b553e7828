"""A bank needs usable accounts, and its reads must return them all."""

import pytest

from linearizability.models.bank.bank_total import NEGATIVE_BALANCE, UNEXPECTED_ACCOUNT
from telegraft.harness.checks.history.bank import Bank
from telegraft.harness.checks.tests.support import (
    MemoryStore,
    check_of,
    cluster_of,
    invalid,
    merged,
    outcome,
    record,
    service,
)
from telegraft.harness.workloads.recorded_calls import SetUpFailed


@pytest.mark.parametrize(
    ("is_toml", "later", "others", "expected"),
    [
        (True, "bc", [], "unknown reads-paged"),
        (True, "abc", [], "invalid accounts-appeared"),
        (False, "bc", [], "invalid accounts-appeared"),
        (True, "bc", [invalid(NEGATIVE_BALANCE)], "invalid reads-paged accounts-appeared"),
    ],
)
def test_bank_is_paged_if_new_accounts_only_replace_others(tmp_path, is_toml, later, others, expected):
    check = check_of(Bank, system=service(tmp_path) if is_toml else None)
    record(check, tmp_path, [("read", None, None, dict.fromkeys(accounts, 1)) for accounts in ("ab", later)])
    history = invalid(UNEXPECTED_ACCOUNT, others=others)
    assert outcome(check, history) == expected
    assert all(doubt.size == 2 for doubt in merged(check, history).doubts)
    assert outcome(check, invalid()) == "invalid"


@pytest.mark.parametrize("unusable", [{"a": 1}, {"a": 0.99, "b": 0}, {"a": 5, "b": -0.01}])
async def test_two_accounts_and_a_balance_of_one_are_the_least(unusable, autojump_clock):
    check = check_of(Bank, cluster_of(), MemoryStore("bank-total"))
    check.system.balances = {"a": 1, "total": 0}  # an account may have any name
    await check.before_workload()
    check.system.balances = unusable
    with pytest.raises(SetUpFailed):
        await check.before_workload()


async def test_all_nodes_must_show_the_same_accounts(autojump_clock):
    system = MemoryStore("bank-total", lambda *call: {"a": 1, "b": system.asked[-1] // 3})
    with pytest.raises(SetUpFailed, match="at node 3"):
        await check_of(Bank, cluster_of(), system).before_workload()
