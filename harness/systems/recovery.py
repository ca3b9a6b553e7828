"""Starts a node on the files that a crash has left, reads every key, and writes once more.

A failure is blamed on those files by the rules of ``harness.run.failed_restarts``: it recurs at another start, and not
after a kill in an empty directory. A node that runs may only be slow, so it must also call itself healthy, and answer
with errors for all of ``patience_s``. Timeouts never count, and neither do errors that say to wait.
"""

from __future__ import annotations

import io
import re
from collections.abc import Callable, Collection, Iterable
from contextlib import aclosing, suppress
from functools import partial
from itertools import count
from typing import Any, Literal, NamedTuple

import trio

from harness.cluster.fault_interface import NodeFailed
from harness.randomness import substream
from harness.run.checked_workload import CheckedWorkload
from harness.run.failed_restarts import exit_error, run_control, stop_quietly
from harness.run.keyed_workload import CLOSING_OPERATIONS, progress_key
from harness.run.recorded_calls import RETRY_PAUSE_S, Caller, RecordedCaller
from harness.run.recorder import Recorder, Value
from harness.run.workload import FINAL_READ, Client, Request
from harness.shape import KeyPool
from harness.systems.adapter_calls import SystemCaller, call_adapter
from harness.systems.checks.check import Context
from harness.systems.checks.check_command import CheckCommand, Complaint, evidence_of
from harness.systems.cluster import SystemCluster
from harness.systems.recovery_clients import RecoveryClients
from harness.systems.service.adapter import DescribedService
from linearizability.report.formatting import visible

HEALTH_POLL_S = 0.02

MIN_ERRORS = 3
"""The first call after a start may fail only because of an old connection."""

MAX_DEQUEUES = 100_000
"""A damaged queue may never become empty."""

FIRST_PROCESS = 10**7
"""Above the process numbers of the run's clients, some of whose calls stay pending."""

STATUS = re.compile(
    r"\b(?:status(?: code)?|HTTP(?:/[\d.]+| Error)?):? ([45]\d\d)\b|\b([45]\d\d) (?:Internal |Server |Client )+Error",
    re.IGNORECASE,
)
"""An HTTP status, as ``[http]`` and common libraries quote it."""

WAIT_STATUSES = (429, 502, 503, 504)

NAMES_RECOVERY = re.compile(
    r"""
      \b(recovering | in\ recovery | replaying | rebuilding | warming | in\ progress | not\ ready | not\ yet)\b
    | \b(leader | quorum | peers?)\b
    | timed?\ ?out | connection\ ?refused
    | \bstarting\b(?!\ (at|from|with)\b)                               # not "string starting at line 1"
    | (?<!error\ )(?<!while\ )(?<!failed\ )\b(loading|initializing)\b  # not "error loading the index"
    """,
    re.IGNORECASE | re.VERBOSE,
)

ASKS_TO_WAIT = re.compile(r"\b(try again|retry|later|please wait|temporarily|busy|unavailable)\b", re.IGNORECASE)
"""In a protocol without statuses, these words stand for 503. An error page has them whatever has happened."""

GENERIC_ERROR = re.compile(r"something went wrong|internal (server )?error|unexpected error", re.IGNORECASE)
"""The text of an error page, which a client may quote without its status."""

Verb = Literal["restart", "read its data", "write", "pass `check`"]

PASS_CHECK: Verb = "pass `check`"


class Symptom(NamedTuple):
    """What a node cannot do. Unless that ``is_certain``, it may only need more time."""

    verb: Verb
    error: str
    is_certain: bool = True
    output: tuple[str, ...] = ()  # of ``check``
    keys: tuple[Any, ...] = ()  # of the operation that the node has refused
    is_wrong_answer: bool = False  # ``check`` has printed rows, although `check_always` promises that it never does


def is_refusal(failure: Value) -> bool:
    """Return whether an unsuccessful call has reached the node, and got an error that does not ask to wait."""
    has_answer = failure.get("method") == "ask" and not failure["timed_out"]
    return has_answer and not _asks_to_wait(str(failure["detail"]))


def _asks_to_wait(error: str) -> bool:
    if NAMES_RECOVERY.search(error):
        return True
    if status := STATUS.search(error):
        return int(status[1] or status[2]) in WAIT_STATUSES
    return bool(ASKS_TO_WAIT.search(error)) and not GENERIC_ERROR.search(error)


class _Stuck(Exception):
    def __init__(self, symptom: Symptom) -> None:
        self.symptom = symptom


class Recovery:
    """Stands in for one node of a run whose clients have stopped. That node must be down."""

    def __init__(
        self,
        context: Context,
        cluster: SystemCluster,
        number: int,
        check: CheckCommand | None = None,
        clients: RecoveryClients | None = None,
    ) -> None:
        assert context.workload is not None
        self._context = context
        self._check = check
        self.clients = clients
        """Needed if the node's files are older than the run's clients."""
        self._system = context.system
        self._site = cluster.sites[number]
        self._sites = {number: self._site}
        self._reads = context.workload.reads
        self._timeout_s = context.params.operation_timeout_s * context.run.time_scale
        self._slow_s = 0.0
        self._errors_s = 0.0
        self.is_supervised = cluster.nodes[number].restart_policy is not None
        self.has_taken_port = partial(cluster.has_taken_port, number)
        self.workload = CheckedWorkload(context.workload)
        self.node = cluster.nodes[number].for_recoveries(self._site.directory.with_suffix(".recovery.txt"))
        self.node.starts = cluster.nodes[number].starts  # a first start may create the database
        self._begin_history()

    def forget_calls(self) -> None:
        """Begin a new ``history``, with clients that remember no earlier one."""
        if self.clients:
            self.clients.renew()
        self._begin_history()

    def _begin_history(self) -> None:
        self.history = io.BytesIO()
        self._recorder = Recorder(self.history, lanes=1)
        params = self._context.params
        pool = KeyPool(params.shape, self._context.first_generation)
        number = 3 * params.clients - 1  # unused, as in ``KeyedWorkload.control_lane``, so its values are new
        self._client = Client(substream(params.seed, "recovery"), number, pool=pool)

    async def attempt(self, keys: Collection[Any], *, slow_s: float, errors_s: float) -> Symptom | None:
        """Start the node unless it runs, and use it. A step may stall for ``slow_s``, or fail for ``errors_s``."""
        self._slow_s = slow_s
        self._errors_s = errors_s
        try:
            await self._start()
            await self._wait_until_healthy()
            await self._require_pass()  # before any write, which may repair the damage
            async with aclosing(SystemCaller(self._system, self._sites, 0, self._reads)) as caller:
                await self._read_and_write(caller, keys)
            await self._require_pass()
        except _Stuck as stuck:
            return stuck.symptom
        return None

    async def start(self, slow_s: float) -> bool:
        """Start the node without using it, and return whether it is healthy within ``slow_s``."""
        self._slow_s = slow_s
        with suppress(_Stuck):
            await self._start()
            await self._poll(self._system.is_healthy, bool)
            return True
        return False

    async def stop(self) -> None:
        await stop_quietly(self.node)

    async def control(self) -> Symptom | None:
        """Set the node up in an empty directory, kill it, and return what it cannot do after that."""
        self._slow_s = patience_s = self._system.patience_s
        await self.stop()
        self.forget_calls()
        restart = partial(self.attempt, (), slow_s=patience_s, errors_s=patience_s)
        return await run_control(self.node, self._site.directory, self._set_up, restart)

    async def _set_up(self) -> Symptom | None:
        try:
            await self._start()
            if not self._system.set_up_first:
                await self._wait_until_healthy()
            await self._poll(self._system.set_up, lambda result: True)
            await self._wait_until_healthy()
        except _Stuck as stuck:
            return stuck.symptom
        return None

    async def _start(self) -> None:
        try:
            await self.node.start()
        except NodeFailed as failure:
            self._require_running("restart")
            raise _Stuck(Symptom("restart", str(failure), is_certain=False)) from None

    def _require_running(self, verb: Verb) -> None:
        self.node.note_crash()
        if self.node.crashed:
            raise _Stuck(Symptom(verb, exit_error(self.node)))

    async def _wait_until_healthy(self) -> None:
        await self._poll(self._system.is_healthy, bool)
        if isinstance(self._system, DescribedService):
            with trio.move_on_after(self._timeout_s):
                await self._system.reconnect(self._site)

    async def _require_pass(self) -> None:
        if self._check is None:
            return
        result = await self._check.wait_for_pass(self._site.node, self._errors_s)
        if isinstance(result, Complaint) and result.doubt and self._errors_s < self._slow_s:
            result = await self._check.wait_for_pass(self._site.node, self._slow_s)
        if isinstance(result, Complaint):
            self._require_running("read its data")
            error = result.doubt or result.last.complaint
            symptom = Symptom(PASS_CHECK, error, not result.doubt, tuple(evidence_of(result.last)))
            is_strict = self._check.system.description.check_always
            raise _Stuck(symptom._replace(is_wrong_answer=is_strict and result.last.has_rows and not result.doubt))

    async def _poll(self, method: Callable[..., Any], is_done: Callable[[Any], bool]) -> None:
        with self.node.move_on_after(self._slow_s):
            for attempt in count(1):
                with trio.move_on_after(attempt * self._timeout_s), suppress(Exception):
                    if is_done(await call_adapter(method, self._sites)):
                        return
                self._require_running("restart")
                await trio.sleep(HEALTH_POLL_S)
        self._require_running("restart")
        raise _Stuck(Symptom("restart", f"it was not healthy after {self._slow_s:.0f} s", is_certain=False))

    async def _read_and_write(self, caller: Caller, keys: Iterable[Any]) -> None:
        """Reads alone would miss a stale lock."""
        workload = self.workload
        recorded = RecordedCaller(caller, self._recorder, FIRST_PROCESS + self._recorder.records)
        own_key = progress_key(self._client.pool)
        for key in dict.fromkeys([*keys, own_key]):  # an earlier start may have written it
            if key != own_key or not workload.settle_s:
                await self._read(recorded, key)
        is_examined = workload.read_request(own_key) or self._context.params.has_load
        for _ in range(0 if is_examined else CLOSING_OPERATIONS):
            await self._until_done(recorded, "write", partial(workload.generate, self._client))

        update = partial(workload.update_request, self._client, own_key)
        if workload.settle_s:  # this update may show only later, so it stays out of the history
            await self._until_done(caller, "write", update)
        else:
            await self._until_done(recorded, "write", update)
            await self._read(recorded, own_key)

    async def _read(self, caller: Caller, key: Any) -> None:
        if read := self.workload.read_request(key):
            for _ in range(MAX_DEQUEUES if self.workload.read_removes else 1):
                if await self._until_done(caller, "read its data", lambda: read) is None:
                    return

    async def _until_done(self, caller: Caller, verb: Verb, next_request: Callable[[], Request]) -> Any:
        """Repeat an operation until it succeeds, and return its reply. Raises ``_Stuck``."""
        scale = self._context.run.time_scale
        began_s = errors_began_s = trio.current_time()
        errors = 0  # consecutive ones that do not ask to wait
        pause_s = HEALTH_POLL_S
        while True:
            self._client.operations += 1
            request = next_request()
            f = FINAL_READ if self.workload.settle_s and request.f == "read" else request.f
            done = await caller.call(f, request.recorded, node=self._site.node, timeout_s=self._timeout_s)
            if done.outcome == "ok":
                self.workload.observe(self._client, request, done.reply)
                return done.reply

            await trio.sleep(pause_s)
            pause_s = min(2 * pause_s, 10 * RETRY_PAUSE_S)  # each update of unknown outcome makes the check harder
            self._require_running(verb)
            error = visible(str(done.value["detail"]))
            now_s = trio.current_time()
            if is_refusal(done.value) and not self._context.params.has_load:  # a script may trip over its own leftovers
                errors += 1
                if errors >= MIN_ERRORS and now_s - errors_began_s >= self._errors_s * scale:
                    raise _Stuck(Symptom(verb, error, keys=tuple(self.workload.keys_of(request))))
                continue

            errors = 0
            errors_began_s = now_s
            if now_s - began_s >= self._slow_s * scale:
                raise _Stuck(Symptom(verb, error, is_certain=False))
