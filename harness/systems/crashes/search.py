"""Starts a node on its crash images, in the order in which they are likely to fail, and judges each.

The first start is on what a real kill has left. If that works, the node's command can restart it, which is the control
of ``harness.systems.recovery``. A second control writes the same files anew, in case the node cannot use a copy.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator
from hashlib import blake2b
from typing import NamedTuple, TypeAlias

import msgspec
import trio

from harness.cluster.tracer.messages import CrashState, Restore, Take, Takes
from harness.cluster.tracer.sync_calls import NAME_CALLS, OPENS
from harness.cluster.tracer.traced_disk import TracedDisk
from harness.report.node_logs import NUMBER
from harness.run.backlog import RECENT_SHARE
from harness.run.checker_process import HistoryCheck
from harness.run.disk_findings import FILES_NAMED, printable
from harness.run.failed_restarts import LINES_SEARCHED
from harness.run.words import words_of
from harness.systems.checks.check import Context
from harness.systems.checks.merge import UNSETTLED
from harness.systems.crashes.histories import Histories
from harness.systems.recovery import Recovery, Symptom

RESHAPING_CALLS = (*OPENS, *NAME_CALLS, "truncate", "ftruncate")

PASSES: tuple[tuple[CrashState, ...], ...] = (("kill", "ext4-later"), ("ext4", "posix"))
"""With little time, all kills first would leave none for a power loss."""

SLOW_FACTOR = 4
MIN_SLOW_S = 3.0
"""A recovery that takes this long, and ``SLOW_FACTOR`` times as long as the first, is put off until the end."""

CONFIRMATIONS = 2
"""Once a symptom has recurred at a second start of this many images, further ones are started only once."""

BACKLOG_POLL_S = 0.25

Place: TypeAlias = tuple[str, str]


class Undecided(Exception):
    """No image can be judged. The message says why."""


class Outcome(NamedTuple):
    """What the node did on one image."""

    symptom: Symptom | None
    history: bytes
    log: str
    is_confirmed: bool = True


class Failure(NamedTuple):
    take: Take
    state: CrashState
    outcome: Outcome
    check: HistoryCheck


class Search:
    def __init__(self, context: Context, recovery: Recovery, disk: TracedDisk, takes: Takes) -> None:
        self.failures: list[Failure] = []
        self.problems: list[str] = []
        """Why single images have no verdict."""
        self.histories = Histories(context, recovery.workload)
        self._patience_s = context.system.patience_s
        self._longer = words_of(context.system).longer("patience_s")
        self._states = context.params.crash_states
        self._recovery = recovery
        self._disk = disk
        self._last = takes.takes[-1]
        self._visits = takes.visits

        self.takes: defaultdict[Place, list[Take]] = defaultdict(list)
        """Those of each place, the latest first."""
        for take in reversed(takes.takes):
            self.takes[take.place].append(take)
        self._latest_use = {image: take for take in takes.takes for image in take.images.values()}

        self._outcomes: dict[int, Outcome] = {}
        self._checks: dict[tuple[int, bytes], HistoryCheck] = {}
        self._passed: set[tuple[Place, CrashState]] = set()
        self._slow: list[tuple[Take, CrashState]] = []
        self._slow_s = self._patience_s
        self._lasting: set[str] = set()  # the errors that have lasted for all of the patience
        self._confirmed: Counter[tuple[str, CrashState]] = Counter()
        self._has_control = False

    @property
    def started(self) -> int:
        return len(self._outcomes)

    @property
    def images(self) -> int:
        """The number of distinct images of the last visits."""
        return len({image for takes in self.takes.values() for image in takes[0].images.values()})

    @property
    def checked(self) -> int:
        """The number of places that have passed in every state, or failed in one."""
        passed = {place for place in self.takes if all((place, state) in self._passed for state in self._states)}
        return len(passed | {failure.take.place for failure in self.failures})

    async def check_places(self, show: Callable[[], None]) -> None:
        """Check the last visit of each place. Raises ``Undecided``."""
        began_s = trio.current_time()
        self._outcomes[self._last.images["kill"]] = await self._recover(self._last, "kill")
        first_s = trio.current_time() - began_s
        await self._judge(self._last, "kill")
        if self._slow:
            raise Undecided(self._describe_slow(self._last, "kill"))

        self._slow_s = min(max(SLOW_FACTOR * first_s, MIN_SLOW_S), self._patience_s)
        places = list(self._by_promise())
        for states in PASSES:
            for place in places:
                await self._judge_take(self.takes[place][0], states)
                show()
        await self._judge_slow_ones()

    async def check_earlier_visits(self, until_s: float) -> None:
        """The same calls may leave other states, such as in the middle of a series of writes."""
        for takes in sorted(self.takes.values(), key=len, reverse=True):
            for take in takes[1:]:
                if trio.current_time() < until_s:
                    await self._judge_take(take, self._states)
        await self._judge_slow_ones()

    def _by_promise(self) -> Iterator[Place]:
        """Prefer what follows a new, emptied or moved file, and a call that no earlier place follows."""

        def rank(place: Place) -> tuple[int, int, int, Place]:
            previous, coming = (call.partition(" ")[0] in RESHAPING_CALLS for call in place)
            return (
                followed[place[0]] + (not previous) + (not previous and not coming),
                "".join(place).count("/"),
                self._visits[place],
                place,
            )

        followed: Counter[str] = Counter()
        left = set(self.takes)
        while left:
            place = min(left, key=rank)
            left.remove(place)
            followed[place[0]] += 1
            yield place

    async def _judge_take(self, take: Take, states: tuple[CrashState, ...]) -> None:
        for state in filter(self._states.__contains__, states):
            milder = self._states[: self._states.index(state) + 1]
            if not any(failure.take.place == take.place and failure.state in milder for failure in self.failures):
                await self._judge(take, state)

    async def _judge_slow_ones(self) -> None:
        slow = self._slow
        self._slow = []
        self._slow_s = self._patience_s
        for take, state in slow:
            self._outcomes.pop(take.images[state], None)
        for take, state in slow:
            await self._judge(take, state)
            if self._slow:  # the others would take as long, and could not make the run valid
                self.problems.append(self._describe_slow(*self._slow.pop()))
                return

    def _describe_slow(self, take: Take, state: CrashState) -> str:
        symptom = self._outcomes[take.images[state]].symptom
        assert symptom is not None
        return f"{_describe(take, state)}, the node did not {symptom.verb} in time ({symptom.error}); {self._longer}"

    async def _judge(self, take: Take, state: CrashState) -> None:
        image = take.images[state]
        if image not in self._outcomes:
            await self._restore(Restore(image))
            self._outcomes[image] = await self._recover(self._latest_use[image], state)
        outcome = self._outcomes[image]
        check = await self._check(take, outcome.history)

        if check.verdict == "invalid" or (outcome.symptom and outcome.symptom.is_certain):
            if changed := take.outside ^ self._last.outside:  # such as a journal that the recovery looks for
                self.problems.append(f"{_describe(take, state)}, the node failed, but {_outside(changed)}")
            else:
                await self._require_control()
                self.failures.append(Failure(take, state, outcome, check))
        elif outcome.symptom:
            self._slow.append((take, state))
        elif check.verdict == "unknown":
            self.problems.append(f"{_describe(take, state)}, the history has no verdict: {check.reason}")
        else:
            self._passed.add((take.place, state))

    async def _check(self, take: Take, history: bytes) -> HistoryCheck:
        """Neighboring images mostly give the same replies after the same calls."""
        key = (self.histories.length_at(take), _replies(history))
        if key not in self._checks:
            self._checks[key] = await self.histories.check(take, history)
        return self._checks[key]

    async def _restore(self, request: Restore) -> None:
        await trio.to_thread.run_sync(self._disk.restore, request)
        if machine := self._recovery.node.machine:
            machine.root.clear_memory()

    async def _require_control(self) -> None:
        if self._has_control:
            return
        image = self._last.images["kill"]
        real = self._outcomes[image]
        if real.symptom:
            if symptom := await self._recovery.control():
                failure = f"cannot {symptom.verb} after a kill even in an empty directory ({symptom.error})"
                raise Undecided(f"the node {failure}, so the cause may be its command")
        elif (await self._check(self._last, real.history)).verdict != "invalid":
            await self._restore(Restore(image, is_fresh=True))
            copied = await self._recover(self._last, "kill")
            check = await self._check(self._last, copied.history)
            if copied.symptom or check.verdict == "invalid":
                raise Undecided(
                    "the node recovers from a kill, but not on a copy of its directory, so it depends on more than "
                    f"those files: {copied.symptom.error if copied.symptom else check.reason}"
                )
        self._has_control = True

    async def _recover(self, take: Take, state: CrashState) -> Outcome:
        """Start the node on what is in its directory, and gather the evidence for any symptom."""
        recovery = self._recovery
        recovery.forget_calls()
        recovery.node.log_path.unlink(missing_ok=True)
        try:
            outcome = await self._attempt(take)
            symptom = outcome.symptom
            if symptom and symptom.is_certain:
                kind = (signature(symptom), state)
                if self._confirmed[kind] >= CONFIRMATIONS:
                    return outcome._replace(is_confirmed=False)
                await recovery.stop()
                again = await self._attempt(take)
                if again.symptom and again.symptom.is_certain:
                    self._confirmed[kind] += 1
                    return outcome  # the first start may have done further damage
                return again
            return outcome
        finally:
            await recovery.stop()
            if read := self._disk.query().outside_data:
                self.failures.clear()
                raise Undecided(f"a recovery read data from after the crash: {_outside(read)}")

    async def _attempt(self, take: Take) -> Outcome:
        recovery = self._recovery
        keys = self.histories.keys_at(take)
        symptom = await recovery.attempt(keys, slow_s=self._slow_s, errors_s=0)
        if symptom and symptom.is_certain and not recovery.node.crashed and signature(symptom) not in self._lasting:
            symptom = await recovery.attempt(keys, slow_s=self._patience_s, errors_s=self._patience_s)
            if symptom and symptom.is_certain:
                self._lasting.add(signature(symptom))

        if recovery.workload.settle_s:
            symptom = symptom or await self._wait_for_backlog(take)
            if symptom:
                recovery.forget_calls()  # its reads may have come too early
        return Outcome(symptom, recovery.history.getvalue(), recovery.node.log_tail(LINES_SEARCHED))

    async def _wait_for_backlog(self, take: Take) -> Symptom | None:
        """Read an eventually consistent node until it has all updates. Only the last reads count."""
        recovery = self._recovery
        gained_s = began_s = trio.current_time()
        while (await self._check(take, recovery.history.getvalue())).anomaly in UNSETTLED:
            now_s = trio.current_time()
            if now_s - began_s >= self._slow_s + recovery.workload.settle_s:
                is_lost = self._slow_s == self._patience_s and now_s - gained_s > RECENT_SHARE * (now_s - began_s)
                return None if is_lost else Symptom("read its data", "updates may still be arriving", is_certain=False)

            before = _replies(recovery.history.getvalue())
            await trio.sleep(BACKLOG_POLL_S)
            recovery.forget_calls()
            keys = self.histories.keys_at(take)
            if symptom := await recovery.attempt(keys, slow_s=self._slow_s, errors_s=self._patience_s):
                return symptom
            if _replies(recovery.history.getvalue()) != before:
                gained_s = trio.current_time()
        return None


def signature(symptom: Symptom) -> str:
    """Return what the symptoms of one bug have in common."""
    return f"{symptom.verb} {NUMBER.sub('', symptom.error)}"


def _replies(history: bytes) -> bytes:
    records = map(msgspec.json.decode, history.splitlines())
    return blake2b(msgspec.json.encode([(record["type"], record["f"], record["value"]) for record in records])).digest()


def _describe(take: Take, state: CrashState) -> str:
    moment = f"before `{printable(take.next_call)}`" if take.next_call else f"at {take.place[0]}"
    return f"after {'a kill' if state == 'kill' else 'a power loss'} {moment}"


def _outside(paths: Collection[str]) -> str:
    return (
        f"no image has {', '.join(map(printable, sorted(paths)[:FILES_NAMED]))}, which the node wrote outside its "
        "directory. Keep its data inside, and list files that hold none in `scratch_files`"
    )
