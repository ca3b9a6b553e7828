"""The steps of a trace. They are plain data, so that any subsequence of a trace can be replayed and printed."""

from enum import Enum
from typing import NamedTuple, TypeAlias

from telegraft.spec import chat
from telegraft.spec.chat import RULES_V11, user_views
from telegraft.spec.chat.account_types import Command

SHARING = (chat.Send, chat.SendAsBot, chat.SendAbout, user_views.MoveMarker)
"""The writes of which a leader puts concurrent ones into one entry."""


class Write(NamedTuple):
    """Writes with one log entry each, which are applied in one call."""

    commands: tuple[Command, ...]
    step_limit: int = 0
    rules_version: int = RULES_V11


class Batch(NamedTuple):
    """Writes that share a log entry."""

    commands: tuple[Command, ...]
    proposed_id: int


class Query(NamedTuple):
    command: Command


class CatchUp(NamedTuple):
    """Read all that a subscriber has missed, in pages of ``limit`` messages."""

    actor: int
    position: int
    limit: int
    only_chat: int = 0
    session_id: int = 0


class Search(NamedTuple):
    """Read all results of a search, in pages of ``limit`` messages."""

    actor: int
    text: str
    limit: int


class Tokenize(NamedTuple):
    """Find the mentions and the search terms in a text."""

    text: str


class CallPlugin(NamedTuple):
    """A request to ``plugin.program``: a command, or without a transaction id, a query."""

    actor: int
    txn_id: str
    operations: tuple[tuple[str, str], ...]
    session_id: int = 0
    crashes: int = 0  # the number of attempts that fail
    is_installed: bool = True


class WaitUntil(NamedTuple):
    """Entries without an effect whose stamps advance to this time, in steps that all count as log time."""

    stamp_ms: int


class Preload(NamedTuple):
    """Put copies of a text directly into both states. Sending thousands takes the specification quadratic time."""

    actor: int
    chat_id: int
    text: str
    copies: int


class Restore(NamedTuple):
    """Continue as a cluster that was restored from a backup of this state, and whose first stamp is ``first_id``."""

    first_id: int


class Event(Enum):
    """A step that must not change the chat."""

    COMPARE_CONSTANTS = "compare the declared kinds and reasons"
    COMPARE_STATES = "compare the states"
    COMMIT = "commit the transaction"
    ROLL_BACK = "roll back the transaction and apply its entries again"
    RESTART = "restart the state machine"
    SNAPSHOT = "move to another replica through a snapshot"
    USE_FILES = "move to a replica whose database is a file, as are all later ones"
    PURGE = "purge the chunks of deleted files, and compare those that remain"
    NEW_TERM = "apply the empty entry of a new leader"
    SMALL_LIMITS = "use tiny caches, buffers and scans"
    UNSUBSCRIBE = "stop recording changes for subscribers"


Step: TypeAlias = (
    Write | Batch | Query | CatchUp | Search | Tokenize | CallPlugin | WaitUntil | Preload | Restore | Event
)


def commands_of(step: Step) -> tuple[Command, ...]:
    """Return the commands and queries of the specification that a step executes."""
    match step:
        case Write() | Batch():
            return step.commands
        case Query():
            return (step.command,)
        case _:
            return ()


def describe(step: Step) -> str:
    """Return a step as one line of text."""
    match step:
        case Event():
            return step.value
        case Query():
            return str(step.command)
        case Write():
            parts = [str(command) for command in step.commands]
            if step.step_limit:
                parts.append(f"with step limit {step.step_limit}")
            if step.rules_version != RULES_V11:
                parts.append(f"under rules version {step.rules_version}")
            return ", ".join(parts)
        case _:
            return str(step)
