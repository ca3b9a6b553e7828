"""A system that keeps one table in memory, and runs on it."""

from dataclasses import replace

import trio

from telegraft.harness.params.base import Checker
from telegraft.harness.run.adapter.final_reads import FinalReads
from telegraft.harness.run.adapter.waits import Waits
from telegraft.harness.run.tests.conclusion import idle_run
from telegraft.harness.systems import System
from telegraft.harness.systems.params import SystemParams
from telegraft.harness.systems.tests.scripted_system import SMALL
from telegraft.harness.verdict.checker_process import HistoryCheck

VALID = HistoryCheck("valid", "all is explained")


class Table(System):
    """One table in memory, which ``set_up`` creates."""

    rows, set_ups, is_healthy_again, refuses = None, 0, True, ()

    def commands(self, site):
        return [["sleep", "60"]]

    async def is_healthy(self, sites):
        return self.is_healthy_again

    async def leader(self, sites): ...

    async def set_up(self, sites):
        self.set_ups += 1
        if self.rows is None:
            self.rows = {}

    async def connect(self, site):
        return site.node

    async def close(self, connection): ...

    async def ask(self, connection, f, key, value):
        await trio.sleep(0.01)
        if self.rows is None or f in self.refuses:
            raise LookupError("no such table")
        if f in ("add", "enqueue"):
            return self.rows.setdefault(key, []).append(value)
        if self.model == "set":
            return list(self.rows.get(key, ()))
        if f == "dequeue":
            return self.rows[key].pop() if self.rows.get(key) else None
        old = self.rows.get(key, "" if self.model == "kv" else None)
        if f == "cas":
            self.rows[key] = value[1] if old == value[0] else old
            return old == value[0]
        return old if f in ("read", "get") else self.rows.update({key: value})


def system_run(system, folder, history, **changes):
    params = SystemParams(seed=1, clients=4, adapter=str(SMALL), model="register", operations=("read", "write"))
    model = changes.get("model", "register")
    checker = Checker(model=model, partition_by="" if model == "kv" else "key")
    params = params.model_copy(update={"checker": checker} | changes)
    return idle_run(params, folder, adapter=system, history=history)


def waits_of(run, cluster):
    return Waits(replace(run.state, cluster=cluster), run.system.adapter)


async def recover_and_read(run, workload, cluster):
    """Take the final reads from this stand-in, which the run's checks do not see."""
    state = replace(run.state, cluster=cluster)
    await FinalReads(state, run.system.adapter, waits_of(run, cluster), workload)._recover_and_read()
    run.state.course = state.course
