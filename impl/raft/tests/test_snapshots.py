"""Snapshots, paper section 7: figure 13 by chunks, compaction, and what they race with."""

from typing import Any

import pytest
from msgspec.structs import replace

from telegraft.impl.raft.configuration import initial_configuration
from telegraft.impl.raft.core import Core
from telegraft.impl.raft.events import (
    ChunkStored,
    Compact,
    Effects,
    Persisted,
    Propose,
    ProtocolViolation,
    Read,
    Receive,
    SendChunk,
    StoreChunk,
    Tick,
    Unreachable,
)
from telegraft.impl.raft.messages import (
    AppendEntriesResponse,
    Base,
    Configuration,
    HardState,
    InstallSnapshot,
    InstallSnapshotResponse,
)
from telegraft.impl.raft.settings import Settings
from telegraft.impl.raft.tests.single_member import (
    acknowledge,
    answer,
    append,
    appends,
    beat,
    candidate,
    committed,
    configuration_entry,
    durable,
    entries_of,
    flushed,
    heard,
    leader,
    members,
    snapshot_answer,
    started,
)

THREE = initial_configuration((1, 2, 3))


def base(index: int, term: int, configuration: Configuration = THREE, at: int = 0) -> Base:
    return Base(index, term, configuration, at)


def chunk(
    term: int, snapshot: Base, offset: int = 0, data: bytes = b"abc", total: int = 9, *, round: int = 4, source: int = 2
) -> InstallSnapshot:
    return InstallSnapshot(0, source, 1, term, snapshot, offset, data, total, round)


def installed(core: Core, snapshot: Base, term: int = 5) -> None:
    """Node 2 leads, and has sent all of it; it is durable."""
    heard(core, chunk(term, snapshot))
    core.step(ChunkStored(snapshot, 9, complete=True))
    flushed(core)


# --- figure 13, the receiver ----------------------------------------------------------------------------------------


def test_7_figure_13_1_a_chunk_of_an_older_term_is_refused() -> None:
    core = started(1, term=6)
    effects = heard(core, chunk(5, base(9, 4)))
    assert effects.store == []
    assert answer(effects) == AppendEntriesResponse(0, 1, 2, 6, False, 0, 0, 0, 0)


def test_7_figure_13_a_chunk_counts_as_contact_with_the_leader() -> None:
    core = candidate(started(1, term=3))
    heard(core, chunk(7, base(9, 4)))
    assert (core.role, core.term, core.leader_id) == ("follower", 7, 2)
    with pytest.raises(ProtocolViolation, match="both lead term 7"):
        core.step(Receive(chunk(7, base(9, 4), source=3)))


def test_7_figure_13_2_to_4_chunks_are_stored_where_they_belong_and_each_is_answered() -> None:
    """The answer names how much is here, durable or not; the next chunk goes on from there."""
    core = started(1)
    snapshot = base(9, 4)
    effects = core.step(Receive(chunk(5, snapshot, 3, b"def")))
    assert effects.store == [StoreChunk(snapshot, 3, b"def", 9)]
    assert effects.send == [], "the driver stores it first"
    durable(core, effects)
    reply = snapshot_answer(core.step(ChunkStored(snapshot, 6)))
    assert (reply.index, reply.offset, reply.done, reply.round) == (9, 6, False, 4)
    assert (core.log.last_index, core.commit_index) == (1, 0), "nothing happens before it is complete"
    again = snapshot_answer(core.step(ChunkStored(snapshot, 0)))
    assert (again.offset, again.done) == (0, False), "damaged: it starts over"


def test_7_figure_13_5_an_older_snapshot_than_what_is_committed_is_not_needed() -> None:
    core = started(1, 1, 1, applied=3)
    effects = heard(core, chunk(2, base(2, 1)))
    reply = snapshot_answer(effects)
    assert (effects.store, reply.done, reply.index) == ([], True, 3)
    core.step(ChunkStored(base(2, 1), 9, complete=True))
    assert (core.log.base.index, core.commit_index) == (0, 3), "late: nothing goes back (openraft#543)"


@pytest.mark.parametrize("terms", [(1,), (1, 1, 1), (1, 1, 3, 3)])
def test_7_figure_13_7_a_log_without_that_entry_is_dropped_entirely(terms: tuple[int, ...]) -> None:
    """Also if the entry at the end of the snapshot has another term, whatever follows it (hashicorp/raft#697)."""
    core = started(*terms, term=5)
    heard(core, chunk(5, base(3, 4)))
    core.step(ChunkStored(base(3, 4), 9, complete=True))
    assert (core.log.base, core.log.last_index, core.log.last_term) == (base(3, 4), 3, 4)
    assert core.log.slice(1, 9) == ()
    assert core.log.term_at(3) == 4
    assert core.log.stable == min(len(terms), 2), "what the disk holds until then"
    assert not core.log.matches(4, 3)


def test_7_figure_13_8_the_state_is_replaced_before_anything_is_applied() -> None:
    """Once the snapshot is the beginning of the log on disk: the order of a crash is the order of the disk."""
    core = started(1, term=5)
    heard(core, chunk(5, base(9, 4)))
    effects = core.step(ChunkStored(base(9, 4), 9, complete=True))
    assert (effects.restore, effects.apply, effects.send) == (None, [], [])
    assert core.commit_index == 9
    more = core.step(Receive(append(5, (9, 4), (5, 5), commit=11)))
    assert (more.restore, more.apply) == (None, [])
    assert effects.persist is not None
    after = core.step(Persisted(effects.persist.sequence))
    assert (after.restore, after.apply) == (base(9, 4), [])
    reply = snapshot_answer(after)
    assert (reply.done, reply.index) == (True, 9)
    assert core.follower.receiving is None
    last = durable(core, more)
    assert last.restore is None
    assert [entry.index for entry in last.apply] == [10, 11]


def test_7_a_configuration_dropped_at_the_same_index_is_reported() -> None:
    """Two leaders wrote one each at this index; that of the snapshot is the committed one."""
    other = initial_configuration((1, 2, 3, 4))
    core = started(entries=[*entries_of(1), configuration_entry(2, 2, initial_configuration((1, 2)))], term=5)
    heard(core, chunk(5, base(9, 4, other, 2)))
    effects = core.step(ChunkStored(base(9, 4, other, 2), 9, complete=True))
    assert effects.configuration == other


def test_7_a_configuration_behind_the_snapshot_stays_in_force() -> None:
    later = initial_configuration((1, 2))
    core = started(entries=[*entries_of(1, 1), configuration_entry(3, 1, later)])
    heard(core, chunk(5, base(2, 1)))
    effects = core.step(ChunkStored(base(2, 1), 9, complete=True))
    assert effects.configuration is None
    assert (core.configuration, core.configuration_index) == (later, 3)


# --- races -----------------------------------------------------------------------------------------------------------


def test_7_a_snapshot_that_is_complete_after_its_leader_is_gone_is_installed_and_not_answered() -> None:
    core = started(1)
    heard(core, chunk(5, base(9, 4)))
    heard(core, append(6, (1, 1), source=3))
    effects = core.step(ChunkStored(base(9, 4), 9, complete=True))
    assert core.log.base.index == 9, "all of it is committed, also if another member leads"
    assert effects.send == []
    assert durable(core, effects).send == [], "the answer is not for this term"


def test_7_a_leader_installs_nothing() -> None:
    """It has all of it; a chunk from when it followed comes late."""
    core = started(1)
    heard(core, chunk(5, base(9, 4)))
    for _ in range(20):
        core.step(Tick(0))
    core = leader(core)
    last = core.log.last_index
    effects = core.step(ChunkStored(base(9, 4), 9, complete=True))
    assert (effects.persist, effects.send, core.log.last_index) == (None, [], last)


def test_7_appends_overtake_the_snapshot() -> None:
    """What they bring is committed by the time the snapshot is complete: it is not needed any more."""
    core = started(1)
    heard(core, chunk(5, base(3, 1)))
    heard(core, append(5, (1, 1), (1, 1, 5), commit=4))
    effects = core.step(ChunkStored(base(3, 1), 9, complete=True))
    assert (effects.persist, effects.restore, core.log.base.index) == (None, None, 0)
    reply = snapshot_answer(effects)
    assert (reply.done, reply.index) == (True, 4)


def test_7_a_write_of_the_dropped_log_confirms_nothing_of_the_snapshot() -> None:
    core = started(1)
    first = core.step(Receive(append(5, (1, 1), tuple([5] * 12)))).persist
    second = core.step(Receive(chunk(6, base(9, 4)))).persist
    third = core.step(ChunkStored(base(9, 4), 9, complete=True)).persist
    assert first is not None
    assert second is not None
    assert third is not None
    for sequence in (first.sequence, second.sequence):
        effects = core.step(Persisted(sequence))
        assert core.log.stable < 9
        assert (effects.restore, effects.apply) == (None, [])
    assert core.step(Persisted(third.sequence)).restore == base(9, 4)
    assert core.log.stable == 9


def test_7_a_heartbeat_is_not_answered_while_the_disk_holds_the_log_that_was_dropped() -> None:
    core = started(1, 1, 1, term=5)
    heard(core, chunk(5, base(9, 4)))
    effects = core.step(ChunkStored(base(9, 4), 9, complete=True))
    assert core.step(Receive(append(5, (9, 4)))).send == []
    assert answer(durable(core, effects)).index == 9


def test_7_a_newer_snapshot_overtakes_an_older_one() -> None:
    """The newer arrives before the older is on the disk: only the newer replaces the state."""
    core = started(1)
    heard(core, chunk(5, base(9, 4)))
    first = core.step(ChunkStored(base(9, 4), 9, complete=True))
    core.step(Receive(chunk(5, base(20, 4))))
    second = core.step(ChunkStored(base(20, 4), 9, complete=True))
    assert durable(core, first).restore is None
    assert durable(core, second).restore == base(20, 4)
    assert core.released_index == 20


def test_7_a_snapshot_from_before_a_crash_that_is_newer_stays_the_newest():
    """It was complete when the node ended, and the log did not begin there yet; another leader sends an older one."""
    core = Core(Settings(1, (1, 2, 3)), snapshot=base(20, 4))
    installed(core, base(9, 4))
    assert (core.commit_index, core.log.base.index) == (9, 9)
    assert core.snapshot == base(20, 4)


# --- appends around the base ----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("prev", "terms", "index", "last"),
    [
        ((0, 0), (1, 1), 2, 4),
        ((0, 0), (1, 1, 2, 2), 4, 4),
        ((0, 0), (1, 1, 2, 2, 5), 5, 5),
        ((1, 1), (1, 2, 2, 5), 5, 5),
        ((2, 1), (2, 2, 5, 5), 6, 6),
        ((3, 2), (2, 5), 5, 5),
        ((3, 2), (5,), 4, 4),
    ],
)
def test_7_appends_from_before_the_base_fit_behind_it(
    prev: tuple[int, int], terms: tuple[int, ...], index: int, last: int
) -> None:
    """No committed entry is deleted (openraft#509), and none is accepted unchecked (willemt/raft#118)."""
    core = started(2, base=base(3, 2), term=5)
    agreed = answer(heard(core, append(5, prev, terms)))
    assert (agreed.success, agreed.index) == (True, index)
    assert core.log.last_index == last


def test_7_an_append_that_contradicts_the_base_stops_the_node() -> None:
    core = started(2, base=base(3, 2), term=5)
    with pytest.raises(ProtocolViolation, match="replace the committed entry"):
        core.step(Receive(append(5, (1, 1), (1, 4, 5))))


def test_7_nothing_matches_where_the_log_is_gone() -> None:
    core = started(2, base=base(3, 2), term=5)
    assert core.log.term_at(2) is None
    assert not core.log.matches(2, 0), "an entry that is gone is no entry of term 0 (etcd/raft#31)"
    refused = answer(heard(core, append(5, (5, 2), (5,))))
    assert (refused.success, refused.hint_index, refused.hint_term) == (False, 4, 2)


# --- compaction ------------------------------------------------------------------------------------------------------


def led(*, last: int = 10, **settings: Any) -> Core:
    core = committed(leader(started(**settings)), 2, 3)
    for token in range(last - core.log.last_index):
        core.step(Propose(((token, b"xy"),)))
    return committed(core, 2, 3)


def test_7_compaction_forgets_what_the_snapshot_holds() -> None:
    core = led()
    snapshot = core.base_at(8)
    effects = core.step(Compact(snapshot, 6))
    assert effects.persist is not None
    assert effects.persist.base == base(6, 1)
    assert (core.log.base.index, core.log.last_index, core.snapshot) == (6, 10, snapshot)
    assert core.step(Compact(core.base_at(7), 6)).persist is None, "an older one changes nothing"
    assert core.snapshot == snapshot
    with pytest.raises(ValueError, match="cannot compact to 11"):
        core.step(Compact(base(11, 1), 11))
    with pytest.raises(ValueError, match="cannot compact to 9"):
        core.step(Compact(core.base_at(8), 9))
    with pytest.raises(ValueError, match="names no voters"):
        core.step(Compact(Base(8, 1), 8))


def test_7_a_snapshot_carries_the_configuration_in_force_at_its_end() -> None:
    joint = Configuration(members(1, 2, 3), (1, 2), (1, 2, 3))
    core = started(entries=[*entries_of(1), configuration_entry(2, 1, joint), *entries_of(1, 1, after=2)], applied=3)
    assert core.base_at(1) == base(1, 1)
    assert core.base_at(2) == base(2, 1, joint, 2)
    assert core.base_at(3) == base(3, 1, joint, 2)
    with pytest.raises(ValueError, match="has not been released"):
        core.base_at(4)
    core.step(Compact(core.base_at(3), 3))
    assert (core.configuration, core.configuration_index) == (joint, 2)
    with pytest.raises(ValueError, match="holds 3 to 4, not 2"):
        core.base_at(2)


def test_7_an_impossible_recovered_snapshot_is_rejected() -> None:
    with pytest.raises(ProtocolViolation, match="the log begins after 9: rebuild the state"):
        Core(Settings(1), HardState(6), (), 5, base(9, 4), base(9, 4))
    for snapshot in (None, base(8, 4)):
        with pytest.raises(ProtocolViolation, match="no snapshot holds what was before"):
            Core(Settings(1), HardState(6), (), 9, base(9, 4), snapshot)
    with pytest.raises(ProtocolViolation, match="remembers only term 3"):
        Core(Settings(1), HardState(3), (), 9, base(9, 4), base(9, 4))


# --- the leader's side ------------------------------------------------------------------------------------------------


def behind(**settings: Any) -> tuple[Core, SendChunk]:
    """A leader whose log begins after 8, and its first word to node 3, which has only the first entry."""
    core = committed(leader(started(snapshot_chunk_bytes=100, **settings)), 2)
    for token in range(9):
        core.step(Propose(((token, b"xy"),)))
    committed(core, 2)
    core.step(Compact(core.base_at(8), 8))
    core.step(Unreachable(3))
    effects = refused(core, core.progress[3].next - 1, 0)
    (chunk,) = effects.chunks
    return core, chunk


def refused(core: Core, index: int, hint: int) -> Effects:
    return core.step(Receive(AppendEntriesResponse(0, 3, 1, core.term, False, index, hint, 0, 1)))


def stored(core: Core, index: int, offset: int, *, done: bool = False, round: int = 1) -> Effects:
    return core.step(Receive(InstallSnapshotResponse(0, 3, 1, core.term, index, offset, done, round)))


def test_7_a_member_that_lacks_compacted_entries_gets_a_snapshot_in_chunks() -> None:
    core, chunk = behind()
    assert (chunk.target, chunk.term, chunk.base, chunk.offset, chunk.limit_bytes) == (3, 1, base(8, 1), 0, 100)
    assert core.statistics().peers[3].state == "snapshot"
    assert [c.offset for c in stored(core, 8, 100).chunks] == list(range(100, 900, 100))
    assert stored(core, 8, 100).chunks == [], "an answer that comes twice sends nothing"
    assert core.statistics().peers[3].snapshot_offset_bytes == 100
    assert [c.offset for c in stored(core, 8, 0).chunks] == [0], "damaged there: it starts over"
    assert [c.offset for c in stored(core, 8, 700).chunks] == [700], "it has the rest from before"
    assert stored(core, 7, 300).chunks == [], "an answer about another snapshot"
    effects = stored(core, 8, 900, done=True)
    assert core.statistics().peers[3].state == "replicate"
    assert [(m.prev_log_index, len(m.entries)) for m in appends(effects, 3)] == [(8, core.log.last_index - 8)]


def test_7_only_one_byte_is_sent_again_after_an_election_timeout_without_an_answer() -> None:
    core, chunk = behind()
    again = [beat(core, 2).chunks for _ in range(20)]
    assert [number for number, chunks in enumerate(again, 1) if chunks] == [10, 20]
    assert again[9] == [replace(chunk, limit_bytes=1, round=again[9][0].round)]
    assert [(c.offset, c.limit_bytes) for c in stored(core, 8, 1).chunks] == [(1, 100)], "the chunk was lost"


def test_7_a_member_that_does_not_answer_is_sent_no_chunk_with_every_round() -> None:
    """The driver says that each chunk is lost: the next begins after the next answer."""
    core, _ = behind()
    core.step(Unreachable(3))
    chunks = []
    for token in range(30):
        effects = core.step(Read((100 + token,)))
        chunks += effects.chunks
        acknowledge(core, 2)
        core.step(Unreachable(3))
    assert chunks == []
    assert len(refused(core, 8, 0).chunks) == 1


def test_7_a_log_that_is_compacted_further_meanwhile_takes_a_newer_snapshot() -> None:
    core, _ = behind()
    core.step(Compact(core.base_at(9), 9))
    effects = stored(core, 8, 900, done=True)
    assert [(c.base.index, c.offset) for c in effects.chunks] == [(9, 0)]
    assert core.progress[3].match == 8


def test_7_chunks_confirm_leadership_like_appends() -> None:
    core, _ = behind()
    core.step(Read((5,)))
    assert core.leader is not None
    assert [r.token for r in stored(core, 8, 100, round=core.leader._round).reads] == [5]


def test_7_a_late_done_never_lowers_what_is_known() -> None:
    core = led()
    core.step(Compact(core.base_at(8), 8))
    match = core.progress[3].match
    stored(core, 4, 900, done=True)
    assert core.progress[3].match == match
    stored(core, 99, 900, done=True)
    assert core.progress[3].match == core.log.last_index, "no more than there is"


def test_7_a_driver_that_has_nothing_to_send_is_asked_once_more_after_an_answer() -> None:
    core, _ = behind()
    core.step(Compact(core.base_at(9), 9))
    core.step(Unreachable(3))
    assert core.statistics().peers[3].state == "probe"
    assert [c.base.index for c in refused(core, 9, 0).chunks] == [9], "the newer one"


def test_7_another_term_at_the_base_does_not_count_as_agreement() -> None:
    """Its word of an older term there is enough: only the snapshot helps, and nothing is asked once more."""
    core, _ = behind()
    assert core.log.agreement_before(8, 0) == 7
    assert core.log.agreement_before(9, 0) == 7
    assert core.log.agreement_before(8, 1) == 8
