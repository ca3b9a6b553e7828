"""Whichever file is damaged on however many nodes, no write with a usable copy is lost, and any loss is reported.

The nodes are simulated. The doctor and ``telegraft recover`` run on real copies of their directories.
"""

from dataclasses import replace
from fnmatch import fnmatch
from typing import NamedTuple

import pytest
import trio

from telegraft.dev.sizes import sampled
from telegraft.harness.simulation.cluster.machines import CLUSTER_NAME, DATA_DIR, SIMULATED_LIMITS, SimulatedCluster
from telegraft.harness.simulation.disk import SimulatedDisk
from telegraft.harness.simulation.runtime.scheduler import VirtualClock
from telegraft.impl.cli.backups.recover import NOTHING_LOST, recover
from telegraft.impl.cli.doctor.inspection import examine
from telegraft.impl.node.tests.chatting import Chat, chatting
from telegraft.impl.node.tests.log_damage import alarms, assert_repaired, files_of, flip_text
from telegraft.impl.node.tests.scripted_cluster import ScriptedCluster
from telegraft.impl.runtime.config import NodeConfig
from telegraft.impl.runtime.limits import DEFAULT_LIMITS
from telegraft.impl.storage import reserved_space
from telegraft.impl.storage.errors import StorageError

pytestmark = pytest.mark.long

LIMITS = replace(SIMULATED_LIMITS, segment_bytes=1500, startup_check_bytes=DEFAULT_LIMITS.startup_check_bytes)
OPTIONS = {"limits": LIMITS, "keep_entries": 0, "check_invariants": False}

SMALL_FILES = ("identity", "identity.copy", "lock", "log.synced", "log.reserve-*")
PEER_FILES = ("incarnation", "incarnation.copy", "pins", "pins.copy", "log.integrity")
STATE_FILES = ("snapshots/*", "chat.db", "chat.db-wal", "chat.db-lock", "chat.db-search*")
SEGMENTS = {"oldest segment": slice(1), "middle segments": slice(1, -1), "newest segment": slice(-1, None)}
FILES = (*SEGMENTS, *SMALL_FILES, *PEER_FILES, *STATE_FILES)


def middle_of(content):
    """Return the offset of a message, or else of the middle of the used part."""
    return content.rindex(b"text") if b"text" in content else len(content.rstrip(b"\0")) // 2


def flipped(content):
    changed = bytearray(content or b"\0")
    changed[middle_of(content)] ^= 1
    return bytes(changed)


DAMAGES = {
    "missing": lambda content: None,
    "empty": lambda content: b"",
    "truncated": lambda content: content[: middle_of(content)],
    "flipped": flipped,
}

CASES = [
    pytest.param(file, damaged, voters, id=f"{file} on {damaged} of {voters}")
    for file in FILES
    for damaged, voters in ((1, 3), (2, 3), (3, 3), (1, 1))
    if voters > 1 or file not in PEER_FILES
]


class Scene(NamedTuple):
    directories: dict  # the files of each node
    user: int
    chat: int
    texts: list  # the last is only in the newest segment, and the others are also in chat.db


def write_files(directory, files):
    for name, content in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(content)


def read_files(directory):
    paths = [*directory.iterdir(), *directory.glob("snapshots/*")]
    return {str(path.relative_to(directory)): path.read_bytes() for path in paths if path.is_file()}


def install(machine, files):
    machine.disk = SimulatedDisk(1)
    machine.disk.make_directory(DATA_DIR)
    machine.disk.make_directory(DATA_DIR / "snapshots")
    for name, content in files.items():
        if name.startswith("chat.db"):
            (machine.database_dir / name).write_bytes(content)
        else:
            machine.disk.put(DATA_DIR / name, content)


async def record_scene(folder, voters):
    async with chatting(folder, voters, **OPTIONS) as chat:
        cluster = chat.cluster
        texts = await chat.send_many(chat.leader, "early text ", 20)
        for node_id in cluster.machines if voters > 1 else ():  # only a repaired node has every kind of file
            await cluster.stop(node_id)
            flip_text(cluster.machines[node_id].disk, b"early text 19")
            await cluster.start(node_id)
            await assert_repaired(chat, texts)

        leader = await cluster.leader()
        texts += await chat.send_many(leader, "compacted text ", 30)
        await cluster.settled()
        for node_id, node in cluster.nodes.items():
            assert await cluster.while_up(node_id, node.raft.snapshotter.take)
        texts += await chat.send_many(leader, "later text ", 30)
        await trio.sleep(3)
        texts += await chat.send_many(leader, "last text ", 1)
        await trio.sleep(0.01)
        directories = {node_id: files_of(machine) for node_id, machine in cluster.machines.items()}

    for files in directories.values():
        for name in [name for name in files if name.startswith("set-aside/")]:
            del files[name]
        files["lock"] = b""  # a simulated disk needs none
    return Scene(directories, chat.user, chat.chat, texts)


@pytest.fixture(scope="module")
def scenes(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(reserved_space, "FILE_BYTES", 300)
        patch.setattr(reserved_space, "reserve_file_count", lambda _: 1)  # segments this small would have none
        yield {n: trio.run(record_scene, tmp_path_factory.mktemp("scene"), n, clock=VirtualClock()) for n in (1, 3)}


def names_of(file, files):
    if file in SEGMENTS:
        return sorted(name for name in files if name.endswith(".segment"))[SEGMENTS[file]]
    return [name for name in files if fnmatch(name, file)]


class Outcome(NamedTuple):
    texts: list | None  # None unless every node serves
    alarms: dict
    directories: dict


async def start(folder, scene, directories):
    """Start nodes on these files, and give them time to repair themselves."""
    cluster = ScriptedCluster(folder, len(directories), **OPTIONS)
    for node_id, files in directories.items():
        install(cluster.machines[node_id], files)

    texts = None
    async with SimulatedCluster.running(cluster):
        try:
            for node_id in directories:
                await cluster.start(node_id)
        except StorageError:
            assert len(directories) == 1, "only a sole voter may refuse to start"
        else:
            with trio.move_on_after(6):
                texts = await read_everywhere(Chat(cluster, None, scene.user, scene.chat))
        return Outcome(texts, alarms(cluster), {node_id: files_of(one) for node_id, one in cluster.machines.items()})


async def read_everywhere(chat):
    await chat.cluster.settled()
    nodes = chat.cluster.nodes.values()
    while any(node.raft.alarms.blocking or node.raft.snapshots.newest is None for node in nodes):
        await trio.sleep(0.1)
    first, *others = [await chat.texts(node) for node in nodes]
    assert all(texts == first for texts in others)
    assert all(node.status().membership == "voter" for node in nodes)
    return first


def run_recovery(folder, directories):
    peers = {node_id: f"127.0.0.1:{node_id}" for node_id in directories}
    configs = []
    for node_id, files in directories.items():
        write_files(folder / str(node_id), files)
        options = {"node_id": node_id, "data_dir": folder / str(node_id), "peers": peers, "peer": peers[node_id]}
        configs.append(NodeConfig(cluster=CLUSTER_NAME, http="127.0.0.1:80", **options))
    assert examine(configs[0].data_dir).verdict == "damaged"
    recover(configs, folder / "backup")
    return {config.node_id: read_files(config.data_dir) for config in configs}


def test_table_has_every_file_of_a_data_directory(scenes):
    for files in (scenes[1].directories[1], *scenes[3].directories.values()):
        assert {name for file in FILES for name in names_of(file, files)} == set(files)


@sampled(
    "3 of 3-flipped",
    "1 of 1-flipped",
    "segment on 1 of 3-flipped",
    "segment on 2 of 3-flipped",
    "snapshots/* on 1 of 3-flipped",
    "chat.db on 1 of 3-flipped",
)
@pytest.mark.parametrize("damage", DAMAGES)
@pytest.mark.parametrize(("file", "damaged", "voters"), CASES)
def test_damaged_file_loses_no_write_that_has_a_copy(scenes, tmp_path, capfd, file, damaged, voters, damage):
    scene = scenes[voters]
    directories = {node_id: dict(files) for node_id, files in scene.directories.items()}
    for files in list(directories.values())[:damaged]:
        assert names_of(file, files)
        for name in names_of(file, files):
            content = DAMAGES[damage](files.pop(name))
            if content is not None:
                files[name] = content

    outcome = trio.run(start, tmp_path / "first", scene, directories, clock=VirtualClock())
    is_loss_reported = bool(outcome.alarms)
    if outcome.texts is None:
        is_majority_forgetful = file in SEGMENTS and 2 * damaged > voters
        assert is_majority_forgetful, f"the cluster should repair itself: {outcome.alarms}"
        assert voters == 1 or outcome.alarms == {node_id: ["fenced"] for node_id in range(1, damaged + 1)}
        recovered = run_recovery(tmp_path, outcome.directories)
        is_loss_reported = NOTHING_LOST not in capfd.readouterr().out
        outcome = trio.run(start, tmp_path / "second", scene, recovered, clock=VirtualClock())

    if file == "newest segment" and damaged == voters:
        assert (outcome.texts, is_loss_reported) == (scene.texts[:-1], True)
    else:
        assert (outcome.texts, outcome.alarms) == (scene.texts, {})
