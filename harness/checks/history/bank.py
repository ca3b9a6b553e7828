"""Checks the accounts of ``bank-total``: that all exist before the first transfer, and that reads return them all.

A read that preceded the last account would have another total than the rest, so those reads stay out of the history.
"""

from collections.abc import Mapping
from contextlib import aclosing
from pathlib import Path
from typing import Any

import trio

from linearizability.models.bank.balances import Money, parse_balances
from linearizability.models.bank.bank_total import NEGATIVE_BALANCE, UNEXPECTED_ACCOUNT
from linearizability.values import literal, shorten
from linearizability.values.maps import MAP_TYPES
from telegraft.harness.checks.check import Found
from telegraft.harness.checks.history_calls import recorded_calls
from telegraft.harness.checks.system_check import SystemCheck
from telegraft.harness.message import Text, as_message, joined, prefixed
from telegraft.harness.systems.adapter_calls import SystemCaller
from telegraft.harness.systems.service.adapter import DescribedService
from telegraft.harness.systems.system import Site, System
from telegraft.harness.verdict import doubts, warnings
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.findings import Excuse
from telegraft.harness.workloads.bank_workload import BANK_TOTAL, READ
from telegraft.harness.workloads.recorded_calls import PROGRESS_TIMEOUT_S, SetUpFailed

QUIET_S = 0.5
"""The balances must stay the same for this long."""

FORM = 'It must return only the balances, as in {"ann": 60, "bob": 40}. In [http], select them with `reply`'

CREATE = "The system must create at least two accounts, one with a balance of 1 or more, before the workload begins"


class _NotReady(Exception):
    """The system may still be creating its accounts."""


async def wait_for_accounts(system: System, sites: Mapping[int, Site], timeout_s: float) -> None:
    """Return once all nodes show the same usable balances twice. Raises ``SetUpFailed``."""
    deadline_s = trio.current_time() + min(PROGRESS_TIMEOUT_S, system.patience_s)
    async with aclosing(SystemCaller(system, sites, lane=0)) as caller:
        while True:
            try:
                await _require_constant_balances(caller, sorted(sites), timeout_s)
            except _NotReady as obstacle:
                if trio.current_time() >= deadline_s:
                    raise _failure(as_message(obstacle)) from None
            else:
                return
            await trio.sleep(QUIET_S)


async def _require_constant_balances(caller: SystemCaller, nodes: list[int], timeout_s: float) -> None:
    first = await _read(caller, nodes[0], timeout_s)
    await trio.sleep(QUIET_S)

    for node in nodes:
        later = await _read(caller, node, timeout_s)
        if later != first:
            raise _NotReady(
                joined(
                    f"`read` returned {_quoted(first)} at node {nodes[0]}, and then {_quoted(later)} at node {node}",
                    "All nodes must show the same accounts, and only transfers may change them",
                )
            )


async def _read(caller: SystemCaller, node: int, timeout_s: float) -> dict[Any, Money | None]:
    done = await caller.call(READ.f, READ.recorded, node=node, timeout_s=timeout_s)
    if done.outcome != "ok":
        raise _NotReady(f"`read` failed at node {node}: {done.value['detail']}")

    reply = done.value["reply"]
    returned = f"`read` returned {_quoted(reply)}"
    try:
        balances = parse_balances(reply)
    except ValueError as error:
        raise _failure(joined(f"{returned}: {error}", FORM)) from None

    if isinstance(reply, list) and not all(isinstance(row, (list, tuple, *MAP_TYPES)) for row in reply):
        raise _failure(joined(f"{returned}, which does not name the accounts", FORM))
    for balance in balances.values():
        if balance is None or balance < 0:
            raise _NotReady(joined(returned, "Every account must begin with a balance of 0 or more"))
    if len(balances) < 2 or max(balance or 0 for balance in balances.values()) < 1:
        raise _NotReady(joined(returned, CREATE))
    return balances


def _failure(problem: Text) -> SetUpFailed:
    return SetUpFailed(prefixed(f"{BANK_TOTAL} cannot begin its transfers: ", problem))


def _quoted(reply: Any) -> str:
    return shorten(literal(reply))


def page_size_of_bank(history: Path) -> int | None:
    """For a bank in which new accounts have appeared, return their number if it is the same in every read."""
    replies = (reply for _, request, reply in recorded_calls(history) if request.f != "transfer")
    sizes = {len(reply) for reply in replies if isinstance(reply, list | dict)}
    return sizes.pop() if len(sizes) == 1 else None


class Bank(SystemCheck):
    async def before_workload(self) -> None:
        await wait_for_accounts(self.system, self.cluster.sites, self.params.operation_timeout_s * self.run.time_scale)

    def judge(self, history: HistoryCheck) -> Found:
        if UNEXPECTED_ACCOUNT in history.violations:
            yield warnings.AccountsAppeared()
            # An application's route often has a default limit. An adapter has its own query.
            if isinstance(self.system, DescribedService) and (size := page_size_of_bank(self.run.folder.history)):
                yield doubts.ReadsPaged(size=size)
                yield Excuse(doubts.ReadsPaged(size=size), never=[NEGATIVE_BALANCE])
