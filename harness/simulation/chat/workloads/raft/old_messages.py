"""Sends Raft messages again much later. TCP reorders messages too seldom, only across reconnections."""

from collections import defaultdict, deque
from functools import partial

import trio

from telegraft.harness.simulation.chat.machines import ChatProcess
from telegraft.harness.simulation.chat.workloads.workload import Workload
from telegraft.impl.raft import Core
from telegraft.impl.raft.events import Effects, Event
from telegraft.impl.raft.messages import Message

INTERVAL_S = 0.02
KEPT_PER_KIND = 40


async def repeat_old_messages(workload: Workload) -> None:
    """At each step, make a node repeat a message that it, or an earlier process on its disk, has sent."""
    cluster = workload.cluster
    random = workload.random
    sent: defaultdict[tuple[int, int], dict[type, deque[Message]]] = defaultdict(dict)  # by id and incarnation

    def messages_of(process: ChatProcess) -> dict[type, deque[Message]]:
        return sent[process.node_id, process.node.raft.identity.incarnation]

    def record(by_kind: dict[type, deque[Message]], _core: Core, _event: Event, effects: Effects) -> None:
        for message in effects.send:
            by_kind.setdefault(type(message), deque(maxlen=KEPT_PER_KIND)).append(message)

    def observe(process: ChatProcess) -> None:
        workload.journal.observe(process.node.raft.driver.on_step, partial(record, messages_of(process)))

    async def repeat(process: ChatProcess, message: Message) -> None:
        assert process.server is not None
        process.server.network.send(message)
        workload.journal.coverage["old Raft message repeated"] += 1

    workload.journal.observe(cluster.on_start, observe)
    for process in cluster.processes():
        observe(process)

    for _ in range(workload.steps):
        await trio.sleep(random.uniform(0, 2 * INTERVAL_S))
        if any(machine.may_have_forgotten for machine in cluster.machines.values()):
            return  # a fenced node must stay silent
        if senders := [process for process in cluster.processes() if messages_of(process)]:
            process = random.choice(senders)
            of_one_kind = random.choice([*messages_of(process).values()])
            process.start_task(partial(repeat, process, random.choice(of_one_kind)))
