"""Keeps the memory of a client from counting against a node, in the cases that ``RecoveryClients`` leaves.

A client may keep ids in files, for example. So if a node fails only for keys that had no acknowledged update at the
crash, the run is unknown.
"""

from collections.abc import Awaitable, Callable, Sequence
from typing import Any, TypeAlias

from telegraft.harness.cluster.tracer.messages import Take
from telegraft.harness.crash_images.evidence import Outcome
from telegraft.harness.crash_images.histories import Histories
from telegraft.harness.crash_images.recovery.recovery_clients import RecoveryClients
from telegraft.harness.crash_images.recovery.start_nodes import Symptom

MISSING_UPDATES = ("lost-write", "stale-read", "undercount")
"""A client that remembers too much does not cause these anomalies."""

REDELIVERY = "duplicate-delivery"

MAY_BE_SKIPPED = (
    "the node delivered a value again. The adapter skips the values that it has taken before, but it cannot know "
    "which those were at the time of the crash"
)

MAY_BE_MEMORY = (
    "the node seems to fail, but the adapter may remember updates from after the crash. It cannot do without what "
    "it has learned during the workload; let it look that up in the node"
)


MAY_BE_IDS = (
    "the node seems to fail, but only for a key that had no acknowledged update at the crash. The client may remember "
    "an id that the node gave out later; let it look its ids up in the node"
)

Probe: TypeAlias = Callable[[Sequence[Any], Symptom], Awaitable[Symptom | None]]
"""Starts the node on the image again, and returns what fails for these keys or a new one. It gets the known symptom."""


class ClientControl:
    def __init__(self, clients: RecoveryClients, histories: Histories) -> None:
        self._clients = clients
        self._histories = histories
        self._is_first = True

    async def reconsider(
        self, take: Take, outcome: Outcome, repeat: Callable[[], Awaitable[Outcome]], probe: Probe
    ) -> Outcome:
        """Return the outcome that counts. The first must be that of the real kill. ``repeat`` tries the image again."""
        outcome = await self._reconsider_memory(take, outcome, repeat)
        return await self._reconsider_ids(take, outcome, probe) if self._clients.may_keep_ids else outcome

    async def _reconsider_ids(self, take: Take, outcome: Outcome, probe: Probe) -> Outcome:
        """An image has the ids of the keys with an acknowledged update. It may lack any other id, or reuse it."""
        doubted = outcome._replace(symptom=None, history=b"", doubt=MAY_BE_IDS)
        if (await self._histories.check(take, outcome.history)).verdict == "invalid":
            return doubted if await self._histories.fails_first_at_own_key(take, outcome.history) else outcome

        failure = outcome.failure
        if not failure or not failure.keys:
            return outcome
        updated = self._histories.updated_keys_at(take)
        if any(key in updated for key in failure.keys):
            return outcome
        symptom = await probe(updated, failure)
        return outcome._replace(symptom=symptom) if symptom and symptom.is_certain else doubted

    async def _reconsider_memory(
        self, take: Take, outcome: Outcome, repeat: Callable[[], Awaitable[Outcome]]
    ) -> Outcome:
        clients = self._clients
        is_real_kill = self._is_first
        self._is_first = False
        if not clients.needs_memory and await self._is_redelivery(take, outcome):
            return await self._reconsider_redelivery(take, outcome, repeat, is_real_kill=is_real_kill)

        is_in_question = is_real_kill or clients.has_kept_program or clients.needs_memory
        if not is_in_question or await self._passes(take, outcome):
            return outcome

        if clients.has_kept_program:
            clients.keeps_programs = False
            fresh = await repeat()
            # If the node itself needs time, a new program for each further image would only slow the search down.
            clients.keeps_programs = fresh.is_slow or fresh.is_unproven
            return fresh
        if clients.needs_memory:
            if await self._may_be_memory(take, outcome):
                return outcome._replace(symptom=None, history=b"", doubt=MAY_BE_MEMORY)
            return outcome

        has_served = outcome.symptom is None or outcome.symptom.verb != "restart"
        if has_served and clients.give_memory_back():
            with_memory = await repeat()
            if await self._passes(take, with_memory):
                return with_memory
            clients.needs_memory = False
        return outcome

    async def _is_redelivery(self, take: Take, outcome: Outcome) -> bool:
        """Return whether a Python adapter has seen a value twice, and has missed none."""
        if not self._clients.has_adapter or outcome.symptom:
            return False
        check = await self._histories.check(take, outcome.history)
        anomalies = {check.anomaly, *check.violations}
        return REDELIVERY in anomalies and anomalies.isdisjoint(MISSING_UPDATES)

    async def _reconsider_redelivery(
        self, take: Take, outcome: Outcome, repeat: Callable[[], Awaitable[Outcome]], *, is_real_kill: bool
    ) -> Outcome:
        """The adapter of a queue that delivers at least once skips duplicates. With all of its memory, it also skips
        the values that it has taken only after the image, which then seem lost. So it must not keep that memory."""
        if not self._clients.give_memory_back():
            return outcome
        with_memory = await repeat()
        self._clients.needs_memory = False
        check = await self._histories.check(take, with_memory.history)
        if with_memory.symptom or REDELIVERY in (check.anomaly, *check.violations):
            return outcome
        return with_memory if is_real_kill else outcome._replace(history=b"", doubt=MAY_BE_SKIPPED)

    async def _passes(self, take: Take, outcome: Outcome) -> bool:
        if outcome.symptom or outcome.doubt:
            return False
        return (await self._histories.check(take, outcome.history)).verdict != "invalid"

    async def _may_be_memory(self, take: Take, outcome: Outcome) -> bool:
        check = await self._histories.check(take, outcome.history)
        anomalies = {check.anomaly, *check.violations}
        return check.verdict == "invalid" and anomalies.isdisjoint(MISSING_UPDATES)
