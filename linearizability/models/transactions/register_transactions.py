"""The model ``multi-register`` with an isolation level, which Elle calls ``rw-register``.

Its operations are those of ``multi_register``. A value that is read must have been written to its key only once.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any

from linearizability.history import Operation
from linearizability.limits import gc_paused, ticking
from linearizability.model import INITIAL
from linearizability.models.transactions.isolation import IsolationModel, decide_level
from linearizability.models.transactions.multi_register import MultiRegister, Values
from linearizability.models.transactions.register_inference import RegisterInference
from linearizability.models.transactions.register_steps import normalize
from linearizability.verdict import Decision

_REGISTERS = MultiRegister()


class RegisterTransactions(IsolationModel[Values]):
    """Registers by key, all null at first. ``step`` executes a transaction alone; ``decide`` checks ``level``."""

    name = MultiRegister.name

    def init(self) -> Values:
        return _REGISTERS.init()

    def match_initial(self, initial: Any, operations: Sequence[Operation]) -> Any:
        return _REGISTERS.match_initial(initial, operations)

    def beginning(self, initial: Any, operations: Sequence[Operation]) -> Sequence[tuple[Any, Any]]:
        return _REGISTERS.beginning(initial, operations)

    def step(self, state: Values, input: Any, output: Any) -> Iterable[Values]:
        op = normalize(Operation(0, 0, 0, 0, input, output))
        return _REGISTERS.step(state, op.input, op.output)

    def observes(self, input: Any, output: Any) -> bool:
        return _REGISTERS.observes(normalize(Operation(0, 0, 0, 0, input)).input, output)

    def describe_operation(self, operation: Operation) -> str:
        return _REGISTERS.describe_operation(normalize(operation))

    @gc_paused()
    def decide(self, operations: Sequence[Operation], tick: Callable[[], None]) -> Decision:
        # Initial values precede every write at every level, which a transaction does not.
        setup = [normalize(op) for op in operations if op.process is INITIAL]
        initial = {key: value for op in setup for _, key, value in op.input[1]}
        recorded = [op for op in operations if op.process is not INITIAL]

        parsed = [normalize(op) for op in ticking(recorded, tick)]
        return decide_level(
            self.level, recorded, partial(RegisterInference, parsed, self.level.form, tick, initial=initial)
        )

    def excerpt(self, core: Sequence[Operation], operations: Sequence[Operation]) -> Sequence[Operation]:
        return _REGISTERS.excerpt(core, operations)
