"""What a member reports: the ids in its messages, its statistics, and how long its driver may sleep."""

from msgspec.structs import replace

from telegraft.impl.raft.events import ChunkStored, Compact, Propose, Read, Receive, Transfer
from telegraft.impl.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    Base,
    Configuration,
    InstallSnapshot,
    InstallSnapshotResponse,
    Member,
    Message,
    ReadIndex,
    ReadIndexResponse,
    RequestVote,
    RequestVoteResponse,
    TimeoutNow,
)
from telegraft.impl.raft.settings import PeerStatistics, Statistics
from telegraft.impl.raft.tests.single_member import (
    acknowledge,
    append,
    ask,
    committed,
    heard,
    leader,
    started,
)

GROUP, INCARNATION, RUN_ID = 3, 9, 77


def test_every_message_names_its_group_and_every_answer_the_incarnation_that_gives_it():
    """Without the incarnation, the answers of a node that has lost its disk would count."""
    configuration = Configuration((Member(1, INCARNATION), Member(2), Member(3)), (1, 2, 3))
    base = Base(2, 1, configuration)
    core = started(1, base=base, group=GROUP, incarnation=INCARNATION, run_id=RUN_ID)
    said: list[Message] = []

    def hear(message: Message) -> None:
        said.extend(heard(core, replace(message, group=GROUP)).send)

    piece = InstallSnapshot(0, 2, 1, 2, Base(9, 2, configuration), 0, b"abc", 9, 1)
    for message in (ask(2, (9, 9), pre_vote=True), append(2, (3, 1)), append(2, (8, 1)), append(1, (3, 1)), piece):
        hear(message)
    said += core.step(Read((7,))).send
    said += core.step(ChunkStored(piece.base, 3)).send
    hear(replace(piece, base=base))
    hear(ReadIndex(0, 3, 1, 2, 5, 6))
    hear(TimeoutNow(0, 2, 1, 2))
    hear(RequestVoteResponse(0, 2, 1, 3, 3, True))
    assert core.leader is not None
    hear(AppendEntriesResponse(0, 2, 1, 3, True, core.log.last_index, 0, 0, 1))
    said += core.step(Transfer(8, 2)).send
    assert {type(message) for message in said} == {
        *(RequestVote, RequestVoteResponse, AppendEntries, AppendEntriesResponse, InstallSnapshotResponse),
        *(TimeoutNow, ReadIndex, ReadIndexResponse),
    }
    for message in said:
        assert (message.group, message.source) == (GROUP, 1), message
        assert getattr(message, "incarnation", INCARNATION) == INCARNATION, message
        assert getattr(message, "run_id", RUN_ID) == (5 if isinstance(message, ReadIndexResponse) else RUN_ID)


# --- statistics ------------------------------------------------------------------------------------------------------


def test_statistics_show_the_state_of_a_leader() -> None:
    core = committed(leader(started(1, 1)), 2, 3)
    core.step(Compact(core.base_at(2), 1))
    core.step(Propose(((1, b"abc"), (2, b"de"))))
    core.step(Propose(((3, b"f"),)))
    acknowledge(core, 2, 5)
    core.step(Read((7,)))
    core.step(Transfer(8, 3))
    assert core.statistics() == Statistics(
        role="leader",
        term=2,
        voted_for=1,
        leader_id=1,
        commit_index=3,
        first_index=2,
        last_index=6,
        stable_index=3,
        released_index=3,
        snapshot_index=2,
        configuration_index=0,
        uncommitted_entries=3,
        uncommitted_bytes=6,
        pending_reads=1,
        transferring_to=3,
        peers={
            2: PeerStatistics(5, 7, "replicate", 1, 1, 0, active=True),
            3: PeerStatistics(3, 7, "replicate", 2, 6, 0, active=True),
        },
    )


def test_statistics_show_the_state_of_a_follower() -> None:
    core = started(1, 1, applied=1)
    heard(core, append(5, (1, 1), (5, 5, 5), commit=3))
    core.step(Receive(append(5, (4, 5), (5,), commit=3)))
    core.step(Read((7, 8)))
    assert core.statistics() == Statistics(
        role="follower",
        term=5,
        voted_for=0,
        leader_id=2,
        commit_index=3,
        first_index=1,
        last_index=5,
        stable_index=4,
        released_index=3,
        snapshot_index=0,
        configuration_index=0,
        uncommitted_entries=2,
        uncommitted_bytes=6,
        pending_reads=2,
        transferring_to=0,
        peers={},
    )
