"""A short load that is recorded as a whole, and checked for linearizability.

Theory of operation
-------------------
The load is that of the workload ``original``: users who read and send in chats with others, each time at another node.
From the first user on, all operations go into one history: those that set the load up, its requests, and at the end a
read of every chat from its first message to its last. During the load, requests and answers are only kept; afterwards
they are decoded, and written into the history in the order of their times. So the recording does not slow the generator
down.

The harness judges the history like those of its own runs.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from time import perf_counter_ns

import trio

from harness.bench.load.generator import Exchange, Generator
from harness.bench.load.http1 import body_of
from harness.bench.load.nodes import Group, find
from harness.bench.load.requests import new_run
from harness.bench.load.setting_up import CALL_TIMEOUT_S, TOGETHER, SettingUp, together
from harness.bench.load.workloads import Original
from harness.chat.oracle.history_records import REQUESTS, reply_record
from harness.chat.workloads.client_calls import ServiceCaller, failed
from harness.recorder import EndType, Recorder
from harness.run.checker_process import Judgement, judge
from harness.run.recorded_calls import Completion, RecordedCaller
from impl.client.client import Client
from impl.client.outcomes import Attempt, AttemptOutcome, of_response
from impl.client.requests import request_of
from impl.http.limits import PAGE_MAX_ITEMS

CLIENTS = 16
SECONDS = 2.0
DEADLINE_S = 60.0
"""The deadline of the check."""

_NAMES = {shape.type.__name__: name for name, shape in REQUESTS.items()}


class Clocks:
    """The clocks of the recorder, which can be put back to an instant of the load."""

    def __init__(self) -> None:
        self._offset = datetime.now(UTC) - timedelta(microseconds=perf_counter_ns() / 1000)
        self.shown_ns: int | None = None

    def monotonic_ns(self) -> int:
        return perf_counter_ns() if self.shown_ns is None else self.shown_ns

    def wall(self) -> datetime:
        return self._offset + timedelta(microseconds=self.monotonic_ns() / 1000)


def checked(urls: Sequence[str], history: Path, seconds: float = SECONDS) -> Judgement:
    """Load the nodes, write the ``history``, and say whether one order of all operations explains every answer.
    Raises ``NoCluster``."""
    clocks = Clocks()
    with history.open("wb") as stream:
        lanes = TOGETHER + CLIENTS
        recorder = Recorder(stream, lanes=lanes, clock_ns=clocks.monotonic_ns, wall_clock=clocks.wall)
        group = trio.run(find, urls)
        workload = Original(group, run := new_run())
        trio.run(_set_up, group, recorder, workload, run)
        exchanges: list[Exchange] = []
        Generator(group.addresses, workload, CLIENTS, exchanged=exchanges.append).run(seconds)
        record(exchanges, recorder, clocks)
        trio.run(_read_everything, group, recorder, workload)
        recorder.end()
    return trio.run(judge, history, DEADLINE_S)


def record(exchanges: Sequence[Exchange], recorder: Recorder, clocks: Clocks) -> None:
    """Write down the requests of a load that is over, as if they were made now."""
    moments = [(exchange.began_s, 1, number) for number, exchange in enumerate(exchanges)]
    moments += [(exchange.ended_s, 0, number) for number, exchange in enumerate(exchanges)]
    processes: dict[int, int] = {}
    for at_s, begins, number in sorted(moments):  # at one instant, the answer comes before the next request
        clocks.shown_ns = round(at_s * 1e9)
        exchange = exchanges[number]
        process = processes.get(exchange.client, TOGETHER + exchange.client)
        if begins:
            f = _NAMES[type(exchange.meaning).__name__]
            recorder.invoke(process, f, REQUESTS[f].write(exchange.meaning))
        else:
            completion = completion_of(exchange)
            processes[exchange.client] = recorder.complete(process, completion.outcome, completion.value)
    clocks.shown_ns = None


def completion_of(exchange: Exchange) -> Completion:
    """How a request ended, as the project's client would have understood it."""
    asked = request_of(exchange.meaning)
    if exchange.answer:
        attempt = of_response(asked, int(exchange.answer[9:12]), body_of(exchange.answer))
    else:
        attempt = Attempt(AttemptOutcome.UNKNOWN if exchange.sent else AttemptOutcome.NOT_DONE, "connection-lost")
    if not asked.is_write:
        attempt = attempt.of_query()
    request = REQUESTS[_NAMES[type(exchange.meaning).__name__]].write(exchange.meaning)
    if attempt.outcome is AttemptOutcome.REPLY:
        return Completion("ok", {"request": request, "reply": reply_record(attempt.value), "attempts": 1})
    outcome: EndType = "info" if attempt.outcome is AttemptOutcome.UNKNOWN else "fail"
    return failed(outcome, request, attempt.reason, attempt.detail, 1, 0)


async def _set_up(group: Group, recorder: Recorder, workload: Original, run: str) -> None:
    async with Client(group.urls) as client:
        await workload.prepare(SettingUp(_lanes(client, recorder), run), CLIENTS)


async def _read_everything(group: Group, recorder: Recorder, workload: Original) -> None:
    """Read every chat to its end, as one of its members."""
    async with Client(group.urls) as client:
        free = _lanes(client, recorder)

        async def read(user: int, chat: int) -> None:
            lane, after, length = free.pop(), 0, 1
            while after < length:
                request = {"actor": str(user), "chat": str(chat), "after": after, "limit": PAGE_MAX_ITEMS}
                reply = (await lane.call("read", request, timeout_s=CALL_TIMEOUT_S)).reply
                if not reply.get("items"):
                    break
                after, length = reply["items"][-1]["seq"], reply["as_of"]
            free.append(lane)

        owned = zip(workload.users, workload.chats, strict=True)
        await together([partial(read, user, chats[0]) for user, chats in owned])


def _lanes(client: Client, recorder: Recorder) -> list[RecordedCaller]:
    return [RecordedCaller(ServiceCaller(client, {}), recorder, lane) for lane in range(TOGETHER)]
