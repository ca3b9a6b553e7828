"""When a server raises an alarm about a state or an input that no behavior of the specification has.

Such things come from a disk that has lost data unnoticed. Each rule has two halves. An alarm must be true, which is
decided from the whole logs. An alarm is owed if what the server holds and receives is enough to prove it.
"""

from collections.abc import Hashable, Iterable, Sequence
from itertools import groupby, pairwise
from typing import NamedTuple

from telegraft.spec.language import Disabled
from telegraft.spec.raft.constants import Constants
from telegraft.spec.raft.obligations import Breach
from telegraft.spec.raft.rules import common_length
from telegraft.spec.raft.server_actions import apply_action, new_server
from telegraft.spec.raft.state import NOBODY, Action, Id, Image, Log, Server

REMEMBERED_TERMS = 16
REMEMBERED_PER_TERM = 2


def check_alarm(subject: str, *, is_raised: bool, is_true: bool, is_owed: bool) -> None:
    if is_raised and not is_true:
        raise Breach("false-alarm", f"wrongly reports {subject}")
    if is_owed and not is_raised:
        raise Breach("missed-alarm", f"does not report {subject}")


# --- a server's own disk ---------------------------------------------------------------------------------------------


def check_start(
    constants: Constants, i: Id, image: Image, snapshot_index: int, applied_index: int, *, refuses: bool
) -> None:
    """A server refuses to start exactly if not even ``Forget`` and ``Rebase`` lead to what it has found."""
    actions = (
        Action("Forget", i, (image.current_term, 0, image.log)),
        Action("Rebase", i, (image.base_index, snapshot_index, applied_index)),
    )
    server = new_server(constants)
    is_impossible = False
    try:
        for action in actions:
            server = apply_action(constants, i, server, action, max(snapshot_index, applied_index)).server
    except Disabled:
        is_impossible = True

    subject = (
        f"an impossible start in term {image.current_term} with entries {image.base_index + 1} to {len(image.log)}, "
        f"snapshot {snapshot_index} and {applied_index} applied"
    )
    check_alarm(subject, is_raised=refuses, is_true=is_impossible, is_owed=is_impossible)


def check_sync(server: Server, writes: int, *, stops: bool) -> None:
    """A server stops exactly if its disk confirms more ``writes`` than are pending."""
    is_impossible = writes >= len(server.disk)
    check_alarm("the sync of a write that it never made", is_raised=stops, is_true=is_impossible, is_owed=is_impossible)


# --- a follower's disk -----------------------------------------------------------------------------------------------


class Acknowledgments:
    """What server ``j`` has acknowledged to a leader, and whether it has taken that back."""

    def __init__(self, j: Id) -> None:
        self._follower = j
        self._index = 0
        self._by_round: dict[int, int] = {}  # the highest index, by the leader's round when that grew
        self._is_proved = False
        self._is_owed = False

    def acknowledge(self, index: int, leader_round: int) -> None:
        if index > self._index:
            self._index = index
            self._by_round[leader_round] = index

    def reject(self, index: int, append_round: int) -> None:
        """A rejection proves a loss only if the append left after the acknowledgment had arrived.

        The leader may overlook it if the follower has acknowledged further entries since that round began.
        """
        earlier = [highest for number, highest in self._by_round.items() if number < append_round]
        if earlier and index <= max(earlier):
            self._is_proved = True
            self._is_owed = self._is_owed or max(earlier) == self._index

    def check(self, *, reports_loss: bool) -> None:
        if reports_loss or self._is_owed:
            subject = f"that node {self._follower} has lost entries"
            check_alarm(subject, is_raised=reports_loss, is_true=self._is_proved, is_owed=self._is_owed)


# --- another history -------------------------------------------------------------------------------------------------


class Fact(NamedTuple):
    """What is known about one entry of a log."""

    log_index: int
    term: int
    value: Hashable | None = None  # None: unknown


def facts(log: Log, indexes: Iterable[int], *, with_values: bool = True) -> list[Fact]:
    entries = ((index, log[index - 1]) for index in indexes if index > 0)
    return [Fact(index, entry.term, (entry.value,) if with_values else None) for index, entry in entries]


def fit_one_log(known: Iterable[Fact]) -> bool:
    """Return whether some log has all these entries. A log has one entry at each index, and its terms never fall."""
    distinct = set(known)
    positions = sorted({(fact.log_index, fact.term) for fact in distinct})
    is_ordered = all(one[0] < other[0] and one[1] <= other[1] for one, other in pairwise(positions))
    return is_ordered and _are_unique(distinct)


def _are_unique(known: Iterable[Fact]) -> bool:
    """An index and a term identify an entry (paper 5.3)."""
    valued = {fact for fact in known if fact.value is not None}
    return len(valued) == len({(fact.log_index, fact.term) for fact in valued})


class Claim(NamedTuple):
    """An append or a snapshot, and the truth about its sender."""

    source: Id
    term: int
    log: Log  # the sender's whole log
    previous: Sequence[Fact]  # the entry that an append follows, or the last of a snapshot
    entries: Sequence[Fact] = ()


def _is_second_leader(server: Server, claim: Claim) -> bool:
    return claim.term == server.current_term and server.leader not in (NOBODY, claim.source)


def _has_another_history(server: Server, committed: int, claim: Claim) -> bool:
    """Return whether the two servers together violate election safety, log matching or leader completeness."""
    shared = common_length([claim.log, server.log])
    later = list(zip(claim.log[shared:], server.log[shared:], strict=False))
    breaks_matching = any(theirs.term == ours.term for theirs, ours in later)
    lacks_committed = bool(later) and shared < committed
    return _is_second_leader(server, claim) or breaks_matching or lacks_committed


def check_contradiction(server: Server, committed: int, evicted: int, claim: Claim, *, reports: bool) -> None:
    """A server reports a leader with another history if the message shows it, and never a deposed leader.

    The server knows that ``committed`` entries are committed. It has terms from its base on, and values after
    ``evicted``.
    """
    held = facts(server.log, range(server.base_index, evicted + 1), with_values=False)
    held += facts(server.log, range(evicted + 1, len(server.log) + 1))
    shown = [*claim.previous, *claim.entries]
    keeps_committed = fit_one_log(fact for fact in held + shown if fact.log_index <= committed)
    is_shown = _is_second_leader(server, claim) or not keeps_committed or not _are_unique(held + shown)

    is_current = claim.term >= server.current_term
    check_alarm(
        f"that node {claim.source} has another history",
        is_raised=reports,
        is_true=is_current and _has_another_history(server, committed, claim),
        is_owed=is_current and is_shown,
    )


def check_stop(server: Server, claim: Claim, *, stops: bool) -> None:
    """A server stops rather than follow a second leader, replace a committed entry, or leave a gap in its log."""
    indexes = [fact.log_index for fact in (*(claim.previous or [Fact(0, 0)]), *claim.entries)]
    has_gap = any(later != index + 1 for index, later in pairwise(indexes))

    def differs(fact: Fact) -> bool:
        is_held = server.base_index <= fact.log_index <= server.commit_index
        return is_held and server.log[fact.log_index - 1].term != fact.term

    is_rejected = any(map(differs, claim.previous))
    replaces_committed = not is_rejected and any(map(differs, claim.entries))
    is_current = claim.term >= server.current_term
    check_alarm(
        f"that the message of node {claim.source} breaks the protocol",
        is_raised=stops,
        is_true=has_gap or (is_current and _has_another_history(server, server.commit_index, claim)),
        is_owed=is_current and (has_gap or replaces_committed or _is_second_leader(server, claim)),
    )


def may_lack(entry_term: int, current_term: int) -> bool:
    """Return whether a leader of an earlier term may lack a committed entry, although it came after it (figure 8)."""
    return entry_term + 1 < current_term


def check_apply(index: int, entry_term: int, current_term: int, durable_term: int) -> None:
    """A server applies an entry only once its durable term rejects all leaders that may lack it.

    After a crash, it would otherwise know the entry to be committed, and take such a leader for another history.
    """
    if durable_term < current_term and may_lack(entry_term, current_term):
        detail = f"applies entry {index} of term {entry_term} before its term {current_term} is synced"
        raise Breach("unsynced-promise", detail)


class Witness(NamedTuple):
    """A server's committed log, and the indexes that it has applied itself and not as part of a snapshot."""

    log: Log
    applied: Sequence[int]

    def must_remember(self) -> list[Fact]:
        """Return what outlasts compactions and restarts: how the latest terms began, and the last entry."""
        applied = facts(self.log, self.applied)
        beginnings = [list(run)[:REMEMBERED_PER_TERM] for _, run in groupby(applied, key=lambda fact: fact.term)]
        return [fact for run in beginnings[-REMEMBERED_TERMS:] for fact in run] + applied[-1:]


def check_summary(entries: int) -> None:
    """What a server remembers of its history does not grow with its log."""
    if entries > REMEMBERED_TERMS * REMEMBERED_PER_TERM + 1:
        raise Breach("long-summary", f"summarizes its history in {entries} entries")


def check_conflict(one: Witness, other: Witness, *, reports: bool) -> None:
    """Two servers report a conflict only if their committed logs have forked, and always if they must remember it."""
    have_forked = common_length([one.log, other.log]) < min(len(one.log), len(other.log))
    is_remembered = not fit_one_log(one.must_remember() + other.must_remember())
    check_alarm("a conflict of committed entries", is_raised=reports, is_true=have_forked, is_owed=is_remembered)
