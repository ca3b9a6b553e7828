"""A follower with listeners asks how far the log is committed, instead of waiting to be told.

Theory of operation
-------------------
A leader tells its followers of a commit with the next append or heartbeat: after 60 ms, if nobody else writes. For most
of what a follower does that is soon enough, but its listeners wait for the message. So while somebody listens, the
follower asks for a read index when it has stored entries that it does not know to be committed. The leader then begins
a round of heartbeats, as for any read, and they carry its commit index.

Under load the next append is there first, and nothing is asked. Without listeners this costs nothing.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

import trio

from impl.node.driver import Driver
from impl.node.reads import Reads
from impl.node.service import NotDone
from impl.runtime.event_loop import Bell

PAUSES_S: Final = (0.001, 0.004, 0.016)
"""Pauses before the questions: at the first, the log may not be committed yet; after the last, a heartbeat is near."""


class EarlyCommits:
    """The questions of one node."""

    def __init__(self, driver: Driver, reads: Reads) -> None:
        self._driver = driver
        self._reads = reads
        self._stored = Bell()

    def stored(self) -> None:
        """Entries are durable here, and somebody waits for them."""
        self._stored.ring()

    async def run(self) -> None:
        """Ask, for ever."""
        core = self._driver.core
        while True:
            await self._stored.wait()
            index = core.log.stable
            for pause_s in PAUSES_S:
                await trio.sleep(pause_s)
                if core.commit_index >= index or core.role == "leader":
                    break
                with suppress(NotDone):
                    await self._reads.read_index()
