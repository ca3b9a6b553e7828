"""Models a bank, in which money moves between accounts and none is overdrawn.

Inputs are ``("transfer", {"from": a, "to": b, "amount": n})``, ``("deposit", {"account": a, "amount": n})``,
``("withdraw", ...)`` likewise, and ``("read", anything)``, whose output maps accounts to balances. Amounts are
non-negative integers. The reply false to a transfer or withdrawal means insufficient funds. Accounts start at 0, and a
read may omit those at 0. Account names are compared as strings, since JSON has no other keys.

A bank's guide and monitor are ``models.totals_guide`` and ``totals_monitor``. ``bank_total`` checks only the total.
"""

import math
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from typing import Any, TypeAlias

from linearizability.fast_check import FastResult, Monitor
from linearizability.history import UNKNOWN, HistoryError, Operation, Outcome, rewrite
from linearizability.model import WHOLE, Model, outcome_suffix, project_by_partition
from linearizability.models.initial_value_matching import require_initial
from linearizability.models.intervals import is_hard_to_search
from linearizability.models.operation_parsing import invalid_value, parse_request, require_acknowledgment
from linearizability.models.totals_monitor import Effect, Totals
from linearizability.subclass_overrides import built_in
from linearizability.values import as_integer, field_name, literal
from linearizability.values.maps import MAP_TYPES
lazy from linearizability.models.guided_check import GuidedCheck
lazy from linearizability.models.totals_guide import Change, Meaning, Shortage, TotalsGuide

OPERATIONS = ("transfer", "deposit", "withdraw", "read")

Balances: TypeAlias = frozenset[tuple[str, int]]
"""The accounts that do not hold 0, with their balances."""


@built_in
class Bank(Model[Balances]):
    name = "bank"

    def init(self) -> Balances:
        return frozenset()

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        is_valid = isinstance(initial, MAP_TYPES) and all(_is_amount(balance) for balance in initial.values())
        require_initial(is_valid, "a bank", initial, "Give an object: a balance for each account")
        return [(("deposit", {"account": name, "amount": balance}), UNKNOWN) for name, balance in initial.items()]

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        return {WHOLE: [_normalize(op) for op in operations]}

    projections = project_by_partition

    def step(self, state: Balances, input: Any, output: Any) -> Iterable[Balances]:
        f, value = input
        if f == "read":
            return (state,) if output is UNKNOWN or output == state else ()
        source, target, amount = value
        balances = dict(state)
        if source is not None and balances.get(source, 0) < amount:
            return (state,) if output is False or output is UNKNOWN else ()
        if output is False:
            return ()
        for account, change in ((source, -amount), (target, amount)):
            if account is not None:
                balances[account] = balances.get(account, 0) + change
        return (frozenset((account, balance) for account, balance in balances.items() if balance),)

    def observes(self, input: Any, output: Any) -> bool:
        return self.only_reads(input, output)  # an accepted transfer shows no balance

    def is_read_only(self, input: Any) -> bool:
        return bool(input[0] == "read")

    def only_reads(self, input: Any, output: Any) -> bool:
        return input[0] == "read" or output is False

    def fast_check(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        return GuidedCheck(self, tick, _guides).decide(operations) if is_hard_to_search(operations) else None

    def new_monitor(self) -> Monitor:
        return Totals(_effect, _observed_accounts, self.describe_operation, _total_name)

    def describe_operation(self, operation: Operation) -> str:
        f, value = operation.input
        if f == "read":
            has_reply = operation.output is not UNKNOWN
            return f"read {self.describe_state(operation.output)}" if has_reply else "read, reply unknown"
        source, target, amount = value
        way = " to ".join(account for account in (source, target) if account is not None)
        refused = ", refused" if operation.output is False else ""
        return f"{f} {amount}: {way}{refused}" + outcome_suffix(operation)

    def describe_state(self, state: Balances) -> str:
        return f"{dict(sorted(state))}, 0 elsewhere" if state else "0 in all accounts"


def _effect(op: Operation) -> Effect:
    """Return an operation's effect on each account's balance and on the sum of all, which is keyed by None."""
    f, value = op.input
    has_reply = op.output is not UNKNOWN
    if f == "read":
        balances = [*op.output, (None, sum(balance for _, balance in op.output))] if has_reply else []
        return Effect(found={name: (balance, balance) for name, balance in balances}, is_complete=has_reply)
    source, target, amount = value
    if op.output is False:
        return Effect(found={source: (0, amount - 1)})
    if source is None:
        return Effect([(target, amount), (None, amount)])
    changes = [(source, -amount), (None, -amount) if target is None else (target, amount)]
    return Effect(changes, has_reply, {source: (amount, math.inf)} if has_reply else {})


def _guides(operations: Sequence[Operation]) -> Iterator[TotalsGuide]:
    yield TotalsGuide(operations, [_meaning(op) for op in operations])


def _meaning(op: Operation) -> Meaning:
    f, value = op.input
    if f == "read":
        return None if op.output is UNKNOWN else dict(op.output)
    source, target, amount = value
    if op.output is False:
        return Shortage(source, amount)
    if source is None:
        return Change([(target, amount)])
    if target is None:
        return Change([(source, -amount)], source, amount)
    return Change([] if source == target else [(source, -amount), (target, amount)], source, amount)


def _observed_accounts(op: Operation) -> tuple[str, ...] | None:
    f, value = op.input
    if f == "read":
        return None
    if f == "deposit":
        return ()
    return (value[0],)


def _total_name(account: Hashable) -> str:
    return "the sum of all balances" if account is None else f"the balance of {account}"


def _is_amount(value: Any) -> bool:
    return type(as_integer(value)) is int and value >= 0


def _normalize(op: Operation) -> Operation:
    """Rewrite an update's value to (source, target, amount), and a read's output to ``Balances``."""
    f, value = parse_request(op.input, OPERATIONS, op.index)
    if f == "read":
        balances = UNKNOWN if op.output is UNKNOWN else _balances_read(op)
        return rewrite(op, (f, None), balances)

    fields = {"transfer": ("from", "to"), "deposit": (None, "account"), "withdraw": ("account", None)}[f]
    request = value if isinstance(value, MAP_TYPES) else {}
    if not _is_amount(request.get("amount")) or any(request.get(field) is None for field in fields if field):
        expected = ", ".join(f'"{field}": ...' for field in (*fields, "amount") if field)
        raise invalid_value(op, f"Give {{{expected}}}")

    output = op.output
    if output is not False or f == "deposit":
        require_acknowledgment(op, value, "for insufficient funds")
        output = None if op.outcome is Outcome.OK and output is not UNKNOWN else UNKNOWN

    source, target = (field and field_name(request[field]) for field in fields)
    return rewrite(op, (f, (source, target, int(request["amount"]))), output)


def _balances_read(op: Operation) -> Balances:
    """Return the nonzero balances that a read reports."""
    output = op.output
    if not isinstance(output, MAP_TYPES) or not all(type(as_integer(balance)) is int for balance in output.values()):
        raise HistoryError.by(op.index, f"read {literal(output)}", advice="Give the balance of each account")
    return frozenset((field_name(account), int(balance)) for account, balance in output.items() if balance)
