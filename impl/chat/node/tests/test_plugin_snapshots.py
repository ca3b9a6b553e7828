"""A node without a majority verifies snapshots by a replay through its plug-in, which may have changed."""

import json
import os

import pytest
import trio

from telegraft.dev.sizes import sampled
from telegraft.impl.chat.commands import CustomCommand, CustomQuery, SetAdministrator
from telegraft.impl.chat.rules import plugin as plugin_rules
from telegraft.impl.chat.tests.custom import KV
from telegraft.impl.node.integrity.tests.state_damage import TEXT, alter, rebuilt, send_and_commit
from telegraft.impl.node.service import NotDone
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.scripted_cluster import ask, until
from telegraft.impl.node.tests.snapshotting import download, files
from telegraft.impl.plugin.process import PluginProcess

pytestmark = pytest.mark.long

ORIGINAL = KV.read_text()
CHANGED = ORIGINAL.replace("state[key] = value", 'state[key] = "other" if key == "first" else value', 1)
FAILING = "raise SystemExit(1)"
DAMAGE_ROW = "UPDATE custom_rows SET value = '\"damaged\"' WHERE key = 'first'"


@pytest.fixture
def program(tmp_path):
    path = tmp_path / "program.py"
    path.write_text(ORIGINAL)
    return path


async def put(node, *keys):
    for key in keys:
        await ask(node, CustomCommand(0, key, json.dumps({"put": key, "value": "acknowledged"})))


async def first_value(node):
    return json.loads((await ask(node, CustomQuery(0, '{"get": "first"}'))).value)


async def restart_without_database(cluster):
    await cluster.stop(1)
    for file in cluster.machines[1].database_dir.glob("chat.db*"):
        file.unlink()
    return await cluster.start(1)


def stored(chat):
    return files(chat.cluster, chat.leader), chat.leader.statistics().raft.first_index


@sampled("message-none", "row-separate")
@pytest.mark.parametrize("chat_process", ["none", "separate"])
@pytest.mark.parametrize("damaged", ["message", "row"])
async def test_snapshot_repairs_damage_if_the_log_has_plugin_commands(tmp_path, virtual_clock, damaged, chat_process):
    async with chatting(tmp_path, 1, state_machine=KV, keep_entries=0, chat_process=chat_process) as chat:
        await download(chat.leader)
        await put(chat.leader, "first", "second")
        await send_and_commit(chat)
        alter(chat.cluster, 1, *([DAMAGE_ROW] if damaged == "row" else []))

        await download(chat.leader)
        await rebuilt(chat.leader)
        node = await restart_without_database(chat.cluster)
        assert await chat.texts(node) == [TEXT]
        assert await first_value(node) == "acknowledged"


async def test_node_that_requires_login_reads_the_recorded_effects_but_a_stranger_cannot(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1, logs_in=True, state_machine=KV) as chat:
        await put(chat.leader, "first")
        await ask(chat.leader, SetAdministrator(chat.user, chat.user, True))

        await download(chat.leader)
        assert (await chat.cluster.machines[1].http("GET", "/v1/state-machine/digests")).status_code == 401


@sampled("none")
@pytest.mark.parametrize("chat_process", ["none", "separate"])
async def test_failing_program_replaces_neither_the_state_nor_the_log(tmp_path, virtual_clock, program, chat_process):
    async with chatting(tmp_path, 1, state_machine=program, keep_entries=0, chat_process=chat_process) as chat:
        node = chat.leader
        await download(node)
        await put(node, "first", "second")
        before = stored(chat)
        program.write_text(FAILING)

        with pytest.raises(NotDone, match="cannot verify a snapshot"):
            await download(node)
        await trio.sleep(1)
        assert stored(chat) == before
        assert list(node.status().alarms) == ["snapshot-unverified"]
        assert "acknowledged" not in str(node.raft.alarms.details())  # anyone may read them
        assert await first_value(node) == "acknowledged"
        assert not [*tmp_path.glob("*/*.verify*")]

        program.write_text(ORIGINAL)
        await download(node)
        assert not node.status().alarms
        assert node.statistics().applier.rebuilds == 0


async def test_replay_does_not_replace_the_state_if_a_digest_is_overwritten(
    tmp_path, virtual_clock, program, monkeypatch
):
    monkeypatch.setattr(plugin_rules, "DIGESTS_KEPT", 2)
    async with chatting(tmp_path, 1, state_machine=program) as chat:
        await put(chat.leader, "first", "second", "third")
        program.write_text(CHANGED)
        assert await chat.leader.raft.snapshotter.take() is None
        assert await first_value(chat.leader) == "acknowledged"

        program.write_text(ORIGINAL)  # equal states need no digests
        assert await chat.leader.raft.snapshotter.take() is not None


@pytest.mark.parametrize("change", ["changed", "removed"])
async def test_snapshot_keeps_the_results_of_an_earlier_program(tmp_path, virtual_clock, program, change):
    async with chatting(tmp_path, 1, state_machine=program, keep_entries=0) as chat:
        cluster = chat.cluster
        await put(chat.leader, "first", "second")
        await trio.sleep(2)  # so that chat.db has committed them
        await cluster.stop(1)
        program.write_text(CHANGED)
        cluster.options["state_machine"] = program if change == "changed" else None
        await cluster.start(1)
        await download(await cluster.leader())

        cluster.options["state_machine"] = program
        node = await restart_without_database(cluster)
        assert (await first_value(node), node.status().alarms) == ("acknowledged", {})


async def test_disputed_replay_is_repeated_only_after_a_long_pause(tmp_path, virtual_clock, program):
    async with chatting(tmp_path, 1, state_machine=program, snapshot_entries=10) as chat:
        node = chat.leader
        await put(node, "first")
        program.write_text(FAILING)
        await chat.send_many(node, "text", 10)
        await until(lambda: node.status().alarms)
        await trio.sleep(3 * node.raft.limits.snapshot_pause_s)
        assert (node.statistics().snapshots.taken, node.statistics().snapshots.failed) == (0, 1)


async def test_backup_without_a_majority_omits_a_damaged_row(tmp_path, virtual_clock):
    async with chatting(tmp_path, state_machine=KV) as chat:
        await put(chat.leader, "first")
        chat.cluster.isolate(chat.leader_id)
        alter(chat.cluster, chat.leader_id, DAMAGE_ROW)
        _, content = await download(chat.leader)
        assert b'"acknowledged"' in content
        assert b"damaged" not in content


async def test_replay_reports_progress_for_each_command_and_ends_its_process(tmp_path, virtual_clock, monkeypatch):
    async with chatting(tmp_path, 1, state_machine=KV) as chat:
        await put(chat.leader, "first", "second", "third")
        seen = []
        ask_plugin = PluginProcess.ask

        def observed(plugin, *arguments):
            outcome = ask_plugin(plugin, *arguments)
            seen.append((plugin.pid, chat.leader.raft.snapshotter.progress_bytes))
            return outcome

        monkeypatch.setattr(PluginProcess, "ask", observed)
        await download(chat.leader)
        assert len(set(seen)) == 3
        with pytest.raises(ProcessLookupError):
            os.kill(seen[0][0], 0)
