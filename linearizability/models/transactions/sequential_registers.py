"""Checks reads and writes of registers for sequential consistency (``--level sequential``).

One order of all calls must explain every read and keep the order of each process. Real time does not count. This is
strong session serializability of transactions that have one step each, so the checker of isolation levels decides it.

Unlike linearizability, the guarantee is not local: it can hold for each key and fail for all keys together.
"""

from collections.abc import Callable, Hashable, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from linearizability.history import FAIL, UNKNOWN, HistoryError, Operation, Order, by_call, rewrite
from linearizability.limits import gc_paused, ticking
from linearizability.message import sentences, without_period
from linearizability.model import INITIAL, Model
from linearizability.model_wrappers import ModelWrapper
from linearizability.models.keyed import STORES, removed_keys
from linearizability.models.transactions.isolation import decide_level, violation_headline
from linearizability.models.transactions.levels import CALL_PREFIX, LOST_WRITE, MISSED_OWN_WRITE, SEQUENTIAL
from linearizability.models.transactions.register_inference import RegisterInference
from linearizability.models.transactions.sentences import show
from linearizability.subclass_overrides import built_in_wrapper
from linearizability.values import as_value
from linearizability.verdict import AnomalyExample, Decision, Verdict
from linearizability.wording import holds, no_decision

READS = ("read", "get")
WRITES = ("write", "put")

ONLY_KEY = sentinel("ONLY_KEY")
"""The key of a history that has none. No record can name it."""

CLASSES = {
    "garbage-read": "garbage-read",
    "G1a": "false-not-done",
    MISSED_OWN_WRITE: MISSED_OWN_WRITE,
    LOST_WRITE: LOST_WRITE,
}
"""The classes of violations by those of transactions. All others are ``CYCLE``."""

CYCLE = "dependency-cycle"

WITHOUT_LEVEL = "Omit --level to check linearizability"


class _CallInference(RegisterInference):
    unit = "operation"
    name_prefix = CALL_PREFIX
    commit_verb = "took effect"

    def key_name(self, key: Hashable) -> str:
        return "the register" if key is ONLY_KEY else super().key_name(key)

    def describe_unobserved(self) -> str:
        if ONLY_KEY in self._initial:
            return "every read returned the initial value, so the history shows little"
        return super().describe_unobserved()


@built_in_wrapper
class SequentialRegisters(ModelWrapper):
    """Checks the reads and writes of a built-in ``model`` of registers, which parses and describes them."""

    def __init__(self, model: Model[Any]) -> None:
        super().__init__(model)
        self.guarantee = SEQUENTIAL.noun
        self.needs_order = Order.PROCESS
        self.orders_all_keys = True

    def order_advice(self, known: Order) -> str:
        return "Record the process of each call"

    @gc_paused()
    def decide(self, operations: Sequence[Operation], tick: Callable[[], None]) -> Decision:
        initial: dict[Hashable, Hashable] = {}
        transactions = []
        for key, op in ticking(self._with_keys(operations), tick):
            initial.setdefault(key, self.model.init())
            if op.process is INITIAL:
                initial[key] = as_value(op.input[1])
            else:
                transactions.append(_as_transaction(key, op))
        transactions.sort(key=by_call)
        _require_unique_values(transactions, initial, tick)

        recorded = [op for op in operations if op.process is not INITIAL]
        if sorted(op.index for op in transactions) != sorted(op.index for op in recorded):
            return no_decision("an operation was not assigned to one register: the checker is wrong")

        infer = partial(_CallInference, transactions, SEQUENTIAL.form, tick, initial=initial)
        decision = decide_level(SEQUENTIAL, recorded, infer)
        if decision.verdict is Verdict.VALID:
            reason = "one order of all operations explains every read, and keeps the order of each process; replayed"
            return replace(decision, reason=holds(self.guarantee, reason).reason)
        return self._violation(decision) if decision.verdict is Verdict.INVALID else decision

    def describe_operation(self, operation: Operation) -> str:
        ((key, parsed),) = self._with_keys([operation])
        text = self.model.describe_operation(parsed)
        return text if key is ONLY_KEY else f"key {show(key)}: {text}"

    def _with_keys(self, operations: Sequence[Operation]) -> list[tuple[Hashable, Operation]]:
        """Return each operation as the model rewrites it, with its register. May raise ``HistoryError``."""
        for op in operations:
            if type(op.input) is tuple and op.input and op.input[0] not in READS + WRITES:
                fault = f"{self.guarantee} is checked only for reads and writes, not for {op.input[0]}"
                raise HistoryError.at(op.index, fault, advice=WITHOUT_LEVEL)

        found = []
        for label, part in self.model.partition(operations).items():
            for op in part:
                keys = (*removed_keys(op), label) if self.name in STORES else removed_keys(op) or (ONLY_KEY,)
                found.append((keys[0] if len(keys) == 1 else keys, op))
        return found

    def _violation(self, decision: Decision) -> Decision:
        """Restate a violation without the classes and levels of transactions. Keep the first example of each class."""
        examples: dict[str, AnomalyExample] = {}
        counts = {}
        for example in decision.examples:
            name = CLASSES.get(example.anomaly, CYCLE)
            if name not in examples:
                labels = {op.index: self.describe_operation(op) for op in example.core}
                examples[name] = replace(example, anomaly=name, labels=labels)
                counts[name] = decision.counts[example.anomaly]

        first, *_ = examples.values()
        return replace(
            decision,
            reason=sentences(violation_headline(SEQUENTIAL, first, _CallInference.unit), without_period(first.message)),
            anomaly=first.anomaly,
            counts=counts,
            weakest_violated=None,
            examples=tuple(examples.values()),
        )


def _as_transaction(key: Hashable, op: Operation) -> Operation:
    f, value = op.input
    if f in WRITES:
        return rewrite(op, ("txn", (("w", key, as_value(value)),)), UNKNOWN)
    return rewrite(op, ("txn", (("r", key, None),)), UNKNOWN if op.output is UNKNOWN else (as_value(op.output),))


def _require_unique_values(
    transactions: Sequence[Operation], initial: dict[Hashable, Hashable], tick: Callable[[], None]
) -> None:
    """Raise ``HistoryError`` if a register may get a value twice. A failed write may be repeated."""
    writers: dict[tuple[Hashable, Hashable], int | None] = dict.fromkeys(initial.items())
    for op in ticking(transactions, tick):
        ((function, key, value),) = op.input[1]
        if function == "r" or op.outcome is FAIL:
            continue
        first = writers.setdefault((key, value), op.index)
        if first != op.index:
            where = "" if key is ONLY_KEY else f" to key {show(key)}"
            again = "which is the initial value" if first is None else f"as operation {first} did"
            raise HistoryError.at(
                op.index,
                f"it writes {show(value)}{where}, {again}",
                advice=f"The check of {SEQUENTIAL.noun} needs unique values. {WITHOUT_LEVEL} with any values",
            )
