"""A bank: money moves between accounts, and none is made or lost.

Theory of operation
-------------------
Inputs are ``("transfer", {"from": a, "to": b, "amount": n})``, ``("deposit", {"account": a, "amount": n})``,
``("withdraw", ...)`` likewise, and ``("read", anything)``, whose output is an object with the balance of each account.
Amounts are whole numbers, not negative. No account is ever overdrawn: a transfer or withdrawal that was answered with
false found too little there, one that was done found enough. Accounts start with 0; a read may leave out those that
hold 0. Names of accounts are compared as text, since JSON has no other keys.
"""

from __future__ import annotations

import math
from collections.abc import Hashable, Iterable, Mapping, Sequence
from typing import Any, TypeAlias

from linearizability.fast_check import Monitor
from linearizability.history import UNKNOWN, HistoryError, Operation, Outcome
from linearizability.model import WHOLE, Model, ModelError, one_by_one
from linearizability.models.register import request
from linearizability.models.update_replies import DONE, is_done, refuse_unknown
from linearizability.online.monitors.totals import Effect, Totals
from linearizability.values import as_integer, field_name, literal

KNOWN = ("transfer", "deposit", "withdraw", "read")

Balances: TypeAlias = frozenset[tuple[str, int]]
"""The accounts that do not hold 0, with their balances."""


class Bank(Model[Balances]):
    name = "bank"

    def init(self) -> Balances:
        return frozenset()

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        if not isinstance(initial, dict) or not all(_is_amount(balance) for balance in initial.values()):
            raise ModelError(f"a bank cannot start with {literal(initial)}. Give an object: a balance for each account")
        return [(("deposit", {"account": name, "amount": balance}), UNKNOWN) for name, balance in initial.items()]

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        return {WHOLE: [_rewritten(op) for op in operations]}

    def projections(self, operation: Operation) -> Mapping[Hashable, Operation]:
        return one_by_one(self, operation)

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

    def is_read_only(self, input: Any) -> bool:
        return bool(input[0] == "read")

    def only_reads(self, input: Any, output: Any) -> bool:
        return input[0] == "read" or output is False

    def new_monitor(self) -> Monitor:
        return Totals(_effect, _looked_at, self.describe_operation, _named)

    def describe_operation(self, operation: Operation) -> str:
        f, value = operation.input
        if f == "read":
            is_told = operation.output is not UNKNOWN
            return f"read {self.describe_state(operation.output)}" if is_told else "read, reply unknown"
        source, target, amount = value
        way = " to ".join(account for account in (source, target) if account is not None)
        refused = ", refused" if operation.output is False else ""
        return f"{f} {amount}: {way}{refused}" + (", perhaps" if operation.outcome is not Outcome.OK else "")

    def describe_state(self, state: Balances) -> str:
        return f"{dict(sorted(state))}, 0 elsewhere" if state else "0 in all accounts"


def _effect(op: Operation) -> Effect:
    """On the balance of each account, and on their sum, whose name is None."""
    f, value = op.input
    is_told = op.output is not UNKNOWN
    if f == "read":
        balances = [*op.output, (None, sum(balance for _, balance in op.output))] if is_told else []
        return Effect(found={name: (balance, balance) for name, balance in balances}, is_complete=is_told)
    source, target, amount = value
    if op.output is False:
        return Effect(found={source: (0, amount - 1)})
    if source is None:
        return Effect([(target, amount), (None, amount)])
    changes = [(source, -amount), (None, -amount) if target is None else (target, amount)]
    return Effect(changes, is_told, {source: (amount, math.inf)} if is_told else {})


def _looked_at(op: Operation) -> tuple[str, ...] | None:
    f, value = op.input
    return None if f == "read" else () if f == "deposit" else (value[0],)


def _named(account: Hashable) -> str:
    return "the sum of all balances" if account is None else f"the balance of {account}"


def _is_amount(value: Any) -> bool:
    return type(as_integer(value)) is int and value >= 0


def _rewritten(op: Operation) -> Operation:
    """The operation with its accounts and its amount. Raises ``HistoryError``."""
    f, value = request(op.input, KNOWN, op.index)
    output = op.output
    if f == "read":
        value = None
        if output is not UNKNOWN:
            if not isinstance(output, dict) or not all(type(as_integer(balance)) is int for balance in output.values()):
                raise HistoryError(
                    f"operation {op.index} read {literal(output)}", advice="Give the balance of each account"
                )
            output = frozenset((field_name(account), int(balance)) for account, balance in output.items() if balance)
    else:
        fields = {"transfer": ("from", "to"), "deposit": (None, "account"), "withdraw": ("account", None)}[f]
        given = value if isinstance(value, dict) else {}
        names = [None if field is None else given.get(field) for field in fields]
        if not _is_amount(given.get("amount")) or any(
            name is None for name, field in zip(names, fields, strict=True) if field is not None
        ):
            wanted = ", ".join(f'"{field}": ...' for field in (*fields, "amount") if field is not None)
            raise HistoryError(f"operation {op.index}: {f} has the value {literal(value)}", advice=f"Give {{{wanted}}}")
        if output is not False or f == "deposit":
            if output is False or not is_done(output, value):
                refuse_unknown(op, f"{DONE}, which all say that it was done, and false: there was too little")
            output = None if op.outcome is Outcome.OK and output is not UNKNOWN else UNKNOWN
        source, target = (None if name is None else field_name(name) for name in names)
        value = (source, target, int(given["amount"]))
    return Operation(op.index, op.process, op.call, op.ret, (f, value), output, op.outcome)
