"""Log replication: the leader's appends and the followers' responses (paper 5.3).

A leader sends the entries after one that the follower should have. If the follower has it, it appends the new ones and
reports the index up to which the logs agree (``match_index``). Otherwise it rejects the request, and the leader retries
one entry earlier. A response waits until the entries it acknowledges are durable. A heartbeat is answered immediately,
with the index that is durable at that time.
"""

from telegraft.spec.raft.commitment import (
    advance_commit_index,
    append,
    is_counted_member,
    is_from_named_incarnation,
    recipients,
    set_commit_index,
)
from telegraft.spec.raft.reads import confirm_reads
from telegraft.spec.raft.rules import log_is_ok, term_at, with_entries
from telegraft.spec.raft.state import (
    LEADER,
    NOBODY,
    AppendEntriesRequest,
    AppendEntriesResponse,
    Id,
    InstallSnapshot,
    InstallSnapshotResponse,
    Server,
    Value,
)
from telegraft.spec.raft.step_builder import Step, follow, require, with_item


def client_request(step: Step, *values: Value) -> None:
    """Append these client values to the leader's log (Raft paper, figure 2, Leaders)."""
    require(step.server.role == LEADER, "only a leader takes requests")
    for value in values:
        append(step, value)
    advance_commit_index(step)


def append_entries(step: Step, j: Id, prev_log_index: int, count: int, commit_index: int | None = None) -> None:
    """The leader sends ``j`` the ``count`` entries after ``prev_log_index``; a heartbeat has none. The message carries
    ``commit_index`` (None: the leader's own), but no more than the index of its last entry."""
    server = step.server
    constants = step.constants
    require(server.role == LEADER, "only a leader sends entries")
    require(j != step.id, "a leader sends itself nothing")
    require(j in recipients(step), "only members, and members that are being removed, are sent entries")
    require(server.base_index <= prev_log_index, "earlier entries are only in the snapshot")
    require(0 <= count <= constants.max_entries, "a message holds at most max_entries entries")
    known = commit_index is None or commit_index <= server.commit_index
    require(known, "the leader does not know this index to be committed")

    last_entry = prev_log_index + count
    require(last_entry <= len(server.log), "only entries of the log are sent")
    if not step.features.pipelining:
        require(prev_log_index == server.next_index[j - 1] - 1, "an append begins at nextIndex")
        all_that_fit = min(len(server.log), prev_log_index + constants.max_entries)
        require(last_entry == all_that_fit, "an append holds all entries that fit")

    step.sent.append(
        AppendEntriesRequest(
            source=step.id,
            dest=j,
            term=server.current_term,
            prev_log_index=prev_log_index,
            prev_log_term=term_at(server.log, prev_log_index),
            entries=server.log[prev_log_index:last_entry],
            commit_index=min(server.commit_index if commit_index is None else commit_index, last_entry),
            round=server.round,
        )
    )


def accept_leader(step: Step, message: AppendEntriesRequest | InstallSnapshot) -> bool:
    """Follow the leader that sent this message, and return True; or refuse a message of an older term, and return False
    (figure 2, AppendEntries rule 1; figure 13, rule 1)."""
    if message.term < step.server.current_term:
        response = AppendEntriesResponse(step.id, message.source, step.server.current_term, False, 0)
        step.gated.append(step.signed(response))
        return False
    require(
        step.server.role != LEADER or message.term > step.server.current_term, "two leaders in one term: never enabled"
    )
    follow(step, message.term, message.source)
    return True


def receive_append_entries(step: Step, message: AppendEntriesRequest) -> None:
    """Check and append a leader's entries (figure 2, AppendEntries receiver)."""
    if not accept_leader(step, message):
        return
    server = step.server
    prev_log_index = message.prev_log_index
    entries = message.entries
    last_new = prev_log_index + len(entries)
    if prev_log_index < server.base_index:  # the snapshot is committed, so its entries are the same: skip them
        entries = entries[server.base_index - prev_log_index :]
        prev_log_index = min(server.base_index, last_new)
    elif not log_is_ok(server.log, prev_log_index, message.prev_log_term):
        respond_to_append(step, message, success=False, match_index=0)
        return
    step.become(log=with_entries(server.log, prev_log_index, entries))
    set_commit_index(step, max(server.commit_index, min(message.commit_index, last_new)))
    respond_to_append(step, message, success=True, match_index=last_new)


def respond_to_append(step: Step, message: AppendEntriesRequest, *, success: bool, match_index: int) -> None:
    """Respond to an append request once the acknowledged entries are durable. A heartbeat is answered at once, with the
    last index that is already durable, so that a slow disk does not keep a server from confirming its leader."""
    server = step.server
    term = server.current_term
    is_heartbeat = step.features.fsync and success and not message.entries
    if is_heartbeat and term_is_durable(server) and server.base_index <= step.stable:
        durable = min(match_index, step.stable)
        response = AppendEntriesResponse(step.id, message.source, term, True, durable, message.round)
        step.sent.append(step.signed(response))
        return
    response = AppendEntriesResponse(step.id, message.source, term, success, match_index, message.round)
    step.gated.append(step.signed(response))


def term_is_durable(server: Server) -> bool:
    """Return whether the current term and vote are durable."""
    return {(image.current_term, image.voted_for) for image in server.disk} == {(server.current_term, server.voted_for)}


def receive_append_entries_response(step: Step, message: AppendEntriesResponse | InstallSnapshotResponse) -> None:
    """Record at the leader how much of the log a follower has (Raft paper, figure 2, Leaders) and which round of
    heartbeats the follower has answered (dissertation 6.4)."""
    server = step.server
    j = message.source
    if not is_counted_member(step, j):
        return
    if not is_from_named_incarnation(step, message):
        return
    if message.term > server.current_term:
        follow(step, message.term, NOBODY)
        return
    if message.term < server.current_term or server.role != LEADER:
        return
    if isinstance(message, InstallSnapshotResponse) or message.success:
        match = max(server.match_index[j - 1], message.match_index)
        step.become(match_index=with_item(server.match_index, j, match))
        if not step.features.pipelining:
            step.become(next_index=with_item(server.next_index, j, match + 1))
        advance_commit_index(step)
    elif not step.features.pipelining:
        step.become(
            next_index=with_item(server.next_index, j, max(server.next_index[j - 1], server.match_index[j - 1] + 2) - 1)
        )
    server = step.server
    if server.role == LEADER and step.constants.has_rounds and message.round > server.acked[j - 1]:
        step.become(acked=with_item(server.acked, j, message.round))
        confirm_reads(step)
