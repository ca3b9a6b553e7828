"""Defines requests that tell the leader how long to take and how to end. They need no log, so they cost little."""

from __future__ import annotations

from collections import Counter
from random import Random

import msgspec
import trio
from msgspec.structs import replace

from harness.simulation.checks.node.routing import SERVED
from harness.simulation.checks.node.watch import outcome_of, summary
from harness.simulation.cluster.machines import NodeProcess
from harness.simulation.cluster.outcome import Journal
from impl.node import reasons
from impl.node.futures import LeaderChanged
from impl.node.request_routing import RequestKind
from impl.node.service import NotDone, OutcomeUnknown
from impl.transport.framing import MAX_FRAME_BYTES

KIND = 50
"""A number that no release uses, like the next one."""

ENDINGS = ("done", "done", "done", "interrupted", "interrupted", "unknown", reasons.NOT_READY, reasons.DISK_FULL)
DEFECTS = ("unknown kind", "malformed request", "malformed response", "oversized response")
"""What can go wrong between two releases."""

NOT_MSGPACK = b"\xc1"


class Script(msgspec.Struct, frozen=True, array_like=True):
    """A request, which is also its own response."""

    number: int
    delay_s: float
    endings: tuple[str, ...]  # of its executions, in turn
    count: int
    may_repeat: bool
    hides_outcome: bool
    defect: str


def _encode_request(script: Script) -> bytes:
    return NOT_MSGPACK if script.defect == "malformed request" else msgspec.msgpack.encode(script)


def _encode_response(script: Script) -> bytes:
    if script.defect == "oversized response":
        return bytes(MAX_FRAME_BYTES)
    return NOT_MSGPACK if script.defect == "malformed response" else msgspec.msgpack.encode(script)


class ScriptedRequests:
    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self._drawn = 0
        self._executions: Counter[int] = Counter()
        decode = msgspec.msgpack.Decoder(Script).decode
        self._kind = RequestKind(
            number=KIND,
            execute=self._execute,
            encode=_encode_request,
            decode=decode,
            encode_response=_encode_response,
            decode_response=decode,
            count=lambda script: script.count,
            hides_outcome=lambda script, _: script.hides_outcome,
            may_repeat=lambda script: script.may_repeat,
        )

    def register(self, process: NodeProcess) -> None:
        process.node.raft.requests.register(self._kind)

    def draw(self, random: Random, delay_s: float) -> Script:
        self._drawn += 1
        defects, position = divmod(self._drawn, 6)
        has_defect = position == 0
        return Script(
            number=self._drawn,
            delay_s=0.0 if has_defect else delay_s,
            endings=("done",) if has_defect else tuple(random.choices(ENDINGS, k=3)),
            count=random.choice((1, 1, 1, 3)),
            may_repeat=random.random() < 0.8,
            hides_outcome=random.random() < 0.4,
            defect=DEFECTS[defects % len(DEFECTS)] if has_defect else "",
        )

    async def send(self, process: NodeProcess, script: Script, deadline: float) -> None:
        kind = self._kind
        if script.defect == "unknown kind":
            kind = replace(kind, number=KIND + 1)
        elif script.may_repeat and script.number % 5 == 0:
            kind = replace(kind, has_effect=False)

        outcome = await outcome_of(process.node.raft.requests.run_on_leader(kind, script, deadline))
        if isinstance(outcome, NotDone):
            is_true = bool(outcome.reason) and (outcome.reason != reasons.BAD_REQUEST or bool(script.defect))
        else:
            is_true = isinstance(outcome, OutcomeUnknown) or outcome == script
        if not is_true:
            detail = f"node {process.node_id} ends request {script.number} as {summary(outcome)}: {outcome}"
            self._journal.fail("wrong-outcome", detail)

    async def _execute(self, script: Script, deadline: float) -> Script:
        ending = script.endings[self._executions[script.number] % len(script.endings)]
        self._executions[script.number] += 1
        await trio.sleep_until(min(trio.current_time() + script.delay_s, deadline))

        unknown = OutcomeUnknown("as scripted")
        outcomes: dict[str, Script | Exception] = {"done": script, "interrupted": LeaderChanged(), "unknown": unknown}
        outcome = outcomes.get(ending, NotDone(ending, "as scripted"))
        if (served := SERVED.get()) is not None:
            served.outcomes.append(unknown if script.defect == "oversized response" else outcome)
        if isinstance(outcome, Exception):
            raise outcome
        return outcome
