"""Checks a service that returns what it was sent, like Maelstrom's ``echo``.

The input is ``("echo", payload)``. The output is the payload, or an object that has it in the field ``echo``.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from typing import Any

from linearizability.history import OK, UNKNOWN, Operation, by_end
from linearizability.limits import ticking
from linearizability.model import Model
from linearizability.models.operation_parsing import parse_request
from linearizability.values import equal, field_name, name_operation
from linearizability.values.maps import MAP_TYPES
from linearizability.verdict import AnomalyExample, Decision
from linearizability.wording import holds, refuted

ECHO = "echo"

WRONG_ECHO = "wrong-echo"


class Echo(Model[None]):
    """A service without state, so the order of the operations does not matter."""

    name = "echo"
    guarantee = "reply integrity"

    def init(self) -> None:
        return None

    def step(self, state: None, input: Any, output: Any) -> Iterable[None]:
        return [state] if output is UNKNOWN or _is_echo(input[1], output) else []

    def observes(self, input: Any, output: Any) -> bool:
        return True

    def decide(self, operations: Sequence[Operation], tick: Callable[[], None]) -> Decision:
        wrong = []
        for op in ticking(operations, tick):
            _, payload = parse_request(op.input, (ECHO,), op.index)
            if op.outcome is not OK or op.output is UNKNOWN:
                continue
            if not _is_echo(payload, op.output):
                wrong.append(op)

        if not wrong:
            return holds(self.guarantee, "every reply repeats its request")

        first = min(wrong, key=by_end)
        sentence = f"{name_operation(first, self.describe_operation)} did not get its request back"
        example = AnomalyExample(WRONG_ECHO, sentence, (first,))
        return replace(refuted(self.guarantee, example, {WRONG_ECHO: len(wrong)}), offending=first, examples=(example,))


def _is_echo(payload: Any, reply: Any) -> bool:
    if equal(reply, payload):
        return True
    if not isinstance(reply, MAP_TYPES):
        return False
    return any(field_name(name) == ECHO and equal(value, payload) for name, value in reply.items())
