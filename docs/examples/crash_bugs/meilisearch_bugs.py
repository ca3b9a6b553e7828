"""Meilisearch 1.5.1 loses documents that it has accepted, but not yet indexed, in a power loss.

It syncs the task, but not the file with the task's documents, so the task fails after the restart. We know no promise
of Meilisearch about power loss, and no newer release was tried.
"""

from contextlib import AbstractContextManager

from crash import Crash, http, main, server, wait_until

PORT = 24245
TOTAL = 20_000  # indexing this many outlasts the writer


def is_idle() -> bool:
    return not http(PORT, "/tasks?statuses=enqueued,processing")["results"]


def meilisearch() -> AbstractContextManager[None]:
    """Enter once no task is pending."""
    return server(f"meilisearch --no-analytics --http-addr 127.0.0.1:{PORT}", PORT, is_idle)


def store(numbers: range) -> None:
    http(PORT, "/indexes/items/documents", [{"id": number} for number in numbers])


def prepare() -> None:
    with meilisearch():
        store(range(10))
        wait_until(is_idle)


def write() -> None:
    with meilisearch():
        store(range(10, TOTAL))


def read() -> str:
    with meilisearch():
        found = http(PORT, "/indexes/items/stats")["numberOfDocuments"]
        task = http(PORT, "/tasks/1")
        return f"{found} of {TOTAL} documents; their task has {task['status']}"


main(prepare, write, read, power=Crash(cut_after_s=0))
