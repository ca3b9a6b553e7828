"""Checks that a core refuses a proposal, membership change or transfer exactly if it has a cause, and names one."""

from __future__ import annotations

from harness.simulation.core.contract.history import History
from impl.raft.events import ANY_COMMITTED, Effects, Event, Propose, Reconfigure, Tick, Transfer
from impl.raft.messages import NOBODY, Member


def check_refusals(history: History, event: Event, effects: Effects) -> None:
    if type(event) is Propose or type(event) is Reconfigure or type(event) is Transfer:
        _check_request(history, event, effects)
    elif type(event) is Tick and effects.refused and history.core.leader is not None:
        waited = history.ticks - history.transfer_at
        if waited < history.core.settings.election_ticks and not history.is_disk_full:
            raise history.violation("needless-refusal", f"gives up a transfer after only {waited} ticks")

    is_transferred = effects.completed and any(not completed.index for completed in effects.completed)
    if is_transferred and history.core.term == history.term:
        raise history.violation("wrong-transfer", "reports a transfer as done, although no election has begun")


def _check_request(history: History, request: Propose | Reconfigure | Transfer, effects: Effects) -> None:
    binding = {"not-leader": not history.was_leader, "transferring": bool(history.transferring_to)}
    possible = {}
    if isinstance(request, Propose):
        kind = "write"
        is_accepted = bool(effects.accepted)
        binding["disk-full"] = history.is_disk_full
        possible["overloaded"] = bool(effects.refused) and _is_log_full(history, request, effects)
    elif isinstance(request, Reconfigure):
        kind = "membership change"
        is_accepted = not effects.refused
        binding |= _obstacles_to_change(history, request)
        possible["configuration-changed"] = not _expects_current(history, request)
        possible["change-in-progress"] = history.core.configuration_index > history.commit_index
        possible["bad-change"] = not _is_plainly_valid(history, request)
        possible["not-caught-up"] = not all(progress.replicating for progress in history.core.progress.values())
    else:
        kind = "transfer"
        is_accepted = not effects.refused
        others = set(history.configuration.voters) - {history.core.node_id}
        binding["unknown-member"] = not others or request.target not in (NOBODY, *others)
        binding["change-in-progress"] = history.configuration.joint
        possible["change-in-progress"] = history.core.configuration_index > history.commit_index
        possible["transfer-failed"] = request.target == NOBODY and not history.has_responsive_voter()

    for reason, applies in binding.items():
        if applies and is_accepted:
            raise history.violation("missing-refusal", f"accepts a {kind} that it must refuse as {reason}")
    for refused in effects.refused:
        if not binding.get(refused.reason) and not possible.get(refused.reason):
            raise history.violation("needless-refusal", f"refuses a {kind} as {refused.reason} without that cause")


def _is_log_full(history: History, request: Propose, effects: Effects) -> bool:
    """Return whether the first refused proposal would exceed a limit on uncommitted or unsynced entries."""
    core = history.core
    waiting = core.log.slice(min(core.commit_index, history.durable_index) + 1, core.log.last_index)
    if len(waiting) >= core.settings.max_uncommitted_entries or core.commit_index < core.log.evicted:
        return True
    waiting_bytes = sum(len(entry.payload) for entry in waiting)
    payload = dict(request.proposals)[effects.refused[0].token]
    return waiting_bytes > 0 and waiting_bytes + len(payload) > core.settings.max_uncommitted_bytes


def _obstacles_to_change(history: History, request: Reconfigure) -> dict[str, bool]:
    joining = set(request.voters) - set(history.configuration.voters)
    return {
        "disk-full": history.is_disk_full,
        "not-ready": history.core.log.term_at(history.commit_index) != history.term,
        "change-in-progress": history.configuration.joint,
        "not-caught-up": any(_lags(history, member) for member in request.members if member.node_id in joining),
    }


def _lags(history: History, member: Member) -> bool:
    settings = history.core.settings
    peer = history.peers.get(member.node_id)
    if peer is None or peer.incarnation != member.incarnation or peer.backlog:
        return True
    is_silent = history.ticks - peer.answered_at >= settings.election_ticks
    return is_silent or history.last_index - peer.acknowledged > settings.max_entries_per_append


def _expects_current(history: History, request: Reconfigure) -> bool:
    index = history.core.configuration_index
    return request.expected_index == index and request.expected_term in (ANY_COMMITTED, history.core.log.term_at(index))


def _is_plainly_valid(history: History, request: Reconfigure) -> bool:
    """Return whether a change has distinct members, voters among them, and no voter with another data directory."""
    incarnations = {member.node_id: member.incarnation for member in request.members if member.node_id > 0}
    voters = incarnations.keys() & request.voters
    if len(incarnations) != len(request.members) or not 0 < len(voters) == len(request.voters):
        return False
    old_voters = [member for member in history.configuration.members if member.node_id in history.configuration.voters]
    return all(incarnations.get(member.node_id) in (None, member.incarnation) for member in old_voters)
