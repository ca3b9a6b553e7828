"""Hashes and verifies passwords with argon2id.

A hash takes about 50 ms of CPU time, so hashes run one at a time in a worker thread, and requests beyond
``MAX_WAITING`` get ``NotDone``. On Linux the thread has a lower priority, because a message passes through several
threads and each could wait behind a hash.

Response times must not reveal whether a user exists, so unknown users are checked against a dummy hash.

A password is normalized before it is hashed (``telegraft.impl.chat.text``). Earlier releases hashed it as typed, so a
password that is not ASCII is tried in each of its forms.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import cache
from typing import Any, Final, TypeAlias

import trio
lazy from argon2 import PasswordHasher, Type  # takes 10 ms, and most nodes never need it
lazy from argon2.exceptions import Argon2Error, InvalidHashError

from telegraft.impl.chat.text import normalize_password, password_forms
from telegraft.impl.node import reasons
from telegraft.impl.node.environment import Environment
from telegraft.impl.node.service import NotDone

TIME_COST: Final = 2
MEMORY_KIB: Final = 19 * 1024
PARALLELISM: Final = 1
"""These parameters are OWASP's recommended minimum for argon2id. Each guess at a stolen hash costs 50 ms."""

SALT_BYTES: Final = 16

MAX_WAITING: Final = 32
"""The maximum number of queued requests, which amounts to one or two seconds of work."""

Cost: TypeAlias = tuple[int, int] | None


class Passwords:
    """Hashes and checks the passwords of one node's clients."""

    def __init__(self, environment: Environment) -> None:
        self._environment = environment
        self._limiter = trio.CapacityLimiter(1)

    async def hashed(self, password: str) -> str:
        """Return the password's argon2id hash, with its parameters and a new salt. Raises ``NotDone`` if overloaded."""
        return await self._run(_hash, normalize_password(password), self._environment.entropy.randbytes(SALT_BYTES))

    async def is_right(self, password: str, hashed: str) -> bool:
        """Return whether the password matches the hash. An empty hash never matches. Raises ``NotDone``."""
        return await self._run(_verify, password, hashed)

    async def _run[T](self, function: Callable[..., T], *arguments: str | bytes) -> T:
        """Call a function in the low-priority password-hashing thread. Raises ``NotDone`` if too many calls wait."""
        if self._limiter.statistics().tasks_waiting >= MAX_WAITING:
            raise NotDone(reasons.OVERLOADED, "too many concurrent logins")
        async with self._limiter:
            return await self._environment.low_priority_thread(function, *arguments, self._environment.password_cost)


@cache
def _hasher(cost: Cost = None):  # type: ignore[no-untyped-def]
    time_cost, memory_kib = cost or (TIME_COST, MEMORY_KIB)
    return PasswordHasher(time_cost, memory_kib, PARALLELISM, type=Type.ID)


@cache
def _dummy_hash(hasher: Any) -> str:
    """Return a dummy hash that takes as long to verify as a real one."""
    return str(hasher.hash(""))


def _hash(password: str, salt: bytes, cost: Cost) -> str:
    return str(_hasher(cost).hash(password, salt=salt))


def _verify(password: str, hashed: str, cost: Cost) -> bool:
    """Return whether any Unicode form of the password matches the hash. An empty hash takes equally long to fail."""
    hasher = _hasher(cost)
    for form in password_forms(password):
        with suppress(Argon2Error, InvalidHashError):
            hasher.verify(hashed or _dummy_hash(hasher), form)
            return hashed != ""  # matching the dummy hash does not count
    return False
