"""Counters of a client's calls, by how they ended."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from impl.client.errors import NotDone, OutcomeUnknown, RequestInvalid


@dataclass(frozen=True, slots=True)
class ClientStatistics:
    """A client, and all that share its connections, at one instant; counters since it was made."""

    open: int  # calls in progress, now
    attempts: int  # requests sent, or tried to be sent
    answered: int  # calls that ended with a reply, be it a rejection
    not_done: int  # certainly without effect
    unknown: int  # that may have had an effect, or may yet have one
    invalid: int  # refused because the request itself is invalid


class Calls:
    """The counters of one client."""

    def __init__(self) -> None:
        self.attempts = 0
        self._open = 0
        self._ended: Counter[str] = Counter()

    @contextmanager
    def counted(self) -> Iterator[None]:
        """Count one call."""
        self._open += 1
        try:
            yield
            self._ended["answered"] += 1
        except NotDone:
            self._ended["not done"] += 1
            raise
        except OutcomeUnknown:
            self._ended["unknown"] += 1
            raise
        except RequestInvalid:
            self._ended["invalid"] += 1
            raise
        finally:
            self._open -= 1

    def statistics(self) -> ClientStatistics:
        ended = self._ended
        return ClientStatistics(
            self._open, self.attempts, ended["answered"], ended["not done"], ended["unknown"], ended["invalid"]
        )
