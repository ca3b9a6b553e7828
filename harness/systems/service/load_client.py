"""Executes an operation by running a file's ``load``."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from telegraft.harness.systems.service.commands import Call, Invocation
from telegraft.harness.systems.system import UnknownOutcome


@dataclass(frozen=True)
class LoadClient:
    """A client of one node. ``invocation`` takes the value of UNIQUE."""

    host: str
    invocation: Callable[[int], Invocation]

    async def ask(self, f: str, key: str | None, value: Any) -> None:
        call = Call()
        try:
            await call.run(self.invocation(value))
        finally:
            if call.status != 0:
                call.log("load", f"HOST={self.host} UNIQUE={value}")
        if call.status:  # a verdict puts the error after "ended with"
            end = f"exit status {call.status}" if call.status > 0 else f"signal {-call.status}"
            raise UnknownOutcome(call.describe_failure(end))
