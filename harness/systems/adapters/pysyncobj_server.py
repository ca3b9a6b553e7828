"""Runs one node of a key-value store that PySyncObj replicates, until it is killed. Its files go to the working folder.

Usage: ``python -P pysyncobj_server.py --help``. A request is a line of JSON, ``[f, key, value]``, and so is a response:
``{"reply": ...}`` or ``{"error": ...}``. The ``f`` is ``status``, or an operation of ``System.ask``.
"""

import argparse
import json
import random
import socket
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from threading import Thread
from typing import Any

lazy from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf, SyncObjException, replicated  # from --library, if given
lazy from pysyncobj.version import VERSION

COMMAND_TIMEOUT_S = 60.0
"""The longest timeout that a client can have. It ends the threads that wait for commands that the library dropped."""

ROLES = ("follower", "candidate", "leader")

JOURNAL = Path("journal")

MAX_RESTART_DELAY_S = 0.5
"""Machines that fail together do not return at the same instant, and the order decides which nodes connect first."""

Handler = Callable[[str, str, Any], dict[str, Any]]


def execute(data: dict[str, Any], model: str, f: str, key: str, value: Any) -> Any:
    """Apply one operation to ``data`` and return its reply."""
    if f == "read":
        return list(data.get(key, ())) if model == "set" else data.get(key)
    if f == "add":
        data.setdefault(key, []).append(value)
    elif f == "write":
        data[key] = value
    elif f == "cas":
        matches = data.get(key) == value[0]
        if matches:
            data[key] = value[1]
        return matches
    return None


def start_node(given: argparse.Namespace) -> Handler:
    """Start the library's node, and return the function that responds to a request."""

    class Store(SyncObj):  # type: ignore[misc]  # PySyncObj has no types
        def __init__(self) -> None:
            conf = SyncObjConf(
                bindAddress=given.bind,
                journalFile=str(JOURNAL),
                fullDumpFile="snapshot",
                logCompactionMinEntries=given.compact_entries,
                onStateChanged=self.log_role,
            )
            padding = random.Random(0).randbytes(given.state_kib * 1024)  # random, because snapshots are compressed
            super().__init__(given.address, given.peers, conf)
            # Snapshots hold the attributes set from here on. The library's thread may already have loaded one.
            self.__dict__.setdefault("data", {})
            self.padding = padding

        def log_role(self, old: int, new: int) -> None:
            print(f"{time.time():.3f} {ROLES[new]} in term {self._getTerm()}", flush=True)

        @replicated  # type: ignore[untyped-decorator]
        def submit(self, f: str, key: str, value: Any) -> Any:
            return execute(self.data, given.model, f, key, value)

    store = Store()
    reasons = {code: name for name, code in vars(FAIL_REASON).items() if name.isupper()}

    def respond(f: str, key: str, value: Any) -> dict[str, Any]:
        if f == "status":
            leader = store._getLeader()
            status = {"leader": leader and leader.id, "leads": store._isLeader(), "term": store._getTerm()}
            return {"reply": status | {"ready": store.isReady()}}
        if f == "read" and given.local_reads:
            return {"reply": execute(store.data, given.model, f, key, value)}
        try:
            return {"reply": store.submit(f, key, value, sync=True, timeout=COMMAND_TIMEOUT_S)}
        except SyncObjException as error:
            return {"error": reasons.get(error.errorCode, error.errorCode)}

    return respond


def serve(connection: socket.socket, respond: Handler) -> None:
    """Respond to a client's requests, one at a time, until it disconnects."""
    with suppress(OSError), connection, connection.makefile("rb") as lines:
        for line in lines:
            connection.sendall(json.dumps(respond(*json.loads(line))).encode() + b"\n")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--library", help="import pysyncobj from this folder")
    parser.add_argument("--version", action="store_true", help="print the library's version and exit")
    parser.add_argument("--listen", help="HOST:PORT for clients")
    parser.add_argument("--bind", help="HOST:PORT for peers")
    parser.add_argument("--address", help="HOST:PORT by which the peers know this node")
    parser.add_argument("--peers", nargs="*", help="the addresses of the other nodes")
    parser.add_argument("--model")
    parser.add_argument("--compact-entries", type=int)
    parser.add_argument("--state-kib", type=int)
    parser.add_argument("--local-reads", action="store_true")
    given = parser.parse_args()
    if given.library:
        sys.path.insert(0, given.library)
    if given.version:
        print(VERSION)
        return
    if JOURNAL.exists():
        time.sleep(random.uniform(0, MAX_RESTART_DELAY_S))
    respond = start_node(given)
    host, port = given.listen.split(":")
    with socket.create_server((host, int(port))) as listener:
        while True:
            Thread(target=serve, args=(listener.accept()[0], respond), daemon=True).start()


if __name__ == "__main__":
    main()
