"""Adapter for PySyncObj, a Raft library for Python, behind the small server in ``pysyncobj_server``.

Every operation, including a read, goes through the log. All errors of the library count as unknown outcomes, because a
command that failed with ``LEADER_CHANGED`` may still commit.

Runs have shown three bugs that lose acknowledged writes. For each, a copy with the cause patched keeps the writes.

*A partial snapshot* (0.3.15 and 0.3.17). ``SyncObj.__onMessageReceived`` advances the commit index after a part of a
snapshot, although nothing has shown that the logs match. One fault is enough:

1. The leader is cut off or paused for more than 3.5 s, so its connections time out. It still appends writes.
2. The other nodes elect a leader, commit other entries at the same indexes, and compact their logs.
3. The fault heals, and the new leader sends a snapshot in chunks of 64 KiB. Each chunk carries the commit index.
4. The old leader adopts that index, applies its own uncommitted entries, and reports success to their clients.
5. The complete snapshot replaces its state. No node has the acknowledged writes.

*A forgotten term* (0.3.15). The term and the vote are only in memory. After all nodes restart, two of them elect a
leader in term 1 and commit writes. The third has a log with a higher term, so it wins the next election and
overwrites them.

*A kill in a compaction* (0.3.15 and 0.3.17). ``SyncObj.__loadDumpFile`` clears the journal unless it begins exactly at
the snapshot. A node that is killed after writing a snapshot, but before trimming its journal, therefore loses all later
entries. Acknowledged writes are lost if this happens to a majority.
"""

import json
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, ClassVar

import trio

from telegraft.harness.systems.adapters import executables, pysyncobj_server
from telegraft.harness.systems.system import HOST, Site, System
from telegraft.impl.runtime.extras import missing_extra

STATUS_TIMEOUT_S = 0.3

LIMITS = {"compact-entries": range(2, 1_000_001), "state-kib": range(65_537)}
"""The accepted values of the numeric options. The library requires a threshold of at least 2."""

DEFAULTS = {"compact-entries": "5000", "state-kib": "0"}


class CommandFailed(Exception):
    """The library reported an error, named as in its ``FAIL_REASON``."""


class PySyncObj(System):
    name = "pysyncobj"
    models = ("set", "cas-register", "register")
    options: ClassVar[Mapping[str, str]] = {
        "local-reads": "any node serves reads from local state, which may be stale",
        "compact-entries": "=N: a node takes a snapshot when its log has more than N entries",
        "state-kib": "=N: the state holds N KiB of other data; snapshots are sent in chunks of 64 KiB",
        "library": "=FOLDER: use the version that `pip install --target FOLDER pysyncobj==VERSION` installed",
    }
    option_ranges: ClassVar[Mapping[str, Sequence[str]]] = {
        "compact-entries": ("10", "20", "50", "100", "200", "500", "5000"),
        "state-kib": ("0", "64", "128", "256", "512", "1024"),
    }
    expected: ClassVar[Mapping[str, str]] = {"": "", "local-reads": "invalid"}  # see docs/faults/findings.md
    fault_s = (4.0, 6.0)  # the library gives up a silent connection after 3.5 s
    patience_s = 20.0

    def commands(self, site: Site) -> Sequence[Sequence[str]]:
        peers = [f"{HOST}:{other.advertise['peer']}" for other in site.sites.values() if other is not site]
        options = {
            "listen": f"{HOST}:{site.bind['client']}",
            "bind": f"{HOST}:{site.bind['peer']}",
            "address": f"{HOST}:{site.advertise['peer']}",
            "model": self.model,
            **{name: self.chosen.get(name, default) for name, default in DEFAULTS.items()},
        }
        flags = [f"--{name}={value}" for name, value in options.items()]
        flags += ["--local-reads"] if self.is_on("local-reads") else []
        return [[*self._server(), *flags, "--peers", *peers]]

    def _server(self) -> list[str]:
        """Return the command that runs the server. Without ``-P``, it would import this file as the library."""
        library = [f"--library={folder}"] if (folder := self._library()) else []
        return [sys.executable, "-P", pysyncobj_server.__file__, *library]

    def _library(self) -> Path | None:
        return Path(self.chosen["library"]).expanduser().resolve() if "library" in self.chosen else None

    async def is_healthy(self, sites: Mapping[int, Site]) -> bool:
        ready = [status for status in (await self._statuses(sites)).values() if status["ready"] and status["leader"]]
        return len(ready) == len(sites) and len({status["leader"] for status in ready}) == 1

    async def leader(self, sites: Mapping[int, Site]) -> int | None:
        leading = {status["term"]: node for node, status in (await self._statuses(sites)).items() if status["leads"]}
        return leading[max(leading)] if leading else None

    async def _statuses(self, sites: Mapping[int, Site]) -> dict[int, Any]:
        """Return the status of each node that responds."""
        found = {}
        for node, site in sites.items():
            with suppress(OSError, trio.BrokenResourceError), trio.move_on_after(STATUS_TIMEOUT_S):
                async with await trio.open_tcp_stream(HOST, site.bind["client"]) as connection:
                    found[node] = await self.ask(connection, "status", "", None)
        return found

    async def connect(self, site: Site) -> trio.SocketStream:
        return await trio.open_tcp_stream(HOST, site.advertise["client"])

    async def close(self, connection: trio.SocketStream) -> None:
        await connection.aclose()

    async def ask(self, connection: trio.SocketStream, f: str, key: str, value: Any) -> Any:
        await connection.send_all(json.dumps([f, key, value]).encode() + b"\n")
        line = bytearray()
        while not line.endswith(b"\n"):
            if not (received := await connection.receive_some()):
                raise ConnectionResetError("the node closed the connection")
            line += received
        response = json.loads(line)
        if "error" in response:
            raise CommandFailed(response["error"])
        return response["reply"]

    def missing(self) -> str:
        for name, limits in LIMITS.items():
            text = self.chosen.get(name, DEFAULTS[name])
            if not (text.isdecimal() and int(text) in limits):
                return f"invalid --option {name}={text}; expected an integer from {limits[0]} to {limits[-1]}"
        if (folder := self._library()) is None:
            return missing_extra("systems", "pysyncobj")
        if not (folder / "pysyncobj" / "__init__.py").is_file():
            return f"{folder} has no package pysyncobj: `python -m pip install --target FOLDER pysyncobj==VERSION`"
        return ""

    def version(self) -> str:
        return executables.version(*self._server(), "--version")
