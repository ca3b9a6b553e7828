"""The rules for a member that may have forgotten votes or entries. ``spec.raft.fencing`` explains why they are safe.

The member ignores all messages until every other voter has told it its ``LogReport``. It then rejoins in a new term,
follows leaders, and votes only for logs that reach the best one reported. It stands again once its own log does.

It may also have forgotten who the voters are, so it takes them from the best log. If a later change had been committed,
one of those voters would have reported it. That fails if it is their only one (``is_alone``).
"""

from __future__ import annotations

from collections.abc import Collection
from typing import TypeAlias

import msgspec

from impl.raft.configuration import all_voters
from impl.raft.events import Rejoin
from impl.raft.messages import Configuration, Message, NodeId, RequestVote
from impl.raft.quorum import has_quorum

Position: TypeAlias = tuple[int, int]
"""The term and index of a log's last entry. The greater position is the more up-to-date (paper 5.4.1)."""


class Fence(msgspec.Struct, frozen=True):
    """The restrictions on a fenced member."""

    floor: Position | None = None
    """A log that reaches it has all entries that the member has helped to commit. None until the member rejoins."""

    def ignores(self, message: Message) -> bool:
        if self.floor is None:
            return True
        return isinstance(message, RequestVote) and (message.last_log_term, message.last_log_index) < self.floor


class LogReport(msgspec.Struct, frozen=True):
    """A member's term, log and configuration at some time after the asking member was fenced."""

    node_id: NodeId
    incarnation: int
    term: int
    position: Position
    configuration: Configuration
    damaged_end: Position = (0, 0)
    """If the member is fenced itself, how far its damaged log is known to have reached."""


def _best_configuration(reports: Collection[LogReport]) -> Configuration:
    return max(reports, key=lambda report: report.position).configuration


def is_alone(own: LogReport, others: Collection[LogReport]) -> bool:
    """Return whether the best log names no other voter, so that none would report a forgotten change."""
    return all_voters(_best_configuration([*others, own])) == {own.node_id}


def awaited_voters(own: LogReport, others: Collection[LogReport]) -> list[NodeId]:
    """Return the voters whose reports are missing."""
    configuration = _best_configuration([*others, own])
    reported = {(report.node_id, report.incarnation) for report in others}
    silent = {
        member.node_id for member in configuration.members if (member.node_id, member.incarnation) not in reported
    }
    return sorted((silent & all_voters(configuration)) - {own.node_id})


def rejoin_event(own: LogReport, others: Collection[LogReport]) -> Rejoin | None:
    """Return the event with which a fenced member may rejoin, or None if it needs more reports."""
    voters = all_voters(_best_configuration([*others, own]))
    if not voters or awaited_voters(own, others):
        return None
    # A learner's log does not count: it commits nothing, and no candidate may ever reach it.
    floor = max((report.position for report in others if report.node_id in voters), default=(0, 0))
    return Rejoin(max(report.term for report in (own, *others)), max(floor, _once_on_quorum([*others, own])))


def _once_on_quorum(reports: Collection[LogReport]) -> Position:
    """Return the position that a quorum had reached before any damage. It exceeds all intact logs only if several
    members are damaged. They then stay fenced, instead of going on without entries that may be committed."""
    configuration = _best_configuration(reports)
    reached = {report.node_id: max(report.position, report.damaged_end) for report in reports}
    for position in sorted(reached.values(), reverse=True):
        if has_quorum(configuration, [node_id for node_id, end in reached.items() if end >= position]):
            return position
    return 0, 0
