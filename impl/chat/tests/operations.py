"""What a node does with a ``Replica`` besides applying entries. Each operation checks its promises."""

import sqlite3
from contextlib import closing, suppress
from functools import partial
from itertools import islice

import pytest

from telegraft.harness.simulation.chat.databases import FAILED_SYNC
from telegraft.impl.chat import commands
from telegraft.impl.chat.recovery import applied_in
from telegraft.impl.chat.rules.dispatch import OVER_BUDGET, WithinBudget
from telegraft.impl.chat.search_index import SearchQuery
from telegraft.impl.chat.state_machine import OutOfOrder, query_reader
from telegraft.impl.chat.store.snapshots import BLOCK_BYTES, NEW_SUFFIX, SCRATCH_SUFFIX
from telegraft.impl.chat.tests.erased_words import (
    leave_stale_copies,
    marker,
    markers_in_database,
    markers_in_index,
    markers_in_live_files,
    markers_in_state,
)
from telegraft.impl.chat.tests.history import ANN, ORIGIN
from telegraft.impl.chat.tests.replica import Interrupted, Stopped
from telegraft.impl.node.state_machine import SnapshotAbandoned
from telegraft.model_checks.conformance.chat_lockstep import check_dates, to_impl, to_spec
from telegraft.spec import chat
from telegraft.spec.chat.texts import search

TINY_BUDGET = 8
AMPLE_BUDGET = 10**6
"""In SQLite instructions: less than any list of chats needs, and more than any query of these small states."""

MAX_STEPS = 500
SCRUB_PERIOD_MS = 1000

# --- queries and transactions ----------------------------------------------------------------------------------------


def ask_within(replica, query, budget):
    """Ask within a budget, and if that is too small, on a fixed view."""
    request = to_impl(query)

    def ask_on_fixed_view():
        if replica.is_separate:
            return replica.machine.large_query(request)
        with closing(replica.machine.open_reader()) as reader:
            return query_reader(reader, request)

    with suppress(Interrupted):
        reply = replica.call(partial(replica.machine.query, WithinBudget(request, budget)))
        if reply == OVER_BUDGET:
            assert budget < AMPLE_BUDGET
            replica.commit()
            reply = replica.call(ask_on_fixed_view, survives_death=False)
        elif isinstance(reply, commands.OwnChat):
            assert budget > TINY_BUDGET
        replica.check_answer(query, reply)


def roll_back(replica, *, is_noticed):
    """Undo answered entries: by a commit on a full disk, or as SQLite does after an error in a query."""
    replica.history.post()
    replica.catch_up()
    if not is_noticed:
        replica.inner.database.conn.rollback()
        return

    replica.is_disk_full = True
    with pytest.raises(sqlite3.OperationalError):
        replica.machine.commit()
    replica.is_disk_full = False


def commit_and_checkpoint(replica, open_exports=0):
    """Check that a checkpoint follows a commit exactly if the -wal file is large and no snapshot needs it."""
    machine = replica.machine
    opened = replica.databases.opened
    has_writes = replica.committed_index < machine.applied_index
    checkpoints = opened["checkpoint"]
    errors = replica.failures.total
    replica.commit()
    if not has_writes or replica.failures.total > errors:
        return

    readers = sum(connection.role == "reader" for connection in replica.databases.connections)
    assert machine.statistics().open_snapshots == readers <= open_exports
    wal_bytes = replica.size_of("-wal")
    is_due = not readers and wal_bytes >= replica.limits.checkpoint_bytes
    is_automatic = machine.auto_checkpoint or wal_bytes >= replica.limits.max_wal_bytes
    assert (opened["checkpoint"] > checkpoints) == (is_due and is_automatic)
    assert machine.needs_checkpoint == (is_due and not is_automatic)
    if not is_due:
        return

    replica.call(machine.checkpoint)
    if not replica.injected:
        assert not machine.needs_checkpoint
        machine.checkpoint()
        assert opened["checkpoint"] == checkpoints + 1, "a checkpoint with nothing to copy can corrupt the file"
        with closing(sqlite3.connect(f"{replica.path.as_uri()}?immutable=1", uri=True)) as without_wal:
            assert without_wal.execute("SELECT applied_index FROM progress").fetchone() == (machine.applied_index,)


# --- restarts --------------------------------------------------------------------------------------------------------


def restart(replica):
    replica.stop_up_to_date()
    assert markers_in_database(replica.path.read_bytes()) <= markers_in_state(replica.state)
    assert replica.size_of("-wal") == 0

    leftovers = [replica.file(NEW_SUFFIX), replica.file(SCRATCH_SUFFIX + NEW_SUFFIX)]
    for file in leftovers:
        file.touch(0o600)
    assert not replica.start()
    assert not any(file.exists() for file in leftovers)


def kill(replica):
    replica.crash()
    stored_index = applied_in(replica.path, ORIGIN)
    assert stored_index >= replica.committed_index
    assert replica.start() == (stored_index < replica.snapshot_index)


def lose_power(replica):
    replica.crash()
    replica.databases.files.lose_power(replica.path.parent, replica.databases.random)
    replica.start(with_errors=True)


def lose_file(replica):
    replica.stop()
    replica.path.unlink()
    assert applied_in(replica.path, ORIGIN) == 0
    replica.start(with_errors=True)


# --- snapshots -------------------------------------------------------------------------------------------------------


class Export:
    """An open snapshot."""

    def __init__(self, replica, *, verify=False):
        replica.commit()
        self.source = replica.insist(partial(replica.machine.open_snapshot, verify=verify))
        replica.counts["snapshots"] += 1
        assert self.source.applied_index == replica.machine.applied_index

        self.is_over = False
        self._generation = None if replica.injected else replica.generation  # the process may have died already
        self._remaining = self._all_at_once() if replica.is_separate or verify else self.source.blocks()
        self._blocks = []

    def _all_at_once(self):
        blocks = []
        assert self.source.write_to(blocks.append) == sum(map(len, blocks))
        yield from blocks

    def read(self, replica, count=MAX_STEPS):
        """Read up to ``count`` blocks. A complete snapshot compacts the log."""
        self.is_over = True
        try:
            blocks = replica.call(lambda: [*islice(self._remaining, count)])
        except SnapshotAbandoned:
            assert self._generation != replica.generation, "a snapshot is abandoned without a cause"
            return
        except Interrupted:
            return

        self._blocks += blocks
        if len(blocks) == count:
            self.is_over = False
            return
        index = self.source.applied_index
        assert self._blocks == replica.history.snapshot_at(index)
        assert max(map(len, self._blocks)) < 2 * BLOCK_BYTES
        if replica.snapshot_index <= index <= replica.machine.applied_index:
            replica.snapshot_index = index
            replica.snapshot_blocks = self._blocks


def safety_copies(replica):
    return set(replica.path.parent.glob(f"set-aside/db-*/{replica.path.name}"))


def export(replica, *, verify=False):
    replica.catch_up()
    Export(replica, verify=verify).read(replica)


def install(replica, index, chunk_bytes=1000, *, is_rebuild=False):
    """Replace the state with the snapshot of an entry, and check the new one, also through its caches."""
    machine = replica.machine
    stream = b"".join(replica.history.snapshot_at(index))
    chunks = [stream[start : start + chunk_bytes] for start in range(0, len(stream), chunk_bytes)]
    new = replica.file(NEW_SUFFIX)
    if index <= machine.applied_index and not is_rebuild:
        with pytest.raises(OutOfOrder):
            machine.restore(chunks)
        assert not new.exists()
        return

    replica.snapshot_index = index
    replica.snapshot_blocks = chunks
    replica.generation += 1
    earlier_copies = safety_copies(replica)
    new.touch(0o600)
    new.write_bytes(b"what a killed import has left")
    while True:
        with suppress(Interrupted):
            replica.call(partial(machine.rebuild if is_rebuild else machine.restore, chunks))
            break
        if any(injected.call.startswith("db.state") for injected in replica.injected):
            raise Stopped  # the new file cannot be read
        assert not new.exists() or any(injected.call == "file.remove" for injected in replica.injected)

    replica.index.close()
    machine.changes.drop()
    replica.committed_index = index
    replica.counts["installs"] += 1
    replica.has_failed_checkpoint = False

    assert not replica.files.has_unsynced_names
    expiring = [copy for copy in earlier_copies if not copy.with_name("keep").exists()]
    assert safety_copies(replica) >= earlier_copies
    assert bool(safety_copies(replica) - earlier_copies) == (is_rebuild and len(expiring) < 2)
    assert machine.applied_index == index
    for query in replica.queries:
        replica.ask(query)
    replica.compare_state()


# --- searches --------------------------------------------------------------------------------------------------------


def search_step(replica, query=None, expired_ms=0):
    if replica.is_separate:
        return replica.machine.search_step(query, expired_ms)
    with closing(replica.machine.open_reader()) as state:
        return replica.index.step(state, query, expired_ms)


def index_one_batch(replica, expired_ms):
    replica.commit()
    with suppress(Interrupted):
        replica.call(partial(search_step, replica, None, expired_ms), survives_death=False)


def finish_search(replica, query=None, expired_ms=0):
    """Take steps until the query is answered, or without one, until nothing remains to be done."""
    for _ in range(MAX_STEPS):
        replica.commit()  # also restarts a process that has died
        with suppress(Interrupted):
            page, status = replica.call(partial(search_step, replica, query, expired_ms), survives_death=False)
            if page is not None or not (query or status.backlog or status.has_expired(expired_ms)):
                assert status.percent == 100
                return page
    raise AssertionError("the search index is never complete")


def find(replica, actor=ANN, text="tea", limit=100, *, is_slow=False):
    """Read all pages of a search. With ``is_slow``, each page runs out of time."""
    replica.catch_up()
    replica.reading_s = 2 * replica.limits.search_page_time_s if is_slow else 0.0
    state = replica.state.chat
    query = SearchQuery(actor, search.words_in(text), chat.ID_MAX, limit)

    hits = []
    while query.before:
        page = finish_search(replica, query)
        assert len(page.items) <= (1 if is_slow else limit)
        assert is_slow or not page.next or len(page.items) == limit
        assert page.next < query.before
        assert page.as_of == len(state.users)
        check_dates(state, page)
        for item in page.items:
            stored = chat.chat_of(state, item.chat_id).messages[item.message.seq - 1]
            assert to_spec(item.message) == stored._replace(text=item.message.text)
            if stored.kind == "reply":
                assert item.message.about == int(stored.text.split()[0])
            hits.append(search.Hit(item.chat_id, item.message.message_id, item.message.remark))
        query = query._replace(before=page.next)
    assert tuple(hits) == search.search(state, replica.state.files, actor, text)


# --- erasure ---------------------------------------------------------------------------------------------------------


def erase_words(replica):
    """Let all deletions expire. The search index must then have exactly the words of the state."""
    finish_search(replica, None, replica.machine.stamp_ms + 1)
    assert markers_in_index(replica.path) == markers_in_state(replica.state)
    _, status = search_step(replica)
    assert status.deleted_ms is None
    replica.check_files()


def scrub(replica):
    """Make a pass over a database with old bytes in each page, with a write before each step."""
    replica.stop_up_to_date()
    leave_stale_copies(replica.path, marker("stale"))
    replica.start()
    now_ms = 10 * SCRUB_PERIOD_MS * replica.history.last_index  # long after any earlier pass

    with closing(replica.machine.open_snapshot()):
        replica.counts["snapshots"] += 1
        before = replica.path.read_bytes()
        assert not replica.machine.scrub(now_ms, SCRUB_PERIOD_MS)
        assert replica.path.read_bytes() == before

    assert any(_write_and_scrub(replica, now_ms) for _ in range(MAX_STEPS))
    assert markers_in_live_files(replica.path) <= markers_in_state(replica.state)
    replica.compare_state()

    wal_bytes = replica.size_of("-wal")
    assert replica.machine.scrub(now_ms + SCRUB_PERIOD_MS, SCRUB_PERIOD_MS)
    assert replica.size_of("-wal") == wal_bytes


def _write_and_scrub(replica, now_ms):
    """Return whether the pass is complete. If a sync fails, check that the node would stop, and go on."""

    def has_sync_failed():
        return any(injected.error in (FAILED_SYNC, "EIO") for injected in replica.injected)

    def step():
        try:
            return replica.machine.scrub(now_ms, SCRUB_PERIOD_MS)
        except RuntimeError as error:  # how a separate process reports ``StorageFailed``
            if has_sync_failed():
                raise Stopped from error
            raise

    replica.history.post()
    replica.catch_up(commit=True)
    try:
        is_done = replica.call(step)
    except Stopped:
        assert has_sync_failed() or replica.has_failed_checkpoint, "a later step would have done"
        return False
    except Interrupted:
        is_done = False
    assert not has_sync_failed(), "a step hides a failed sync"
    return is_done
