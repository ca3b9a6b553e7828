"""A ``frozendict`` in a request or a reply counts as the ``dict`` that the history shows."""

from types import SimpleNamespace

import pytest

from telegraft.harness.checks.history.bank import Bank
from telegraft.harness.checks.tests.support import MemoryStore, check_of, cluster_of
from telegraft.harness.systems.reply_limits import MAX_REPLY_DEPTH, ReplyRefused, recordable
from telegraft.harness.workloads.operation_effects import OperationEffects
from telegraft.harness.workloads.workload import Request


def test_reply_has_the_same_limits():
    assert recordable(frozendict(a="\ud800")) == {"a": "\\ud800"}
    deep = 1
    for _ in range(MAX_REPLY_DEPTH + 1):
        deep = frozendict(a=deep)
    with pytest.raises(ReplyRefused):
        recordable(deep)


def test_request_may_have_its_key_in_its_value():
    assert Request.from_record("write", frozendict(key="k", value=1)) == Request("write", "k", 1)


def test_dequeue_takes_the_element_that_was_enqueued():
    queue = SimpleNamespace(reads=(), operations=("enqueue", "dequeue"), partition_by="", model="unordered-queue")
    effects = OperationEffects(queue, None)
    [(_, added)] = effects("enqueue", frozendict(id=1, to=("ann",)), None)
    assert ("remove", added) in effects("dequeue", None, {"to": ["ann"], "id": 1})


async def test_rows_of_a_bank_name_its_accounts(autojump_clock):
    rows = [frozendict(account=account, balance=5) for account in "ab"]
    system = MemoryStore("bank-total", lambda *call: rows)
    await check_of(Bank, cluster_of(), system).before_workload()
    assert len(system.asked) > 1
