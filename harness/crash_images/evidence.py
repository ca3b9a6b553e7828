"""Finds out what a node does on the files in its directory, and whether a failure lasts and recurs."""

from collections import Counter
from collections.abc import Sequence
from itertools import count
from typing import Any, NamedTuple

import trio

from telegraft.harness.cluster.log_errors import NUMBER
from telegraft.harness.cluster.tracer.messages import CrashState, Take
from telegraft.harness.crash_images.fault_during_start import FaultyStart
from telegraft.harness.crash_images.histories import Histories, replies
from telegraft.harness.crash_images.recovery.start_nodes import AGREE, Recovery, Symptom, signature
from telegraft.harness.verdict.findings import UNSETTLED
from telegraft.harness.workloads.add_backlog import RECENT_SHARE

CONFIRMATIONS = 2
"""Once a symptom has recurred at a second start of this many images of a power loss, further ones are started only
once. After a kill, the same symptom at another place may be another bug."""

WAITING_S = 15.0
"""Once there is a finding, and errors have lasted for this long in all, no others are waited for."""

SHARED_WORDS = 8
"""Many errors are a chain of causes, the outermost first. Once there is a finding, those count as lasting that begin
with this many words of one that has lasted."""

POLL_S = 0.25


class Outcome(NamedTuple):
    """What the node did on one image."""

    symptom: Symptom | None
    history: bytes
    log: str  # in a cluster, that of the member with the symptom
    is_confirmed: bool = True
    doubt: str = ""  # describes a failure that proves nothing against the image
    follows_kill: bool = False  # the node had recovered, made an update, and been killed
    is_unproven: bool = False  # the symptom is an error that was not given the time to end
    start: FaultyStart | None = None  # the previous one, if a fault has hit it
    logs: tuple[tuple[int, str], ...] = ()  # of each node

    @property
    def is_slow(self) -> bool:
        return self.symptom is not None and not self.symptom.is_certain

    @property
    def failure(self) -> Symptom | None:
        """The symptom, unless the node may only need more time."""
        return None if self.is_slow or self.is_unproven else self.symptom


class Evidence:
    def __init__(self, recovery: Recovery, histories: Histories, patience_s: float, time_scale: float) -> None:
        self.is_waiting = False
        """Whether it is finding out if an error lasts."""
        self.has_finding = False
        """An error can last without becoming one, for example if a client has caused it."""
        self._recovery = recovery
        self._probes = count(1)
        self._histories = histories
        self._patience_s = patience_s
        self._time_scale = time_scale
        self._lasting: dict[str, str] = {}  # the errors that have lasted for all of the patience, and their beginnings
        self._passing: set[str] = set()  # those that have ended by themselves
        self._have_members_differed = False  # on some image, for all of the patience
        self._confirmed: Counter[tuple[str, CrashState]] = Counter()

    async def gather(self, take: Take, state: CrashState, slow_s: float | None, *, goes_on: bool = False) -> Outcome:
        """Start the node, and once more if it fails. ``goes_on`` continues the history of the last start.

        A step may stall for ``slow_s``, and new errors remain unproven. With None, both get all of the patience.
        """
        if not goes_on:
            self._recovery.forget_calls()
            self._recovery.forget_logs()
        first = await self._run(take, slow_s)
        if not (failure := first.failure):
            return first

        failed = f"{self._recovery.subject(failure)} could not {failure.verb} ({failure.error})"
        if failure.verb == "restart" and self._recovery.has_taken_port():
            return first._replace(symptom=None, doubt=f"{failed} while another program had one of its ports")
        if failure.has_recurred:
            return first
        if self._is_well_known(failure, state):
            return first._replace(is_confirmed=False)
        if failure.verb == AGREE:  # members must not need a further start to agree
            self._have_members_differed = True
            return first

        second = await self._run(take, slow_s)
        if not second.failure:
            return second._replace(doubt=f"{failed} until it was started once more")
        self._confirmed[signature(failure), state] += 1
        return first  # that start may have done further damage

    async def probe(self, keys: Sequence[Any], lasting: Symptom) -> Symptom | None:
        """Start the node, read these keys, and update one that no client knows. Any other error must last too."""
        recovery = self._recovery
        recovery.forget_calls()
        recovery.key_suffix = str(next(self._probes))
        try:
            symptom = await recovery.attempt(keys, slow_s=self._patience_s, errors_s=0)
            if symptom and symptom.is_certain and not recovery.has_exited and signature(symptom) != signature(lasting):
                return await recovery.attempt(keys, slow_s=self._patience_s, errors_s=self._patience_s)
            return symptom
        finally:
            recovery.key_suffix = ""
            await recovery.stop()

    def without_start(self, earlier: Outcome, state: CrashState) -> Outcome | None:
        """Return what a patient start would add to an earlier outcome, if that is known."""
        if not (earlier.symptom and earlier.is_unproven):
            return None
        if not self._is_lasting(earlier.symptom):
            return None if self._may_wait(earlier.symptom, is_patient=True) else earlier
        if self._is_well_known(earlier.symptom, state):
            return earlier._replace(is_unproven=False, is_confirmed=False)
        return None

    def _is_lasting(self, symptom: Symptom) -> bool:
        is_alike = self.has_finding and _beginning(symptom) in self._lasting.values()
        return (is_alike or signature(symptom) in self._lasting) and signature(symptom) not in self._passing

    def _is_well_known(self, symptom: Symptom, state: CrashState) -> bool:
        if symptom.verb == AGREE:
            return self._have_members_differed
        return state != "kill" and self._confirmed[signature(symptom), state] >= CONFIRMATIONS

    def _may_wait(self, symptom: Symptom, *, is_patient: bool) -> bool:
        has_time = not self.has_finding or len(self._lasting) * self._patience_s < WAITING_S
        return signature(symptom) in self._passing or (is_patient and has_time)

    async def _run(self, take: Take, slow_s: float | None) -> Outcome:
        recovery = self._recovery
        is_patient = slow_s is None
        slow_s = slow_s or self._patience_s
        is_unproven = False
        try:
            symptom = await recovery.attempt(self._histories.keys_at(take), slow_s=slow_s, errors_s=0)
            is_final = (recovery.has_exited and not recovery.is_supervised) or (symptom and symptom.has_recurred)
            if symptom and symptom.is_certain and not is_final and not self._is_lasting(symptom):
                if self._may_wait(symptom, is_patient=is_patient):
                    self.is_waiting = True
                    symptom = await self._wait_out(take, symptom)
                else:
                    is_unproven = True
            if recovery.may_lag:
                symptom = symptom or await self._wait_for_backlog(take, slow_s)
                if symptom:
                    recovery.forget_calls()  # its reads may have come too early
            logs = recovery.logs()
            log = logs[symptom.node if symptom and symptom.node else min(logs)]
            return Outcome(symptom, recovery.history.getvalue(), log, is_unproven=is_unproven, logs=tuple(logs.items()))
        finally:
            self.is_waiting = False
            await recovery.stop()

    async def _wait_out(self, take: Take, symptom: Symptom) -> Symptom | None:
        """Give errors all of the patience to end. So do exits, if a supervisor would start the node again."""
        recovery = self._recovery
        patience_s = self._patience_s
        first = signature(symptom)
        until_s = trio.current_time() + patience_s * self._time_scale
        while trio.current_time() < until_s:
            if recovery.has_exited:
                if not recovery.is_supervised:
                    return symptom
                await recovery.stop()
                await trio.sleep(POLL_S)
            latest = await recovery.attempt(self._histories.keys_at(take), slow_s=patience_s, errors_s=patience_s)
            if latest is None:
                self._passing.add(first)
            if latest is None or not latest.is_certain or latest.has_recurred:
                return latest
            symptom = latest
        self._passing -= {first, signature(symptom)}
        self._lasting[signature(symptom)] = _beginning(symptom)
        return symptom

    async def _wait_for_backlog(self, take: Take, slow_s: float) -> Symptom | None:
        """Read a node that may lag until it has all updates. Only the last reads count."""
        recovery = self._recovery
        keys = self._histories.keys_at(take)
        gained_s = began_s = trio.current_time()
        seen: set[bytes] = set()  # replicas that answer in turn do not gain
        while (await self._histories.check(take, recovery.history.getvalue())).anomaly in UNSETTLED:
            now_s = trio.current_time()
            if now_s - began_s >= (slow_s + recovery.workload.settle_s) * self._time_scale:
                is_lost = slow_s == self._patience_s and now_s - gained_s > RECENT_SHARE * (now_s - began_s)
                return None if is_lost else Symptom("read its data", "updates may still be arriving", is_certain=False)

            seen |= replies(recovery.history.getvalue())
            await trio.sleep(POLL_S)
            recovery.forget_calls()
            if symptom := await recovery.attempt(keys, slow_s=slow_s, errors_s=self._patience_s):
                return symptom
            if not replies(recovery.history.getvalue()) <= seen:
                gained_s = trio.current_time()
        return None


def _beginning(symptom: Symptom) -> str:
    return " ".join([symptom.verb, *NUMBER.sub("", symptom.error).split()[:SHARED_WORDS]])
