"""Compares the chunks that a core sends and acknowledges with the obligations of a snapshot transfer."""

from telegraft.impl.raft.events import ChunkStored, Effects, Event, Unreachable
from telegraft.impl.raft.leader import Leader
from telegraft.impl.raft.messages import AppendEntriesResponse, InstallSnapshot, InstallSnapshotResponse, NodeId
from telegraft.model_checks.raft_cores.contract.history import History
from telegraft.spec.raft.obligations.snapshots import check_addressee, check_completion_report, check_progress_report


class ChunkRules:
    def __init__(self, history: History) -> None:
        self._history = history
        self._core = history.core
        self._senders: set[tuple[NodeId, int]] = set()  # of chunks, with their terms
        self._stored: set[tuple[int, int]] = set()  # snapshots and their sizes, while responses may wait for the disk

    def check(self, event: Event, effects: Effects) -> None:
        message = self._history.message
        if type(message) is InstallSnapshot:
            self._senders.add((message.source, message.term))
        if type(event) is ChunkStored:
            self._stored.add((event.base.index, event.received_bytes))

        for sent in effects.send:
            if type(sent) is not InstallSnapshotResponse:
                continue
            check_addressee(sent.target, sent.term, self._senders)
            if sent.done:
                check_completion_report(sent.index, self._core.commit_index)
            else:
                check_progress_report(sent.index, sent.offset, self._stored)
        if not self._history.unsynced:
            self._stored.clear()

        if self._core.leader is not None and self._core.snapshot is not None:
            self._note_event(event)
            self._check_streams(self._core.leader, self._core.snapshot.index, effects)

    def _note_event(self, event: Event) -> None:
        history = self._history
        if type(event) is Unreachable and event.peer in history.peers:
            history.peers[event.peer].chunks.end()

        answer = history.message
        if not isinstance(answer, AppendEntriesResponse | InstallSnapshotResponse) or answer.term != history.term:
            return
        peer = history.peers[answer.source]
        if peer.acknowledged >= self._core.log.base.index:
            peer.chunks.end()
        elif type(answer) is InstallSnapshotResponse:
            if not answer.done:
                peer.chunks.reported(answer.index, answer.offset, history.ticks)
            elif peer.acknowledged >= peer.chunks.index:
                peer.chunks.end()

    def _check_streams(self, leader: Leader, newest_index: int, effects: Effects) -> None:
        history = self._history
        for chunk in effects.chunks:
            stream = history.peers[chunk.target].chunks
            stream.send(chunk.base.index, chunk.offset, chunk.limit_bytes, newest_index, history.ticks)
        for node_id, progress in leader.progress.items():
            history.peers[node_id].chunks.check(history.ticks, is_sending=progress.snapshot is not None)
