"""Damages the database of a stopped or running node, and checks that the damage neither spreads nor lasts.

A node checks a small database before it starts, so a stopped node gets a flipped bit in any table or index, and all
other checks apply as usual. A running node serves from its state until the next comparison. It therefore gets a row
that no client reads, and that shows wherever the state is copied.
"""

import sqlite3
from contextlib import closing
from functools import partial
from pathlib import Path
from random import Random

import trio

from telegraft.harness.simulation.chat.machines import ChatCluster, ChatMachine, ChatProcess, chat_target
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.faults.damaged_node import ALARMS, aim_at_damaged_node, damaged_node
from telegraft.harness.simulation.faults.file_damage import damage_snapshot, lacks_intact_snapshot
from telegraft.harness.simulation.faults.injection import Injection, stop_target
from telegraft.harness.simulation.runtime.scheduler import POLL_S, wait_out
from telegraft.impl.chat.node.data_directory import DATABASE
from telegraft.impl.storage.errors import SnapshotDamaged
from telegraft.impl.storage.snapshot_file import verify_snapshot

WRONG_ROW = "a row that no entry has written"

REPAIR_S = 20.0
"""The time in which a healthy cluster must compare its states and rebuild the odd one."""

LOST_VOTERS = {"change-role": 1, "replace-disk": 1, "concurrent-changes": 7, "change-voters": 7, "abandoned-action": 1}
"""The most voters that each operator action takes away."""


def flip_bit(database: Path, random: Random) -> str:
    """Flip a bit in the root page of a random nonempty table or index of an SQLite database.

    Return the name of that table or index, or "" if all are empty.
    """
    with closing(sqlite3.connect(database)) as connection:  # closing it moves the -wal file into the database
        (page_bytes,) = connection.execute("PRAGMA page_size").fetchone()
        trees = connection.execute("SELECT name, tbl_name, rootpage FROM sqlite_schema WHERE rootpage").fetchall()
        candidates = []
        for name, table, page in sorted(trees):
            if table != "progress" and connection.execute(f"SELECT 1 FROM {table} LIMIT 1").fetchall():
                candidates.append((name, page))
    if not candidates:
        return ""

    name, page = random.choice(candidates)
    content = bytearray(database.read_bytes())
    page_offsets = range((page - 1) * page_bytes, page * page_bytes)
    nonzero_offsets = [offset for offset in page_offsets if content[offset] != 0]
    content[random.choice(nonzero_offsets)] ^= 1 << random.randrange(8)
    database.write_bytes(content)
    return str(name)


def _has_intact_snapshot(machine: ChatMachine) -> bool:
    """Return whether a running node has an intact snapshot or a complete log, against which to check its database."""
    raft = machine.cluster.nodes[machine.node_id].raft
    if raft.snapshots.newest is None:
        return raft.driver.core.log.base.index == 0  # a complete log needs no snapshot
    try:
        verify_snapshot(machine.disk, raft.snapshots.newest.path)
    except SnapshotDamaged, FileNotFoundError:
        return False
    return True


async def lose_database(injection: Injection) -> None:
    """Kill the target, and leave its database missing, empty or filled with random bytes."""
    content = injection.random.choice((None, b"", injection.random.randbytes(4096)))

    def stop(_: object) -> None:
        machine = chat_target(injection)
        machine.kill()
        machine.remove_database()
        if content is not None:
            (machine.database_dir / DATABASE).write_bytes(content)

    await stop_target(injection, stop, f"is killed and its {DATABASE} is {'lost' if content is None else 'damaged'}")


async def lose_state(injection: Injection) -> None:
    """Kill a node, damage its newest snapshot and remove its database, if the other nodes can repair that."""

    def remove_database() -> str:
        chat_target(injection).remove_database()
        return "its database is lost"

    await damage_snapshot(injection, further_damage=remove_database)


async def damage_stopped_state(injection: Injection) -> None:
    """Kill a node and flip a bit in its database, which it must notice when it starts."""
    aim_at_damaged_node(injection)
    cluster = injection.cluster
    target = chat_target(injection)
    if target.node_id not in cluster.nodes or target.config().state_machine is not None:
        return  # a node with a plug-in does not replay its log to check its database
    if not _has_intact_snapshot(target):
        return

    target.checks_database = True
    with injection.supervisor.holding(target):
        target.kill()
        if name := flip_bit(target.database_dir / DATABASE, injection.random):
            await injection.sustain(f"{injection.target_name} is killed, and a bit flips in {name} of its {DATABASE}")


async def damage_running_state(injection: Injection) -> None:
    """Make a running node's state diverge by inserting ``WRONG_ROW``, as soon as its database is writable."""
    aim_at_damaged_node(injection)
    if injection.cluster.fewest_voters < 2:
        return  # it takes a second voter to detect the damage

    # A peer under repair cannot help to outvote the target.
    model = injection.cluster.fault_model
    while model.impaired() - {injection.target.node_id} or not _add_wrong_row(chat_target(injection).process):
        await trio.sleep(POLL_S)
        if injection.cluster.fewest_voters < 2:
            return  # an operator action may have removed voters meanwhile

    injection.cluster.has_wrong_row = True
    await injection.sustain(f"the {DATABASE} of {injection.target_name} gets {WRONG_ROW}")


def _database_of(process: ChatProcess | None) -> sqlite3.Connection | None:
    """Return the connection to a process's database, or None if it is not open."""
    if process is None or process.server is None:
        return None
    if process.companion and not process.companion.server.machine:
        return None

    connection = process.state_machine.database.conn
    try:
        connection.cursor().close()
    except sqlite3.ProgrammingError:
        return None  # the node has closed its database, and is about to exit
    return connection


def _add_wrong_row(process: ChatProcess | None) -> bool:
    """Insert ``WRONG_ROW`` into a node's database. Return False if the database is closed or full."""
    connection = _database_of(process)
    if process is None or connection is None or process.machine.is_database_full:
        return False

    # If the node has a transaction open, the row joins it, and committing is left to the node.
    was_in_transaction = connection.in_transaction
    connection.execute("INSERT OR IGNORE INTO closed_names VALUES (?)", (WRONG_ROW,))
    if not was_in_transaction:
        connection.commit()
    return True


def _has_wrong_row(process: ChatProcess | None) -> bool:
    connection = _database_of(process)
    select = "SELECT 1 FROM closed_names WHERE name = ?"
    return connection is not None and bool(connection.execute(select, (WRONG_ROW,)).fetchall())


class StateDamage:
    """Checks that a wrong row reaches no other node, and that its node is rebuilt."""

    def __init__(self, cluster: ChatCluster, journal: Journal) -> None:
        self._cluster = cluster
        self._journal = journal
        journal.observe(cluster.on_start, self._observe)

    def _observe(self, process: ChatProcess) -> None:
        self._journal.observe(process.node.raft.on_applied, partial(self._check, process))

    def _check(self, process: ChatProcess, *_batch: object) -> None:
        if not self._cluster.has_wrong_row or process.has_ended or process.node_id == damaged_node(self._cluster):
            return
        if not process.machine.is_database_full and _has_wrong_row(process):
            self._journal.fail("damage-spread", f"node {process.node_id} has received {WRONG_ROW}")

    def permits(self, action: str) -> bool:
        """Return whether an operator action may begin, and if so, lower ``cluster.fewest_voters`` accordingly.

        An action is refused if it could leave a damaged node as the only voter. A node with a damaged snapshot may
        serve without noticing, and lose its database later. Its repair then needs a majority of the others, so an
        action is also refused if it could leave fewer than three voters.
        """
        lost = LOST_VOTERS.get(action, 0)
        fewest = self._cluster.fewest_voters - lost
        if fewest < 2 and self._cluster.has_wrong_row:
            return False
        if lost and fewest < 3 and any(map(lacks_intact_snapshot, self._cluster.machines.values())):
            return False
        self._cluster.fewest_voters = fewest
        return True

    async def wait_for_repair(self) -> None:
        """Once all faults have healed, wait until no member has a wrong row or an alarm about its state."""
        if not damaged_node(self._cluster):
            return
        if problem := await wait_out(self._advance_repair, REPAIR_S):
            self._journal.fail("damage-remains", f"{REPAIR_S:g} s after the last fault, {problem}")

    def _remove_disputed_database(self, machine: ChatMachine) -> None:
        self._journal.note("operator", f"the operator removes the disputed {DATABASE}", machine.node_id)
        machine.kill()
        machine.remove_database()
        machine.start()

    def _advance_repair(self) -> str:
        """Return a description of what remains to be repaired, or "" if nothing does.

        Two voters cannot tell which of their states is wrong. In that case, remove the damaged database, as their
        operator would.
        """
        cluster = self._cluster
        leader = cluster.leader()
        if leader is None:
            return "there is no leader"

        voters = leader.raft.driver.core.configuration.voters
        damaged_first = sorted(cluster.member_ids(), key=lambda node_id: node_id != damaged_node(cluster))
        for node_id in damaged_first:
            machine = cluster.machines[node_id]
            if _database_of(machine.process) is None:
                return f"node {machine.node_id} is down"

            alarms = [name for name in cluster.nodes[machine.node_id].raft.alarms.details() if name in ALARMS]
            if _has_wrong_row(machine.process):
                is_one_of_two_voters = len(voters) == 2 and node_id in voters
                if alarms and is_one_of_two_voters:
                    self._remove_disputed_database(machine)
                return f"node {machine.node_id} still has {WRONG_ROW}"
            if alarms:
                return f"node {machine.node_id} still has the alarm {alarms[0]}"
        return ""
