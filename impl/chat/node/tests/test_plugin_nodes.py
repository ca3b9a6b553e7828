"""Clusters of nodes with a plug-in: what a client is told when processes, nodes or programs fail."""

import json
import os
import signal
from contextlib import suppress
from random import Random

import pytest
import trio

from telegraft.dev.sizes import sampled
from telegraft.impl.chat.commands import CustomCommand, CustomQuery, CustomReply, ListCustomDigests
from telegraft.impl.chat.out_of_process.tests.in_thread import served
from telegraft.impl.chat.tests.custom import KV
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.node.tests.scripted_cluster import ScriptedCluster, ask, node_in_real_time
from telegraft.impl.plugin import process
from telegraft.impl.runtime.config import ConfigError
from telegraft.impl.runtime.limits import Limits
from telegraft.impl.runtime.output import leaf_exceptions
from telegraft.model_checks.conformance.chat_rules.plugin import InlineProcess

pytestmark = pytest.mark.long


def command(asked, txn_id):
    return CustomCommand(0, txn_id, json.dumps(asked))


def process_of(node):
    return served(node.raft.machine).plugin.pid


async def got(node, key):
    reply = await ask(node, CustomQuery(0, json.dumps({"get": key})))
    return json.loads(reply.value)


@sampled("in the node")
@pytest.mark.usefixtures("everywhere")
async def test_cluster_survives_killed_processes_and_nodes(tmp_path, virtual_clock):
    async with ScriptedCluster(tmp_path, 3, seed=1, state_machine=KV).running() as cluster:
        leader = await cluster.leader()
        for number in range(9):
            node = cluster.nodes[1 + number % 3]
            os.kill(process_of(node), signal.SIGKILL)
            assert await ask(node, command({"put": "a", "value": number}, f"t{number}")) == CustomReply("true")
            assert await got(cluster.nodes[1 + (number + 1) % 3], "a") == number
        ended = leader.config.node_id
        await cluster.crash(ended)
        after = await cluster.leader()
        again = command({"put": "a", "value": 8}, "t8")
        assert await ask(after, again) == CustomReply("true")
        await ask(after, command({"put": "a", "value": 9}, "t9"))
        assert await ask(after, again) == CustomReply("true")
        await cluster.start(ended)
        assert await got(cluster.nodes[ended], "a") == 9
        await cluster.settled()
        assert len(set(cluster.digests().values())) == 1
        one, two, three = [(await ask(node, ListCustomDigests())).items for node in cluster.nodes.values()]
    assert len(one) == 10
    assert one == two == three


COUNTS = r"""#!/bin/sh
# Counts its commands. At every third one its process dies before it has replied, once at one of the nodes.
echo '{"ready": 1}'
while read -r line; do
    echo '{"get": "n"}'; read -r found
    n=${found#*:}; n=${n%\}}; [ "$found" = "{}" ] && n=0
    case "$line" in *apply*)
        n=$((n + 1)); echo "{\"put\": \"n\", \"value\": $n}"
        [ $((n % 3)) = 0 ] && mkdir "FOLDER/$n" 2>/dev/null && kill -9 $$
    esac
    echo "{\"reply\": $n}"
done
"""


@sampled("apart")
@pytest.mark.usefixtures("everywhere")
async def test_each_command_counts_once_whatever_is_killed_while_snapshots_are_taken(tmp_path, virtual_clock):
    (tmp_path / "deaths").mkdir()
    (tmp_path / "counts").write_text(COUNTS.replace("FOLDER", str(tmp_path / "deaths")))
    (tmp_path / "counts").chmod(0o755)
    settings = {"state_machine": tmp_path / "counts", "snapshot_entries": 4, "keep_entries": 0}

    async def count(cluster, random, number):
        """As a client does it: at any node, until there is an answer."""
        while True:
            with suppress(NotDone, OutcomeUnknown):
                node_id = random.choice(sorted(cluster.nodes))
                return await cluster.request(node_id, CustomCommand(0, f"t{number}", "1"), 1.0)

    random = Random(1)
    async with ScriptedCluster(tmp_path, 3, seed=1, **settings).running() as cluster:
        await cluster.leader()
        down = 0
        for number in range(1, 41):
            async with trio.open_nursery() as nursery:
                if number % 20 == 1:  # the power goes while a command is on its way
                    down = random.randint(1, 3)
                    nursery.start_soon(cluster.crash, down)
                assert await count(cluster, random, number) == CustomReply(str(number))
            if number % 20 == 0:  # the others keep none of the commands that it lacks
                await cluster.start(down)
        await cluster.settled()
        assert len(set(cluster.digests().values())) == 1
        assert any(node.statistics().applier.restored for node in cluster.nodes.values())
    assert len(list((tmp_path / "deaths").iterdir())) == 13


async def test_a_new_node_gets_the_rows_with_a_snapshot(tmp_path, virtual_clock):
    settings = {"state_machine": KV, "snapshot_entries": 5, "keep_entries": 0}
    async with ScriptedCluster(tmp_path, 1, seed=1, **settings).running() as cluster:
        for number in range(20):
            await ask(cluster.nodes[1], command({"put": f"k{number}", "value": number}, f"t{number}"))
        await cluster.join(2)
        assert cluster.nodes[2].statistics().applier.restored == 1
        assert await got(cluster.nodes[2], "k3") == 3
        await cluster.settled()
        assert len(set(cluster.digests().values())) == 1


async def test_nodes_without_a_state_machine_refuse_commands_before_they_are_in_the_log(tmp_path, virtual_clock):
    async with ScriptedCluster(tmp_path, 1, seed=1).running() as cluster:
        with pytest.raises(NotDone, match="node 1 has no state machine"):
            await ask(await cluster.leader(), command(1, "t"))


async def test_no_command_is_proposed_that_would_end_a_member_without_a_state_machine(tmp_path, virtual_clock):
    cluster = ScriptedCluster(tmp_path, 3, seed=1, state_machine=KV)
    async with cluster.running():
        leader = await cluster.leader()
        other = next(node_id for node_id in cluster.nodes if node_id != leader.config.node_id)
        await cluster.stop(other)
        cluster.options["state_machine"] = None
        await cluster.start(other)
        await trio.sleep(1)
        with pytest.raises(NotDone, match=f"node {other} has no state machine"):
            await ask(leader, command({"put": "a", "value": 1}, "t"))
        await cluster.stop(other)
        cluster.options["state_machine"] = KV
        await cluster.start(other)
        await trio.sleep(1)
        assert await ask(leader, command({"put": "a", "value": 1}, "t")) == CustomReply("true")


async def test_a_program_that_does_not_start_is_a_mistake_of_the_configuration(tmp_path, virtual_clock):
    with pytest.raises(BaseExceptionGroup) as raised:
        async with ScriptedCluster(tmp_path, 1, seed=1, state_machine=tmp_path / "none").running():
            pass
    (error,) = leaf_exceptions(raised.value)
    assert isinstance(error, ConfigError)
    assert "cannot be run: No such file or directory" in str(error)


async def test_a_graceful_shutdown_does_not_wait_for_a_process_that_hangs(tmp_path, monkeypatch):
    """On the real clock, with the thread that a real node has."""
    (tmp_path / "hangs.py").write_text(
        f"""
import pathlib
from telegraft.state_machine import run
def apply(state, command):
    pathlib.Path({str(tmp_path / "begun")!r}).touch()
    while True: pass
run(apply, None)
"""
    )
    monkeypatch.setattr(process, "SILENCE_S", 600)
    with trio.fail_after(60):
        async with node_in_real_time(tmp_path, state_machine=tmp_path / "hangs.py") as leader:
            with pytest.raises(Exception, match=r"not committed in time|in time"):
                await ask(leader, command(1, "t"), timeout_s=0.5)
            while not (tmp_path / "begun").exists():
                await trio.sleep(0.01)
            leader.status()  # the node's loop is free meanwhile


async def test_a_node_runs_one_process_for_its_plugin_and_ends_it(tmp_path, virtual_clock, monkeypatch):
    running = set()

    class Counted(InlineProcess):
        def start(self):
            running.add(self)

        def close(self):
            running.discard(self)

    for module in ("node.data_directory", "node.snapshot_replay", "out_of_process.server"):
        monkeypatch.setattr(f"telegraft.impl.chat.{module}.PluginProcess", lambda _: Counted(crashes=0))
    limits = Limits(startup_check_bytes=2**20)  # the check of the database needs the plug-in too
    async with ScriptedCluster(tmp_path, 1, limits=limits, state_machine=KV).running() as cluster:
        for total, place in enumerate(("separate", "none"), 1):
            await cluster.stop(1)
            assert not running
            cluster.options["chat_process"] = place
            await cluster.start(1)
            reply = await cluster.commit(command([["increment", "a"]], place))
            assert json.loads(reply.value)[1] == [["a", str(total)]]
            assert len(running) == 1
