"""The follower role: store entries and snapshots, and request read indexes.

Unlike a ``Leader``, the ``Follower`` always exists, because an old leader's messages may arrive at any time. It shares
its ``Core``'s log, commit index and effects.

*Appends* (paper 5.3, figure 2). Matching entries are kept, and the log is truncated only at a conflict. A rejection
names the last index where the logs may agree, so a conflict costs one round trip per term. An append that would replace
a committed entry stops the node. *Snapshots* (section 7) arrive in chunks, which the driver stores and reports; after
the last, the log starts at the snapshot. For *reads*, see ``read_index_requests``.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from telegraft.impl.raft.events import ChunkStored, ProtocolViolation, ReadReady, StoreChunk, Token
from telegraft.impl.raft.messages import (
    NO_ROUND,
    NOBODY,
    AppendEntries,
    AppendEntriesResponse,
    Entry,
    InstallSnapshot,
    InstallSnapshotResponse,
    ReadIndex,
    ReadIndexResponse,
)
from telegraft.impl.raft.read_index_requests import ReadIndexRequests
lazy from telegraft.impl.raft.core import Core


class Follower:
    """Handles a leader's messages, and this member's reads while it is not the leader."""

    def __init__(self, core: Core) -> None:
        self._core = core
        self._log = core.log
        self._settings = core.settings
        self._read_requests = ReadIndexRequests(core.settings)
        self.receiving: InstallSnapshot | None = None
        """The latest chunk of an incomplete snapshot, without its data."""

    # --- the log ---------------------------------------------------------------------------------------------------

    def append_entries(self, message: AppendEntries) -> None:
        core = self._core
        base = self._log.base
        if message.term < core.term:
            self._answer_old(message)
            return
        prev_log_index = message.prev_log_index
        entries = message.entries
        last_new = prev_log_index
        for entry in entries:
            last_new += 1
            if entry.index != last_new:
                raise ProtocolViolation(f"append from {message.source} with entries that are not dense: {message}")

        core.follow(message.term, message.source)
        if prev_log_index < base.index:
            # Entries in the snapshot are committed, and the same in the leader's log: skip them.
            if last_new < base.index:
                self._answer_append(message, success=True, index=last_new)
                return
            entries = entries[base.index - prev_log_index :]
            at_base = message.entries[base.index - prev_log_index - 1]
            if at_base.term != base.term:
                raise ProtocolViolation(
                    f"entry {base.index} of term {at_base.term} would replace the committed entry of term {base.term}"
                )
        elif not self._log.matches(prev_log_index, message.prev_log_term):
            self._answer_append(message, success=False, index=prev_log_index)
            return
        self._store(entries)
        core.advance_commit(min(message.leader_commit, last_new))
        self._answer_append(message, success=True, index=last_new)

    def _store(self, entries: Sequence[Entry]) -> None:
        """Append the new entries. The log is truncated only at a conflict (figure 2, AppendEntries 3 and 4)."""
        last_index = self._log.last_index
        for position, entry in enumerate(entries):
            if entry.index <= last_index and self._log.matches(entry.index, entry.term):
                continue
            if entry.index <= self._core.commit_index:
                raise ProtocolViolation(
                    f"entry {entry.index} of term {entry.term} would replace the committed entry of term "
                    f"{self._log.term_at(entry.index)}"
                )
            self._core.append(entries[position:])
            return

    def _answer_old(self, message: AppendEntries | InstallSnapshot) -> None:
        """Reject a message from the leader of an older term, with a response that carries only the newer term.

        The response omits the request's round number: the sender may lead again when it arrives, and would then take
        the old number as a confirmation of newer reads.
        """
        core = self._core
        core.send_gated(
            AppendEntriesResponse(
                group=self._settings.group,
                source=core.node_id,
                target=message.source,
                term=core.term,
                success=False,
                index=0,
                hint_index=0,
                hint_term=0,
                round=NO_ROUND,
                incarnation=self._core.incarnation,
            )
        )

    def _answer_append(self, message: AppendEntries, *, success: bool, index: int) -> None:
        """Respond to an append.

        A heartbeat is answered at once, with the durable index, so that a member whose disk is busy, full or hung can
        still confirm its leader. All other responses wait until the entries that they acknowledge are durable.
        """
        core = self._core
        log = self._log
        hint_index = 0
        hint_term = 0
        if not success:
            hint_index = log.agreement_before(message.prev_log_index, message.prev_log_term)
            hint_term = log.term_at(hint_index) or 0
        at_once = success and not message.entries and core.disk_lacks_only_entries
        response = AppendEntriesResponse(
            group=self._settings.group,
            source=core.node_id,
            target=message.source,
            term=core.term,
            success=success,
            index=min(index, log.stable) if at_once else index,
            hint_index=hint_index,
            hint_term=hint_term,
            round=message.round,
            incarnation=self._core.incarnation,
            lease_ms=self._settings.lease_ms,
        )
        if at_once:
            core.effects.send.append(response)
        else:
            core.send_gated(response)

    # --- snapshots -------------------------------------------------------------------------------------------------

    def install_snapshot(self, message: InstallSnapshot) -> None:
        core = self._core
        if message.term < core.term:
            self._answer_old(message)
            return
        core.follow(message.term, message.source)
        if message.base.index <= core.commit_index:
            self._answer_snapshot(message, core.commit_index, message.offset, done=True)
            return
        self.receiving = replace(message, data=b"")
        core.effects.store.append(StoreChunk(message.base, message.offset, message.data, message.total_bytes))

    def chunk_stored(self, event: ChunkStored) -> None:
        """Acknowledge a stored chunk. After the last one, the snapshot replaces the log up to its end.

        This is safe even if another member leads by now: the whole snapshot is committed, and entries that it drops
        conflict with it. A leader has all committed entries in its log, and ignores the snapshot.
        """
        core = self._core
        if event.complete and event.base.index > core.commit_index and core.leader is None:
            core.install(event.base)
        request = self.receiving
        if request is None or request.base != event.base or request.term != core.term or core.leader is not None:
            return
        if event.base.index <= core.commit_index:
            self.receiving = None
            self._answer_snapshot(request, core.commit_index, event.received_bytes, done=True)
        else:
            self._answer_snapshot(request, event.base.index, event.received_bytes, done=False)

    def _answer_snapshot(self, message: InstallSnapshot, index: int, offset: int, *, done: bool) -> None:
        self._core.send_gated(
            InstallSnapshotResponse(
                group=self._settings.group,
                source=self._core.node_id,
                target=message.source,
                term=self._core.term,
                index=index,
                offset=offset,
                done=done,
                round=message.round,
                incarnation=self._core.incarnation,
            )
        )

    # --- reads -----------------------------------------------------------------------------------------------------

    @property
    def pending_reads(self) -> int:
        return self._read_requests.pending

    def read(self, tokens: Sequence[Token]) -> None:
        if self._core.leader_id == NOBODY:
            for token in tokens:
                self._core.refuse(token, "not-leader")
            return
        for token in self._read_requests.add(tokens):
            self._core.refuse(token, "overloaded")
        self._ask_leader()

    def _ask_leader(self) -> None:
        context = self._read_requests.begin()
        if context is not None:
            self._core.effects.send.append(
                ReadIndex(
                    group=self._settings.group,
                    source=self._core.node_id,
                    target=self._core.leader_id,
                    term=self._core.term,
                    run_id=self._settings.run_id,
                    context=context,
                )
            )

    def answered(self, message: ReadIndexResponse) -> None:
        """Grant or refuse the reads that waited for this ReadIndex response. Ignore responses from before a restart."""
        if message.run_id != self._settings.run_id:
            return
        tokens = self._read_requests.answered(message.context)
        if message.granted:
            self._core.effects.reads.extend(ReadReady(token, message.index) for token in tokens)
        else:
            for token in tokens:
                self._core.refuse(token, "not-leader")
        self._ask_leader()

    @property
    def ticks_to_read_request(self) -> int:
        """The number of ticks after which the leader is asked again."""
        return self._read_requests.remaining_ticks

    def tick(self, count: int) -> None:
        self._read_requests.tick(count)
        self._ask_leader()

    def withdraw(self, token: Token) -> None:
        if self._read_requests.withdraw(token):
            self._core.refuse(token, "read-timeout")
            self._ask_leader()

    def leader_changed(self) -> None:
        for token in self._read_requests.drop():
            self._core.refuse(token, "lost-leadership")
