"""Hashes and verifies passwords with argon2id.

A hash takes about 50 ms of CPU time, so hashes run one at a time in a worker thread, and requests beyond
``MAX_WAITING`` get ``NotDone``. On Linux the thread has a lower priority, because a message passes through several
threads and each could wait behind a hash. The thread is dedicated, because it cannot raise its priority again.

Response times must not reveal whether a user exists, so unknown users are checked against a dummy hash.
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
"""These parameters are OWASP's recommended minimum for argon2id. Each guess at a stolen hash costs 50 ms."""

MAX_WAITING: Final = 32
"""The maximum number of queued requests, which amounts to one or two seconds of work."""


NICENESS: Final = 5
"""The nice increment of the hashing thread. Next to a busy thread it gets a quarter of a core, so a login takes 0.25 s.
At 10 it would get a tenth."""

T = TypeVar("T")


class Passwords:
    """Hashes and checks the passwords of one node's clients."""

    def __init__(self) -> None:
        self._limiter = trio.CapacityLimiter(1)

    async def hashed(self, password: str) -> str:
        """Return the password's argon2id hash, with its parameters and a new salt. Raises ``NotDone`` if overloaded."""
        return await self._run(_hash, password)

    async def is_right(self, password: str, hashed: str) -> bool:
        """Return whether the password matches the hash. An empty hash never matches. Raises ``NotDone``."""
        return await self._run(_verify, password, hashed)

    async def _run(self, function: Callable[..., T], *arguments: str) -> T:
        """Call a function in the low-priority password-hashing thread. Raises ``NotDone`` if too many calls wait."""
        if self._limiter.statistics().tasks_waiting >= MAX_WAITING:
            raise NotDone("overloaded", "too many concurrent logins")
        return await trio.to_thread.run_sync(
            lambda: _thread().submit(function, *arguments).result(), limiter=self._limiter
        )


@cache
def _thread() -> ThreadPoolExecutor:
    return ThreadPoolExecutor(1, "passwords", initializer=_lower_priority)


def _lower_priority() -> None:
    """Lower the calling thread's priority. Linux only: elsewhere it would affect the entire process."""
    if sys.platform == "linux":
        thread = threading.get_native_id()
        with suppress(OSError):
            os.setpriority(os.PRIO_PROCESS, thread, os.getpriority(os.PRIO_PROCESS, thread) + NICENESS)


@cache
def _hasher():  # type: ignore[no-untyped-def]  # argon2 takes 10 ms to import, and most nodes never need it
    from argon2 import PasswordHasher, Type

    return PasswordHasher(TIME_COST, MEMORY_KIB, PARALLELISM, type=Type.ID)


@cache
def _dummy_hash(hasher: object) -> str:
    """Return a dummy hash that takes as long to verify as a real one."""
    return _hash("")


def _hash(password: str) -> str:
    hashed: str = _hasher().hash(password)
    return hashed


def _verify(password: str, hashed: str) -> bool:
    from argon2.exceptions import Argon2Error, InvalidHashError

    try:
        hasher = _hasher()
        hasher.verify(hashed or _dummy_hash(hasher), password)
    except (Argon2Error, InvalidHashError):
        return False
    return hashed != ""
