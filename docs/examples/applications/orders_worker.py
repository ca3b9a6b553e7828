"""Takes jobs from the queue, and writes their shipments in batches. After an error, it exits and must be restarted.

BUG=early-ack  acknowledges a batch before it writes it
BUG=no-flush   on SIGTERM, acknowledges the jobs in its buffer without writing them
"""

import signal
import socket
import threading
import time

from common import database
from orders_queue import BUG, GROUP, STREAM, queue

FLUSH_INTERVAL_S = 0.2
RECEIVE_TIMEOUT_MS = 50

UNACKNOWLEDGED = "0"
NEW = ">"

Jobs = dict[str, dict[str, str]]  # by their ids in the stream


def receive(which: str) -> Jobs:
    streams = queue.xreadgroup(GROUP, socket.gethostname(), {STREAM: which}, block=RECEIVE_TIMEOUT_MS)
    return dict(streams[0][1]) if streams else {}


def write(jobs: Jobs) -> None:
    insert = "INSERT INTO shipments VALUES (%(shop)s, %(order)s) ON CONFLICT DO NOTHING"  # a job may arrive twice
    database().cursor().executemany(insert, jobs.values())


def acknowledge(jobs: Jobs) -> None:
    if jobs:
        queue.xack(STREAM, GROUP, *jobs)


def flush(jobs: Jobs) -> None:
    if BUG == "early-ack":
        acknowledge(jobs)
        write(jobs)
    else:
        write(jobs)
        acknowledge(jobs)


def main() -> None:
    stopping = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())

    if not queue.exists(STREAM) or not queue.xinfo_groups(STREAM):
        queue.xgroup_create(STREAM, GROUP, id="0", mkstream=True)

    # The previous process on this host may have left jobs unfinished, or never got the reply that delivered them.
    buffer = receive(UNACKNOWLEDGED)
    flushed_at = time.monotonic()
    while not stopping.is_set():
        if time.monotonic() - flushed_at >= FLUSH_INTERVAL_S:
            flush(buffer)
            buffer.clear()
            flushed_at = time.monotonic()
        buffer |= receive(NEW)

    if BUG != "no-flush":
        write(buffer)
    acknowledge(buffer)


main()
