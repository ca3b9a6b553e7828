"""On SIGTERM, a real leader process transfers leadership before it exits, and no client call is lost.

The old leader's log distinguishes a transfer from an election after a timeout. Election timeouts are five times the
production values, and longer on a busy machine, to leave time for the transfer and prevent other elections.
"""

import json
import os
import sys
from dataclasses import dataclass, field
from pathlib import Path

import pytest
import trio

from telegraft.harness.bench.failover import WRITE_PAUSE_S, LeaderWatch
from telegraft.harness.chat.cluster import SEGMENT_BYTES, Cluster, prepare_direct
from telegraft.harness.cluster.machine_load import LoadMonitor
from telegraft.impl.client.client import Client
from telegraft.impl.client.errors import NotDone, OutcomeUnknown
from telegraft.impl.client.http.connections import open_http

pytestmark = pytest.mark.long

ELECTION_TICKS = 150
TICK_MS = 10

CALLS_AFTER = 20
"""Answered once the old leader is gone."""

PATIENCE_S = 240.0
"""For starting three nodes on a machine that is busy with much else."""


@dataclass
class Ended:
    """What was seen of the end of a leader."""

    in_order: bool = False
    old_log: str = ""
    new_leader: int = 0
    new_term: int = 0
    lost: list[str] = field(default_factory=list)  # calls without an answer, in words
    answered: list[str] = field(default_factory=list)
    read_back: list[str] = field(default_factory=list)


def handed_over_to(log: str) -> tuple[int, int] | None:
    """Return the target and the term of the leadership transfer in a node's log, or None."""
    records = [json.loads(line) for line in log.splitlines() if line.startswith("{")]
    output = [record for record in records if record["event"] == "leadership transferred"]
    return (output[-1]["to"], output[-1]["term"]) if output else None


async def stop_leader(cluster: Cluster) -> Ended:
    """Send SIGTERM to the leader while a client writes one message after the other."""
    seen = Ended()
    async with (
        Client(cluster.client_urls(), timeout_s=PATIENCE_S, attempt_timeout_s=PATIENCE_S / 10) as client,
        open_http(PATIENCE_S) as http,
        trio.open_nursery() as nursery,
    ):
        watch = LeaderWatch(cluster, http, PATIENCE_S)
        user = client.as_user((await client.create_user("ann")).user_id)
        chat = (await user.create_chat("tea")).chat_id
        leader, _ = await watch.wait_until_healthy()
        gone = trio.Event()

        async def write(*, stopped: trio.Event) -> None:
            left = CALLS_AFTER
            while left:
                left -= gone.is_set()
                text = f"message {len(seen.answered) + len(seen.lost)}"
                try:
                    await user.send(chat, text)
                except (NotDone, OutcomeUnknown) as error:
                    seen.lost.append(f"{text}: {error}")
                else:
                    seen.answered.append(text)
                await trio.sleep(WRITE_PAUSE_S)
            stopped.set()

        stopped = trio.Event()
        nursery.start_soon(lambda: write(stopped=stopped))
        while len(seen.answered) < CALLS_AFTER:
            await trio.sleep(0.01)
        seen.in_order = await cluster.nodes[leader].stop()
        gone.set()
        await stopped.wait()
        seen.new_leader, seen.new_term = await watch.wait_until_healthy(without={leader})
        while page := (await user.read(chat, after=1 + len(seen.read_back))).items:
            seen.read_back += [item.text for item in page]
        seen.old_log = cluster.nodes[leader].log_path.read_text()
    return seen


async def ended(folder: Path, *, planted: bool = False) -> Ended:
    tick_ms = round(TICK_MS * LoadMonitor(lambda: [os.getpid()]).slowdown)
    options = {"election_ticks": ELECTION_TICKS, "tick_ms": tick_ms, "check_invariants": True}
    cluster = prepare_direct(folder, nodes=3, name="handover", options=options)
    for node in cluster.nodes.values():
        node.move_on_after = lambda seconds: trio.move_on_after(PATIENCE_S)
        node.segment_bytes = SEGMENT_BYTES  # formats the directory without another process
    if planted:
        for node in cluster.nodes.values():
            program = [sys.executable, "-P", "-m", "telegraft.harness.tests.real_nodes.node_without_transfer"]
            node.command = [*program, str(node.config_path.resolve())]
    try:
        with trio.fail_after(PATIENCE_S):
            await cluster.start()
            return await stop_leader(cluster)
    finally:
        await cluster.stop()
        cluster.kill_now()


async def test_at_sigterm_a_leader_transfers_leadership_before_it_exits_and_no_call_is_lost(tmp_path: Path) -> None:
    seen = await ended(tmp_path)
    assert seen.in_order
    assert handed_over_to(seen.old_log) == (seen.new_leader, seen.new_term)
    assert seen.lost == []
    assert seen.read_back == seen.answered


async def test_the_log_of_a_leader_that_exits_at_once_shows_no_transfer(tmp_path: Path) -> None:
    seen = await ended(tmp_path, planted=True)
    assert seen.in_order
    assert seen.new_leader
    assert handed_over_to(seen.old_log) is None
    assert seen.read_back == seen.answered, "what was acknowledged is there all the same"
