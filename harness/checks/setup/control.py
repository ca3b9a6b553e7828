"""Lets one client use one node, one call at a time, before the faults, and ends the run if that is invalid.

A mistake in the set-up nearly always shows there, and a race never does. So this one check stands in for a detector of
each mistake. It cannot tell a mistake from a bug that needs no concurrency, so it names both, and excuses nothing.

Many stores set something up at their first update, and no restart repeats a race in that. So all clients make the first
updates together, and then pause for the control. It is judged as if their outcomes were unknown, so that it cannot be
blamed for a race among them.
"""

import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
import trio

from linearizability.explanation.explanation import MAX_CORE_SIZE
from telegraft.harness.checks.check import Explained, Found
from telegraft.harness.checks.history_calls import contradiction_lines
from telegraft.harness.checks.system_check import SystemCheck, check_here
from telegraft.harness.params.shape import KeyPool
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.findings import Comment, Findings
from telegraft.harness.verdict.result_keys import SystemKeys
from telegraft.harness.workloads.built_in_workloads import KEYS, WORKLOADS, ListAppend, Mix
from telegraft.harness.workloads.keyed_workload import KeyedWorkload
from telegraft.harness.workloads.recorded_calls import Completion, TimedCall
from telegraft.harness.workloads.workload import Request, Workload


class Round(NamedTuple):
    """Random operations, each followed by a read of its own key or else of any recent one."""

    operations: int
    longest_s: float
    own_key_share: float
    is_strict: bool  # it ends at an update of unknown outcome, which may overlap the next call


FIRST_UPDATES_PER_CLIENT = 2

FIRST_UPDATES_S = 2.0
"""The longest time for which the clients begin calls before the control."""

TEST = Round(60, 3.0, 0.75, is_strict=True)

EVIDENCE = Round(240, 10.0, 0.0, is_strict=False)
"""Follows a violation. Other checks recognize a mistake by its pattern, such as full pages or another key's values."""

MAX_CALLS_PER_S = 200
"""The evidence must also last long enough for a shared file to be seen changing."""

SETTLE_S = 0.5
"""Precedes the last reads, so that an update which is only late is not called lost."""

MAX_FAILURES = 5
"""Consecutive unsuccessful calls that end a round. The workload will report their error."""

PROBES = 3
"""If this many acknowledged updates do not change a key, the system may have only the workload's keys."""

EARLIER_PROCESSES = 10**7
"""Above the process numbers of the run's clients."""

MISSED_ADDS = ("lost-write", "stale-read", "undercount")
"""The anomalies as which an add shows that takes effect after its reply."""


class Control(SystemCheck):
    history: HistoryCheck | None = None
    """The check of a failed control, which takes the place of that of the whole history."""
    _client: LoneClient | None = None  # if it has failed
    _failure = ""
    _first_index = 0  # of the control's calls in the history

    async def before_clients(self, clients: KeyedWorkload) -> bool | None:
        workload = self.system.workload()
        if workload.settle_s or self.params.model_name not in WORKLOADS:
            return None

        self.run.progress.enter("making the first updates")
        await clients.run_first_updates(FIRST_UPDATES_PER_CLIENT * self.params.clients, FIRST_UPDATES_S)
        self._first_index = self.run.recorder.records
        if any(map(_may_still_take_effect, self._records())):
            return None

        self.run.progress.enter("trying one client alone")
        leader = self.run.leader()  # a follower may refuse updates
        node = leader if leader in clients.nodes else clients.nodes[0]
        assert node is not None
        rate = min(self.params.clients * self.params.rate_per_client, MAX_CALLS_PER_S)
        client = LoneClient(clients, workload, node, rate)
        await client.run(TEST)
        history = await trio.to_thread.run_sync(self._check_alone)
        if history.verdict != "invalid":
            return True

        self.history = history
        self._client = client
        self._failure = (
            f"No fault and no concurrency were needed: one client made one call at a time, through node {node}"
        )
        return False

    async def at_early_end(self) -> None:
        if self._client:
            await self._client.run(EVIDENCE)
            await trio.sleep(SETTLE_S)
            await self._client.read_all_keys()
            self.history = await trio.to_thread.run_sync(self._check_alone)

    def _records(self) -> Iterator[dict[str, Any]]:
        with self.run.folder.history.open("rb") as lines:
            yield from map(msgspec.json.decode, lines)

    def _check_alone(self) -> HistoryCheck:
        """The model is built in, and few calls overlap, so this needs no process of its own."""
        with tempfile.NamedTemporaryFile(suffix=".jsonl") as history:
            history.writelines(msgspec.json.encode(record) + b"\n" for record in self._without_earlier_outcomes())
            history.flush()
            return check_here(self.run, Path(history.name))

    def _without_earlier_outcomes(self) -> Iterator[dict[str, Any]]:
        """Yield the history. A process ends with an unknown outcome, so each earlier call gets one of its own."""
        invoked: dict[int, int] = {}  # the index of each process's last invocation
        for record in self._records():
            process = record["process"]
            if record["index"] < self._first_index and isinstance(process, int):
                if record["type"] == "invoke":
                    invoked[process] = record["index"]
                elif record["type"] == "ok":
                    record["type"] = "info"
                record["process"] = EARLIER_PROCESSES + invoked[process]
            yield record

    def judge(self, history: HistoryCheck) -> Found:
        if self._failure and history.verdict == "invalid":
            yield Comment(remark=self._with_causes(history))

    def _with_causes(self, history: HistoryCheck) -> str:
        text = f"{self._failure}. The cause is {self.words.mistakes}, or a real bug such as a reply before the commit"
        eventual = f"eventual-{self.params.model_name}"
        if eventual in WORKLOADS and any(anomaly in MISSED_ADDS for anomaly in history.violations):
            text += f". If an add may take effect after its reply, use the model {eventual}"
        return text

    def explain(self, findings: Findings) -> Explained:
        if not (history := self.history):
            return
        if findings.history_check.verdict == "invalid":
            yield SystemKeys(failed_control=self._with_causes(history))
            return

        yield SystemKeys(failed_control=self._failure)
        if history.verdict == "invalid":  # a doubt names the cause
            core = history.core[:MAX_CORE_SIZE]
            yield SystemKeys(contradiction=contradiction_lines(self.run.folder.history, core, history.labels))


def _may_still_take_effect(record: dict[str, Any]) -> bool:
    """An update that has timed out may overlap the control."""
    return record["type"] == "info" and bool(record["value"].get("timed_out"))


class LoneClient:
    """Makes at most ``rate`` calls per second."""

    def __init__(self, clients: KeyedWorkload, workload: Workload, node: int, rate: float) -> None:
        self._clients = clients
        self._lane = clients.control_lane(node)
        self._workload = workload
        self._node = node
        self._rate = rate
        self._keys: list[Any] = []
        self._failures = 0
        self._until_s = 0.0
        self._is_strict = True

    async def run(self, round: Round) -> None:
        client = self._lane.client
        self._is_strict = round.is_strict
        self._until_s = trio.current_time() + round.longest_s
        if not self._keys and await self._ignores_other_keys():
            client.pool = self._clients._lanes[0].client.pool  # a wrong route fails on these keys too
        for _ in range(round.operations):
            if self._has_stopped:
                return
            request = self._workload.generate(client)
            keys = list(self._workload.keys_of(request))
            for key in keys:
                if key not in self._keys:  # a wrong reply for a missing key shows only before its first update
                    self._keys.append(key)
                    await self._call(self._workload.read_request(key))

            await self._call(request)
            choices = keys if client.rng.random() < round.own_key_share else self._keys[-KEYS:]
            await self._call(self._workload.read_request(client.rng.choice(choices)))

    async def _ignores_other_keys(self) -> bool:
        """Return whether updates of a key beside the control's are acknowledged, but do not show.

        An UPDATE does that in a table with a row for each key of the workload. It is no violation, so these calls then
        stay out of the history. Otherwise they belong there, since a system that confuses keys will show their values.
        """
        if not isinstance(self._workload, Mix | ListAppend):  # a bank's accounts are the user's
            return False
        with self._lane.caller.tentatively() as calls:
            is_ignored = await self._probe_other_key(calls)
            if is_ignored:
                calls.clear()
        return is_ignored

    async def _probe_other_key(self, calls: list[TimedCall]) -> bool:
        """Add each call to ``calls``, and return whether all updates were acknowledged and none has shown."""
        lane = self._lane
        [key] = KeyPool(first_generation=lane.client.pool.first_generation - 1).first_keys(1)

        async def call(request: Request) -> Completion:
            lane.client.operations += 1
            timeout_s = self._clients.timeout_s
            timed = await lane.caller.call_unrecorded(request.f, request.recorded, node=self._node, timeout_s=timeout_s)
            calls.append(timed)
            done = timed.completion
            lane.is_unknown = done.outcome == "info"
            self._failures = 0 if done.outcome == "ok" else self._failures + 1
            return done

        read = self._workload.read_request(key)
        assert read is not None
        before = await call(read)
        for _ in range(PROBES):
            if lane.is_unknown or (await call(self._workload.update_request(lane.client, key))).outcome != "ok":
                return False
            after = await call(read)
            if after.outcome == "ok" and after.reply != before.reply:
                return False
        return True

    async def read_all_keys(self) -> None:
        """Include those of the first updates, since other checks look for a pattern in the whole history."""
        self._until_s = trio.current_time() + EVIDENCE.longest_s
        for key in dict.fromkeys([*self._clients.used_keys, *self._keys]):
            await self._call(self._workload.read_request(key))

    @property
    def _has_stopped(self) -> bool:
        may_overlap = self._is_strict and self._lane.is_unknown
        return may_overlap or self._failures >= MAX_FAILURES or trio.current_time() >= self._until_s

    async def _call(self, request: Request | None) -> None:
        if request is None or self._has_stopped:
            return
        next_s = trio.current_time() + 1 / self._rate
        has_succeeded = await self._clients.call(self._lane, request, self._node)
        self._failures = 0 if has_succeeded else self._failures + 1
        await trio.sleep_until(min(next_s, self._until_s))
