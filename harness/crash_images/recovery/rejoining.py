"""Decides whether a member of a cluster that does not serve after a crash is stuck for good.

A member is stuck on this evidence:

1. It neither serves nor makes progress for ``patience_s``. ``telegraft.harness.crash_images.recovery.progress_signs``
   defines progress.
2. Its peers serve. It is then killed and started once more, and the same happens again.
3. Its peers still serve.

The caller must know that the member has served before, and that only a crash has happened to it. It must also run a
control, since a command that works only once or a client that cannot reconnect gives the same evidence.
"""

from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from pathlib import Path
from typing import Literal, NamedTuple, TypeAlias

import trio

from telegraft.harness.checks.nodes.failed_restarts import exit_error
from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.harness.cluster.network.links import Links
from telegraft.harness.cluster.node import SupervisedNode
from telegraft.harness.cluster.process_usage import Usage
from telegraft.harness.crash_images.recovery.progress_signs import Files, Messages, Output, Traffic

POLL_S = 0.1

SAMPLES = 16
"""The samples of a member's progress within ``patience_s``, unless they would be more than ``MAX_SAMPLE_S`` apart."""

MAX_SAMPLE_S = 1.0

PROGRESS_PATIENCES = 2
"""A wait ends undecided if the member still makes progress after this many times ``patience_s``."""

LONGEST_PATIENCES = 2 * (PROGRESS_PATIENCES + 2)
"""The longest time that ``examine`` takes on an idle machine, as a multiple of ``patience_s``."""

Question: TypeAlias = Callable[[], Awaitable[bool]]


class Member(NamedTuple):
    """``serves`` and ``peers_serve`` each make one attempt with a time limit, and are polled.

    ``serves`` should send the same read each time, since an update is news that would pass for progress. So should
    ``peers_serve`` if several members are examined at once. ``answer`` returns the last error of ``serves``.
    """

    node: SupervisedNode
    directory: Path
    serves: Question
    peers_serve: Question
    answer: Callable[[], str] = str


class Rejoining(NamedTuple):
    outcome: Literal["rejoined", "exits", "stuck", "undecided"]
    sentence: str
    """What was seen, without a subject, such as "may still be catching up after 20 s: its memory grows"."""
    error: str = ""
    """Why it exits. If it is stuck, the most telling line of its logs, if there is one."""
    before_restart: Rejoining | None = None


async def examine(
    member: Member,
    patience_s: float,
    links: Links | None = None,
    successor: Callable[[], SupervisedNode] | None = None,
) -> Rejoining:
    """Wait for a member that has been started, restart it once if necessary, and leave it running.

    Without ``links``, a member that only receives data and keeps it in memory may seem stuck. ``successor`` is called
    once the member is down, and returns the node to start in its place.
    """
    first = await _Wait(member, patience_s, links).run()
    if first.outcome in ("rejoined", "undecided"):
        return first

    await member.node.crash(cuts_power=False)
    if successor:
        member = member._replace(node=successor())
    second = await _Wait(member, patience_s, links).run(starts=True)
    member.node.failures.clear()  # the result has the error
    return second._replace(sentence=f"was restarted once more, and {second.sentence}", before_restart=first)


async def poll(question: Question, node: SupervisedNode, limit_s: float) -> bool:
    """Return whether the answer becomes true within a time limit, and before the node exits."""
    with node.move_on_after(limit_s):
        while not await question():
            if _is_down(node):
                return False
            await trio.sleep(POLL_S)
        return True
    return False


def _is_down(node: SupervisedNode) -> bool:
    node.note_crash()
    return node.state == "down"


class _Wait:
    """Watches one start of a member."""

    def __init__(self, member: Member, patience_s: float, links: Links | None) -> None:
        self._member = member
        self._node = member.node
        self._patience_s = patience_s
        self._links = links
        self._messages = Messages()
        self._output = Output(member.node.log_path, self._messages)
        self._files = Files(member.directory, self._messages)
        self._traffic = Traffic()
        self._usage = Usage()
        self._is_overdue = False

    async def run(self, *, starts: bool = False) -> Rejoining:
        result = Rejoining("rejoined", "serves again")
        with self._links.tapping(self._node.node_id, self._traffic.receive) if self._links else nullcontext():
            if starts:
                await trio.to_thread.run_sync(self._files.changed, abandon_on_cancel=True)  # to see all that it logs
                try:
                    await self._node.start()
                except NodeFailed as failure:
                    if not self._node.crashed:
                        return Rejoining("undecided", f"could not be started: {failure}")

            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._cancel_once_serving, nursery.cancel_scope)
                nursery.start_soon(self._become_overdue)
                result = await self._failure()
                nursery.cancel_scope.cancel()
        return result

    async def _cancel_once_serving(self, scope: trio.CancelScope) -> None:
        while self._node.state == "down" or not await self._member.serves():  # noqa: ASYNC110
            await trio.sleep(POLL_S)
        scope.cancel()

    async def _become_overdue(self) -> None:
        with self._node.move_on_after(PROGRESS_PATIENCES * self._patience_s):  # which is longer on a busy machine
            await trio.sleep_forever()
        self._is_overdue = True

    async def _failure(self) -> Rejoining:
        failure = await self._watch()
        if failure.outcome == "undecided":
            return failure
        with self._node.move_on_after(self._patience_s):
            while not await self._member.peers_serve():  # noqa: ASYNC110
                await trio.sleep(POLL_S)
            return failure
        return Rejoining("undecided", f"{failure.sentence}, but its peers do not serve either")

    async def _watch(self) -> Rejoining:
        began_s = trio.current_time()
        while True:
            sign = ""
            with self._node.move_on_after(self._patience_s):
                sign = await self._next_sign()
            if _is_down(self._node):
                return Rejoining("exits", "exits", exit_error(self._node))
            if not sign:
                stall = f"neither serves nor makes progress for {self._patience_s:g} s"
                return Rejoining("stuck", stall, self._messages.most_telling)
            if self._is_overdue:
                waited_s = trio.current_time() - began_s
                return Rejoining("undecided", f"may still be catching up after {waited_s:.0f} s: {sign}")

    async def _next_sign(self) -> str:
        """Wait for a sign of progress and describe it. Return "" if the node exits."""
        while not _is_down(self._node):
            await trio.sleep(min(self._patience_s / SAMPLES, MAX_SAMPLE_S))
            signs = await trio.to_thread.run_sync(self._sample, self._node.all_pids(), abandon_on_cancel=True)
            if self._traffic.has_news():
                signs.insert(0, "it receives new data from its peers")
            if self._messages.is_new(answer := self._member.answer()):
                signs.append(f"its answer changes ({answer})")
            if signs:
                return signs[0]
        return ""

    def _sample(self, pids: list[int]) -> list[str]:
        signs = []
        if name := self._files.changed():
            signs.append(f"it changes its file {name}")
        if self._output.has_news():
            signs.append("it logs new messages")
        if self._usage.has_grown(pids):
            signs.append("its memory grows")
        if self._usage.is_busy(pids):
            signs.append("it keeps a CPU busy")
        return signs
