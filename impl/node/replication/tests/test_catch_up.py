"""A node reports a backlog until it has applied the log that its leader had."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from telegraft.impl.node.replication.catch_up import CatchUp
from telegraft.impl.raft.log import RaftLog
from telegraft.impl.raft.messages import AppendEntries, Base, Entry, InstallSnapshot

MAX_LAG = 5


def heartbeat(term, last_index, commit_index):
    return AppendEntries(0, 2, 1, term, last_index, term, entries=(), leader_commit=commit_index, round=1)


@pytest.fixture
def core():
    return SimpleNamespace(term=2, commit_index=10, log=RaftLog(base=Base(10, 1)))


@pytest.fixture
def catch_up(core):
    return CatchUp(core, MAX_LAG, lambda _: 1)


def test_a_started_node_is_ready_only_after_an_append_of_the_current_leader(catch_up):
    catch_up.note_append(heartbeat(1, 10, 10))
    assert catch_up.backlog == 1
    catch_up.note_append(heartbeat(2, 10, 10))
    assert catch_up.backlog == 0


def test_only_a_new_leader_replaces_an_unreached_target(core, catch_up):
    catch_up.note_append(heartbeat(2, 12, 10))
    catch_up.note_append(heartbeat(2, 10, 10))
    assert catch_up.backlog == 1
    core.term = 3
    catch_up.note_append(heartbeat(3, 10, 10))
    assert catch_up.backlog == 0


@pytest.mark.parametrize(("lag", "backlog"), [(MAX_LAG, 0), (MAX_LAG + 1, 1)])
def test_a_ready_node_catches_up_again_only_beyond_the_tolerated_lag(catch_up, lag, backlog):
    catch_up.note_append(heartbeat(2, 10, 10))
    catch_up.note_append(heartbeat(2, 10, 10 + lag))
    assert catch_up.backlog == backlog


def test_a_snapshot_ends_readiness_until_it_is_applied(catch_up):
    catch_up.note_elected()
    assert catch_up.backlog == 0
    catch_up.note_snapshot(InstallSnapshot(0, 2, 1, 2, Base(20, 2), offset=0, data=b"", total_bytes=1, round=1))
    assert catch_up.backlog == 1
    catch_up.applied_index = 20
    assert catch_up.backlog == 0


def test_the_target_includes_the_entries_of_the_first_append_and_the_backlog_all_unapplied_ones(core, catch_up):
    core.log = SimpleNamespace(last_index=14, evicted=0)
    catch_up.note_append(replace(heartbeat(2, 10, 10), entries=(Entry(11, 2, b"a"), Entry(12, 2, b"b"))))
    catch_up.applied_index = 11
    assert catch_up.backlog == 3
    catch_up.applied_index = 12
    assert catch_up.backlog == 0


@pytest.mark.parametrize(("lag", "writes", "backlog"), [(1, (4, 7), 0), (1, (5, 7), 1), (2, (2, 3), 0), (2, (3, 3), 1)])
def test_missing_entries_count_with_as_many_writes_as_the_received_ones(catch_up, lag, writes, backlog):
    catch_up._count_writes = len
    catch_up.note_append(heartbeat(2, 10, 10))
    entries = tuple(Entry(index, 2, bytes(count)) for index, count in enumerate(writes, 9))
    catch_up.note_append(replace(heartbeat(2, 8, 10 + lag), entries=entries))
    assert catch_up.backlog == backlog


def test_a_ready_node_stays_ready_under_a_new_leader_and_as_the_leader(core, catch_up):
    catch_up.note_append(heartbeat(2, 10, 10))
    core.term = 3
    core.log = SimpleNamespace(last_index=12, evicted=0)
    catch_up.note_append(heartbeat(3, 12, 12))
    catch_up.note_elected()
    assert catch_up.backlog == 0


@pytest.mark.parametrize(("evicted", "is_out_of_service", "backlog"), [(10, False, 0), (11, False, 2), (10, True, 2)])
def test_a_node_that_applies_from_disk_or_is_out_of_service_is_not_ready(
    core, catch_up, evicted, is_out_of_service, backlog
):
    catch_up.note_elected()
    core.log = SimpleNamespace(last_index=12, evicted=evicted)
    catch_up.is_out_of_service = is_out_of_service
    assert catch_up.backlog == backlog
