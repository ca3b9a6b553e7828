"""The workload of a TOML file with ``load``: each operation is one call of that command."""

from collections.abc import Callable, Sequence
from typing import Any

from linearizability.history import Operation, Outcome
from linearizability.model import Model
from linearizability.models import LOAD_MODEL
from linearizability.verdict import Decision, Verdict
from telegraft.harness.workloads.workload import Client, Request, Workload

LOAD = "load"
"""The name of the key, of its operation, and of the model in ``--model``."""

LOAD_TIMEOUT_S = 30.0
"""The default of ``operation_timeout_s`` in such a file."""

LOAD_WEIGHT = 20
"""A script makes many requests and may take seconds, so one call counts as this many operations in every minimum."""


class LoadCalls(Model[None]):
    """Accepts every history, since only ``check`` knows what the calls should have done."""

    guarantee = "`check`"

    def init(self) -> None:
        return None

    def step(self, state: None, input: Any, output: Any) -> list[None]:
        return [state]

    def decide(self, operations: Sequence[Operation], tick: Callable[[], None]) -> Decision:
        succeeded = sum(operation.outcome is Outcome.OK for operation in operations)
        return Decision(Verdict.VALID, f"{succeeded:,} of {len(operations):,} calls of `load` succeeded")


class LoadWorkload(Workload):
    operations = (LOAD,)
    model = LOAD_MODEL
    partition_by = ""

    def generate(self, client: Client) -> Request:
        return Request(LOAD, value=client.unique())
