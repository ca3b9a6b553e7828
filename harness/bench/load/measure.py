"""Puts groups of nodes under load, one step after the other.

All steps are taken in turns, once in each round. Where systems are compared, each step runs on one system after the
other: a machine that slows down for a while affects all of them. A node's counters are read between the loads: reading
them neither disturbs a load nor waits for it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from time import perf_counter
from typing import NamedTuple, TypeAlias

import trio

from harness.bench.load.audience import Audience
from harness.bench.load.generator import Generator, Tally
from harness.bench.load.log_ins import beside
from harness.bench.load.nodes import Group, counters_of, find
from harness.bench.load.requests import new_run
from harness.bench.load.results import LoadRun, Step, run_of
from harness.bench.load.setting_up import CALL_TIMEOUT_S, TOGETHER, SettingUp, accounts_of
from harness.bench.load.workloads import WORKLOADS, Listen, Ready, SendBesideLogIns
from harness.chat.workloads.client_calls import ServiceCaller
from impl.cli.options import token
from impl.client.client import Client
from impl.runtime.file_limit import OWN_FILES, open_file_limit

Progress: TypeAlias = Callable[[str, Step, Tally], None]
"""Called during a run, with the system, the load, and the measurements so far."""


class System(NamedTuple):
    """Nodes to be loaded. ``look`` returns the group with its present leader; ``workloads`` are ready, by name; steps
    with other workloads leave the system out."""

    name: str
    look: Callable[[], Group]
    workloads: Mapping[str, Ready]


def telegraft(urls: Sequence[str], steps: Sequence[Step]) -> System:
    """The group of these nodes, with the users and chats that the steps need. Raises ``NoCluster``."""
    group = trio.run(find, urls)
    return System("telegraft", lambda: trio.run(find, list(group.urls.values())), trio.run(_prepared, group, steps))


async def _prepared(group: Group, steps: Sequence[Step]) -> Mapping[str, Ready]:
    made: dict[str, Ready] = {}
    async with Client(group.urls, timeout_s=CALL_TIMEOUT_S, attempt_timeout_s=CALL_TIMEOUT_S) as client:
        lanes = [ServiceCaller(client, {})] * TOGETHER
        accounts = await accounts_of(client, new_run(), token()) if group.needs_sessions else None
        registrar = client.in_session(token())
        for name in dict.fromkeys(step.workload for step in steps):
            run = new_run()
            workload = WORKLOADS[name](group, run)
            clients = max(step.clients for step in steps if step.workload == name)
            await workload.prepare(SettingUp(lanes, run, client, accounts, registrar), clients)
            made[name] = workload
    return made


def measured(
    systems: Sequence[System],
    steps: Sequence[Step],
    *,
    seconds: float,
    warm_up_s: float,
    rounds: int,
    progress: Progress = lambda system, step, tally: None,
) -> Iterator[tuple[str, LoadRun]]:
    """Each run as it ends, with the name of its system. Raises ``NoCluster``."""
    for _ in range(rounds):
        for step in steps:
            for system in systems:
                if step.workload in system.workloads:
                    yield system.name, one_run(system, step, seconds, warm_up_s, progress)


def one_run(system: System, step: Step, seconds: float, warm_up_s: float, progress: Progress) -> LoadRun:
    """One load on one system, once."""
    group, workload = system.look(), system.workloads[step.workload]
    workload.leader = group.leader
    open_file_limit(step.clients * len(group.ids) + OWN_FILES)
    speaks_tls = group.tls is not None
    before = [counters_of(address, speaks_tls=speaks_tls) for address in group.addresses]
    began_s = perf_counter()
    generator: Generator | Audience
    per_request = workload.per_request
    if isinstance(workload, Listen):
        generator = Audience(group.addresses, workload, step.clients, group.tls)
        per_request *= step.clients
    else:
        generator = Generator(group.addresses, workload, step.clients, rate=step.rate, tls=group.tls)
    somebody: AbstractContextManager[list[float]] = (
        beside(group.addresses[group.leader], workload.account, group.tls)
        if isinstance(workload, SendBesideLogIns)
        else nullcontext([])
    )
    with somebody as log_ins_s:
        tally = generator.run(seconds, warm_up_s=warm_up_s, told=lambda tally: progress(system.name, step, tally))
    elapsed_s = perf_counter() - began_s
    after = [counters_of(address, speaks_tls=speaks_tls) for address in group.addresses]
    leads = [number == group.leader for number in range(len(group.ids))]
    nodes = list(zip(group.ids, leads, before, after, strict=True))
    return run_of(step, tally, per_request, elapsed_s, nodes, log_ins_s)
