"""Redis 7.0.15 starts empty if one `stat` of its append-only directory fails, and is still empty at the next start.

It writes a new manifest, which no longer names the files with the data. Those files stay on the disk. The loss lasts
only if the log has been rewritten before, because the new manifest otherwise names the same files again.
Valkey 9.1.0 does the same; set SERVER=valkey-server to run it.
"""

import os
from contextlib import AbstractContextManager

from crash import Crash, exchange, main, server, wait_until

PORT = 24241
PROGRAM = os.environ.get("SERVER", "redis-server")


def execute(command: str) -> str:
    return exchange(PORT, command, ".(.*)")


def redis() -> AbstractContextManager[None]:
    command = f"{PROGRAM} --bind 127.0.0.1 --port {PORT} --appendonly yes --appendfsync always"
    return server(command, PORT, lambda: execute("PING") == "PONG")


def prepare() -> None:
    with redis():
        for number in range(60):
            execute(f"SET {number} committed")
        execute("BGREWRITEAOF")
        wait_until(lambda: exchange(PORT, "INFO persistence", "aof_rewrite_in_progress:(.)") == "0")


def write() -> None:
    with redis():
        pass


def read() -> str:
    with redis():
        return f"{execute('DBSIZE')} of 60 keys"


main(prepare, write, read, stat=Crash("%%stat:when=1", "appendonlydir", error="EIO"))
