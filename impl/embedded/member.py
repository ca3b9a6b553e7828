"""Connects a replica to the generic node: stamps commands on the leader, and releases confirmed results."""

from collections import OrderedDict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any

import trio
from msgspec import msgpack
from msgspec.structs import replace

from telegraft.impl.embedded.config import EmbeddedConfig
from telegraft.impl.embedded.confirmation import Confirmation
from telegraft.impl.embedded.log_time import LogTime
from telegraft.impl.embedded.records import FIRST_VERSION, Call, Command, Format13Command, Receipt, Response
from telegraft.impl.embedded.replica import Answer, Replica
from telegraft.impl.embedded.responses import anonymous_caller
from telegraft.impl.embedded.snapshot_replay import replay
from telegraft.impl.embedded.state_hashes import StateHashes
from telegraft.impl.node import reasons
from telegraft.impl.node.alarms import DIVERGED
from telegraft.impl.node.disk.data_directory import OpenDirectory
from telegraft.impl.node.environment import Environment
from telegraft.impl.node.membership.member_versions import ASSUMED
from telegraft.impl.node.node import Node
from telegraft.impl.node.replication.futures import LeaderChanged
from telegraft.impl.node.service import Consistency, NodeStatus, NotDone, OutcomeUnknown
from telegraft.impl.node.state_machine import Application
from telegraft.impl.runtime.formats import FORMAT_13
from telegraft.impl.runtime.stall import run_until_stalled
from telegraft.impl.storage.peer_pins import PeerVersion
from telegraft.impl.transport.framing import Hello
from telegraft.impl.transport.peer_tls import PeerSecurity

HAND_OVER_ELECTION_TIMEOUTS = 3
"""How long a node that is being closed waits for a snapshot, and then for a successor."""


def version_of(peer: PeerVersion | Hello) -> int:
    """Return the version of a peer's state machine, which it announces as the schema of its commands."""
    return peer.schema if peer.format else FIRST_VERSION  # a record without a format has only assumed its schema


class EmbeddedMember:
    """A cluster member that serves a user's state machine. Use it only on the thread of its trio loop."""

    def __init__(
        self,
        config: EmbeddedConfig,
        environment: Environment,
        opened: OpenDirectory[Replica],
        hashes: StateHashes,
        security: PeerSecurity | None,
    ) -> None:
        self.config = config
        self.environment = environment
        self.security = security
        self.replica = opened.machine
        self._changed = trio.Event()
        self._anonymous_calls: OrderedDict[str, int] = OrderedDict()  # the commit index at the start of each open one

        application = Application(
            to_entry=self._to_entry,
            encode_command=msgpack.encode,
            decode_command=msgpack.Decoder(Call).decode,
            encode_response=msgpack.encode,
            decode_response=msgpack.Decoder(Response).decode,
            hides_outcome=lambda _, response: response.status == "expired",
            is_in_memory=True,
            is_quick=self.replica.is_quick,
            digest=lambda state, _exported: state.digest(),
            replay=None if config.machine_factory is None else partial(replay, config, environment.disk),
            has_subscribers=lambda: config.check_results,  # the leader waits for this node's outcomes
            announce=lambda hello: replace(hello, schema=config.version),
            record_peer=self._record_peer,
            on_applied=self._on_change,
            on_restored=self._on_change,
        )
        self.raft: Node[Replica] = Node(config, environment, opened, application)
        self.network = self.raft.tcp_network(security)
        self._confirmation: Confirmation = Confirmation(self.raft, hashes, needs_quorum=config.check_results)
        self._restart_time()

        self._writes = replace(self.raft.writes.kind, execute=self._write, submit=None)
        self.raft.requests.register(self._writes)
        self.raft.on_leader_change += [self._restart_time, self._on_change]
        self.raft.clock.on_check.append(self._on_change)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run the node, without its network, until it is cancelled or fails."""
        tasks: list[Callable[[], Awaitable[None]]] = [
            self._confirmation.run,
            partial(self.raft.eraser.run, self._erase_copies),
        ]
        if self.security is not None:
            environment = self.environment
            tasks.append(
                partial(self.security.certificates.watch, environment.detached_thread, environment.wall_clock_s)
            )
        await self.raft.run(self.network, tasks, task_status=task_status)

    async def _erase_copies(self) -> None:
        if not self.replica.is_unchecked_replay():  # which may yet stop the node
            await self.raft.copies.erase_expired()

    async def prepare_to_stop(self) -> None:
        """Try to take a snapshot, so that newer code need not replay this code's commands, and to hand over."""
        raft = self.raft
        timeout_s = HAND_OVER_ELECTION_TIMEOUTS * self.config.election_ticks * self.config.tick_ms / 1000

        async def progress() -> object:
            return raft.captures.progress()

        # A snapshot would replace the entries from which the previous code can recover.
        is_in_doubt = self.replica.is_unchecked_replay()
        if self.replica.changed_index and raft.alarms.blocking is None and not is_in_doubt:
            await run_until_stalled(partial(raft.snapshotter.cover, self.replica.changed_index), progress, timeout_s)
        await raft.hand_over(timeout_s)

    async def _record_peer(self, hello: Hello) -> None:
        self._confirmation.forget(hello.source)

    # --- changes -----------------------------------------------------------------------------------------------------

    def _restart_time(self) -> None:
        self._time = LogTime(self.raft.clock, self.environment.monotonic_ms, self.replica.time_ms)

    def _on_change(self) -> None:
        self._time.observe(self.replica.time_ms)
        self._confirmation.check()
        self._changed.set()
        self._changed = trio.Event()

    async def until(self, condition: Callable[[], bool]) -> None:
        """Wait for a condition. It is tested after each change of the state or the leader, and periodically."""
        while not condition():
            await self._changed.wait()

    # --- commands ----------------------------------------------------------------------------------------------------

    async def execute(self, call: Call, timeout_s: float) -> Response:
        """Return the confirmed response to a call. Raises ``NotDone`` or ``OutcomeUnknown``."""
        self.raft.alarms.check_in_service()
        commit_index = self.raft.driver.core.commit_index
        if anonymous_caller(call.request_id) == self.config.node_id:
            self._anonymous_calls[call.request_id] = commit_index
            # Every open or future call lands after what was committed when the oldest open one began.
            call = replace(call, finished_index=next(iter(self._anonymous_calls.values())))

        seen_index = commit_index
        may_be_applied = False

        async def attempt(deadline: float) -> Response:
            nonlocal seen_index, may_be_applied
            while True:  # ends with NotDone at the deadline
                try:
                    request = replace(call, seen_index=seen_index)
                    response: Response = await self.raft.requests.run_on_leader(self._writes, request, deadline)
                except OutcomeUnknown:
                    may_be_applied = True
                    raise
                if response.status != "expired":
                    return response
                if may_be_applied:
                    raise OutcomeUnknown("an earlier attempt may have succeeded, and its response is no longer stored")
                seen_index = response.index

        try:
            return await self.raft.captures.outlast(attempt, timeout_s)
        finally:
            self._anonymous_calls.pop(call.request_id, None)

    async def _write(self, call: Call, deadline: float) -> Response:
        """On the leader, make one attempt to commit a command and to have its outcome confirmed."""
        if DIVERGED in self.raft.alarms:  # the caller retries until this node is rebuilt or has resigned
            raise NotDone(
                reasons.NOT_READY, f"the leader is out of service: {self.raft.alarms.details()[DIVERGED.name]}"
            )
        generation = self.replica.generation
        response: Response = await self.raft.writes.write(call, deadline)
        if response.status == "expired":
            return response

        def is_confirmed() -> bool:
            if self._confirmation.is_confirmed(response.index, generation, is_query=False):
                return True
            if self.raft.driver.core.role != "leader":
                raise LeaderChanged
            return False

        with trio.move_on_at(deadline):
            await self.until(is_confirmed)
            return response
        raise OutcomeUnknown(f"the command is committed, but {self._confirmation.why_unconfirmed()}")

    def _to_entry(self, call: Call | Receipt) -> bytes:
        """Return the payload of a log entry that every member can read. Raises ``NotDone``."""
        if isinstance(call, Receipt):
            return msgpack.encode(call)
        peers = self.raft.versions.members()
        if not self.replica.is_versioned:
            # A crash in a first handshake leaves a peer's release unknown, which must not lower the first version.
            peers = tuple(peer for peer in peers if peer.revision != ASSUMED)

        self._confirmation.check_room()
        layout = Format13Command if self.raft.versions.supports(FORMAT_13) else Command
        command = layout(
            request_id=call.request_id,
            command=call.command,
            seen_index=call.seen_index,
            keep_responses=call.keep_responses,
            fingerprint=call.fingerprint,
            keep_response_bytes=self.config.keep_response_bytes,
            time_ms=self._time.stamp_ms(),
            version=min([self.config.version, *map(version_of, peers)]),
            needs_receipt=self.config.check_results,
            finished_index=call.finished_index,
            asks_for_hash=self._confirmation.marks_entry(),
        )
        return msgpack.encode(command)

    # --- queries -----------------------------------------------------------------------------------------------------

    async def query(self, query: Any, consistency: Consistency, timeout_s: float) -> Answer:
        """Return the answer to a query, once the commands that it reflects are confirmed. Raises ``NotDone``."""

        async def attempt(deadline: float) -> Answer:
            answer: Answer = await self.raft.reads.query(query, consistency, deadline)
            index = answer.applied_index
            if consistency == "stale":  # it must work without a majority
                index = min(index, self.replica.replayed_index)
            with trio.move_on_at(deadline):
                await self.until(partial(self._confirmation.is_confirmed, index, answer.generation, is_query=True))
                self._confirmation.check_undisputed()
                return answer
            raise NotDone(reasons.READ_TIMEOUT, self._confirmation.why_unconfirmed())

        async def attempt_with_retries(deadline: float) -> Answer:
            return await self.raft.requests.retry(partial(attempt, deadline), deadline, has_effect=False)

        return await self.raft.captures.outlast(attempt_with_retries, timeout_s)

    async def next_answer(self, query: Any, previous: Answer | None) -> Answer:
        """Answer a query once the state has changed since ``previous``, however long the cluster is unavailable.

        Raises ``NotDone`` if this node is no longer a member.
        """
        replica = self.replica

        def has_changed() -> bool:
            if previous is None or replica.generation != previous.generation:
                return True
            return replica.changed_index > previous.applied_index

        def may_answer() -> bool:
            membership = self.raft.status().membership
            if membership in ("removed", "superseded"):
                raise NotDone(reasons.NO_PLACE, f"node {self.config.node_id} is {membership}: use another node")
            return has_changed()

        while True:
            await self.until(may_answer)
            with suppress(NotDone):
                return await self.query(query, "linearizable", self.raft.limits.request_timeout_s)
            await self._changed.wait()

    async def next_status(self, previous: NodeStatus | None) -> NodeStatus:
        """Return the status once it may differ from ``previous`` in more than the ages that it reports."""
        status = self.raft.status()
        if (
            previous is not None
            and replace(status, comparison=previous.comparison, write_ms=previous.write_ms) == previous
        ):
            await self._changed.wait()
        return self.raft.status()
