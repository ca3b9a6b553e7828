"""Keeps a client's state apart in processes that were forked from each other."""

import os
from collections.abc import Callable, Hashable

_generation = 0


def after_fork(function: Callable[[], None]) -> Callable[[], None]:
    """Decorate a function that is to run in each forked child."""
    if hasattr(os, "register_at_fork"):  # Windows cannot fork
        os.register_at_fork(after_in_child=function)
    return function


@after_fork
def _count_fork() -> None:
    global _generation
    _generation += 1


def current_process() -> Hashable:
    """Return a value that differs from that of every ancestor. It has two parts because a process can get the id of a
    dead ancestor, and because a server written in C may fork without running Python's hooks."""
    return os.getpid(), _generation


class ProcessLocal[T]:
    """A value that each process creates for itself. A child neither uses nor finalizes its parent's, which another
    thread may have held locked at the fork."""

    def __init__(self, create: Callable[[], T]) -> None:
        self._create = create
        self._values: dict[Hashable, T] = {}

    def get(self) -> T:
        process = current_process()
        if process not in self._values:
            self._values.setdefault(process, self._create())  # if threads race, all get the first value
        return self._values[process]
