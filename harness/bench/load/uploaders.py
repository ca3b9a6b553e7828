"""Generates the load of users who upload files without pause, with the Python client and through all nodes.

It runs in a process of its own, so that it does not delay the generator that measures another user.
"""

import json
import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from random import Random
from typing import NamedTuple

import trio

from telegraft.harness.bench.framework import OUTPUT_TAIL, BenchmarkError, launch, python
from telegraft.harness.bench.load.accounts import CALL_TIMEOUT_S
from telegraft.impl.client.client import Client

FILE_BYTES = 1024 * 1024

SETTINGS = "TELEGRAFT_UPLOADERS"
"""The environment variable that passes the arguments."""


class Uploaders(NamedTuple):
    """The nodes of a cluster without logins, and members of one of its chats."""

    urls: Sequence[str]
    users: Sequence[int]
    chat: int


def content_of(user: int) -> bytes:
    """Return the bytes of each file of this user. They cannot be compressed."""
    return Random(user).randbytes(FILE_BYTES)


@contextmanager
def running(uploaders: Uploaders, *, seconds: float, files: int) -> Iterator[None]:
    """Begin files until either limit is reached. The end of the block waits for them. Raises ``BenchmarkError``."""
    settings = json.dumps([seconds, files, *uploaders])
    with launch(python("-m", __name__), env={SETTINGS: settings}) as process:
        assert process.stdout is not None
        has_started = process.stdout.readline()
        if has_started:
            yield
        _, errors = process.communicate()
        if not has_started or process.returncode:
            raise BenchmarkError(f"an upload failed: {errors[-OUTPUT_TAIL:]}")


async def _upload(uploaders: Uploaders, seconds: float, files: int) -> None:
    end_s = trio.current_time() + seconds
    numbers = iter(range(files))

    async def upload_as(user: int, url: str) -> None:
        content = content_of(user)
        async with Client([url], user_id=user, timeout_s=CALL_TIMEOUT_S, follow_leader=False) as client:
            for number in numbers:
                await client.send(uploaders.chat, files=[(f"{number}.bin", content)])
                if trio.current_time() > end_s:
                    return

    async with trio.open_nursery() as nursery:
        for position, user in enumerate(uploaders.users):
            nursery.start_soon(upload_as, user, uploaders.urls[position % len(uploaders.urls)])


def main() -> None:
    """Print a line, and then upload."""
    seconds, files, *uploaders = json.loads(os.environ[SETTINGS])
    sys.stdout.write("started\n")
    sys.stdout.flush()
    trio.run(_upload, Uploaders(*uploaders), seconds, files)


if __name__ == "__main__":
    main()
