"""The fault ``second-bootstrap``: a node of another cluster with the same name runs at a member's address.

This is a machine that starts without its volume and is initialized again. Its real disk returns when the fault ends.
The stray node has another client port, because no node can keep clients from using the wrong cluster.
"""

import tempfile
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any
from weakref import WeakKeyDictionary

from telegraft.harness.simulation.chat.machines import ChatCluster, ChatMachine, ChatProcess, chat_target
from telegraft.harness.simulation.cluster.machines import HTTP_PORT
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.faults.injection import Injection
from telegraft.impl.raft import Core
from telegraft.impl.raft.events import Effects, Event, Receive
from telegraft.impl.runtime import log_events
from telegraft.impl.runtime.config import NodeConfig

STARTED = "stray node started"

_DIRECTORIES: WeakKeyDictionary[ChatCluster, list[str]] = WeakKeyDictionary()
"""The directory ids of each run's stray nodes. Those that run at the same time may form a cluster of their own."""


class StrayMachine(ChatMachine):
    """A machine outside of the cluster under test. No other check observes it."""

    def config(self) -> NodeConfig:
        return super().config().model_copy(update={"http": f"{self.host}:{HTTP_PORT + 1}", "state_machine": None})


def explains(journal: Journal, process: ChatProcess, line: Mapping[str, Any]) -> bool:
    """Return whether a log line comes from a stray node, or is the expected complaint about one."""
    if isinstance(process.machine, StrayMachine):
        return not line.get("exc_info")
    is_complaint = line["event"].startswith(log_events.PEER_REFUSED) or line.get("alarm") == "foreign-peer"
    return is_complaint and journal.coverage[STARTED] > 0


def _stray_machine(injection: Injection, members: tuple[int, ...]) -> StrayMachine:
    """Return a machine with the target's address that belongs to a second cluster on the same network."""
    real = chat_target(injection).cluster
    folder = Path(tempfile.mkdtemp(dir=real.folder))
    options = real.options | {"chat_process": "none"}
    other = ChatCluster(
        real.clock, folder, 0, seed=injection.random.getrandbits(64), options=options, limits=real.limits
    )
    other.network = real.network
    other.nursery = real.nursery
    other.initial_members = members
    other.machines = real.machines  # ``ChatMachine.config`` looks up the peers' URLs here
    other.on_exit = lambda *_: None  # the stray node may fail when another fault powers off the shared host
    return StrayMachine(other, injection.target.node_id)


async def bootstrap_again(injection: Injection) -> None:
    """Replace the target with a newly bootstrapped node, and check that the two clusters do not mix.

    The new, stray node has the target's address. Its members are either itself alone, or also the initial members of
    the real cluster. The real node returns when the fault ends.
    """
    target_name = injection.target_name
    journal = injection.journal
    if injection.target.process is None:
        return

    peers = injection.random.choice(((), injection.cluster.initial_members))
    members = tuple(sorted({injection.target.node_id, *peers}))
    stray = _stray_machine(injection, members)
    stray_directories = _DIRECTORIES.setdefault(chat_target(injection).cluster, [])

    def check_step(process: ChatProcess, _core: Core, event: Event, _effects: Effects) -> None:
        """Fail the run if the stray node accepts a Raft message from a node of the real cluster."""
        known_peers = process.node.raft.peer_verifier.known()
        stray_ids = [peer.node_id for peer in known_peers if peer.directory_id in stray_directories]
        if isinstance(event, Receive) and event.message.source not in stray_ids:
            journal.fail("mixed-clusters", f"the new {target_name} takes a message from node {event.message.source}")

    def observe(process: ChatProcess) -> None:
        journal.observe(process.node.raft.driver.on_step, partial(check_step, process))
        stray_directories.append(process.node.raft.peer_verifier.directory_id)

    journal.observe(stray.cluster.on_start, observe)
    journal.coverage[STARTED] += 1
    with injection.supervisor.holding(injection.target):
        injection.target.kill()
        stray.start()
        try:
            await injection.sustain(
                f"{target_name} is killed and bootstrapped on another disk, with the members {list(members)}"
            )
        finally:
            stray.kill()
            _check_real_nodes(injection, stray_directories)


def _check_real_nodes(injection: Injection, stray_directories: list[str]) -> None:
    """Fail the run if a real node has accepted a stray node as its peer, or has stopped serving because of it."""
    for node_id, node in injection.cluster.nodes.items():
        if any(pin.directory_id in stray_directories for pin in node.raft.peer_verifier.known()):
            injection.journal.fail("mixed-clusters", f"node {node_id} has accepted the new {injection.target_name}")
        if node.raft.peer_verifier.superseded:
            injection.journal.fail(
                "mixed-clusters", f"the new {injection.target_name} has taken node {node_id} out of service"
            )
