"""Keeps the garbage collector away from the history, in a process that only runs the command.

A history is millions of objects that live until its check ends. Scanning them finds no garbage, and freeing them one by
one just before the process exits gains nothing.
"""

import gc
from collections.abc import Iterator
from contextlib import contextmanager

from linearizability.limits import gc_paused

YOUNG_OBJECTS = 200_000
"""New objects between two collections: a few tens of megabytes with the built-in models."""


class Heap:
    """The heap of a program that calls the command, which is left as it is."""

    @contextmanager
    def reading(self) -> Iterator[None]:
        """Mark a block that reads a history."""
        yield

    def keep(self, *objects: object) -> None:
        """Note objects that need not be freed unless another history follows."""

    def release(self) -> None:
        """Free the previous history, before the next is read."""

    def abandon(self) -> None:
        """Note that the command has ended."""


class OwnedHeap(Heap):
    """The heap of a process that exits with the command.

    A user's model keeps the usual collections, also at exit: its garbage may be large, and it may have files to close.
    """

    def __init__(self, *, has_user_model: bool) -> None:
        self._has_user_model = has_user_model
        self._is_history_frozen = False
        self._kept: list[object] = []
        if not has_user_model:
            gc.set_threshold(YOUNG_OBJECTS)

    @contextmanager
    def reading(self) -> Iterator[None]:
        with gc_paused():
            yield
            if gc.get_count()[0] > YOUNG_OBJECTS // 4:  # a smaller history is not worth a full collection in release
                gc.freeze()
                self._is_history_frozen = True

    def keep(self, *objects: object) -> None:
        self._kept += objects

    def release(self) -> None:
        self._kept.clear()
        if self._is_history_frozen:
            gc.unfreeze()
            self._is_history_frozen = False
        gc.collect()
        gc.freeze()  # modules are left, which the next collection need not scan

    def abandon(self) -> None:
        if self._has_user_model:
            gc.unfreeze()
        else:
            self._kept.append(self._kept)  # Python never frees a frozen cycle
            gc.freeze()
