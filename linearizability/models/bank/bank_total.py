"""Checks that every read of a bank shows the same total and no negative balance, as Jepsen's bank test does.

Inputs are ``("transfer", {"from": a, "to": b, "amount": n})`` and ``("read", anything)``, whose output is described in
``balances``. An account that a read omits holds 0. Neither the order of the reads nor the outcome of a transfer
matters, so a stale snapshot is allowed, and so is a transfer that is lost or repeated as a whole.

Each read is compared with one *reference*: the initial value, or else another read. Two different totals are a
violation whichever is right, so the choice of that read only decides which of them the explanation blames.
"""

import math
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from linearizability.fast_check import Contradiction, Monitor
from linearizability.formats.fields import FINAL_READ
from linearizability.history import OK, UNKNOWN, HistoryError, Operation, Order, by_call, by_end, rewrite
from linearizability.limits import ticking
from linearizability.model import INITIAL, Model, outcome_suffix
from linearizability.models.bank.balances import Money, format_money, parse_balances, parse_money
from linearizability.models.initial_value_matching import require_initial
from linearizability.models.operation_parsing import invalid_value, parse_request
from linearizability.vacuity import NO_READ, NO_UPDATE_TRIED
from linearizability.values import field_name, literal, shorten
from linearizability.values.maps import MAP_TYPES
from linearizability.verdict import AnomalyExample, Decision
from linearizability.wording import NOTHING, holds, no_decision, refuted

TRANSFER = "transfer"
OPERATIONS = (TRANSFER, "read", FINAL_READ)

NULL_BALANCE = "null-balance"
WRONG_TOTAL = "wrong-total"
NEGATIVE_BALANCE = "negative-balance"
UNEXPECTED_ACCOUNT = "unexpected-account"

# With floating-point balances, a difference is a rounding error if it is within the first share of the total. Single
# precision needs the second, which applies only while the difference is also tiny beside the smallest transfer.
DOUBLE_ERROR = 1e-12
SINGLE_ERROR = 1e-6
SHARE_OF_TRANSFER = 0.002


class _Transfer(NamedTuple):
    operation: Operation
    source: str
    target: str
    amount: Money


class _Snapshot(NamedTuple):
    """What a read shows. ``balances`` is empty for an initial value that is only a total."""

    operation: Operation
    balances: Mapping[str, Money | None]
    total: Money

    @property
    def funded(self) -> dict[str, Money]:
        return {account: balance for account, balance in self.balances.items() if balance}

    @property
    def name(self) -> str:
        op = self.operation
        return "the initial value" if op.process is INITIAL else f"read {op.index} of process {op.process}"


class BankTotal(Model[None]):
    name = "bank-total"
    guarantee = "the bank invariant"
    needs_order = Order.NONE

    def init(self) -> None:
        return None

    def step(self, state: None, input: Any, output: Any) -> Iterable[None]:
        return [state]

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        try:
            amounts = parse_balances(initial if isinstance(initial, (*MAP_TYPES, list)) else [initial]).values()
            is_valid = all(amount is not None and amount >= 0 for amount in amounts)
        except ValueError:
            is_valid = False
        require_initial(is_valid, "a bank", initial, "Give the total, or an object with the balance of each account")
        return [(("read", None), initial)]

    def is_read_only(self, input: Any) -> bool:
        return bool(input[0] != TRANSFER)

    def observes(self, input: Any, output: Any) -> bool:
        return self.is_read_only(input)

    def online(self) -> Monitor | None:
        return _Totals() if type(self).decide is BankTotal.decide else None

    def decide(self, operations: Sequence[Operation], tick: Callable[[], None]) -> Decision:
        transfers = []
        snapshots = []
        for op in ticking(operations, tick):
            f, _ = parse_request(op.input, OPERATIONS, op.index)
            if f == TRANSFER:
                transfers.append(_transfer(op))
            elif op.outcome is OK and op.output is not UNKNOWN:
                snapshots.append(_snapshot(op))

        snapshots.sort(key=lambda snapshot: by_end(snapshot.operation))
        reads = [snapshot for snapshot in snapshots if snapshot.operation.process is not INITIAL]
        if not reads:
            return NO_READ

        audit = _Audit(snapshots, transfers)
        return self._violation(audit, reads, tick) or _vacuity(snapshots, transfers) or self._confirmation(audit, reads)

    def _violation(self, audit: _Audit, reads: Sequence[_Snapshot], tick: Callable[[], None]) -> Decision | None:
        counts: Counter[str] = Counter()
        firsts: dict[str, AnomalyExample] = {}
        offending = None
        for read in ticking(reads, tick):
            for example in audit.anomalies(read):
                counts[example.anomaly] += 1
                firsts.setdefault(example.anomaly, example)
                offending = offending or read.operation
        if not firsts:
            return None

        first = next(iter(firsts.values()))
        extent = audit.describe_totals(reads) if first.anomaly == WRONG_TOTAL and len(reads) > 2 else ""
        decision = refuted(self.guarantee, first, counts, extent)
        return replace(decision, offending=offending, examples=tuple(firsts.values()))

    def _confirmation(self, audit: _Audit, reads: Sequence[_Snapshot]) -> Decision:
        total = format_money(audit.reference.total)
        proof = f"every read shows a total of {total} and no negative balance"
        warning = f"no read precedes the transfers, so the bank may not have begun with {total}. Give --initial TOTAL"
        warnings = () if audit.is_opening(audit.reference) else (warning,)
        return holds(self.guarantee, proof, f"Reads: {len(reads):,}", warnings=warnings)

    def excerpt(self, core: Sequence[Operation], operations: Sequence[Operation]) -> Sequence[Operation]:
        """Name the accounts with strings. Jepsen uses numbers, which cannot be the keys of a JSON object."""
        return [_with_text_keys(op) if isinstance(op.output, MAP_TYPES) else op for op in core]

    def describe_operation(self, operation: Operation) -> str:
        if operation.input[0] == TRANSFER:
            _, source, target, amount = _transfer(operation)
            refused = ", refused" if operation.output is False else ""
            return f"transfer {format_money(amount)}: {source} to {target}{refused}{outcome_suffix(operation)}"
        if operation.outcome is not OK or operation.output is UNKNOWN:
            return "read, reply unknown"

        snapshot = _snapshot(operation)
        listed = ", ".join(f"{name}: {format_money(snapshot.balances[name])}" for name in sorted(snapshot.balances))
        return f"read total {format_money(snapshot.total)}" + (f" ({listed})" if listed else "")


class _Audit:
    """Compares reads with the reference. The snapshots are in the order of their returns."""

    def __init__(self, snapshots: Sequence[_Snapshot], transfers: Sequence[_Transfer]) -> None:
        self._first_transfer = transfers[0].operation if transfers else None
        self.reference = self._choose_reference(snapshots)
        self._last_right = self.reference
        self._accounts = {account for transfer in transfers for account in (transfer.source, transfer.target)}
        self._accounts.update(self.reference.balances)

        self._tolerance = 0.0
        if any(isinstance(snapshot.total, float) for snapshot in snapshots):
            total = math.fabs(self.reference.total)
            smallest = min((math.fabs(one.amount) for one in transfers if one.amount), default=math.inf)
            self._tolerance = max(DOUBLE_ERROR * total, min(SINGLE_ERROR * total, SHARE_OF_TRANSFER * smallest))

    def is_opening(self, snapshot: _Snapshot) -> bool:
        return self._first_transfer is None or snapshot.operation.precedes(self._first_transfer)

    def _choose_reference(self, snapshots: Sequence[_Snapshot]) -> _Snapshot:
        if snapshots[0].operation.process is INITIAL:
            return snapshots[0]
        complete = [one for one in snapshots if one.balances and None not in one.balances.values()] or snapshots
        if self.is_opening(complete[0]):
            return complete[0]

        # Read skew leaves most totals right. Lost updates make them drift, and then the first is the best guess.
        [(usual, count)] = Counter(snapshot.total for snapshot in complete).most_common(1)
        if 2 * count > len(complete):
            return next(snapshot for snapshot in complete if snapshot.total == usual)
        return complete[0]

    def anomalies(self, read: _Snapshot) -> Iterator[AnomalyExample]:
        """Take the next read. A wrong total is shown beside the last right one, which tells when the money changed."""
        reference = self.reference
        alone = (read.operation,)
        funded = read.funded

        if nulls := [account for account, balance in read.balances.items() if balance is None]:
            yield AnomalyExample(NULL_BALANCE, f"{read.name} shows null as the balance of {_named(nulls)}", alone)
        elif self._has_wrong_total(read):
            yield AnomalyExample(WRONG_TOTAL, self._describe_difference(read), _pair(self._last_right, read))
        else:
            self._last_right = read

        if overdrawn := [account for account, balance in funded.items() if balance < -self._tolerance]:
            sentence = f"{read.name} shows a balance of {format_money(funded[overdrawn[0]])} in {_named(overdrawn[:1])}"
            yield AnomalyExample(NEGATIVE_BALANCE, sentence, alone)

        if reference.balances and (unexpected := [account for account in funded if account not in self._accounts]):
            origin = f"which neither {reference.name} nor any transfer names"
            sentence = f"{read.name} shows money in {_named(unexpected)}, {origin}"
            yield AnomalyExample(UNEXPECTED_ACCOUNT, sentence, _pair(reference, read))

    def _has_wrong_total(self, read: _Snapshot) -> bool:
        return not -self._tolerance <= read.total - self.reference.total <= self._tolerance

    def _describe_difference(self, read: _Snapshot) -> str:
        reference = self._last_right
        excess = read.total - reference.total
        difference = f"{format_money(excess)} more" if excess > 0 else f"{format_money(-excess)} less"
        sentence = (
            f"{read.name} shows a total of {format_money(read.total)}, which is {difference} than the "
            f"{format_money(reference.total)} in {reference.name}"
        )
        missing = [account for account in reference.balances if account not in read.balances]
        return f"{sentence}, and lacks {_named(missing)}" if missing and excess < 0 else sentence

    def describe_totals(self, reads: Sequence[_Snapshot]) -> str:
        """Say whether the error lasts, which tells damaged data from reads that saw part of a transfer."""
        totals = [read.total for read in reads]
        extent = f"The totals range from {format_money(min(totals))} to {format_money(max(totals))}"
        if self._has_wrong_total(reads[-1]):
            return f"{extent}, and the last one is {format_money(totals[-1])}"
        return f"{extent}. The last one is right, so reads may have seen part of a transfer"


class _Totals:
    """Compares each read of a growing history with the first. An unexpected account is left to the whole check."""

    def __init__(self) -> None:
        self.contradiction: Contradiction | None = None
        self._first: _Snapshot | None = None

    def called(self, operation: Operation) -> None:
        parse_request(operation.input, OPERATIONS, operation.index)

    def ended(self, operation: Operation) -> None:
        if operation.outcome is not OK or operation.output is UNKNOWN or operation.input[0] == TRANSFER:
            return

        read = _snapshot(operation)
        self._first = self._first or read
        audit = _Audit([self._first, read], [])  # without transfers, it allows the largest rounding error
        for example in audit.anomalies(read):
            if example.anomaly != UNEXPECTED_ACCOUNT and not self.contradiction:
                self.contradiction = Contradiction(example.core, example.sentence, example.anomaly)


def _vacuity(snapshots: Sequence[_Snapshot], transfers: Sequence[_Transfer]) -> Decision | None:
    """Return the unknown verdict for a history in which no money was seen to move."""
    states = (snapshot.funded for snapshot in snapshots if snapshot.balances)
    first = next(states, None)
    if not first:
        return no_decision(f"{NOTHING}no read shows any money", "Fund the accounts before the test")
    if not transfers:
        return NO_UPDATE_TRIED
    if all(state == first for state in states):
        return no_decision(f"{NOTHING}no read shows a change in any balance", "Check that the transfers take effect")
    return None


def _with_text_keys(read: Operation) -> Operation:
    return rewrite(read, read.input, {field_name(account): balance for account, balance in read.output.items()})


def _pair(one: _Snapshot, other: _Snapshot) -> tuple[Operation, ...]:
    return tuple(sorted((one.operation, other.operation), key=by_call))


def _named(accounts: Sequence[str]) -> str:
    return f"{'account' if len(accounts) == 1 else 'accounts'} {shorten(', '.join(accounts))}"


def _transfer(op: Operation) -> _Transfer:
    value = op.input[1]
    try:
        return _Transfer(op, field_name(value["from"]), field_name(value["to"]), parse_money(value["amount"]))
    except TypeError, KeyError, ValueError:
        raise invalid_value(op, 'Give {"from": ..., "to": ..., "amount": ...}') from None


def _snapshot(op: Operation) -> _Snapshot:
    if op.process is INITIAL and not isinstance(op.output, (*MAP_TYPES, list)):
        return _Snapshot(op, {}, parse_money(op.output))

    try:
        balances = parse_balances(op.output)
    except ValueError as error:
        fault = f"read {shorten(literal(op.output))}: {error}"
        raise HistoryError.by(op.index, fault, advice="Give an object with the balance of each account") from None
    total = sum(balance or 0 for balance in balances.values())
    return _Snapshot(op, {field_name(account): balance for account, balance in balances.items()}, total)
