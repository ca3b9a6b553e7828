"""Whatever was appended, replaced and compacted, a log that is opened with little memory equals the whole one."""

from pathlib import Path
from random import Random

import pytest

from telegraft.harness.simulation.disk import SimulatedDisk
from telegraft.impl.raft.configuration import encode_configuration, initial_configuration
from telegraft.impl.raft.log import RaftLog
from telegraft.impl.raft.messages import CONFIGURATION, Base, Entry
from telegraft.impl.storage.identity import Identity
from telegraft.impl.storage.wal import Wal

pytestmark = pytest.mark.long


DIRECTORY, IDENTITY = Path("/node-1"), Identity("town", 1)


def read_all(wal, log):
    entries = []
    while (first := log.base.index + len(entries) + 1) <= log.last_index:
        entries += (found := wal.read(first, log.last_index))
        assert found
    return tuple(entries)


def facts(log):
    indexes = range(log.base.index, log.last_index + 1)
    hints = [log.agreement_before(index, term) for index in indexes for term in (log.base.term - 1, log.last_term - 1)]
    return [log.base_at(index) for index in indexes], log.last_term, hints


@pytest.mark.parametrize("seed", range(10))
def test_evicted_entries_are_read_back_after_random_histories(seed):
    random, disk, whole, small, term = Random(seed), SimulatedDisk(), RaftLog(), RaftLog(), 1
    options = {"segment_bytes": random.choice((1024, 16384)), "max_memory_bytes": 1000, "format_new": True}
    wal, _ = Wal.open(disk, DIRECTORY, IDENTITY, **options)
    for step in range(80):
        draw, index = random.random(), random.randint(whole.base.index, whole.last_index)
        if draw < 0.08:
            base = whole.base_at(index) if draw > 0.02 else Base(whole.last_index + 2, term)
            wal.append(None, (), base)
            assert whole.install(base) == small.install(base)
        elif draw < 0.25:
            wal.close()
            wal, found = Wal.open(disk, DIRECTORY, IDENTITY, **options)
            small = RaftLog(found.entries, found.base)
            assert len(small.slice(1, small.last_index)) <= 7
        else:
            term += draw < 0.4
            first = (index if draw < 0.32 else whole.last_index) + 1
            entries = [Entry(first + offset, term, b"%d" % step) for offset in range(random.randint(1, 3))]
            if draw > 0.9:
                entries[0] = Entry(first, term, encode_configuration(initial_configuration((step + 1,))), CONFIGURATION)
            wal.append(None, entries)
            assert whole.append(entries) == small.append(entries)
            small.trim(small.last_index, 1000)
        assert facts(small) == facts(whole)
        assert read_all(wal, whole) == whole.slice(1, whole.last_index)
        assert small.slice(1, small.last_index) == whole.slice(small.evicted + 1, whole.last_index)
        assert small.bytes_between(1, small.last_index) == whole.bytes_between(small.evicted + 1, whole.last_index)
    wal.close()
