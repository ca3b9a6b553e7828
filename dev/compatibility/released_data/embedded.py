"""A service on ``telegraft.embedded``. As a script, it writes its data to the current folder: FORMAT PORT...

Any release may run it, so it uses only the public API. Recorded logs are replayed with it, so its rules never change.
"""

import json
import logging
import sys
import zlib
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import structlog
import trio

from telegraft.embedded import Node, Refused, ResultError, open_node

FIRST_FORMAT = 3
"""Of the first release with ``telegraft.embedded``."""

FIRST_FORMAT_WITH_CONTEXT = 7
"""Its release also added versions and backups."""

NODES = 2
TIMEOUT_S = 60

LARGE_BYTES = 1_000_000
LARGE_RESULTS = {"snapshot": 4, "log": 14}
"""Together they exceed 16 MiB, which formats 7 and 8 keep by default."""


class Printer:
    """Numbers its jobs, and returns a page of the requested size for each."""

    def __init__(self) -> None:
        self.jobs: list[list[Any]] = []
        self.restored_jobs = 0

    def apply(self, job: dict[str, Any], /) -> object:
        if job["size"] < 0:
            raise Refused(f"job {len(self.jobs) + 1} has a negative size")
        self.jobs.append([job["title"]])
        return {"number": len(self.jobs), "page": bytes([len(self.jobs)]) * job["size"], "ink": [0.5, None, "é"]}

    def query(self, _: None) -> object:
        return self.jobs

    def snapshot(self) -> bytes:
        return json.dumps(self.jobs).encode()

    def restore(self, snapshot: bytes) -> None:
        self.jobs = json.loads(snapshot)
        self.restored_jobs = len(self.jobs)

    def state_digest(self) -> object:
        return self.jobs


class DatingPrinter(Printer):
    """Also keeps the context of each job."""

    def apply(self, job: dict[str, Any], context: Any, /) -> object:  # type: ignore[override]
        result = super().apply(job)
        self.jobs[-1] += [context.index, context.time_ms, context.version]
        return result


def new_machine(format_number: int) -> Printer:
    return DatingPrinter() if format_number >= FIRST_FORMAT_WITH_CONTEXT else Printer()


def final_options(format_number: int) -> dict[str, Any]:
    """Return the options with which the service ran last."""
    return {"version": 2} if format_number >= FIRST_FORMAT_WITH_CONTEXT else {}


async def submit(node: Node, request_id: str | None, size_bytes: int) -> object:
    """Execute or retry a job, and return a short form of its response."""
    job = {"title": request_id, "size": size_bytes}
    try:
        result = await node.execute(job, request_id=request_id, timeout_s=TIMEOUT_S)
    except Refused as refusal:
        return f"refused: {refusal}"
    except ResultError:
        return "no result"
    return result | {"page": zlib.crc32(result["page"])}


@asynccontextmanager
async def _running(format_number: int, ports: Sequence[int], **options: Any) -> AsyncIterator[list[Node]]:
    peers = {node_id: f"127.0.0.1:{port}" for node_id, port in enumerate(ports, 1)}
    async with AsyncExitStack() as stack:
        nodes = []
        for node_id in peers:
            machine = new_machine(format_number)
            opening = open_node(machine, node_id=node_id, peers=peers, data_dir=str(node_id), **options)
            nodes.append(await stack.enter_async_context(opening))
        yield nodes


async def _submit_all(nodes: list[Node], phase: str) -> dict[str, int]:
    """Get every kind of response, and return the size of each job by its request id."""
    sizes = {f"{phase} empty": 0, f"{phase} small": 100, f"{phase} refused": -1, f"{phase} oversized": 2**20}
    sizes |= {f"{phase} large {number}": LARGE_BYTES for number in range(LARGE_RESULTS[phase])}
    for request_id, size_bytes in sizes.items():
        await submit(nodes[0], request_id, size_bytes)
    for node in nodes * 2:
        await submit(node, None, 100)
    return sizes


async def _save_answers(node: Node, sizes: dict[str, int], file: Path) -> None:
    retries = [[request_id, size, await submit(node, request_id, size)] for request_id, size in sizes.items()]
    answers = {"jobs": await node.query(timeout_s=TIMEOUT_S), "retries": retries}
    await trio.Path(file).write_text(json.dumps(answers), encoding="utf-8")


def _snapshot_index(node: Node) -> int:
    files = Path(str(node.status().node_id), "snapshots").glob("snapshot-*")
    return max((int(file.name.split("-")[1]) for file in files if not file.suffix), default=0)


async def record(format_number: int, *ports: int) -> None:
    async with _running(format_number, ports, bootstrap=True, snapshot_entries=1, keep_entries=0) as nodes:
        sizes = await _submit_all(nodes, "snapshot")
        index = nodes[0].status().applied_index
        while any(_snapshot_index(node) < index for node in nodes):
            await submit(nodes[0], "snapshot empty", 0)  # a retry, whose entry makes another snapshot due
            await trio.sleep(0.5)
        if format_number >= FIRST_FORMAT_WITH_CONTEXT:
            await nodes[0].backup("backup")
            await _save_answers(nodes[0], sizes, Path("backup.json"))

    with trio.CancelScope() as scope:
        async with _running(format_number, ports, **final_options(format_number)) as nodes:
            sizes |= await _submit_all(nodes, "log")
            await _save_answers(nodes[0], sizes, Path("expected.json"))
            scope.cancel()  # an orderly stop would replace the log with a snapshot
            await trio.lowlevel.checkpoint()


if __name__ == "__main__":
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR))
    trio.run(lambda: record(*map(int, sys.argv[1:])))
