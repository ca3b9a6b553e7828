"""Contracts for the ``next`` and ``match`` indexes that a leader keeps for each follower."""

from typing import Any

from telegraft.impl.raft.chunk_schedule import ChunkSchedule
from telegraft.impl.raft.log import RaftLog
from telegraft.impl.raft.progress import Progress
from telegraft.impl.raft.settings import Settings
from telegraft.model_checks.contracts.contract import bug, contract
from telegraft.model_checks.contracts.core_builders import base, entries, spec_log
from telegraft.spec.raft import rules

SUCCESS, REJECTION, LOSS, SNAPSHOT, SENT = range(5)


def forgets_the_match(original: Any) -> Any:
    def succeeded(progress: Progress, index: int) -> Any:
        progress.match = 0
        return original(progress, index)

    return succeeded


@contract("paper figure 2, nextIndex and matchIndex", bug("match-goes-back", Progress, "succeeded", forgets_the_match))
def next_above_match(match: int, ahead: int, kind: int, index: int, hint: int, kind2: int, index2: int) -> bool:
    """After any two responses, losses or sends, ``next`` is greater than ``match``, and ``match`` has not fallen.

    pre: 0 <= match and 1 <= ahead and 0 <= kind < 5 and 0 <= index and 0 <= hint and 0 <= kind2 < 5 and 0 <= index2
    post: _
    """
    progress = Progress(match + ahead, window=4)
    progress.match = match
    for event, event_index in ((kind, index), (kind2, index2)):
        before = progress.match
        apply_event(progress, event, event_index, hint)
        if not (progress.next > progress.match >= before and progress.adds_up):
            return False
        if event == SUCCESS and progress.match < event_index:
            return False
    return True


def apply_event(progress: Progress, kind: int, index: int, hint: int) -> None:
    if kind == SUCCESS:
        progress.succeeded(index)
    elif kind == REJECTION:
        progress.rejected(index, hint)
    elif kind == LOSS:
        progress.lost()
    elif kind == SNAPSHOT:
        progress.begin_snapshot(base(index, 1), ChunkSchedule(Settings(node_id=1), probe_ticks=1))
    else:
        progress.sent(progress.next + 1)


@contract(
    "paper 5.3",
    bug(
        "never-moves",
        Progress,
        "rejected",
        lambda original: lambda progress, index, retry: original(progress, index + 1, index + 1),
    ),
    is_slow=True,
)
def back_off(l1: int, l2: int, l3: int, f1: int, f2: int, f3: int, next_index: int) -> bool:
    """A rejected probe lowers ``next``, but never into the common prefix of the two logs.

    pre: 1 <= l1 <= l2 <= l3 and 1 <= f1 <= f2 <= f3 and 2 <= next_index <= 4
    post: _
    """
    theirs = RaftLog(entries((f1, f2, f3)), base(0, 0))
    own = RaftLog(entries((l1, l2, l3)), base(0, 0))
    prev = next_index - 1
    prev_term = rules.term_at(spec_log((l1, l2, l3)), prev)
    if theirs.matches(prev, prev_term):
        return True
    progress = Progress(next_index, window=4)
    hint = theirs.agreement_before(prev, prev_term)
    hint_term = theirs.term_at(hint) or 0
    progress.rejected(prev, own.agreement_before(hint, hint_term) + 1)
    agreed = rules.common_length([spec_log((l1, l2, l3)), spec_log((f1, f2, f3))])
    return agreed < progress.next < next_index
