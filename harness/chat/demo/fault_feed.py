"""Tells the page of the nodes (``#nodes``) which faults a run has made, and when.

The page asks the node that has served it for ``faults.json``. A node has a file of this name, which says that there is
no run. In a run, the harness answers in place of all nodes (``harness.cluster.proxy``). It reads no TLS,
so the page of a secured run shows no faults.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from itertools import count
from typing import Any, Final

import msgspec

REQUEST: Final = b"GET /page/faults.json HTTP/1.1\r\n"
"""Begins the request of the page. No other request has this line: in JSON, a line break within a text is escaped."""

ANSWER: Final = (
    b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: %d\r\nCache-Control: no-store\r\n\r\n%b"
)

MAX_TOLD: Final = 50
"""The latest faults are told: as many as the page has lines for."""


class ToldFaults:
    """The latest faults, in the order of their beginnings."""

    def __init__(self, clock_s: Callable[[], float] = time.time) -> None:
        """``clock_s`` returns the seconds since 1970."""
        self._clock_s = clock_s
        self._faults: dict[int, dict[str, Any]] = {}
        self._beside = count(-1, -1)  # their ids: those of the schedule are not negative

    def note(self, index: int, what: str, *, started: bool) -> None:
        """The fault of the schedule with this index begins, or has been healed."""
        now_ms = round(self._clock_s() * 1000)
        if started:
            self._faults[index] = {"what": what, "began_ms": now_ms, "ended_ms": None}
            if len(self._faults) > MAX_TOLD:
                del self._faults[next(iter(self._faults))]
        elif index in self._faults:
            self._faults[index]["ended_ms"] = now_ms

    def note_beside(self, what: str, *, lasts: bool = False) -> None:
        """Something beside the schedule has happened, or begins and ``lasts`` to the end."""
        index = next(self._beside)
        self.note(index, what, started=True)
        if not lasts:
            self.note(index, what, started=False)

    def answer_to(self, request: bytes) -> bytes | None:
        """The HTTP answer to the page; None for all other requests."""
        if not (request.startswith(REQUEST) and request.endswith(b"\r\n\r\n")):
            return None
        told = msgspec.json.encode([{"id": index, **fault} for index, fault in self._faults.items()])
        return ANSWER % (len(told), told)
