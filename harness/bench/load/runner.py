"""Runs loads against one or more systems, and records and checks the history of a short load.

Each round runs every load on every system in turn, so a temporary slowdown of the machine affects all of them. Node
counters are read between loads, so that reading them does not disturb a measurement.

Clusters that the benchmark has started are suspended during the turns of the others. A turn begins and ends with idle
nodes, and the work that a load leaves behind, such as indexing, is charged to that load. Periodic work that
becomes due in between is reported, but not charged, because it depends on how long the other turns take.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import product
from pathlib import Path
from time import perf_counter_ns
from typing import TypeAlias

import trio
from msgspec.structs import replace

from telegraft.harness.bench.load import noisy_neighbor
from telegraft.harness.bench.load.accounts import (
    CALL_TIMEOUT_S,
    CONCURRENCY,
    Sessions,
    Setup,
    background_logins,
    run_concurrently,
)
from telegraft.harness.bench.load.cluster import Endpoints, discover
from telegraft.harness.bench.load.fan_out import FanOutGenerator
from telegraft.harness.bench.load.generator import Exchange, Generator, Stats
from telegraft.harness.bench.load.results import Load, LoadRun, summarize_run
from telegraft.harness.bench.load.systems import Meter, System
from telegraft.harness.bench.load.workloads import (
    FanOut,
    NoisyNeighbor,
    RandomReadsAndSends,
    SendDuringLogins,
    new_run_id,
)
from telegraft.harness.bench.processes import suspended
from telegraft.harness.chat.oracle.history_records import REQUESTS, reply_record
from telegraft.harness.chat.workloads.client_calls import ServiceCaller, failed
from telegraft.harness.http1 import message_body
from telegraft.harness.verdict.checker_process import HistoryCheck, check_in_subprocess
from telegraft.harness.workloads.recorded_calls import Completion, RecordedCaller
from telegraft.harness.workloads.recorder import EndType, Recorder
from telegraft.impl.client.attempts.outcomes import Attempt, AttemptOutcome, of_response
from telegraft.impl.client.client import Client
from telegraft.impl.client.requests import request_of
from telegraft.impl.http.limits import PAGE_MAX_ITEMS
from telegraft.impl.runtime.processes.file_limit import RESERVED_FILES, open_file_limit

Progress: TypeAlias = Callable[[str, Load, Stats], None]
"""Called during a run, with the system, the load, and the measurements so far."""


def run_loads(
    systems: Sequence[System],
    loads: Sequence[Load],
    *,
    seconds: float,
    warm_up_s: float,
    rounds: int,
    progress: Progress = lambda system, load, stats: None,
) -> Iterator[tuple[str, LoadRun]]:
    """Yield each run as it finishes, with its system's name. Raises ``BenchmarkError``."""
    nodes = [node for system in systems for node in system.nodes]
    with suspended(nodes):
        for _, load, system in product(range(rounds), loads, systems):
            if load.workload not in system.workloads:
                continue
            for node in nodes:
                if node not in system.nodes:
                    node.pause()
            timers_s = system.wake()
            run = run_load(system, load, seconds, warm_up_s, progress)
            yield system.name, run if timers_s is None else replace(run, timers_ms=round(timers_s * 1000, 1))


def run_load(system: System, load: Load, seconds: float, warm_up_s: float, progress: Progress) -> LoadRun:
    """Run one load once on one system."""
    system.before_run(load, warm_up_s + seconds)
    endpoints = system.endpoints()
    workload = system.workloads[load.workload]
    workload.leader = endpoints.leader
    open_file_limit(load.clients * len(endpoints.ids) + RESERVED_FILES)
    meter = Meter(system, endpoints)

    quiet = None
    background: AbstractContextManager[list[float] | None] = nullcontext()
    generator: Generator | FanOutGenerator
    per_request = workload.per_request
    if isinstance(workload, FanOut):
        generator = FanOutGenerator(endpoints.addresses, workload, load.clients, endpoints.tls)
        per_request *= load.clients
    elif isinstance(workload, NoisyNeighbor):
        warm_up_s *= noisy_neighbor.QUIET_WARM_UPS
        quiet = noisy_neighbor.other_user(endpoints, workload, load.rate).run(seconds, warm_up_s=warm_up_s)
        generator = noisy_neighbor.other_user(endpoints, workload, load.rate)
        warm_up_s = 0.0  # the onset counts
        background = noisy_neighbor.running(endpoints, workload, load.clients, seconds)
    else:
        generator = Generator(endpoints.addresses, workload, load.clients, rate=load.rate, tls=endpoints.tls)
    if isinstance(workload, SendDuringLogins):
        background = background_logins(endpoints.addresses[endpoints.leader], workload.account, endpoints.tls)

    with background as logins_s:
        on_tick = partial(progress, system.name, load)
        stats = generator.run(seconds, warm_up_s=warm_up_s, on_start=meter.start, on_tick=on_tick)
    elapsed_s, leftover_s, nodes = meter.stop()
    return summarize_run(
        load, stats, per_request, elapsed_s, nodes, logins_s=logins_s or (), quiet=quiet, leftover_s=leftover_s
    )


# --- the checked load (--check) -----------------------------------------------------------------------------------


CHECKED_CLIENTS = 16
CHECKED_SECONDS = 2.0
CHECK_DEADLINE_S = 60.0

_NAMES = {shape.type.__name__: name for name, shape in REQUESTS.items()}


class ReplayClock:
    """The clocks of the history recorder. Setting ``fixed_ns`` freezes them, so that past requests can be recorded."""

    def __init__(self) -> None:
        self._offset = datetime.now(UTC) - timedelta(microseconds=perf_counter_ns() / 1000)
        self.fixed_ns: int | None = None

    def monotonic_ns(self) -> int:
        return perf_counter_ns() if self.fixed_ns is None else self.fixed_ns

    def wall(self) -> datetime:
        return self._offset + timedelta(microseconds=self.monotonic_ns() / 1000)


def run_checked_load(urls: Sequence[str], history: Path, seconds: float = CHECKED_SECONDS) -> HistoryCheck:
    """Run random reads and sends, record them in the file ``history``, and return the linearizability verdict.

    The history includes the setup and a final read of every chat. Responses are decoded and recorded only after the
    load, so that recording does not slow the generator.
    """
    clocks = ReplayClock()
    with history.open("wb") as stream:
        lanes = CONCURRENCY + CHECKED_CLIENTS
        recorder = Recorder(stream, lanes=lanes, clock_ns=clocks.monotonic_ns, wall_clock=clocks.wall)
        endpoints = trio.run(discover, urls)
        workload = RandomReadsAndSends(endpoints, run := new_run_id())
        trio.run(_set_up, endpoints, recorder, workload, run)
        exchanges: list[Exchange] = []
        Generator(endpoints.addresses, workload, CHECKED_CLIENTS, on_exchange=exchanges.append, tls=endpoints.tls).run(
            seconds
        )
        record_exchanges(exchanges, recorder, clocks)
        trio.run(_read_everything, endpoints, recorder, workload)
        recorder.end()
    return trio.run(check_in_subprocess, history, CHECK_DEADLINE_S, "chat")


def record_exchanges(exchanges: Sequence[Exchange], recorder: Recorder, clocks: ReplayClock) -> None:
    """Record the requests and responses of a finished load, with their original times."""
    events = [(exchange.began_s, 1, number) for number, exchange in enumerate(exchanges)]
    events += [(exchange.ended_s, 0, number) for number, exchange in enumerate(exchanges)]
    processes: dict[int, int] = {}
    for at_s, is_request, number in sorted(events):  # at the same instant, a response precedes the next request
        clocks.fixed_ns = round(at_s * 1e9)
        exchange = exchanges[number]
        process = processes.get(exchange.client, CONCURRENCY + exchange.client)
        if is_request:
            f = _NAMES[type(exchange.command).__name__]
            recorder.invoke(process, f, REQUESTS[f].write(exchange.command))
        else:
            completion = completion_of(exchange)
            processes[exchange.client] = recorder.complete(process, completion.outcome, completion.value)
    clocks.fixed_ns = None


def completion_of(exchange: Exchange) -> Completion:
    """Return the outcome of a request, as the Python client would classify it."""
    http_request = request_of(exchange.command)
    if exchange.response:
        attempt = of_response(http_request, int(exchange.response[9:12]), message_body(exchange.response))
    else:
        attempt = Attempt(AttemptOutcome.UNKNOWN if exchange.sent else AttemptOutcome.NOT_DONE, "connection-lost")
    if not http_request.is_write:
        attempt = attempt.of_query()
    request = REQUESTS[_NAMES[type(exchange.command).__name__]].write(exchange.command)
    if attempt.outcome is AttemptOutcome.REPLY:
        return Completion("ok", {"request": request, "reply": reply_record(attempt.value), "attempts": 1})
    outcome: EndType = "info" if attempt.outcome is AttemptOutcome.UNKNOWN else "fail"
    return failed(outcome, request, attempt.reason, attempt.detail, 1, 0)


async def _set_up(endpoints: Endpoints, recorder: Recorder, workload: RandomReadsAndSends, run: str) -> None:
    async with Client(endpoints.urls) as client:
        await workload.prepare(Setup(_recorded_callers(client, recorder), run, client, Sessions()), CHECKED_CLIENTS)


async def _read_everything(endpoints: Endpoints, recorder: Recorder, workload: RandomReadsAndSends) -> None:
    """Read all messages of every chat, acting as one of the chat's members."""
    async with Client(endpoints.urls) as client:
        free = _recorded_callers(client, recorder)

        async def read(user: int, chat: int) -> None:
            lane = free.pop()
            after = 0
            length = 1
            while after < length:
                request = {"actor": str(user), "chat": str(chat), "after": after, "limit": PAGE_MAX_ITEMS}
                reply = (await lane.call("read", request, timeout_s=CALL_TIMEOUT_S)).reply
                if not reply.get("items"):
                    break
                after = reply["items"][-1]["seq"]
                length = reply["as_of"]
            free.append(lane)

        owned = zip(workload.users, workload.chats, strict=True)
        await run_concurrently([partial(read, user, chats[0]) for user, chats in owned])


def _recorded_callers(client: Client, recorder: Recorder) -> list[RecordedCaller]:
    return [RecordedCaller(ServiceCaller(client, {}), recorder, lane) for lane in range(CONCURRENCY)]
