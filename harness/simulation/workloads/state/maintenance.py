"""Checks what a chat node does around its state machine: its background jobs, its start, and its response to errors.

Each step is an episode with a new sole voter, whose limits shorten hours to seconds.
"""

from __future__ import annotations

import json
import shutil
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager, suppress
from dataclasses import replace
from functools import partial
from itertools import count, islice
from pathlib import Path
from typing import Any
from unittest.mock import patch

import trio

from harness.randomness import deck
from harness.simulation.call_sites import Arming
from harness.simulation.cluster.databases import CORRUPT, ERRORS, FAILED_SYNC, FULL
from harness.simulation.faults.file_damage import segments_of, snapshots_of
from harness.simulation.workloads.state.bare_nodes import MAX_DURATION_S, eventually
from harness.simulation.workloads.state.chat_voter import TIMEOUT_S, ChatVoter
from harness.simulation.workloads.state.history import (
    leave_stale_copies,
    marker,
    markers_in,
    markers_in_index,
    markers_in_live_files,
)
from harness.simulation.workloads.state.restarts import run_script
from harness.simulation.workloads.state.verdict import Steps, Violation, require, require_equal, require_refusal
from harness.simulation.workloads.workload import Workload
from impl.chat import commands, service
from impl.chat.node.data_directory import DATABASE
from impl.chat.node.node import MAX_ENTRY_BYTES
from impl.chat.search_index import SearchQuery
from impl.chat.store.snapshots import SET_ASIDE_SUFFIX
from impl.node import reasons
from impl.node.alarms import AlarmKind
from impl.node.disk_io import RETRY_S
from impl.node.service import NotDone, OutcomeUnknown
from impl.plugin import process as plugin_process
from impl.plugin.process import ProcessFailed
from impl.runtime.config import ConfigError
from impl.runtime.limits import Limits
from model_checks.conformance.chat_lockstep import expect
from model_checks.conformance.chat_rules.plugin import InlineProcess
from spec import chat
from spec.chat import account_types as account
from spec.chat import search, timeline

ERASE_S = 4.0
KEPT_SHARE = 3 / 8
"""The part of the time for erasure during which an entry stays in the log, for members that are away."""

INDEXED_S = 0.3
"""The time in which an applied message is committed and then indexed."""

MINUTE_MS = 60_000

READ_ERROR = "SQLITE_IOERR_READ"
WRITE_ERROR = "SQLITE_IOERR_WRITE"

CONSEQUENCES = (
    ("db.state.write", FULL, False),
    ("db.state.commit", FULL, False),
    ("db.state.commit", WRITE_ERROR, True),
    ("db.state.commit", FAILED_SYNC, True),
    ("db.state.write", "SQLITE_READONLY", None),
    ("db.state.read", "SQLITE_BUSY", None),
    ("db.reader", READ_ERROR, False),
    ("db.checkpoint", FULL, False),
    ("db.checkpoint", FAILED_SYNC, True),
    ("db.checkpoint", CORRUPT, True),
    ("db.search", CORRUPT, False),
    ("db.search", WRITE_ERROR, False),
)
"""Calls, an error, and whether it stops the node. None: a node may try once more, and so survive a single error."""


class _Plugin(InlineProcess):
    """Stands in for the process of a plug-in. It starts unless its program is empty."""

    def __init__(self, running: list[_Plugin], program: Path) -> None:
        super().__init__(crashes=0)
        self._running = running
        self._can_start = bool(program.read_bytes())

    def start(self) -> None:
        if not self._can_start:
            raise ProcessFailed("exited")
        self._running.append(self)

    def close(self) -> None:
        if self in self._running:
            self._running.remove(self)


class _SoleVoter(ChatVoter):
    limits = Limits(
        segment_bytes=4096,
        commit_period_s=0.05,
        checkpoint_bytes=100_000,
        search_index_period_s=0.1,
        search_index_batch=8,
        search_max_backlog=4,
        max_query_instructions=200,
        comparison_period_s=3600.0,
        log_time_check_s=0.5,
        startup_check_bytes=0,
    )

    def __init__(self, workload: Workload, steps: Steps, nursery: trio.Nursery) -> None:
        super().__init__(workload, steps, nursery, 9, [9])
        self.options |= {"tick_ms": 250, "election_ticks": 2}
        self._txn_ids = (f"t{number}" for number in count())

    async def set_up(self, **limits: Any) -> None:
        self.limits = replace(self.limits, **limits)
        self.start()
        await trio.sleep(0.01)
        self.user = (await self.do(account.Register("t", "ann", "hash"))).user_id
        self.chat = (await self.do(chat.CreateChat(self.user, "t", "tea"))).chat_id

    async def start_again(self, *, is_rebuilt: bool) -> None:
        aside = self.path.with_name(DATABASE + SET_ASIDE_SUFFIX)
        aside.unlink(missing_ok=True)
        self.start()
        require_equal("state-recovery", "whether the database is set aside", aside.exists(), is_rebuilt)
        require_equal("state-recovery", "the alarms of a sole voter at its start", [*self.raft.alarms.details()], [])
        await eventually(self.raft.comparisons.last, TIMEOUT_S, "comparison-pace", "a restarted node checks its state")
        await self.read()

    # --- requests ----------------------------------------------------------------------------------------------------

    def new_send(self) -> chat.Send:
        txn_id = next(self._txn_ids)
        return chat.Send(self.user, self.chat, txn_id, f"tea {marker(txn_id)}")

    async def post(self) -> str:
        """Send a message, and return its marker."""
        send = self.new_send()
        await self.do(send)
        return marker(send.txn_id)

    async def read(self) -> None:
        """Read the chat with a query that exceeds its budget."""
        await self.do(timeline.ReadTimeline(self.user, self.chat, "after", 0, 100))

    async def find(self, timeout_s: float = TIMEOUT_S) -> None:
        query = SearchQuery(self.user, frozenset(["tea"]), chat.ID_MAX, 1000)
        page = await self.request(partial(service.search, self.node, query, timeout_s=timeout_s))
        hits = tuple(search.Hit(item.chat_id, item.message.message_id, item.message.text) for item in page.items)
        expect("the search results", search.search(self.history.states[-1].chat, self.user, "tea"), hits)

    def failing(self, calls: str, error: str, limit: int = 1) -> AbstractContextManager[Arming]:
        self.steps.note(f"{calls} fails with {error}")
        self.databases.excluded = {other for errors in ERRORS.values() for other in errors} - {error}
        return self.databases.sites.arming(self.host, calls, self.random, limit=limit, repeats=1000)

    def logged_words(self) -> set[str]:
        files = (*segments_of(self.disk), *snapshots_of(self.disk))
        return markers_in(b"".join(map(self.disk.read_file, files)))

    async def require_indexed(self, word: str, within_s: float = INDEXED_S) -> None:
        await trio.sleep(within_s)
        require(word in markers_in_index(self.path), "search-progress", f"a message is not indexed in {within_s:g} s")

    async def require_idle(self, duration_s: float) -> None:
        opened = self.databases.opened.copy()
        await trio.sleep(duration_s)
        require_equal("idle-node", "the connections that an idle node opens", dict(self.databases.opened - opened), {})

    # --- episodes ----------------------------------------------------------------------------------------------------

    async def erase(self, disturbance: str) -> None:
        """A deleted text leaves all files in time, and entries stay in the log for as long as promised."""
        self.options["chat_process"] = self.random.choice(("none", "separate"))
        await self.set_up(max_erase_s=ERASE_S, scrub_step_pages=30)
        word = await self.post()
        await self.require_indexed(word, self.random.uniform(INDEXED_S, ERASE_S / 2))
        deletions = (
            chat.SendAbout(self.user, self.chat, "d", "delete", 2, ""),
            account.ForgetTexts(self.user, self.user, 0),
        )
        await self.do(self.random.choice(deletions))
        self.steps.note(f"a text is deleted, followed by {disturbance}")
        deadline_s = self.clock.now + ERASE_S
        written_s = {self.history.last_index: self.clock.now}

        if disturbance == "a restart":
            await self.stop()
            leave_stale_copies(self.path, word)
            await self.start_again(is_rebuilt=False)
        elif disturbance == "a clock that is set back":
            self.clock_error_ms = -60 * MINUTE_MS
            written_s.clear()  # the age of the entries is then unknown
        while self.clock.now < deadline_s:
            await trio.sleep_until(min(self.clock.now + ERASE_S / 12, deadline_s))
            young = [
                index for index, time_s in written_s.items() if self.clock.now - time_s < KEPT_SHARE * ERASE_S - 0.02
            ]
            base_index = self.raft.driver.core.log.base.index
            require(all(index > base_index for index in young), "erasure", "a recent entry is dropped from the log")
            if disturbance == "writes":
                await self.post()
                written_s[self.history.last_index] = self.clock.now

        require(word not in self.logged_words(), "erasure", f"the log or a snapshot has it after {ERASE_S:g} s")
        require(word not in markers_in_index(self.path), "erasure", f"the search index has it after {ERASE_S:g} s")
        require(word not in markers_in_live_files(self.path), "erasure", f"the database has it after {ERASE_S:g} s")
        if disturbance == "nothing":
            await self.require_idle(ERASE_S / 2)

    async def erase_after_hours(self, hours: int) -> None:
        """A node that was down for longer than ``erase_hours`` cleans its index at once, unless the option is 0."""
        self.options["erase_hours"] = hours
        await self.set_up(search_index_batch=1)
        word = await self.post()
        await self.require_indexed(word)
        await self.do(account.ForgetTexts(self.user, self.user, 0))
        await trio.sleep(INDEXED_S)
        for minutes, has_expired in ((20, False), (100, hours > 0)):
            await self.stop()
            self.suspended_ms += minutes * MINUTE_MS
            self.start()
            await trio.sleep(INDEXED_S)
            what = f"whether the index is replaced {minutes} minutes later, with erase_hours = {hours}"
            require_equal("erasure", what, word not in markers_in_index(self.path), has_expired)

    async def erase_after_error(self) -> None:
        """A pass over the database that fails does not stop the node, and is repeated."""
        await self.set_up(max_erase_s=ERASE_S, checkpoint_bytes=2**30)
        with self.failing("db.state.copy", self.random.choice((FULL, WRITE_ERROR)), limit=1000) as failing:
            word = await self.post()
            await self.require_indexed(word)
            await self.do(account.ForgetTexts(self.user, self.user, 0))
            await eventually(lambda: failing.errors, 10 * ERASE_S, "erasure", "the database is scrubbed")
        await trio.sleep(ERASE_S * (KEPT_SHARE + 1 / 4))
        require(word not in markers_in_live_files(self.path), "erasure", "a failed pass is not repeated")

    async def keep_time(self) -> None:
        """An idle node writes about one entry per hour while a session exists, and otherwise none."""
        await self.set_up()
        for has_session in (False, True):
            if has_session:
                await self.do(account.LogIn(self.user, "hash", "secret", "phone"))
            before = self.history.last_index
            for _ in range(9 if has_session else 5):
                self.suspended_ms += 10 * MINUTE_MS
                await trio.sleep(self.limits.log_time_check_s)
            entries = self.history.last_index - before
            what = f"an idle node {'with' if has_session else 'without'} a session writes {entries} entries"
            require(entries in ((1, 2) if has_session else (0,)), "log-time", what)

    async def index(self, chat_process: str) -> None:
        """A search sees every acknowledged message, and is refused only while the index is far behind or failing."""
        self.options["chat_process"] = chat_process
        # Unlike a real process, a simulated one deletes its -wal file as it dies, which a disk check would notice.
        await self.set_up(disk_check_s=3600.0)
        await self.post()
        await self.find()
        awaited = self.limits.search_index_batch + self.limits.search_max_backlog  # the most that a search waits for
        await self.write_many([self.new_send() for _ in range(awaited)])
        await self.find()
        await trio.sleep(INDEXED_S)

        await self.write_many([self.new_send() for _ in range(awaited + 1)])
        await _require_not_done(reasons.INDEXING, self.find)
        require(self.node.statistics().search_backlog, "statistics", "a node that is indexing reports no backlog")
        word = await self.post()
        await self.require_indexed(word)
        await _require_not_done(reasons.INDEXING, partial(self.find, timeout_s=0))
        await self.require_idle(INDEXED_S)

        # Without writes, a search is what notices the age of the index.
        opened = self.databases.opened["search"]
        self.worked_s += 6 * 3600
        await self.find()
        await trio.sleep(INDEXED_S)
        require(self.databases.opened["search"] > opened, "search-progress", "an old search index is not replaced")

        # The same goes for an index that has to be built again.
        with self.failing("db.search", CORRUPT), suppress(NotDone):
            for _ in range(20):
                await self.find()
        with suppress(NotDone):
            await self.find()
        await self.require_indexed(word)

        # The background task pauses ever longer while it fails, and goes on by itself afterward.
        with self.failing("db.reader", READ_ERROR, limit=1000) as failing:
            word = await self.post()
            await trio.sleep(16 * self.limits.search_index_period_s)
            require(len(failing.errors) <= 4, "search-progress", "failed indexing is repeated without longer pauses")
        if chat_process != "none":
            self.companion.kill()
        await self.require_indexed(word, 17 * self.limits.search_index_period_s)
        await self.require_indexed(await self.post())

    async def write_batches(self) -> None:
        """Writes share an entry if they can, and each gets its own outcome, in order."""
        await self.set_up()
        newer = chat.Decline(self.user, self.chat, "d")  # of a release after that which introduced batches
        for extra, entries in (([], 1), ([newer], 4)):
            before = self.history.last_index
            outcomes = await self.write_many([self.new_send(), *extra, self.new_send(), self.new_send()])
            logged = self.history.replies[before + 1 :]
            require_equal("batch-order", "the outcomes", outcomes, [reply for replies in logged for reply in replies])
            require_equal("batch-order", "the entries of a batch", len(logged), entries)
        huge = self.new_send()._replace(text="." * (MAX_ENTRY_BYTES // 2))
        require_equal("missing-refusal", "a huge batch", await self.write_many([huge] * 2), [reasons.TOO_LARGE] * 2)

        alarm = AlarmKind("simulated", stops_service=True)
        self.raft.alarms.activate(alarm, "")
        for second in (self.new_send(), newer):
            outcomes = await self.write_many([self.new_send(), second])
            require_equal("missing-refusal", "a batch out of service", outcomes, [alarm.name] * 2)
        for request in (self.find, self.read):
            await _require_not_done(alarm.name, request)

    async def run_plugin(self) -> None:
        """A node runs exactly one process for its plug-in, whose rows outlast restarts, or does not start."""
        program = self.path.with_name("program.py")
        program.touch()
        self.options["state_machine"] = program
        self.limits = replace(self.limits, startup_check_bytes=2**20)
        running: list[_Plugin] = []
        with patch.object(plugin_process, "PluginProcess", partial(_Plugin, running)):
            require_refusal(ConfigError, "a plug-in that does not start", self.start)
            await self.stop()
            program.write_text("pass")

            for total, place in enumerate(self.random.sample(("none", "separate"), 2), 1):
                self.options["chat_process"] = place
                self.start()
                await trio.sleep(0.01)
                command = commands.CustomCommand(0, place, '[["increment", "a"]]')
                reply = await self.request(partial(self.node.execute, command, timeout_s=TIMEOUT_S))
                assert isinstance(reply, commands.CustomReply)
                _, rows = json.loads(reply.value)
                require_equal("specified-state", "the rows of the plug-in", rows, [["a", str(total)]])
                require_equal("leak", "the processes of the plug-in", len(running), 1)
                await self.stop()
                require_equal("leak", "the processes of the plug-in after an exit", len(running), 0)

    async def fail_calls(self) -> None:
        """Each error stops the node or not, as promised. Only corruption has the database rebuilt."""
        await self.set_up(checkpoint_bytes=1, search_max_backlog=1000)
        for calls, error, stops in self.random.sample(CONSEQUENCES, len(CONSEQUENCES)):
            self.may_exit = stops is not False
            with self.failing(calls, error) as failing:
                for request in islice(deck(self.random, (self.post, self.read, self.find)), 300):
                    if failing.errors:
                        break
                    try:
                        await request()
                    except (NotDone, OutcomeUnknown) as refusal:
                        require(failing.errors, "unfounded-refusal", f"a healthy node responds with {refusal!r}")
                require(failing.errors, "database-error", f"a busy node makes no call of {calls}")

            await trio.sleep(RETRY_S + INDEXED_S)
            require(not stops or self.process is None, "survived-disk-error", f"the node survives {error} of {calls}")
            if self.process is None:
                await self.stop()
                await self.start_again(is_rebuilt=error == CORRUPT)
            self.may_exit = False
        await self.find()

    async def check_at_start(self) -> None:
        """A small database that differs from the snapshot and the log is rebuilt, and no other is."""
        self.options["snapshot_entries"] = 6
        await self.set_up(startup_check_bytes=2**20)
        await self.stop()
        early = self.path.read_bytes()
        for is_wrong in (True, False, True):  # first without a snapshot
            if is_wrong:
                self.steps.note("a text in the database changes")
                run_script(self.path, "UPDATE messages SET text = 'wrong' WHERE seq = 1")
            await self.start_again(is_rebuilt=is_wrong)
            require_equal("statistics", "the rebuilds at the start", self.node.statistics().startup_rebuilds, is_wrong)
            for _ in range(self.random.randint(2, 4)):
                await self.post()
            await self.stop()

        self.steps.note("the database is behind the snapshot, so it cannot be checked, and has a wrong text")
        self.path.write_bytes(early)
        run_script(self.path, "UPDATE messages SET text = 'wrong' WHERE seq = 1")
        await self.start_again(is_rebuilt=False)
        await self.stop()

        self.path.write_bytes(early)
        with self.failing("db.import", FULL):
            await self.start_again(is_rebuilt=False)
        await self.stop()

        self.steps.note("the database is too large to be checked, and has a row too many")
        limits = self.limits
        self.limits = replace(limits, startup_check_bytes=self.path.stat().st_size // 2)
        run_script(self.path, "INSERT INTO closed_names VALUES ('nobody')")
        await self.start_again(is_rebuilt=False)
        await self.stop()

        self.steps.note("the snapshot is damaged, but the log is complete and reveals that row")
        self.limits = limits
        snapshot = snapshots_of(self.disk)[-1]
        self.disk.flip_bit(snapshot, self.disk.file_size(snapshot) // 2, 0)
        await self.start_again(is_rebuilt=True)


async def _require_not_done(reason: str, request: Callable[[], Awaitable[object]]) -> None:
    try:
        await request()
    except NotDone as refusal:
        require_equal("unfounded-refusal", "the reason for a refusal", refusal.reason, reason)
    else:
        raise Violation("missing-refusal", f"a request is served, although it must be refused with {reason}")


EPISODES: tuple[Callable[[_SoleVoter], Awaitable[None]], ...] = (
    *(
        partial(_SoleVoter.erase, disturbance=name)
        for name in ("nothing", "writes", "a restart", "a clock that is set back")
    ),
    *(partial(_SoleVoter.erase_after_hours, hours=hours) for hours in (0, 2)),
    *(partial(_SoleVoter.index, chat_process=place) for place in ("none", "separate")),
    _SoleVoter.erase_after_error,
    _SoleVoter.keep_time,
    _SoleVoter.write_batches,
    _SoleVoter.run_plugin,
    _SoleVoter.fail_calls,
    _SoleVoter.check_at_start,
)


async def run(workload: Workload) -> None:
    steps = Steps(workload)
    with steps.judging():
        async with trio.open_nursery() as nursery:
            for episode in islice(deck(workload.random, EPISODES), workload.steps):
                if trio.current_time() > MAX_DURATION_S:
                    break
                voter = _SoleVoter(workload, steps, nursery)
                await episode(voter)
                await voter.stop()
                shutil.rmtree(voter.path.parent)
