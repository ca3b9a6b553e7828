"""Directed models of Raft: each starts just before a hard case, and explores every behavior from there.

``telegraft.spec.raft.prefix`` explains the scripts. ``docs/internals/mutation.md`` says how these models are tested.
"""

from telegraft.spec.raft.constants import Constants, Features


def script(*lines: str) -> str:
    return "; ".join(lines)


ONE_LEADS = "Timeout 1; 1>2>1; 1>3>1"
"""Server 1 is elected by both others."""

FIGURE_8 = Constants(
    prefix=script(
        f"{ONE_LEADS}; ClientRequest 1 1",  # only server 1 has the entry of term 2
        "Timeout 3; 3>2>3; 3>1>3; ClientRequest 3 1",  # only server 3 has the entry of term 3
        "Timeout 1; 1>2>1; 1>3>1",  # server 1 leads term 4
    ),
    standing=(3,),
    links=((1, 2), (3, 2)),
    max_term=5,
    max_log=2,
    max_messages=2,
    reaches=("older entry on a quorum", "leader lacks an entry of a quorum", "entry committed"),
)

LATE_VOTES = Constants(
    prefix="Timeout 1; 1>2; 1>3; 3x1; Timeout 1; 1x2; 1x3",  # the vote of server 2 in term 2 is still in flight
    standing=(1, 3),
    values=0,
    max_term=3,
    max_log=0,
    max_messages=3,
    reaches=("vote of an earlier term arrives", "two candidates in one term", "leader elected"),
)

LATE_PRE_VOTES = Constants(
    prefix=script(
        "Timeout 1; 1>2; 1>3",
        "Timeout 3; 3>2>3; 3x1; 3x1; 3x1",  # server 3 is a candidate; a pre-vote for server 1 is in flight
    ),
    features=Features(pre_vote=True),
    standing=(1,),
    values=0,
    max_log=0,
    max_messages=3,
    reaches=("two candidates in one term", "pre-vote refused", "leader elected"),
)

LATE_APPENDS = Constants(
    prefix=script(
        f"{ONE_LEADS}; ClientRequest 1 1; AppendEntries 1 2 0 1; 1>2>1; AppendEntries 1 3 0 1; 1>3>1",
        "ClientRequest 1 1",  # all have the first entry, and only server 1 has the second
    ),
    features=Features(reordering=True, losses=True, duplicates=True),
    links=((1, 2), (3, 1), (3, 2)),
    standing=(3,),
    max_term=3,
    max_log=2,
    max_messages=2,
    reaches=(
        "append of an earlier term arrives",
        "uncommitted entry truncated",
        "shorter log refused",
        "message lost or repeated",
    ),
)

LOGS_DIVERGE = script(
    f"{ONE_LEADS}; ClientRequest 1 1; ClientRequest 1 1",  # only server 1 has two entries of term 2
    "Timeout 2; 2>3>2; 2x1; ClientRequest 2 1; AppendEntries 2 3 0 1; 2>3>2",  # server 2 commits one of term 3
)

LONGER_LOG = Constants(
    prefix=script(LOGS_DIVERGE, "AppendEntries 1 3 0 1; 1>3>1"),  # server 1 learns that it is deposed
    standing=(1,),
    links=((2, 1),),
    max_term=4,
    max_log=2,
    max_messages=2,
    reaches=("longer log of an older term refused", "uncommitted entry truncated"),
)

LATE_RESPONSES = Constants(
    servers=5,  # of three servers, a leader and one follower are a quorum, so their entries are never replaced
    prefix=script(
        f"{ONE_LEADS}; 1x4; 1x5; ClientRequest 1 1; ClientRequest 1 1; AppendEntries 1 2 0 2; 1>2",  # response delayed
        "Timeout 3; 3>4>3; 3>5>3; 3x1; 3x2; ClientRequest 3 1; AppendEntries 3 1 0 1; 3>1>3",  # both are replaced
        "Timeout 1; 1>4>1; 1>5>1; 1x2; 1x3; ClientRequest 1 1",  # server 1 leads again, with two other entries
    ),
    standing=(1,),
    links=((1, 4), (1, 5)),
    max_entries=2,
    max_term=4,
    max_log=2,
    reaches=("response of an earlier term arrives", "entry committed"),
)

UNSYNCED_VOTES = Constants(
    prefix="Timeout 3; Fsync 3 1; 3x1",  # server 3 asks server 2 for its vote
    features=Features(fsync=True, restarts=True),
    standing=(1,),
    values=0,
    max_log=0,
    max_messages=3,
    reaches=("two candidates in one term", "unsynced write lost", "leader elected"),
)

UNSYNCED_TERMS = Constants(
    servers=2,
    prefix="Timeout 1; Fsync 1 1; 1>2; Fsync 2 1; 2>1",
    features=Features(fsync=True, restarts=True),
    standing=(2,),
    values=0,
    max_term=4,
    max_log=0,
    max_messages=2,
    max_writes=2,
    reaches=("unsynced write lost",),
)

UNSYNCED_ENTRIES = Constants(
    servers=2,
    prefix="Timeout 1; Fsync 1 1; 1>2; Fsync 2 1; 2>1",
    features=Features(fsync=True, restarts=True, pipelining=True),
    standing=(1,),
    max_log=2,
    max_messages=2,
    max_writes=2,
    reaches=("unsynced write lost", "entry committed"),
)

UNSYNCED_SNAPSHOT = Constants(
    prefix=script(
        "Timeout 3; Fsync 3 1; 3>1; Fsync 1 1; 1>3; 3x2; ClientRequest 3 1; Fsync 3 1",
        "Timeout 1; Fsync 1 1; 1>2; Fsync 2 1; 2>1; 1x3",  # server 3 has another entry, and does not know the term
        "ClientRequest 1 1; Fsync 1 1; AppendEntries 1 2 0 1; 1>2; Fsync 2 1; 2>1",
    ),
    features=Features(fsync=True, restarts=True, pipelining=True, snapshots=True, chunks=True),
    standing=(1,),
    links=((1, 3),),
    max_term=3,
    reaches=("unsynced write lost", "snapshot installed", "piece of a snapshot acknowledged"),
)

SOLE_VOTER = Constants(
    servers=2,
    voters=(1,),
    prefix=script(
        "Timeout 1; Fsync 1 1; Fsync 1 1; Reconfigure 1 (1,) (2,); Fsync 1 1",  # server 2 becomes a learner
        "AppendEntries 1 2 0 2; 1>2; Fsync 2 1; 2x1; Compact 2 1 1; Fsync 2 1",  # the leader will send both again
    ),
    features=Features(fsync=True, membership=True, no_op=True, pipelining=True, snapshots=True),
    max_entries=2,
    max_log=3,
    reaches=("follower syncs before its leader", "append overlaps a snapshot"),
)

LATE_SNAPSHOT = Constants(
    prefix=script(
        f"{ONE_LEADS}; ClientRequest 1 1; ClientRequest 1 1",
        "AppendEntries 1 3 0 1; 1>3; 3x1; AppendEntries 1 3 1 1; 1>3; 3x1; AppendEntries 1 2 0 1; 1>2>1",
        "Compact 1 1 1; SendSnapshot 1 3; 1>3",  # server 3 holds a snapshot of entries that it has
    ),
    features=Features(snapshots=True, pipelining=True, chunks=True),
    links=((1, 3),),
    standing=(3,),
    max_term=3,
    max_log=2,
    max_messages=3,
    reaches=("snapshot keeps later entries", "obsolete snapshot discarded"),
)

CANDIDATE_SNAPSHOT = Constants(
    prefix=script(
        f"{ONE_LEADS}; ClientRequest 1 1; AppendEntries 1 2 0 1; 1>2>1",
        "Compact 1 1 1; SendSnapshot 1 3; 1>3; Timeout 3",  # server 3 campaigns with an empty log
    ),
    features=Features(snapshots=True),
    links=((1, 3),),
    standing=(3,),
    max_term=3,
    max_messages=2,
    reaches=("snapshot installed",),
)

CONFLICTING_SNAPSHOT = Constants(
    prefix=LOGS_DIVERGE,
    features=Features(snapshots=True, pipelining=True, chunks=True, restarts=True),
    links=((2, 1),),
    standing=(2,),
    max_term=3,
    max_log=2,
    reaches=("snapshot replaces conflicting entries",),
)

OBSOLETE_SNAPSHOT = Constants(
    prefix=script(
        f"{ONE_LEADS}; ClientRequest 1 1; AppendEntries 1 2 0 1; 1>2>1; AppendEntries 1 2 1 0; 1>2>1",  # both commit
        "ClientRequest 1 1; Timeout 2; 2>3>2; 2x1; ClientRequest 2 1",  # their second entries differ
    ),
    features=Features(snapshots=True),
    links=((2, 1),),
    standing=(2,),
    max_term=3,
    max_log=2,
    reaches=("obsolete snapshot arrives", "uncommitted entry truncated"),
)

RETRIES = Constants(
    prefix=f"{ONE_LEADS}; ClientRequest 1 1; AppendEntries 1 2 0 1; 1>2>1",
    features=Features(sessions=True, snapshots=True, chunks=True, restarts=True),
    links=((1, 3),),
    standing=(1,),
    max_log=2,
    reaches=("command repeated", "snapshot installed"),
)

NO_OP_COMMITTED = f"{ONE_LEADS}; AppendEntries 1 2 0 1; 1>2>1; AppendEntries 1 3 0 1; 1>3>1"
"""All have the no-op of term 2, and server 2 does not know that it is committed."""

JOINT_QUORUMS = Constants(
    prefix=script(NO_OP_COMMITTED, "ClientRequest 1 1; AppendEntries 1 3 1 1; 1>3"),  # about to commit an entry
    features=Features(membership=True, no_op=True),
    groups=((1,), (2,)),
    standing=(3,),
    values=0,
    max_term=3,
    max_log=4,
    max_messages=2,
    reaches=("candidate in a joint configuration", "configuration changed"),
)

JOINT_MINORITY = Constants(
    prefix=script(
        f"{NO_OP_COMMITTED}; Reconfigure 1 (1,) ()",  # only server 1 knows that it is to be the only voter
        "Timeout 2; 2>3>2; 2x1; AppendEntries 2 3 1 1; 2>3>2",  # the others commit an entry without it
    ),
    features=Features(membership=True, no_op=True, reads=True, check_quorum=True),
    standing=(1,),
    links=((2, 1),),
    values=0,
    max_term=3,
    max_log=4,
    max_messages=2,
    reaches=("candidate in a joint configuration", "read at a deposed leader", "uncommitted entry truncated"),
)

DEPOSED_READS = Constants(
    prefix=script(NO_OP_COMMITTED, "Timeout 2; 2>3>2; 2x1"),  # server 1 does not know that server 2 leads
    features=Features(reads=True, no_op=True),
    standing=(2,),
    values=0,
    max_term=3,
    max_log=2,
    reaches=("read at a deposed leader", "read before the leader's first commit", "read that had something to miss"),
)

TIMEOUTS_PASS = script(*["Tick 1; Tick 2; Tick 3"] * 3)

LEASES = Constants(election_timeout=3, standing=(1,), links=((1, 2),), values=0, max_term=3, max_log=0)

RIVAL_STANDS = script(TIMEOUTS_PASS, "Timeout 3; 3x1; 3x2", TIMEOUTS_PASS, "Timeout 3; 3x1; Timeout 1; 1>2>1; 1x3")
"""Server 1 leads term 2, and server 3 asks server 2 for its vote in term 3."""

LEASE_RENEWAL = LEASES._replace(
    prefix=script(RIVAL_STANDS, "AppendEntries 1 2 0 0; 1>2"),  # the response is in flight
    features=Features(leases=True),
    standing=(3,),
    max_messages=2,
    max_rounds=2,
    reaches=("lease held", "leader replaced"),
)

LEASE_EXPIRY = LEASES._replace(
    prefix=script(RIVAL_STANDS, "AppendEntries 1 2 0 0; 1>2>1"),
    features=Features(leases=True, restarts=True),
    standing=(3,),
    max_rounds=1,
    reaches=("lease held", "leader replaced"),
)

FIRST_LEASE = LEASES._replace(
    servers=2,
    prefix=script(
        *["Tick 1; Tick 2"] * 3,
        "Timeout 1; 1>2>1; AppendEntries 1 2 0 1; 1>2>1; Transfer 1 2; 1>2>1>2",  # only server 1 knows of the commit
    ),
    features=Features(leases=True, no_op=True, pipelining=True, transfer=True),
    links=(),
    max_log=2,
    max_rounds=1,
    reaches=("lease before the leader's first commit", "read by a lease"),
)

LEASE_TRANSFER = LEASES._replace(
    prefix=script(
        TIMEOUTS_PASS,
        f"{ONE_LEADS}; AppendEntries 1 2 0 0; 1>2>1; Transfer 1 2; 1>2; 2x1",  # server 1 had a lease
        "BeginRound 1; AppendEntries 1 3 0 0; 1>3>1",  # and a quorum confirms another round
    ),
    features=Features(leases=True, transfer=True),
    max_requests=0,
    reaches=("leader replaced",),
)

LATE_TRANSFER = LEASES._replace(
    prefix=script(
        TIMEOUTS_PASS,
        f"{ONE_LEADS}; Transfer 1 2; StepDown 1",  # the request to take over is overtaken by all later messages
        TIMEOUTS_PASS,
        f"{ONE_LEADS}; AppendEntries 1 2 0 0; 1>2>1",  # server 1 leads term 3, with a lease
    ),
    features=Features(leases=True, transfer=True, check_quorum=True, reordering=True),
    max_term=4,
    max_messages=2,
    max_requests=0,
    max_rounds=1,
    reaches=("lease held", "transfer of an earlier term arrives"),
)


def replicated(index: int, *followers: int) -> str:
    """Return the steps in which server 1 sends one entry to these followers, and gets their responses."""
    return script(*(f"AppendEntries 1 {j} {index - 1} 1; 1>{j}>1" for j in followers))


REPAIRS = Features(membership=True)

FORGOTTEN_VOTE = Constants(
    prefix="Timeout 1; 1>2; 1x3",  # the vote of server 2 is in flight, and server 3 does not know the term
    forgetful=(1, 2),
    standing=(2, 3),
    links=((3, 2),),
    values=0,
    max_log=0,
    max_messages=2,
    max_restarts=2,
    reaches=("vote of an unnamed incarnation arrives", "two servers forgot", "leader elected"),
)

FORGOTTEN_ENTRY = Constants(
    prefix=f"{ONE_LEADS}; ClientRequest 1 1; AppendEntries 1 2 0 1; 1>2",  # the deciding response is in flight
    features=REPAIRS,
    forgetful=(2,),
    links=((1, 2),),
    standing=(2, 3),
    max_term=3,
    max_log=2,
    max_messages=2,
    reaches=("committed entry forgotten", "vote of an unnamed incarnation arrives"),
)

FORGOTTEN_CHANGE = Constants(
    prefix=script(
        f"{ONE_LEADS}; ClientRequest 1 1; {replicated(1, 2, 3)}",
        "Reconfigure 1 (2,3) ()",  # the leader removes itself
        replicated(2, 2),
    ),
    features=REPAIRS,
    forgetful=(2,),
    links=((1, 3),),
    standing=(3,),
    values=0,
    max_term=3,
    max_log=3,
    max_messages=2,
    max_requests=0,
    reaches=("committed entry forgotten", "candidate in a joint configuration"),
)

REPLACEMENT = Constants(
    prefix=f"{ONE_LEADS}; ClientRequest 1 1; {replicated(1, 2, 3)}; Forget 2 2 1; Reincarnate 2 2",
    features=REPAIRS,
    forgetful=(2,),
    standing=(2,),
    values=0,
    max_entries=6,
    max_log=6,
    max_restarts=0,
    max_requests=3,
    reaches=("new incarnation promoted",),
)

INHERITED_VOTE = Constants(
    prefix=script(
        f"{ONE_LEADS}; 1>4>1; 1>5>1",
        "Timeout 2; 2>5; 2x1; 2x3; 2x4",  # the vote of server 5 in term 3 stays in flight
        "Forget 2 2 0; Reincarnate 2 2",
        f"ClientRequest 1 1; {replicated(1, 3, 4)}",
        f"Reconfigure 1 (1,3,4,5) (2,); {replicated(2, 3, 4)}; {replicated(3, 3, 4)}",
        f"Reconfigure 1 (1,3,4,5) (2,) ((2,2),); {replicated(4, 3, 4)}",
        *(replicated(index, 2) for index in (1, 2, 3, 4)),
        f"Reconfigure 1 (1,2,3,4,5) () ((2,2),); {replicated(5, 2, 3, 4)}; {replicated(6, 2)}",
        "Timeout 2; 2x1; 2x4",  # the new incarnation stands in term 3 too, and needs that vote
    ),
    features=REPAIRS,
    servers=5,
    forgetful=(2,),
    standing=(2,),
    links=((1, 3),),
    values=0,
    max_term=3,
    max_log=6,
    max_messages=3,
    max_restarts=0,
    max_requests=0,
    reaches=("new incarnation leads",),
)

LOST_SNAPSHOT = Constants(
    prefix=f"{ONE_LEADS}; ClientRequest 1 1; {replicated(1, 2)}; Compact 1 1 1",
    features=Features(snapshots=True),
    forgetful=(1,),
    standing=(1,),
    links=((1, 3),),
    values=0,
    max_term=3,
    max_messages=2,
    reaches=("snapshot lost", "snapshot installed"),
)

DIRECTED: dict[str, tuple[str, Constants]] = {
    "figure-8": ("an entry of an older term is on a quorum and is still replaced (Raft paper, figure 8)", FIGURE_8),
    "late-votes": ("votes arrive after their election", LATE_VOTES),
    "late-pre-votes": ("pre-votes and votes of rival candidates overlap", LATE_PRE_VOTES),
    "late-appends": (
        "appends are lost, repeated and reordered, and arrive after their leader is deposed",
        LATE_APPENDS,
    ),
    "longer-log": ("a candidate has more entries than its voters, but older ones", LONGER_LOG),
    "late-responses": ("a reelected leader gets a response about entries that it no longer has", LATE_RESPONSES),
    "unsynced-votes": ("voters and candidates crash before their vote is durable", UNSYNCED_VOTES),
    "unsynced-terms": ("a candidate stands again before its previous term is durable", UNSYNCED_TERMS),
    "unsynced-entries": ("leaders and followers crash before their entries are durable", UNSYNCED_ENTRIES),
    "unsynced-snapshot": ("a server crashes while it receives a snapshot", UNSYNCED_SNAPSHOT),
    "sole-voter": ("a learner syncs and compacts ahead of the only voter", SOLE_VOTER),
    "late-snapshot": ("a server moves on before it installs a snapshot", LATE_SNAPSHOT),
    "candidate-snapshot": ("a candidate installs a snapshot of an earlier term", CANDIDATE_SNAPSHOT),
    "conflicting-snapshot": ("a snapshot meets a log with other entries", CONFLICTING_SNAPSHOT),
    "obsolete-snapshot": ("a server has committed a snapshot's entries, and conflicts after them", OBSOLETE_SNAPSHOT),
    "retries": ("a command is retried across snapshots and restarts", RETRIES),
    "joint-quorums": ("an election overlaps a change to voters that share no quorum with the old ones", JOINT_QUORUMS),
    "joint-minority": ("a deposed leader is a majority of the new voters, but not of the old ones", JOINT_MINORITY),
    "deposed-reads": ("ReadIndex at a deposed leader and at its successor", DEPOSED_READS),
    "lease-renewal": ("a candidate asks for votes while a leader renews its lease", LEASE_RENEWAL),
    "lease-expiry": ("a voter restarts or times out while a lease depends on it", LEASE_EXPIRY),
    "first-lease": ("a new leader has a lease before it knows what is committed", FIRST_LEASE),
    "lease-transfer": ("a leader with a lease transfers its leadership", LEASE_TRANSFER),
    "late-transfer": ("a request to take over arrives after its sender is reelected", LATE_TRANSFER),
    "forgotten-vote": ("a voter and its candidate forget a vote, and return as new incarnations", FORGOTTEN_VOTE),
    "forgotten-entry": ("a server forgets an entry that it has acknowledged, and is demoted", FORGOTTEN_ENTRY),
    "forgotten-change": ("a server forgets a membership change that removes the leader", FORGOTTEN_CHANGE),
    "replacement": ("three membership changes replace a dead incarnation", REPLACEMENT),
    "inherited-vote": ("a new incarnation is elected with a vote for its predecessor", INHERITED_VOTE),
    "lost-snapshot": ("a server restarts with another snapshot, and stays the same incarnation", LOST_SNAPSHOT),
}
"""Each model's description and constants, by profile name."""
