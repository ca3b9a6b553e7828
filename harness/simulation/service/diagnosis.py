"""Names the ways in which a user's service can fail, and points at the user's code."""

import re
import sys
import traceback
from collections.abc import Iterable
from pathlib import Path
from types import FrameType
from typing import Any

from telegraft.harness.message import Text

NOT_DETERMINISTIC = "not-deterministic"
SHARED_STATE = "shared-state"
READ_CHANGES_STATE = "read-changes-state"
REFUSAL_CHANGES_STATE = "refusal-changes-state"
INCOMPLETE_SNAPSHOT = "incomplete-snapshot"
INCOMPLETE_RESTORE = "incomplete-restore"
INCOMPLETE_DIGEST = "incomplete-digest"
INCOMPATIBLE_UPGRADE = "incompatible-upgrade"
EXCEPTION = "state-machine-exception"
INVARIANT = "invariant"
ASSERTION = "assertion"

SERVICE_PROPERTIES = (
    *(NOT_DETERMINISTIC, SHARED_STATE, READ_CHANGES_STATE, REFUSAL_CHANGES_STATE),
    *(INCOMPLETE_SNAPSHOT, INCOMPLETE_RESTORE, INCOMPLETE_DIGEST, INCOMPATIBLE_UPGRADE),
    *(EXCEPTION, INVARIANT, ASSERTION),
)

UNUSABLE = "unusable-service"
"""A mistake in the description of the service. A campaign reports it as a usage error."""

MAX_VALUE_CHARACTERS = 160

_OTHERS = sys.stdlib_module_names | {"telegraft", "linearizability", "trio", "outcome", "msgspec"}


class ServiceUnusable(ValueError):
    """The description of a service has a mistake, which the message names."""


class Diagnosis(Exception):
    """A violation of the property ``name``. ``cause`` is the user's exception, if there was one."""

    def __init__(self, name: str, detail: Text, cause: BaseException | None = None) -> None:
        super().__init__(detail)
        self.name = name
        self.detail = detail
        self.steps: list[Any] = []
        """The commands and queries that lead to it, if it is found only after the run."""
        self.traceback = user_traceback(cause) if cause else ""
        self.place = _place_of(cause) if cause else ""


def is_failed_assertion(error: BaseException) -> bool:
    """Include the failures of pytest, which are no ``Exception``."""
    return isinstance(error, AssertionError) or type(error).__name__ == "Failed"


def without_addresses(text: str) -> str:
    return re.sub(r" at 0x[0-9a-f]+", "", text)


def abridged(text: str) -> str:
    return text if len(text) <= MAX_VALUE_CHARACTERS else text[:MAX_VALUE_CHARACTERS] + "..."


def shown(value: object) -> str:
    """Return a value as short text that is the same in every run."""
    return abridged(without_addresses(repr(value)))


def is_users(module: str) -> bool:
    """Return whether a module is the user's, as opposed to Python's or Telegraft's."""
    return module.partition(".")[0] not in _OTHERS or ".tests." in module


def user_frames(frames: Iterable[tuple[FrameType, int]]) -> list[tuple[FrameType, int]]:
    with_source = [(frame, line) for frame, line in frames if not frame.f_code.co_filename.startswith("<")]
    return [(frame, line) for frame, line in with_source if is_users(frame.f_globals.get("__name__", ""))]


def place(frame: FrameType, line: int) -> str:
    return f" at {Path(frame.f_code.co_filename).name}:{line}"


def _place_of(error: BaseException) -> str:
    frames = user_frames(traceback.walk_tb(error.__traceback__))
    return place(*frames[-1]) if frames else ""


def described(error: BaseException) -> str:
    """Return an exception's type and message, and the user's line that raised it."""
    message = f" ({without_addresses(str(error))[:1000]})" if str(error) else ""
    return f"{type(error).__name__}{_place_of(error)}{message}"


def user_traceback(error: BaseException) -> str:
    frames = user_frames(traceback.walk_tb(error.__traceback__))
    if not frames:
        return ""
    return "".join([*traceback.StackSummary.extract(iter(frames)).format(), *traceback.format_exception_only(error)])
