"""Builds, damages, replaces and searches a replica's index, and checks its results, its progress and its erasures."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from pathlib import Path

from harness.simulation.cluster.database_files import PLENTY_BYTES
from harness.simulation.workloads.state.history import markers_in_index, markers_in_state
from harness.simulation.workloads.state.replica import Interrupted, Replica
from harness.simulation.workloads.state.restarts import run_script, stop_up_to_date
from harness.simulation.workloads.state.verdict import Violation, require, require_equal, require_refusal
from impl.chat.commands import FoundMessages
from impl.chat.out_of_process.proxy import StateMachineProxy
from impl.chat.search_index import NEXT_SUFFIX, SUFFIX, IndexStatus, SearchQuery
from model_checks.conformance.chat_lockstep import check_dates, expect, to_spec
from spec import chat
from spec.chat import search

PROGRESS = "search-progress"

MAX_STEPS = 2000
MAX_FAULTY_STEPS = 6
"""A failed replacement starts again, so errors must end for it to finish."""

MAX_AGE_S = 6 * 3600
"""The promised time of use after which a damaged index is replaced."""

LOSE_WORDS = "INSERT INTO texts (texts) VALUES ('delete-all');"


def _step(replica: Replica, query: SearchQuery | None, expired_ms: int = 0) -> tuple[FoundMessages | None, IndexStatus]:
    machine = replica.machine
    if isinstance(machine, StateMachineProxy):
        return machine.search_step(query, expired_ms)
    with closing(machine.open_reader()) as state:
        return replica.index.step(state, query, expired_ms)


def _work(replica: Replica, query: SearchQuery | None, expired_ms: int = 0) -> FoundMessages | None:
    """Take steps until the query is answered, or without one, until nothing remains to be done."""
    step = partial(_step, replica, query, expired_ms)
    for number in range(MAX_STEPS):
        try:
            page, status = replica.call(step, survives_death=False) if number < MAX_FAULTY_STEPS else step()
        except Interrupted:
            replica.commit()  # reconnects
            continue
        if page is not None or not (query or status.backlog or status.has_expired(expired_ms)):
            require_equal(PROGRESS, "the percentage of a complete index", status.percent, 100)
            return page
    raise Violation(PROGRESS, f"the search index is not complete after {MAX_STEPS} steps")


def _count_messages(replica: Replica) -> int:
    return sum(len(each.messages) for each in replica.state.chat.chats)


def index_some(replica: Replica) -> None:
    """Take a background step, even while the state is behind its index."""
    replica.commit()
    replica.note("indexes a batch")
    expired_ms = replica.world.random.choice((0, replica.machine.stamp_ms + 1))
    with suppress(Interrupted):
        replica.call(partial(_step, replica, None, expired_ms), survives_death=False)


def find(replica: Replica) -> None:
    """Read all pages of a search. Some searches are so slow that each page runs out of time."""
    world = replica.world
    replica.catch_up()
    replica.commit()
    state = replica.state.chat
    actor = world.random.choice([0, *(member for each in state.chats for member in sorted(each.members))])
    text = world.random.choice(("tea", "tea", "milk", "tea milk", "ann"))
    query = SearchQuery(actor, search.words_in(text), chat.ID_MAX, world.random.choice((2, 100)))
    replica.note(f"searches for {text!r}")

    is_slow = world.chance(0.3)
    hits: list[search.Hit] = []
    while query.before:
        world.reading_s = 2 * replica.limits.search_page_time_s if is_slow else 0.0
        page = _work(replica, query)
        assert page is not None
        require(len(page.items) <= (1 if is_slow else query.limit), "queue-bound", "a search exceeds its size or time")
        require(is_slow or not page.next or len(page.items) == query.limit, PROGRESS, "a page ends early")
        require(page.next < query.before, PROGRESS, "the next page of a search begins where this one did")
        expect("the number of users in a search result", len(state.users), page.as_of)
        check_dates(state, page)
        for item in page.items:
            stored = chat.chat_of(state, item.chat_id).messages[item.message.seq - 1]
            expect("a message in a search result", stored._replace(text=item.message.text), to_spec(item.message))
            if stored.kind == "reply":
                expect("what a reply in a search result is about", int(stored.text.split()[0]), item.message.about)
            hits.append(search.Hit(item.chat_id, item.message.message_id, item.message.remark))
        query = query._replace(before=page.next)
    expect("the search results", search.search(state, actor, text), tuple(hits))


def erase(replica: Replica) -> None:
    """Let all deletions expire. The index must then have exactly the words of the state."""
    replica.catch_up()
    replica.commit()
    replica.note("erases deleted words from its search index")
    _work(replica, None, replica.machine.stamp_ms + 1)
    _check_words(replica)
    _, status = _step(replica, None)
    require_equal(PROGRESS, "the time of the first deletion in a clean index", status.deleted_ms, None)
    replica.check_files()


def _check_words(replica: Replica) -> None:
    indexed = markers_in_index(replica.path)
    stored = markers_in_state(replica.state)
    require_equal("erasure", "the erased words in the search index", sorted(indexed - stored), [])
    require_equal("search-complete", "the words that the search index lacks", sorted(stored - indexed), [])


def _stop_with_index(replica: Replica) -> Path:
    erase(replica)
    stop_up_to_date(replica)
    return Path(f"{replica.path}{SUFFIX}")


def rebuild(replica: Replica, script: str) -> None:
    """Make the index unusable with ``script``, or overwrite it. Check each step of building the next one."""
    file = _stop_with_index(replica)
    replica.note(f"has its search index changed: {script or 'overwritten'}")
    if script:
        run_script(file, LOSE_WORDS + script)
    else:
        file.write_bytes(replica.world.random.randbytes(4096))
    replica.start()

    total = _count_messages(replica)
    batch = replica.limits.search_index_batch
    if total > batch:
        replica.world.files.free_bytes = 0
        require_refusal(sqlite3.OperationalError, "indexing on a full disk", partial(_step, replica, None))
        replica.world.files.free_bytes = PLENTY_BYTES
    for indexed in (*range(batch, total, batch), total):
        _, status = _step(replica, None)
        promised = (indexed, total - indexed, 100 * indexed // total if total else 100)
        observed = (status.indexed, status.backlog, status.percent)
        require_equal(PROGRESS, "(indexed, remaining, percent) of a new search index", observed, promised)
    _check_words(replica)


def lose_words(replica: Replica) -> None:
    """Damage the index unnoticeably. A start must keep it unless it is small, and its age must replace it."""
    run_script(_stop_with_index(replica), LOSE_WORDS)
    replica.note("has lost the words in its search index")
    replica.start()
    _, status = _step(replica, None)
    require(not status.backlog and not status.is_old, PROGRESS, "a restart has the search index built again")

    if _count_messages(replica) > replica.limits.search_index_batch:
        replica.world.now_s += MAX_AGE_S
        is_replaced = any(not _step(replica, None)[1].has_expired(0) for _ in range(MAX_STEPS))
        require(is_replaced, PROGRESS, "an old search index is never replaced")
    _check_words(replica)


def fall_behind(replica: Replica, post: Callable[[], object]) -> None:
    """Lose the state's last commits, but not the index's. If the log has lost them too, their words must not stay."""
    stop_up_to_date(replica)
    earlier = replica.path.read_bytes()
    replica.start()
    post()
    _stop_with_index(replica)

    replica.note("falls behind its search index")
    replica.path.write_bytes(earlier)
    replica.start()
    _work(replica, None, replica.machine.stamp_ms + 1)
    _check_words(replica)


def fail_replacement(replica: Replica, delete: Callable[[], object]) -> None:
    """Leave no room for a second index. An old one must go on serving, but one with expired words must go."""
    for must_erase in (False, True):
        erase(replica)
        if must_erase:
            delete()
            replica.catch_up()
            replica.commit()
            _work(replica, None)
        else:
            replica.world.now_s += MAX_AGE_S

        replica.world.files.free_bytes = 0
        with suppress(sqlite3.OperationalError):
            _step(replica, None, replica.machine.stamp_ms + 1 if must_erase else 0)
        replica.world.files.free_bytes = PLENTY_BYTES
        require(not replica.size_of(NEXT_SUFFIX), "leak", "a failed replacement of the search index is kept")
        erased = markers_in_index(replica.path) - markers_in_state(replica.state)
        require_equal("erasure", "the expired words in an index that cannot be replaced", sorted(erased), [])
        if not must_erase:
            _check_words(replica)
            require(not _step(replica, None)[1].is_old, PROGRESS, "a failed replacement is repeated at once")


RESTARTS: tuple[Callable[[Replica], None], ...] = (
    lose_words,
    *(partial(rebuild, script=script) for script in ("", "PRAGMA user_version = 1", "UPDATE progress SET origin = ''")),
)
