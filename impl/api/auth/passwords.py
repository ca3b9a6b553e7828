"""Passwords: hashing them, and checking one against a hash.

Theory of operation
-------------------
argon2id is slow by design, and takes memory: a log-in costs some 50 ms of one core. So hashes are made and checked in a
thread, one at a time. Only a few requests may wait for this; further ones are refused, not done. The node's other
requests continue meanwhile.

A message wakes several threads, one after the other, and each would wait for a core on which a hash is being made. On
Linux the thread of the hashes therefore has a lower priority than all others. It is the same thread each time, because
the system lets no thread have its priority back.

The time of an answer must not reveal whether a user exists. So a password is always checked, if need be against a dummy
hash.
"""

from __future__ import annotations

import os
import sys
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import cache
from typing import Final, TypeVar

import trio

from impl.node.service import NotDone

TIME_COST: Final = 2
MEMORY_KIB: Final = 19 * 1024
PARALLELISM: Final = 1
"""The least that OWASP's recommendations for argon2id allow. Each guess at a stolen hash costs 50 ms."""

MAX_WAITING: Final = 32
"""Requests that wait for a hash: a second or two."""


NICENESS: Final = 5
"""By how much the thread that makes hashes is nicer than the others. Beside one of them that always needs its core, it
gets a quarter of that: a log-in then takes a quarter of a second. At 10 it would get a tenth."""

T = TypeVar("T")


class Passwords:
    """Hashes and checks the passwords of one node's clients."""

    def __init__(self) -> None:
        self._limiter = trio.CapacityLimiter(1)

    async def hashed(self, password: str) -> str:
        """A new hash, which includes its parameters and its salt. Raises ``NotDone``."""
        self._refuse_crowds()
        return await trio.to_thread.run_sync(_behind_others, _hash, password, limiter=self._limiter)

    async def is_right(self, password: str, hashed: str) -> bool:
        """Whether the hash is one of this password; never if it is empty. Raises ``NotDone``."""
        self._refuse_crowds()
        return await trio.to_thread.run_sync(_behind_others, _is_right, password, hashed, limiter=self._limiter)

    def _refuse_crowds(self) -> None:
        if self._limiter.statistics().tasks_waiting >= MAX_WAITING:
            raise NotDone("overloaded", "too many log-ins at the same time")


def _behind_others(function: Callable[..., T], *arguments: str) -> T:
    """Call a function in the thread with the lower priority."""
    return _thread().submit(function, *arguments).result()


@cache
def _thread() -> ThreadPoolExecutor:
    return ThreadPoolExecutor(1, "passwords", initializer=_let_others_go_first)


def _let_others_go_first() -> None:
    """Lower the priority of the calling thread. Elsewhere than on Linux, that would be the priority of the process."""
    if sys.platform == "linux":
        thread = threading.get_native_id()
        with suppress(OSError):
            os.setpriority(os.PRIO_PROCESS, thread, os.getpriority(os.PRIO_PROCESS, thread) + NICENESS)


@cache
def _hasher():  # type: ignore[no-untyped-def]  # argon2 takes 10 ms to import, and most nodes never need it
    from argon2 import PasswordHasher, Type

    return PasswordHasher(TIME_COST, MEMORY_KIB, PARALLELISM, type=Type.ID)


@cache
def _hash_of_nobody(hasher: object) -> str:
    """A dummy hash, as slow to check as any other hash of this hasher."""
    return _hash("")


def _hash(password: str) -> str:
    hashed: str = _hasher().hash(password)
    return hashed


def _is_right(password: str, hashed: str) -> bool:
    from argon2.exceptions import Argon2Error, InvalidHashError

    try:
        hasher = _hasher()
        hasher.verify(hashed or _hash_of_nobody(hasher), password)
    except (Argon2Error, InvalidHashError):
        return False
    return hashed != ""
