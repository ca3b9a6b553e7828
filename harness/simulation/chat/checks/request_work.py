"""Records the calls that a node's HTTP layer makes of the chat service, and assigns them to requests.

A connection is served by one task, so the calls that a task makes before it writes to a socket belong to the request
on that socket. So do those of its children, which store the chunks of an upload.
"""

from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from trio.lowlevel import Task, current_task

from telegraft.harness.chat.workloads import push
from telegraft.harness.simulation.chat.faults.service_errors import disturbed
from telegraft.harness.simulation.chat.machines import ChatCluster, ChatProcess
from telegraft.harness.simulation.cluster.machines import HTTP_PORT
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.runtime.network import Socket
from telegraft.impl.api.endpoints.files import FileEndpoints
from telegraft.impl.chat import commands
from telegraft.impl.chat.node.node import ChatNode
from telegraft.impl.node.service import NotDone


@dataclass(eq=False, kw_only=True)
class Call:
    """A call of the chat service."""

    time_s: float
    command: Any = None  # the first, without its session; None if the call only asked whether the node can serve
    session_id: int = 0
    timeout_s: float = 0.0
    consistency: str = "linearizable"
    outcomes: Sequence[Any] = ()  # replies and errors; none if the call was canceled


class RequestWork:
    """The calls of all requests that have not been checked yet."""

    def __init__(self, cluster: ChatCluster, journal: Journal) -> None:
        self.looked_up_s: dict[tuple[object, int], float] = {}
        """When a process last looked up a session, by process and session id."""
        self._by_task: defaultdict[Task, list[Call]] = defaultdict(list)
        self._by_socket: defaultdict[Socket, list[Call]] = defaultdict(list)
        cluster.wrap_service = partial(_ServiceProxy, self)
        journal.observe(cluster.network.on_send, self._assign)

    def add(self, call: Call) -> None:
        task = current_task()
        if task.name.startswith(FileEndpoints.__module__) and task.parent_nursery is not None:
            task = task.parent_nursery.parent_task
        self._by_task[task].append(call)

    def take(self, sock: Socket, since_s: float) -> list[Call]:
        """Return the calls of the request that a client sent at ``since_s``. ``sock`` is the node's end."""
        return [call for call in self._by_socket.pop(sock, ()) if call.time_s > since_s]

    def _assign(self, sock: Socket, _data: bytes) -> None:
        if sock.getsockname()[1] == HTTP_PORT:
            self._by_socket[sock] += self._by_task.pop(current_task(), ())


class _ServiceProxy:
    """The ``ChatService`` of a simulated node. It records each call, and lets faults delay it or make it fail."""

    push_settings = push.API_SETTINGS

    def __init__(self, work: RequestWork, process: ChatProcess, node: ChatNode) -> None:
        self._work = work
        self._process = process
        self._node = node

    def __getattr__(self, name: str) -> Any:
        return getattr(self._node, name)

    def execute(self, command: Any, **options: Any) -> Awaitable[Any]:
        return self._call(self._node.execute, command, options)

    def execute_many(self, writes: Sequence[Any], **options: Any) -> Awaitable[Any]:
        return self._call(self._node.execute_many, writes, options)

    def search(self, query: Any, **options: Any) -> Awaitable[Any]:
        return self._call(self._node.search, query, options)

    def overload(self, count: int) -> NotDone | None:
        refusal = self._node.overload(count)
        if refusal is not None:
            self._work.add(Call(time_s=self._process.clock.now, outcomes=[refusal]))
        return refusal

    async def _call(self, method: Callable[..., Awaitable[Any]], request: Any, options: dict[str, Any]) -> Any:
        process = self._process
        is_batch = type(request) in (list, tuple)
        session_id, command = commands.in_session(request[0] if is_batch else request)
        call = Call(time_s=process.clock.now, command=command, session_id=session_id, **options)
        self._work.add(call)

        try:
            result = await disturbed(process, command, method, request, options)
        except Exception as error:
            call.outcomes = [error]
            raise
        finally:
            if isinstance(command, commands.FindSession | commands.UseSession):
                self._work.looked_up_s[process, command.session_id] = process.clock.now
        call.outcomes = result if is_batch else [result]
        return result
