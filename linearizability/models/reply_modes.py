"""Checks the content of replies to updates (``--replies``), which by default are only acknowledgments.

``WithReplies`` allows only the steps of the wrapped model that agree with the reply. Since this only removes steps, the
model's monitors, lookahead and contradictions still hold. An order from its fast check is used if it also explains the
replies.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Literal, NamedTuple, TypeAlias

from linearizability.fast_check import FastResult
from linearizability.history import OK, UNKNOWN, Operation
from linearizability.model import Model, ModelError, project_by_partition
from linearizability.model_wrappers import ModelWrapper
from linearizability.models.operation_parsing import is_word
from linearizability.models.register import is_mismatch
from linearizability.search.witness import replay_error
from linearizability.subclass_overrides import built_in
from linearizability.values import as_integer, as_value, equal, literal
from linearizability.verdict import Verdict
lazy from linearizability.models.register.kv import value_of

ReplyMeaning: TypeAlias = Literal["new-value", "old-value", "new-length", "changed", "ack"]

NEW_VALUE = "new-value"
OLD_VALUE = "old-value"
NEW_LENGTH = "new-length"
CHANGED = "changed"
ACK = "ack"
MEANINGS = (NEW_VALUE, OLD_VALUE, NEW_LENGTH, CHANGED, ACK)

CONDITIONAL = ("cas", "put_if_absent")


class Updates(NamedTuple):
    """A model's update operations, and the meanings that their replies can have.

    ``observe(state, input)`` extracts from a partition's state the value that a reply reports, of type ``kind``.
    """

    names: tuple[str, ...]
    meanings: tuple[str, ...]
    observe: Callable[[Any, Any], Any] = lambda state, input: state
    kind: type = object


def _stored_text(state: Any, input: Any) -> Any:
    return value_of(state, input[1])


def _balance(state: Any, input: Any) -> Any:
    source, target, _ = input[1]
    return dict(state).get(target if source is None else source, 0)


VALUES = (NEW_VALUE, OLD_VALUE)

UPDATES = {
    "register": Updates(("write",), VALUES),
    "cas-register": Updates(("write",), VALUES),
    "map": Updates(("put", "delete"), (*VALUES, CHANGED)),
    "kv": Updates(("put", "append"), VALUES, kind=str),
    "kv-whole": Updates(("put", "append"), VALUES, _stored_text, str),
    "counter": Updates(("add",), VALUES, kind=int),
    "bank": Updates(("deposit", "withdraw"), VALUES, _balance, int),
    "set": Updates(("add", "remove"), (CHANGED,), lambda state, input: input[1] in state or None),
    "queue": Updates(("enqueue",), (NEW_LENGTH,), lambda state, input: len(state), int),
    "stack": Updates(("push",), (NEW_LENGTH,), lambda state, input: len(state), int),
    "priority-queue": Updates(("enqueue",), (NEW_LENGTH,), lambda state, input: len(state), int),
    "unordered-queue": Updates(("enqueue",), (NEW_LENGTH,), lambda state, input: len(state), int),
    "bounded-queue": Updates(("enqueue",), (NEW_LENGTH,), lambda state, input: len(state.values), int),
    "mutex": Updates(("acquire",), ()),
}


class Reply(NamedTuple):
    """The output of an update whose reply is checked. The wrapped model treats it as an acknowledgment."""

    value: Hashable


@built_in
class WithReplies(ModelWrapper):
    """Wraps a built-in model to check update replies by ``meaning``. Raises ``ModelError`` if that is unsupported."""

    def __init__(self, model: Model[Any], meaning: str) -> None:
        super().__init__(model)
        if self.name not in UPDATES:
            raise ModelError(f"--replies does not apply to the model {self.name}. Omit it")
        self.meaning = meaning
        self._updates = UPDATES[self.name]
        if meaning not in (known := (*self._updates.meanings, ACK)):
            raise ModelError(f"--replies {meaning} does not apply to the model {self.name}. Use {' or '.join(known)}")

    def reads_reply(self, op: Operation) -> bool:
        """Return whether this wrapper checks the reply of a recorded operation."""
        f = op.input[0] if type(op.input) is tuple and op.input else None
        reply = op.output
        if op.outcome is not OK or reply is UNKNOWN or self.meaning == ACK:
            return False
        if self.meaning == CHANGED:
            return f in (*self._updates.names, *CONDITIONAL) and reply in (0, 1)
        if f in CONDITIONAL:
            if self.meaning != OLD_VALUE or reply is True or is_mismatch(reply) or is_word(reply, "ok"):
                return False
        elif f not in self._updates.names:
            return False
        return self._updates.kind in (object, type(as_integer(reply)))

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        replies = {op.index: op.output for op in operations if self.reads_reply(op)}
        parts = self.model.partition([replace(op, output=None) if op.index in replies else op for op in operations])
        return {
            label: [self._with_reply(op, replies[op.index]) if op.index in replies else op for op in part]
            for label, part in parts.items()
        }

    projections = project_by_partition

    def _with_reply(self, op: Operation, reply: Any) -> Operation:
        """Restore the recorded reply in an operation that the wrapped model rewrote."""
        f, *key, value = op.input
        if self.meaning == CHANGED:
            return replace(op, output=bool(reply) if f == "cas" else Reply(bool(reply)))
        if f != "cas":
            return replace(op, output=Reply(as_value(reply)))
        if equal(reply, value[0]) or equal(reply, value):
            return op
        # A compare-and-set that found another value has only read it.
        return replace(op, input=("get" if self._updates.kind is str else "read", *key, None), output=reply)

    def step(self, state: Any, input: Any, output: Any) -> Iterable[Any]:
        states = self.model.step(state, input, output)
        if type(output) is not Reply:
            return states
        return [after for after in states if self._expected(state, after, input) == output.value]

    def observes(self, input: Any, output: Any) -> bool | None:
        return type(output) is Reply or super().observes(input, output)

    def _expected(self, before: Any, after: Any, input: Any) -> Any:
        observe = self._updates.observe
        if self.meaning == CHANGED:
            return (observe(before, input) is None) != (observe(after, input) is None)
        return observe(before if self.meaning == OLD_VALUE else after, input)

    def fast_check(self, operations: Sequence[Operation], tick: Callable[[], None]) -> FastResult | None:
        found = super().fast_check(operations, tick)
        if found is None or not any(type(op.output) is Reply for op in operations):
            return found
        if found.verdict is Verdict.VALID:
            return None if replay_error(self, operations, found.order, tick) else replace(found, is_replayed=True)
        # An earlier reply may be wrong too, so the first offending operation is not known.
        if found.contradiction is None:
            return None
        return replace(found, contradiction=replace(found.contradiction, offending=None), offending=None)

    def about(self, operation: Operation) -> tuple[Hashable, int] | None:
        return super().about(operation) if self.meaning == ACK else None  # a reply ties values together

    def prepares(self, unknown: Operation, other: Operation) -> bool:
        return Reply in (type(unknown.output), type(other.output)) or super().prepares(unknown, other)

    def describe_operation(self, operation: Operation) -> str:
        text = super().describe_operation(operation)
        output = operation.output
        return f"{text} ({self.meaning.replace('-', ' ')}: {literal(output.value)})" if type(output) is Reply else text
