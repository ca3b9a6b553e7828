"""A slow download of a backup is the node's snapshot file or ends with an error, and leaves nothing held."""

from contextlib import asynccontextmanager
from dataclasses import replace
from random import Random

import httpx2
import pytest
import trio

from telegraft.harness.simulation.cluster.machines import CLUSTER_NAME
from telegraft.harness.simulation.faults.file_damage import snapshots_of
from telegraft.impl.http import header_formats
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.scripted_cluster import QUIET_LIMITS

pytestmark = pytest.mark.long

NEWEST = "/v1/cluster/snapshot"
FRESH = f"{NEWEST}?fresh=true"


@asynccontextmanager
async def downloading(folder):
    """Yield a chat, its machine, a response of which only a part fits the network, and the content of the snapshot."""
    async with chatting(folder, 1, limits=replace(QUIET_LIMITS, backup_piece_bytes=1100)) as chat:
        network = chat.cluster.network
        network.conditions = replace(network.conditions, window_bytes=2048)
        machine = chat.cluster.machines[1]
        for seed in range(4):
            await chat.post(Random(seed).randbytes(2000).hex())

        response = await machine.http("GET", FRESH, stream=True)
        yield chat, machine, response, machine.disk.read_file(snapshots_of(machine.disk)[-1])
        await trio.sleep(0.2)
        assert machine.raft.statistics().snapshots.held == 0


async def test_abandoned_download_and_head_request_describe_the_snapshot(tmp_path, virtual_clock):
    async with downloading(tmp_path) as (_, machine, abandoned, content):
        await abandoned.aclose()
        headers = {
            "Content-Length": str(len(content)),
            "Content-Type": "application/octet-stream",
            header_formats.SNAPSHOT_INDEX_HEADER: str(machine.node.status().last_index),
            header_formats.SNAPSHOT_CONFIRMED_HEADER: "false",  # a sole voter has nobody to compare with
            header_formats.CLUSTER_HEADER: CLUSTER_NAME,
        }
        for response in (abandoned, await machine.http("HEAD", FRESH)):
            assert response.status_code == 200
            assert {name: response.headers[name] for name in headers} == headers


async def test_download_outlasts_a_full_disk_and_a_newer_snapshot(tmp_path, virtual_clock):
    async with downloading(tmp_path) as (chat, machine, response, content):
        with machine.without_space():
            await machine.execute(chat.new_message(), timeout_s=0.1)
            assert (await machine.http("GET", FRESH)).json()["reason"] == "disk-full"
            assert (await machine.http("GET", NEWEST)).content == content

        await chat.post()
        assert await machine.backup() != content
        assert await response.aread() == content


async def test_download_of_a_file_that_is_deleted_is_aborted(tmp_path, virtual_clock):
    async with downloading(tmp_path) as (_, machine, response, _):
        machine.disk.remove(snapshots_of(machine.disk)[-1])
        with pytest.raises((httpx2.ReadError, httpx2.RemoteProtocolError)):
            await response.aread()
