"""Checks that the replicas of a real run end up equal and without deleted files, and that only damaged ones differed.

Nodes repair a diverged state by themselves, which would hide the bug that caused it. So their logs are searched too.
"""

import shutil
import sqlite3
from collections.abc import Collection, Iterator, Mapping
from contextlib import closing, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import httpx2
import msgspec
import trio

from telegraft.harness.chat.cluster import Cluster, Node
from telegraft.impl.client.client import Client
from telegraft.impl.client.http.connections import open_http, status_of
from telegraft.impl.node.alarms import DISPUTED, DIVERGED, LOG_DIVERGED
from telegraft.impl.runtime.processes.supervisor import TimeLimit
from telegraft.impl.storage.initialization import STATE_FILE

REPAIR_TIMEOUT_S = 30.0
PURGE_TIMEOUT_S = 15.0
POLL_S = 0.5
COPY_RETRIES = 5


class _LoggedAlarm(msgspec.Struct):
    alarm: str
    detail: str


async def wait_until_equal(cluster: Cluster, administrator: Mapping[str, str], move_on_after: TimeLimit) -> str:
    """Wait until a comparison confirms the state of every running node. Return what prevents that, or ""."""
    problem = "no node responds"
    async with open_http(REPAIR_TIMEOUT_S, tls=cluster.tls) as http:
        with move_on_after(REPAIR_TIMEOUT_S):
            while problem := await _obstacle(cluster, http, administrator):  # noqa: ASYNC110 - other processes
                await trio.sleep(POLL_S)
            return ""
    return f"the replicas were not confirmed to be equal within {REPAIR_TIMEOUT_S:g} s: {problem}"


async def _obstacle(cluster: Cluster, http: httpx2.AsyncClient, administrator: Mapping[str, str]) -> str:
    serving = sorted(cluster.serving)
    for node_id in serving:
        status = await status_of(http, cluster.direct_url(node_id))
        if status is None:
            return f"node {node_id} does not respond"
        if reason := status.refuses_reads:
            return f"node {node_id} does not serve: {status.alarms.get(reason, reason)}"

    try:
        response = await http.post(f"{cluster.direct_url(serving[0])}/v1/cluster/comparisons", headers=administrator)
        results = response.raise_for_status().json()["members"]
    except httpx2.HTTPError as error:
        return f"the comparison failed: {error}"

    for node_id in serving:
        if (result := results[str(node_id)]) != "confirmed":
            return f"the state of node {node_id} is {result}"
    return ""


def files_with_bytes(database: sqlite3.Connection) -> set[int]:
    """Return the ids of the files of which a node's database has any chunk."""
    return {file_id for (file_id,) in database.execute("SELECT DISTINCT file_id FROM file_chunks")}


async def wait_until_purged(nodes: Collection[Node], administrator: Client, move_on_after: TimeLimit) -> str:
    """Wait until no database has bytes of a file that is no longer listed. Describe one that does, or return "".

    Raises ``sqlite3.Error``, ``OSError`` and the client's errors.
    """
    for node in nodes:
        stored = await _files_on_disk(node)  # before the list, which must not lack a guest's new file
        deleted = stored - {file.file_id async for file in administrator.iter_files()}
        with move_on_after(PURGE_TIMEOUT_S):
            while deleted:
                await trio.sleep(POLL_S)
                deleted &= await _files_on_disk(node)
        if deleted:
            return kept_bytes_error(node.node_id, deleted)
    return ""


def kept_bytes_error(node_id: int, deleted: Collection[int]) -> str:
    return (
        f"node {node_id} still stores bytes of file {min(deleted)}, more than {PURGE_TIMEOUT_S:g} s after its deletion"
    )


async def _files_on_disk(node: Node) -> set[int]:
    for _ in range(COPY_RETRIES):
        with suppress(sqlite3.Error, OSError):  # a checkpoint can tear the copy
            return _files_in_copy(node)
        await trio.sleep(POLL_S)
    return _files_in_copy(node)


def _files_in_copy(node: Node) -> set[int]:
    """Read a copy of a running node's database, because the node locks the original."""
    with TemporaryDirectory(dir=node.data_dir.parent) as folder:
        shutil.copy(node.data_dir / STATE_FILE, folder)
        with suppress(FileNotFoundError):
            shutil.copy(node.data_dir / f"{STATE_FILE}-wal", folder)
        with closing(sqlite3.connect(Path(folder, STATE_FILE))) as database:
            return files_with_bytes(database)


def unexplained_divergence(nodes: Collection[Node]) -> str:
    """Describe the first divergence that a node has logged and that no damage to files explains, or return ""."""
    forbidden = {DIVERGED.name}
    if not any(node.may_exit for node in nodes):  # otherwise the peers of a damaged node may raise these
        forbidden |= {DISPUTED.name, LOG_DIVERGED.name}

    for node in nodes:
        for logged in _alarms_in(node.log_path):
            if logged.alarm in forbidden and not node.may_exit:
                return f"node {node.node_id} raised {logged.alarm} although its files were intact: {logged.detail}"
    return ""


def _alarms_in(log_path: Path) -> Iterator[_LoggedAlarm]:
    if not log_path.exists():  # the node never started
        return
    with log_path.open("rb") as lines:
        for line in lines:
            with suppress(msgspec.MsgspecError, UnicodeDecodeError):
                yield msgspec.json.decode(line, type=_LoggedAlarm)
