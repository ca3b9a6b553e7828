"""A NATS stream survives a power loss of all nodes only if it syncs every write."""

import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from telegraft.harness.systems import registry
from telegraft.harness.systems.adapter_calls import SystemClient, call_adapter
from telegraft.harness.systems.adapters import nats
from telegraft.harness.systems.adapters.nats import Nats, _loop
from telegraft.harness.systems.clusters.system_cluster import prepare

PATIENCE_S = 240


async def until_it_works(function, *arguments):
    while True:
        try:
            return await function(*arguments)
        except Exception:  # no leader yet, or a busy machine; adds are idempotent
            await trio.sleep(0.2)


async def read_before_and_after_a_power_loss(folder, sync_always):
    system = registry.create("nats", "set", {"sync-always": sync_always})
    cluster = await prepare(system, Path(folder), 3, lose_unsynced=True)
    for node in cluster.nodes.values():  # the subject is the sync of messages, not that of directories
        node.traced_disk.settings = replace(node.traced_disk.settings, follows_ext4=True)
    client = SystemClient(system, list(cluster.sites.values()))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(cluster.links.serve)
        try:
            with trio.fail_after(PATIENCE_S):
                await cluster.start()
                await until_it_works(call_adapter, system.set_up, cluster.sites)
                for key, element in (("a", 1), ("b", 3), ("a", 2)):
                    await until_it_works(client.call, "add", key, element)
                print(sorted(set(await until_it_works(client.call, "read", "a", None))))
                for node in cluster.nodes.values():
                    node.pause()
                for node in cluster.nodes.values():
                    await node.kill()
                await cluster.start()
                print(sorted(set(await until_it_works(client.call, "read", "a", None))))
        finally:
            await client.aclose()
            await cluster.stop()
            nursery.cancel_scope.cancel()


def test_a_call_that_fails_after_its_timeout_prints_only_unexpected_errors(caplog, monkeypatch):
    monkeypatch.setitem(vars(nats), "Error", ConnectionError)  # setattr would load nats-py, which is optional
    for error in (ConnectionResetError, KeyError):
        _loop().create_future().set_exception(error())
    assert [record.exc_info[0] for record in caplog.records] == [KeyError]


@pytest.mark.external
@pytest.mark.skipif(bool(Nats().missing()), reason=Nats().missing())
@pytest.mark.parametrize(("sync_always", "kept"), [("false", "[]"), ("true", "[1, 2]")])
def test_power_loss_of_all_nats_nodes_gives_the_expected_verdict(sync_always, kept, tmp_path):
    if sync_always == "true" and Nats().version().startswith("2.9."):
        pytest.skip("sync_interval needs NATS 2.10")
    # In a child process, because the adapter's asyncio thread and abandoned connections would outlive the test.
    command = [sys.executable, "-P", __file__, str(tmp_path), sync_always]
    done = subprocess.run(command, capture_output=True, text=True, timeout=2 * PATIENCE_S, check=False)
    assert done.stdout.splitlines() == ["[1, 2]", kept], done.stderr


if __name__ == "__main__":
    trio.run(read_before_and_after_a_power_loss, *sys.argv[1:])
