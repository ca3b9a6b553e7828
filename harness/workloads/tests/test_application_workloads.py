"""``bank-total`` and ``counter`` find the bugs of applications, and do not blame them for a wrong set-up."""

from collections import Counter
from random import Random

import pytest
import trio

from telegraft.harness.checks.history.bank import wait_for_accounts
from telegraft.harness.checks.setup import read_values
from telegraft.harness.systems import Client
from telegraft.harness.systems.tests.scripted_system import SITES
from telegraft.harness.verdict.checker_process import check_history
from telegraft.harness.workloads.built_in_workloads import WORKLOADS
from telegraft.harness.workloads.recorded_calls import SetUpFailed
from telegraft.harness.workloads.tests.test_shaped_workloads import Store, work


async def checked(store, history):
    clients, stream = await work(store, store.model, 1)
    store.loss = 0
    assert await clients.wait_for_progress() == await clients.read_everything() == ""
    history.write_bytes(stream.getvalue())
    return check_history(history, 60, store.model, store.workload().partition_by)


class Bank(Store):
    def __init__(self, bug, balance):
        super().__init__("bank-total")
        self.bug = bug
        self.balances = dict.fromkeys(range(20), 0) | {19: balance}

    async def ask(self, connection, f, key, value):
        await self._travel()
        if f == "read":
            return dict(self.balances)

        source, target, amount = value.values()
        if self.bug == "refuses" or self.balances[source] < amount:
            return False
        if self.bug == "checks early":
            await self._travel()
        self.balances[source] -= amount
        if self.bug == "credits late":
            await self._travel()
        self.balances[target] += amount
        return None


@pytest.mark.long
@pytest.mark.parametrize(
    ("bug", "balance", "expected"),
    [
        ("", 10.1, "valid"),
        ("refuses", 10, "unknown"),
        ("checks early", 10**9, "negative-balance"),
        ("credits late", 10, "wrong-total"),
    ],
)
async def test_transfers_reveal_races_with_any_balance(bug, balance, expected, tmp_path, autojump_clock):
    bank = Bank(bug, balance)
    if bug == "checks early":
        bank.delay_s = 0.03
    found = await checked(bank, tmp_path / "history")
    assert (found.anomaly or found.verdict, found.warnings) == (expected, [])


async def open_bank(reply_of):
    class Opening(Store):
        async def ask(self, connection, f, key, value):
            return reply_of(connection)

    await wait_for_accounts(Opening("bank-total"), SITES, 1)


async def test_transfers_wait_for_the_last_account(autojump_clock):
    await open_bank(lambda node: dict.fromkeys(range(min(int(4 * trio.current_time()), 12)), 5))
    assert trio.current_time() > 3


@pytest.mark.parametrize(
    ("reply_of", "message"),
    [
        (lambda node: {}, "at least two accounts"),
        (lambda node: {"a": 9}, "at least two accounts"),
        (lambda node: {"a": 0, "b": 0}, "1 or more"),
        (lambda node: {"a": 9, "b": -1}, "0 or more"),
        (lambda node: [9, 1], "does not name the accounts"),
        (lambda node: {"a": 9, "b": node}, "All nodes must show the same"),
        (lambda node: {"accounts": [4, 5]}, "select them with `reply`"),
        (lambda node: 1 / 0, "failed at node 1: ZeroDivisionError"),
    ],
)
async def test_unusable_accounts_end_the_run_before_any_transfer(reply_of, message, autojump_clock):
    with pytest.raises(SetUpFailed, match=message):
        await open_bank(reply_of)


@pytest.mark.long
@pytest.mark.parametrize(("ignored", "kind"), [({"key": "k"}, "of another key"), ({"value": 1}, "number of adds")])
async def test_a_counter_that_ignores_part_of_its_requests_is_recognized(ignored, kind, tmp_path, autojump_clock):
    class Ignoring(Store):
        async def ask(self, connection, f, key, value):
            return await super().ask(connection, f, **{"key": key, "value": value} | ignored)

    await checked(Ignoring("counter"), tmp_path / "history")
    assert read_values.classify(tmp_path / "history", WORKLOADS["counter"]).are_mostly(kind)


def test_a_slow_recovery_repeats_no_add():
    client = Client(Random(1), 0)
    adds = Counter(WORKLOADS["counter"].update_request(client, "progress") for _ in range(100))
    assert len(adds) == 100
    assert max(add.value for add in adds) == 10**7
