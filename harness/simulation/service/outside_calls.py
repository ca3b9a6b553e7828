"""Notices when a user's code reads a clock, entropy or anything else that differs between nodes.

Comparing replicas is not enough: all simulated nodes share one process, and run within the same real second. A profile
hook sees each call of a built-in function, under whatever name it was imported.
"""

import datetime
import random
import sys
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import takewhile
from types import FrameType
from typing import Any

from telegraft.harness.simulation.service.diagnosis import place, user_frames

FORBIDDEN = {
    "time": {"time", "time_ns", "monotonic", "monotonic_ns", "clock_gettime", "clock_gettime_ns"},
    "posix": {"urandom", "getrandom", "uname"},
    "_socket": {"gethostname"},
    "_uuid": {"generate_time_safe"},
}
"""The functions that a state machine must not call, by module."""

SUSPICIOUS = {
    "builtins": {"id", "hash"},
    "time": {"perf_counter", "perf_counter_ns", "process_time", "localtime", "gmtime", "strftime", "ctime"},
    "posix": {"getpid"},
}
"""These have harmless uses, so they are named only if replicas differ."""

HARMLESS_CALLERS = {"logging", "structlog", "loguru", "prometheus_client", "opentelemetry", "importlib", "copy", "enum"}

_GLOBAL_GENERATOR = random.random.__self__  # type: ignore[attr-defined]


class OutsideCalls:
    """Collects calls as text, such as "time.time() at lock.py:12"."""

    def __init__(self) -> None:
        self.forbidden = ""
        """The first forbidden call of the last ``watching`` block."""
        self.suspects: dict[str, None] = {}
        """The calls of all blocks, in order."""

    @contextmanager
    def watching(self) -> Iterator[None]:
        self.forbidden = ""
        previous = sys.getprofile()
        sys.setprofile(self._observe)
        try:
            yield
        finally:
            sys.setprofile(previous)

    def _observe(self, frame: FrameType, event: str, function: Any) -> None:
        if event != "c_call":
            return
        name = function.__name__
        module = function.__module__
        owner = function.__self__
        if owner is _GLOBAL_GENERATOR:
            self._note(frame, f"random.{name}", is_forbidden=True)
        elif name in ("now", "utcnow", "today") and owner in (datetime.datetime, datetime.date):
            self._note(frame, f"{owner.__name__}.{name}", is_forbidden=True)
        elif name in FORBIDDEN.get(module, ()):
            self._note(frame, f"{module}.{name}", is_forbidden=True)
        elif name in SUSPICIOUS.get(module, ()):
            self._note(frame, f"{module}.{name}", is_forbidden=False)
        elif name == "seed" and isinstance(owner, random.Random) and frame.f_locals.get("a") is None:
            self._note(frame, "random.Random", is_forbidden=False)

    def _note(self, frame: FrameType, name: str, *, is_forbidden: bool) -> None:
        stack = list(
            takewhile(lambda call: call[0].f_globals.get("__package__") != __package__, traceback.walk_stack(frame))
        )
        modules = [caller.f_globals.get("__name__", "").partition(".")[0] for caller, _ in stack]
        callers = user_frames(stack)
        if not callers or HARMLESS_CALLERS.intersection(modules):
            return

        depth = stack.index(callers[0])
        if depth and modules[depth - 1] in sys.stdlib_module_names:
            # Name what the user called, such as uuid.uuid4, and not what that calls in turn.
            code = stack[depth - 1][0].f_code
            name = f"{modules[depth - 1]}.{code.co_qualname.removesuffix('.__init__').rpartition('.')[2]}"
        name = name.replace("posix.", "os.").removeprefix("builtins.").lstrip("_")

        call = f"{name}(){place(*callers[0])}"
        self.suspects[call] = None
        if is_forbidden and not self.forbidden:
            self.forbidden = call
