"""Stops the node if its storage fails in the task of a request, where an exception would end only that request."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import trio

from telegraft.impl.node import reasons
from telegraft.impl.node.service import NotDone
from telegraft.impl.storage.errors import StorageFailed


class FatalErrors:
    """Hands the first storage failure to a background task of the node."""

    def __init__(self, state_errors: Sequence[type[Exception]]) -> None:
        self._fatal: tuple[type[Exception], ...] = (StorageFailed, *state_errors)
        self._failure: Exception | None = None
        self._has_failed = trio.Event()

    @contextmanager
    def stopping_node(self) -> Iterator[None]:
        """Stop the node if the block raises a storage failure, and raise ``NotDone`` to the caller."""
        try:
            yield
        except self._fatal as error:
            self._failure = self._failure or error
            self._has_failed.set()
            raise NotDone(reasons.SNAPSHOT_GONE, str(error)) from error

    async def run(self) -> None:
        """Background task: raise that failure."""
        await self._has_failed.wait()
        assert self._failure is not None
        raise self._failure
