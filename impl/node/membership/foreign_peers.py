"""Reports peers from another bootstrap or restore, and takes this node out of service if it is the one in the wrong.

``telegraft.impl.node.membership.lineage`` has the rules. A foreign peer raises an alarm for as long as it keeps
connecting. A witness against this node counts until the process ends, since the operator may have stopped it only to
back it up. That a majority has outvoted this node is stored, because after a restart it would serve again before any
peer connects.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

import trio

from telegraft.impl.node.alarms import FOREIGN_PEER, SUPERSEDED, Alarms
from telegraft.impl.node.membership.lineage import is_outvoted, is_related, is_superseded_by, is_witness, why_foreign
from telegraft.impl.node.threads.disk_io import RunBlocking
from telegraft.impl.raft.messages import NodeId
from telegraft.impl.runtime.event_loop import Wakeup
from telegraft.impl.storage.errors import DiskFull
from telegraft.impl.storage.peer_pins import Pins
from telegraft.impl.transport.framing import Hello
from telegraft.impl.transport.tcp import RECONNECT_MAX_S

GONE_AFTER_S = 6 * RECONNECT_MAX_S
"""The silence after which a foreign peer counts as stopped. A running one dials several times meanwhile."""

SEPARATE_ADVICE = (
    "the two nodes come from different bootstraps or restores, and their data cannot be merged. Decide which cluster "
    "to keep. Stop each node of the other one and move its data directory away; to use it again: telegraft member "
    "remove (if it is listed), telegraft init --join, telegraft node, telegraft member add. A node that "
    "was left out of a recovery, or got another choice of --keep-tokens, needs only `telegraft recover` with the same "
    "file and options"
)

SUPERSEDED_DETAIL = "another data directory has superseded this one, which comes from a second bootstrap or restore"


class _Contact(NamedTuple):
    evidence: str
    expires_s: float


class ForeignPeers:
    """The foreign peers that this node has met. ``introduce`` returns this node's current ``Hello`` to a peer."""

    def __init__(
        self, introduce: Callable[[NodeId], Hello], pins: Pins, alarms: Alarms, run_blocking: RunBlocking
    ) -> None:
        self._introduce = introduce
        self._pins = pins
        self._alarms = alarms
        self._run_blocking = run_blocking
        self._contacts: dict[NodeId, _Contact] = {}
        self._witnesses: dict[NodeId, Hello] = {}
        self._wake = Wakeup()
        if pins.is_superseded:
            alarms.activate(SUPERSEDED, SUPERSEDED_DETAIL)

    @property
    def is_superseded(self) -> bool:
        return SUPERSEDED in self._alarms

    def check_invariants(self) -> None:
        assert not self._contacts or FOREIGN_PEER in self._alarms, "a foreign peer raises an alarm"
        assert not self._pins.is_superseded or self.is_superseded, "an outvoted node stays out of service"

    def is_related(self, hello: Hello) -> bool:
        """Whether a peer that is not foreign is known to be of this cluster. A node that waits to be added is not."""
        return is_related(self._introduce(hello.source), hello)

    async def screen(self, hello: Hello) -> str:
        """Return the evidence that a peer comes from another bootstrap or restore, or "" if there is none.

        Such a peer raises an alarm, and may also show that this node's data directory has been superseded.
        """
        ours = self._introduce(hello.source)
        evidence = why_foreign(ours, hello)
        if not evidence:
            return ""

        self._contacts[hello.source] = _Contact(evidence, trio.current_time() + GONE_AFTER_S)
        self._report()
        self._wake.notify()
        if is_witness(ours, hello):
            self._witnesses[hello.source] = hello
            await self.check_superseded()
        return evidence

    async def check_superseded(self) -> None:
        """Activate or clear the alarm that another data directory has taken this node's place.

        The evidence comes from witnesses: foreign peers that know this node by another directory or incarnation. Call
        this after recording a peer's directory too, because that may disqualify a witness.
        """
        if self._pins.is_superseded:
            return

        witnesses = [hello for peer, hello in self._witnesses.items() if is_witness(self._introduce(peer), hello)]
        if witnesses and is_outvoted(self._introduce(witnesses[0].source), witnesses):
            self._alarms.activate(SUPERSEDED, SUPERSEDED_DETAIL)
            with suppress(DiskFull):  # the next handshake tries again
                await self._run_blocking(self._pins.mark_superseded)
        elif any(is_superseded_by(self._introduce(witness.source), witness) for witness in witnesses):
            self._alarms.activate(SUPERSEDED, SUPERSEDED_DETAIL)
        else:
            self._alarms.clear(SUPERSEDED)

    async def expire_contacts(self) -> None:
        """Background task: end the alarm once the foreign peers have stopped connecting."""
        while True:
            await self._wake.wait()
            while self._contacts:
                due_s = min(contact.expires_s for contact in self._contacts.values())
                await trio.sleep_until(due_s)
                self._contacts = {
                    peer: contact for peer, contact in self._contacts.items() if contact.expires_s > due_s
                }
                self._report()

    def _report(self) -> None:
        if self._contacts:
            peer = min(self._contacts)
            detail = f"node {peer} is refused, because {self._contacts[peer].evidence}: {SEPARATE_ADVICE}"
            self._alarms.activate(FOREIGN_PEER, detail)
        else:
            self._alarms.clear(FOREIGN_PEER)
