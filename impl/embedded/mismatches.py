"""Words the errors of a replica whose results or state contradict its log or its snapshot."""

from typing import NamedTuple

from telegraft.impl.embedded.machine import ReplayMismatch
from telegraft.impl.embedded.records import Outcome, Unconfirmed
from telegraft.impl.embedded.responses import anonymous_caller
from telegraft.impl.embedded.values import MAX_DESCRIPTION_LENGTH, describe

MANUAL = "see `telegraft manual embedding/upgrades`"

MISMATCH_ADVICE = (
    "Either apply() has changed, or the version of Python or of a library that it uses, or it is not deterministic. "
    f"Run the previous code with the previous versions, or make the change depend on context.version; {MANUAL}"
)
STATE_MISMATCH_ADVICE = (
    "Either apply(), restore() or state_digest() has changed, or the version of Python or of a library that they use, "
    "or equal states have different digests. Run the previous code with the previous versions, or make the change "
    f"depend on context.version. To accept this state, use check_results=False; {MANUAL}"
)
SNAPSHOT_MISMATCH_ADVICE = (
    "Either restore() or snapshot() loses something, such as a field or the type of a key, or state_digest() has "
    "changed, perhaps with the version of Python or of a library. The snapshot is intact, so correct restore() and "
    "start again. If snapshot() was at fault, first try backup_directory() on each node, because one may still have "
    "all data. To accept this state or a new digest, copy the data directories, and run all nodes with "
    f"check_results=False until each has taken a backup; {MANUAL}"
)


class Mismatch(NamedTuple):
    """How a replica contradicts a receipt."""

    problem: str
    is_of_result: bool  # rather than of a hash of the state

    @property
    def advice(self) -> str:
        return MISMATCH_ADVICE if self.is_of_result else STATE_MISMATCH_ADVICE

    def error(self) -> ReplayMismatch:
        return ReplayMismatch(f"The {self.problem}. {self.advice}")


def result_mismatch(node_id: int, command: Unconfirmed, value: bytes, expected: Outcome) -> Mismatch:
    """``value`` is that of the node's stored response, or empty."""
    if command.outcome.status == "refused":
        here = f"refuses it ({value.decode(errors='replace')[:MAX_DESCRIPTION_LENGTH]})"
    elif command.outcome.status == "ok" and value:
        here = f"returns {describe(value)}"
    else:
        here = "accepts it"

    if expected.status == "refused":
        there = "refused it"
    elif command.outcome.status == "refused":
        there = "accepted it"
    else:
        there = "got another result"
    problem = f"{name_of(command)} gives a different result: node {node_id} {here}, but the cluster {there}"
    return Mismatch(problem, is_of_result=True)


def state_mismatch(node_id: int, index: int) -> Mismatch:
    problem = f"commands up to log entry {index} give node {node_id} another state than the cluster had"
    return Mismatch(problem, is_of_result=False)


def snapshot_mismatch(node_id: int, index: int) -> ReplayMismatch:
    return ReplayMismatch(
        f"After restore(), node {node_id} has another state_digest() than when the snapshot of log entry {index} was "
        f"taken. {SNAPSHOT_MISMATCH_ADVICE}"
    )


def name_of(command: Unconfirmed) -> str:
    """Return the words that identify a command in a message."""
    caller = anonymous_caller(command.request_id)
    origin = f"called on node {caller}" if caller else f"request_id {command.request_id!r}"
    position = f"log entry {command.outcome.entry_index}, {origin}"
    return f"command {describe(command.command)} ({position})"
