"""Contracts for linearizable reads: ReadIndex rounds, leases and follower reads."""

from telegraft.impl.raft.events import Read, Receive, Tick
from telegraft.impl.raft.leader import Leader
from telegraft.impl.raft.messages import AppendEntriesResponse
from telegraft.impl.raft.read_index_requests import ReadIndexRequests
from telegraft.impl.raft.reads import PendingReads
from telegraft.impl.raft.settings import Settings
from telegraft.model_checks.contracts.contract import bug, contract
from telegraft.model_checks.contracts.core_builders import GROUP, VOTERS, leader
from telegraft.spec.raft import rules, state

TOKEN = 7


@contract(
    "dissertation 6.4",
    bug(
        "by-an-older-round",
        PendingReads,
        "confirmed",
        lambda original: lambda reads, number: original(reads, number + 1),
    ),
)
def reads_of_a_round(early: bool, late: bool, commit1: int, commit2: int, confirmed: int) -> bool:
    """Confirming a round serves the reads that arrived before it started, at the commit index of its start.

    pre: 0 <= commit1 <= commit2 and 0 <= confirmed <= 4
    post: _
    """
    pending = PendingReads(max_pending=9)
    expected = []
    for number, (arrives, commit) in enumerate(((early, commit1), (late, commit2)), 1):
        if arrives:
            pending.take((number,), committed=True)
            expected.append((number, commit))
        pending.begin_round(number, commit, now_ms=0)
    pending.take((TOKEN,), committed=True)  # no round has begun since
    return pending.confirmed(confirmed) == [(number, commit) for number, commit in expected if number <= confirmed]


@contract(
    "dissertation 6.4",
    bug("before-its-term-has-committed", Leader, "_has_committed", lambda original: lambda leader: True),
)
def read_index(commit: int, answers: bool, round: int) -> bool:
    """A leader serves a read once it has committed in its term and a quorum has acknowledged a later round.

    pre: 1 <= commit <= 2 and 0 <= round <= 3
    post: _
    """
    core, _ = leader(2, (1, 2), (0, 0), commit_index=commit)  # the entry of its own term is the second
    for _ in range(2):
        core.step(Tick(0, 0))  # a heartbeat: rounds 1 and 2
    served = list(core.step(Read((TOKEN,), lease=False, now_ms=0)).reads)
    if answers:
        served += core.step(
            Receive(
                AppendEntriesResponse(GROUP, 2, 1, 2, success=True, index=0, hint_index=0, hint_term=0, round=round)
            )
        ).reads
    confirmed = rules.quorum_index(state.Configuration(VOTERS), (3, round if answers else 0, 0))
    expected = [(TOKEN, commit)] if commit == 2 and confirmed >= 3 else []
    return [(read.token, read.index) for read in served] == expected


@contract(
    "dissertation 6.4.1",
    bug(
        "one-longer",
        PendingReads,
        "has_lease",
        lambda original: lambda reads, now_ms, lease_ms: original(reads, now_ms, lease_ms + 1),
    ),
)
def lease(start1: int, start2: int, confirmed: int, now: int, lease_ms: int, hands_over: bool) -> bool:
    """A lease lasts ``lease_ms`` from the start of the latest confirmed round, and ends on leadership transfer.

    pre: 0 <= start1 <= start2 and 0 <= confirmed <= 2 and 0 <= now and 0 <= lease_ms
    post: _
    """
    pending = PendingReads(max_pending=9)
    pending.begin_round(1, 0, start1)
    if hands_over:
        pending.forget_lease(for_good=True)
    pending.begin_round(2, 0, start2)
    pending.confirmed(confirmed)
    start = start2 if confirmed == 2 else start1
    expected = not hands_over and confirmed > 0 and start <= now < start + lease_ms
    return pending.has_lease(now, lease_ms) == expected


@contract(
    "dissertation 6.4",
    bug(
        "any-late-answer",
        ReadIndexRequests,
        "answered",
        lambda original: lambda questions, context: original(questions, questions._context),
    ),
)
def question(context1: int, context2: int) -> bool:
    """A read-index response serves, once, exactly the reads that arrived before its request was sent.

    pre: 0 <= context1 <= 3 and 0 <= context2 <= 3
    post: _
    """
    questions = ReadIndexRequests(Settings(node_id=1, voters=VOTERS))
    questions.add((1,))
    first = questions.begin()
    questions.add((2,))
    if first is None or questions.begin() is not None:
        return False
    answered = questions.answered(context1)
    if answered != ([1] if context1 == first else []):
        return False
    second = questions.begin()
    answered = questions.answered(context2)
    if second is None:
        return answered == ([1] if context2 == first else [])
    return answered == ([2] if context2 == second else [])
