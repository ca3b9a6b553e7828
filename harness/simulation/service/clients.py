"""Runs the user's operations, and judges the outcome of each attempt by the committed log."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from copy import deepcopy
from functools import partial
from itertools import count
from random import Random
from typing import Any, NoReturn, get_args

import trio
from msgspec import msgpack

from telegraft.harness.message import Text, joined
from telegraft.harness.randomness import substream
from telegraft.harness.simulation.cluster.machines import MAX_CLOCK_ERROR_MS, START_MS
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.cluster.plan import Plan
from telegraft.harness.simulation.runtime.scheduler import wait_out
from telegraft.harness.simulation.service import coverage, diagnosis
from telegraft.harness.simulation.service.async_mistakes import ASYNCIO_ADVICE, comes_from_asyncio, requiring_awaits
from telegraft.harness.simulation.service.committed_commands import MAX_EVIDENCE, Question
from telegraft.harness.simulation.service.diagnosis import described, shown, user_traceback
from telegraft.harness.simulation.service.history import Call, History
from telegraft.harness.simulation.service.machines import ServiceCluster, ServiceMachine
from telegraft.impl.embedded.node import Node
from telegraft.impl.embedded.values import serialize
from telegraft.impl.node.service import Consistency, NotDone, OutcomeUnknown
from telegraft.impl.runtime.output import leaf_exceptions
from telegraft.state_machine import Refused

RETRY_S = 0.05

LOST_RESPONSE_SHARE = 0.08
"""The share of the responses that never reach their client, which then repeats its request."""


class ServiceClients:
    """All clients of a run. They outlast the first cluster, and go on with the one that is restored from it."""

    def __init__(self, plan: Plan, cluster: ServiceCluster, journal: Journal) -> None:
        self.plan = plan
        self.cluster = cluster
        self.journal = journal
        self.commands = cluster.commands
        self.history = History(plan.clients, cluster.clock)
        self.acknowledged_index = 0
        """The last command that a client has seen the effect of, and that later queries must reflect."""

        self._first_machines = cluster.machines
        self._request_ids = (f"request-{number}" for number in count())
        self._not_done: dict[str, Call] = {}  # the requests that must never be applied, by id
        self._query_errors: list[BaseException] = []
        self._open_calls: list[Call] = []
        self._resumed = trio.Event()
        self.commands.on_execution.append(self._check_not_done)

    async def run(self) -> None:
        """Run the operations until canceled. Their calls wait for ``resume``."""
        self.journal.cover_if(coverage.COMMAND_SUCCEEDED, has_occurred=False)
        with requiring_awaits(self.journal):
            async with trio.open_nursery() as nursery:
                for number in range(self.plan.clients):
                    nursery.start_soon(self._repeat_operations, _Client(self, number))

    def resume(self) -> None:
        self._resumed.set()

    async def pause(self, limit_s: float) -> None:
        """Hold back new calls, and require that the open ones end in time."""
        self._resumed = trio.Event()
        if await wait_out(lambda: self._open_calls, limit_s):
            call = self._open_calls[0]
            await self._fail("liveness", f"{call} has no result after {limit_s:g} s in a healthy cluster", call)

    async def _repeat_operations(self, client: _Client) -> None:
        while True:
            started_s = trio.current_time()
            first = len(self.history.calls)
            try:
                await self.commands.service.operations(client)
            except BaseException as raised:  # pytest's failures are no ``Exception``
                errors = leaf_exceptions(raised)
                if any(isinstance(error, trio.Cancelled | KeyboardInterrupt | GeneratorExit) for error in errors):
                    raise
                for error in errors:
                    self._judge_exception(error, client, self.history.calls[first:])
            if trio.current_time() == started_s:
                await trio.sleep(RETRY_S)  # time must pass even if the operations make no call

    def _judge_exception(self, error: BaseException, client: _Client, calls: list[Call]) -> None:
        if isinstance(error, Refused):
            return
        if error in self._query_errors:
            name = diagnosis.EXCEPTION
            detail: Text = f"a query raises {described(error)}, and the operations do not catch that"
        elif diagnosis.is_failed_assertion(error):
            name = diagnosis.ASSERTION
            detail = f"the operations of client {client.number} raise {described(error)}"
        else:
            name = diagnosis.UNUSABLE
            detail = f"the operations raise {described(error)}"
            if comes_from_asyncio(error):
                detail = joined(detail, ASYNCIO_ADVICE)

        relevant = [call for call in calls if call.client == client.number or call.has_effect]
        evidence = tuple(call.event() for call in relevant[-MAX_EVIDENCE:])
        self.journal.fail(name, detail, evidence, user_traceback(error))

    async def _fail(self, name: str, detail: str, call: Call) -> NoReturn:
        call.ended_s = trio.current_time()  # a counterexample ends with its evidence
        self.journal.fail(name, detail, (call.event(),))
        await trio.sleep_forever()  # the failure has canceled the run

    @asynccontextmanager
    async def calling(self, call: Call) -> AsyncIterator[None]:
        """Record a call in the history, once calls are allowed."""
        while not self._resumed.is_set():
            await self._resumed.wait()
        self._open_calls.append(call)
        self.history.begin(call)
        try:
            yield
        except Exception as error:  # it is not the user's
            await self._fail("exception", f"{call} raises {error!r}", call)
        finally:
            self._open_calls.remove(call)
            self.history.end(call)

    def _choose_node(self, call: Call, random: Random) -> ServiceMachine:
        members = self.cluster.members
        running = [node_id for node_id in members if self.cluster.machine(node_id).is_open]
        call.node_id = random.choice(running or members)
        return self.cluster.machine(call.node_id)

    # --- commands ----------------------------------------------------------------------------------------------------

    async def execute(self, call: Call, random: Random) -> None:
        """Repeat a command until it has a result, and store that in the call."""
        request_id = next(self._request_ids)
        may_be_applied = False
        while True:
            attempt = partial(
                Node.execute, command=call.request, request_id=request_id, timeout_s=self.plan.attempt_timeout_s
            )
            try:
                output = await self._choose_node(call, random).call(attempt)
            except Refused as refusal:
                output = refusal
            except (NotDone, OutcomeUnknown) as error:
                call.problem = f"{type(error).__name__}: {error}"
                may_be_applied = may_be_applied or isinstance(error, OutcomeUnknown)
                if not may_be_applied:
                    # A retry with the same id would hide it if this attempt took effect after all.
                    self._not_done[request_id] = deepcopy(call)
                    self._check_not_done(request_id)
                    request_id = next(self._request_ids)
                await trio.sleep(RETRY_S)
                continue

            await self._check_response(call, request_id, output)
            if random.random() >= LOST_RESPONSE_SHARE:
                call.output = output
                return
            may_be_applied = True

    def _check_not_done(self, request_id: str) -> None:
        if request_id in self._not_done and request_id in self.commands.by_request:
            call = self._not_done[request_id]
            call.ended_s = self.cluster.clock.now
            index = self.commands.by_request[request_id].index
            detail = f"{call} is committed as entry {index}, but its client was told that it had failed"
            self.journal.fail("false-not-done", detail, (call.event(),))

    async def _check_response(self, call: Call, request_id: str, output: Any) -> None:
        execution = self.commands.by_request.get(request_id)
        if execution is None:
            await self._fail("false-done", f"{call} gives {shown(output)}, but is not committed", call)
        if _serialized(output) not in execution.serializations:
            detail = f"{call} gives {shown(output)}, but as entry {execution.index} it {execution.result.text}"
            await self._fail("wrong-result", detail, call)

        context = execution.step.context
        assert context is not None
        if context.version < self.commands.service.version:
            await self._fail("wrong-context", f"{call} has version {context.version}, which no node runs", call)
        if not any(machine.had_wrong_clock for machine in self._first_machines.values()):
            logged_s = (context.time_ms - START_MS) / 1000
            error_s = MAX_CLOCK_ERROR_MS / 1000
            if not call.started_s - error_s <= logged_s <= trio.current_time() + error_s:
                await self._fail("wrong-context", f"{call} is dated {logged_s:g} s, and no clock was wrong", call)

        self.acknowledged_index = max(self.acknowledged_index, execution.index)
        self.journal.cover_if(coverage.COMMAND_SUCCEEDED, not isinstance(output, Refused))
        if context.version > self.commands.service.version:
            self.journal.coverage[coverage.UPGRADED] += 1

    # --- queries -----------------------------------------------------------------------------------------------------

    async def query(self, call: Call, random: Random, consistency: Consistency) -> None:
        """Repeat a query until it has an answer, and store that in the call."""
        while not call.has_ended:
            question = Question(call.request)
            required_index = self.acknowledged_index
            attempt = partial(
                Node.query, query=question, consistency=consistency, timeout_s=self.plan.attempt_timeout_s
            )
            try:
                call.output = await self._choose_node(call, random).call(attempt)
            except (NotDone, OutcomeUnknown) as error:
                call.problem = f"{type(error).__name__}: {error}"
                await trio.sleep(RETRY_S)
            except Exception as error:
                if not any(result.error is error for _, result in question.answers):
                    raise
                self._query_errors.append(error)
                call.output = error

        indexes = [index for index, result in question.answers if result.data == _serialized(call.output)]
        if not indexes:
            await self._fail("wrong-result", f"{call} gets an answer that no state machine gave", call)
        self.journal.cover_if(coverage.QUERY_SUCCEEDED, not isinstance(call.output, Exception))
        if consistency == "stale":
            return

        if indexes[-1] < required_index:
            missed = f"{self.commands.by_index[required_index].step} at entry {required_index}"
            await self._fail("stale-read", f"{call} misses {missed}, which a client had seen before", call)
        self.acknowledged_index = max(self.acknowledged_index, self.commands.last_command_up_to(indexes[-1]))


def _serialized(output: Any) -> bytes:
    return b"" if isinstance(output, Exception) else msgpack.encode(output)


class _Client:
    """Implements ``definition.Client``."""

    def __init__(self, clients: ServiceClients, number: int) -> None:
        self.number = number
        self.random = substream(clients.plan.seed, "operations", number)
        self._clients = clients
        self._routing = substream(clients.plan.seed, "routing", number)

    @property
    def version(self) -> int:
        return self._clients.commands.reference.version

    async def execute(self, command: Any) -> Any:
        serialize(command)  # raises in the user's code, where the mistake is
        call = Call(self.number, "execute", deepcopy(command))
        await self._think()
        async with self._clients.calling(call):
            await self._clients.execute(call, self._routing)
        return call.result()

    async def query(self, query: Any = None, *, consistency: Consistency = "linearizable") -> Any:
        if consistency not in get_args(Consistency):
            raise ValueError(f"Invalid consistency {consistency!r}; expected one of {', '.join(get_args(Consistency))}")
        call = Call(self.number, "query", deepcopy(query), may_be_stale=consistency == "stale")
        await self._think()
        async with self._clients.calling(call):
            await self._clients.query(call, self._routing, consistency)
        return call.result()

    async def sleep(self, seconds: float) -> None:
        await trio.sleep(seconds)

    async def _think(self) -> None:
        await trio.sleep(self._routing.expovariate(self._clients.plan.rate_per_client))
