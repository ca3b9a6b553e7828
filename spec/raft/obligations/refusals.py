"""A server refuses a request exactly if it has a cause, and names one."""

from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

from telegraft.spec.raft.obligations import Breach
from telegraft.spec.raft.obligations.transfers import FollowerStatus
from telegraft.spec.raft.state import NOBODY, Id


class Situation(NamedTuple):
    """The state in which a request finds a server."""

    leads: bool
    has_committed: bool  # an entry of its term
    is_transferring: bool
    is_disk_full: bool
    is_joint: bool
    is_configuration_committed: bool
    owes_change: bool  # it has accepted a membership change and not answered it yet


class Causes(NamedTuple):
    """For each reason, whether a request of this kind must be refused for it, and whether it may be."""

    kind: str
    binding: Mapping[str, bool]
    possible: Mapping[str, bool] = {}

    def check(self, reasons: Iterable[str], *, is_accepted: bool = False) -> None:
        for reason, applies in self.binding.items():
            if applies and is_accepted:
                raise Breach("missing-refusal", f"accepts a {self.kind} that it must refuse as {reason}")
        for reason in reasons:
            if not self.binding.get(reason) and not self.possible.get(reason):
                raise Breach("needless-refusal", f"refuses a {self.kind} as {reason} without that cause")


def of_write(situation: Situation, *, fits: bool) -> Causes:
    """``fits``: with this write, the uncommitted and unsynced entries are within their bound."""
    binding = {
        "not-leader": not situation.leads,
        "transferring": situation.is_transferring,
        "disk-full": situation.is_disk_full,
        "overloaded": not fits,
    }
    return Causes("write", binding)


def of_change(
    situation: Situation, *, expects_current: bool, is_valid: bool, has_lagging_voter: bool, has_unsure_voter: bool
) -> Causes:
    """The last two concern the new voters. One is *unsure* while the leader searches for the end of its log."""
    binding = {
        "not-leader": not situation.leads,
        "not-ready": not situation.has_committed,
        "transferring": situation.is_transferring,
        "disk-full": situation.is_disk_full,
        "change-in-progress": situation.is_joint or not situation.is_configuration_committed,
        "configuration-changed": not expects_current,
        "bad-change": not is_valid,
        "not-caught-up": has_lagging_voter,
    }
    return Causes("membership change", binding, {"not-caught-up": has_unsure_voter})


def lags(status: FollowerStatus, election_ticks: int, max_entries: int) -> bool:
    """Return whether commits could have to wait for this server for more than one append (dissertation 4.2.1)."""
    return status.silent_ticks >= election_ticks or status.missing_entries > max_entries or status.backlog > 0


def of_transfer(situation: Situation, target: Id, other_voters: Collection[Id], *, has_successor: bool) -> Causes:
    binding = {
        "not-leader": not situation.leads,
        "transferring": situation.is_transferring,
        "change-in-progress": situation.is_joint or situation.owes_change,
        "unknown-member": not other_voters or target not in (NOBODY, *other_voters),
    }
    return Causes("transfer", binding, {"transfer-failed": target == NOBODY and not has_successor})


def of_accepted_change(*, leads: bool) -> Causes:
    return Causes("begun membership change", {"lost-leadership": not leads})


def of_accepted_transfer(*, has_ended: bool, has_new_term: bool) -> Causes:
    return Causes("begun transfer", {"transfer-failed": has_ended and not has_new_term})


def of_read(*, has_leader: bool, has_changed_leader: bool, fits: bool, is_withdrawn: bool, is_denied: bool) -> Causes:
    """These causes also end a read that is waiting. The leader's denial ends only those that it answers.

    Time alone is no cause, however distant the leader is. Only the caller's deadline is, which *withdraws* the read.
    """
    binding = {
        "not-leader": not has_leader,
        "lost-leadership": has_changed_leader,
        "overloaded": not fits,
        "read-timeout": is_withdrawn,
    }
    return Causes("read", binding, {"not-leader": is_denied})
