"""Records what a node's HTTP layer does for each request: its calls of the chat service, and its use of the quotas.

A connection is served by one task, so the steps that a task takes before it writes to a socket belong to the request
on that socket.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeAlias

from trio.lowlevel import Task, current_task

from harness.simulation.checks.node.watch import intercept
from harness.simulation.cluster.machines import HTTP_PORT, NodeProcess, SimulatedCluster
from harness.simulation.faults.service_errors import disturbed
from harness.simulation.runtime.network import Socket
from impl.chat import commands
from impl.node.service import NotDone


@dataclass(eq=False, kw_only=True)
class Call:
    """A call of the chat service."""

    time_s: float
    commands: Sequence[Any]  # without their session
    session_id: int
    timeout_s: float
    consistency: str
    weight: int  # what the request counted as work in flight meanwhile
    outcomes: Sequence[Any] = ()  # replies and errors; none if the call was canceled
    end_s: float = 0.0


@dataclass(eq=False, kw_only=True)
class Admission:
    """The passage of a request, or of one step of it, through a quota."""

    time_s: float
    is_write: bool
    client: object
    units: int
    weight: int
    timeout_s: float = 0.0  # 0 if it did not have to wait
    waited_s: float = 0.0
    refusal: Exception | None = None
    retry_after_s: float = 0.0  # the time that the client's rate limit last asked it to wait


@dataclass(eq=False, kw_only=True)
class Charge:
    """Units that are charged after admission, or refunded."""

    time_s: float
    is_write: bool
    units: int


@dataclass(eq=False, kw_only=True)
class Obstacle:
    """The node's answer that it is overloaded, or that a member runs an earlier release."""

    time_s: float
    reason: str


Step: TypeAlias = Call | Admission | Charge | Obstacle


class RequestWork:
    """The steps of all requests that have not been judged yet."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self.weights: Counter[Task] = Counter()
        """The weight that each task has in flight."""
        self.looked_up_s: dict[tuple[object, int], float] = {}
        """When a process last looked up a session, by process and session id."""
        self._clock = cluster.clock
        self._by_task: defaultdict[Task, list[Step]] = defaultdict(list)
        self._by_socket: defaultdict[Socket, list[Step]] = defaultdict(list)
        cluster.on_start.append(self._observe)
        cluster.network.on_send.append(self._assign)

    def add(self, step: Step) -> None:
        self._by_task[current_task()].append(step)

    def take(self, sock: Socket, since_s: float) -> list[Step]:
        """Return the steps of the request that a client sent at ``since_s``. ``sock`` is the node's end."""
        return [step for step in self._by_socket.pop(sock, ()) if step.time_s > since_s]

    def _assign(self, sock: Socket, _data: bytes) -> None:
        if sock.getsockname()[1] == HTTP_PORT:
            self._by_socket[sock] += self._by_task.pop(current_task(), ())

    def _observe(self, process: NodeProcess) -> None:
        node = process.node
        for method in ("execute", "execute_many", "search"):
            intercept(node, method, partial(self._call, process))
        intercept(node, "overload", self._overload)
        intercept(node, "supports_schema", self._supports_schema)

    async def _call(
        self, process: NodeProcess, method: Callable[..., Awaitable[Any]], request: Any, **options: Any
    ) -> Any:
        is_batch = type(request) in (list, tuple)
        unwrapped = [commands.in_session(command) for command in (request if is_batch else [request])]
        session_id, first = unwrapped[0]
        call = Call(
            time_s=self._clock.now,
            commands=[command for _, command in unwrapped],
            session_id=session_id,
            timeout_s=options["timeout_s"],
            consistency=options.get("consistency", "linearizable"),
            weight=self.weights[current_task()],
        )
        self.add(call)

        try:
            result = await disturbed(process, first, method, request, options)
        except Exception as error:
            call.outcomes = [error]
            raise
        finally:
            call.end_s = self._clock.now
            if isinstance(first, commands.FindSession | commands.UseSession):
                self.looked_up_s[process, first.session_id] = call.end_s
        call.outcomes = result if is_batch else [result]
        return result

    def _overload(self, method: Callable[[int], NotDone | None], count: int) -> NotDone | None:
        refusal = method(count)
        if refusal is not None:
            self.add(Obstacle(time_s=self._clock.now, reason=refusal.reason))
        return refusal

    def _supports_schema(self, method: Callable[[int], bool], schema: int) -> bool:
        is_supported = method(schema)
        if not is_supported:
            self.add(Obstacle(time_s=self._clock.now, reason="earlier-release"))
        return is_supported
