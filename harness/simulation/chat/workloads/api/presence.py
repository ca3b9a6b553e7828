"""Lets members come, type and go at different nodes, and compares what each node shows with what they really do.

Reports between nodes are not retransmitted at once, so the bounds hold only until the plan's first fault.
"""

import math
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any

import trio

from telegraft.harness.chat.workloads.subscription import Subscription
from telegraft.harness.randomness import deck
from telegraft.harness.simulation.chat.faults.service_errors import Effect, disturbing
from telegraft.harness.simulation.chat.workloads.api.caller import Caller, Draft, Interrupted, User, calling
from telegraft.harness.simulation.chat.workloads.workload import Workload
from telegraft.impl.chat.commands import ListMembers
from telegraft.impl.chat.node.node import PRESENCE_KIND
from telegraft.impl.chat.subscriptions.presence import GRACE_S, ROUND_S, TYPING_S

CHECKED = "presence compared with the truth"

LEAVE_S = 11.2
"""When the watcher leaves: after the guest must have been shown as gone."""

LAG_S = 3.6 * ROUND_S
"""A round on the member's node, one on the watcher's, one that is lost to a failed lookup or a recheck, and latency."""


@dataclass
class _Period:
    """A time during which a member is online or typing."""

    state: str  # a field of ``ChatPresence``
    user_id: int
    begin_s: float
    end_s: float = math.inf


class _Room:
    def __init__(self, caller: Caller, chat_id: int, scope: trio.CancelScope) -> None:
        self._caller = caller
        self._chat_id = chat_id
        self._scope = scope  # canceled when a request fails, after which the truth is unknown
        self._periods: list[_Period] = []
        self._watchers: dict[int, Subscription] = {}

    async def stay(self, user: User, node: int, transport: str, duration_s: float) -> None:
        """Keep a stream open. One that stays for ever watches the others."""
        subscription = self._caller.subscription(user, transport, node)
        if duration_s == math.inf:
            subscription.wants_presence = True
            self._watchers[node] = subscription

        now_s = trio.current_time()
        self._periods.append(_Period("here", user.user_id, now_s, now_s + duration_s + GRACE_S))
        with trio.move_on_after(duration_s):
            await self._caller.listen(subscription)
            self._scope.cancel()

    async def type(self, user: User, node: int, sends_after_s: float) -> None:
        """Type once, and send a message if that is soon enough to end the typing."""
        caller = self._caller
        period = _Period("typing", user.user_id, trio.current_time(), trio.current_time() + TYPING_S)
        self._periods.append(period)
        try:
            await caller.succeed(Draft(user, "PUT", f"/v1/chats/{self._chat_id}/typing", node=node))
            await trio.sleep(sends_after_s)
            period.end_s = min(period.end_s, trio.current_time())
            await caller.succeed(replace(caller.message(user, self._chat_id), node=node))
        except Interrupted:
            self._scope.cancel()

    async def leave(self, watcher: User, at_s: float) -> None:
        """Let the watchers' user leave. From then on they must be shown nobody."""
        await trio.sleep_until(at_s)
        watchers = self._watchers
        self._watchers = {}
        with suppress(Interrupted):
            await self._caller.succeed(self._caller.write(watcher, "DELETE", f"/v1/chats/{self._chat_id}/members/me"))
            await trio.sleep(1.0)

            # A subscriber that falls behind or is checked again loses its pending updates.
            limits = self._caller.cluster.limits
            if limits.session_recheck_s > at_s + 1.0 and limits.queue_events > 3 and limits.recent_bytes > 4096:
                self._periods = []
                self._watchers = watchers
                self.check()

    def check(self) -> None:
        now_s = trio.current_time()
        certain = [one for one in self._periods if one.begin_s + LAG_S < now_s < one.end_s - 1.2 * ROUND_S]
        possible = [one for one in self._periods if now_s < one.end_s + LAG_S]
        for node, watcher in self._watchers.items():
            for state in ("here", "typing"):
                shown = set(getattr(watcher.presence.get(self._chat_id), state, ()))
                least = {period.user_id for period in certain if period.state == state}
                most = {period.user_id for period in possible if period.state == state}
                detail = f"node {node} shows {sorted(shown)} as {state}: {sorted(least)} must be, {sorted(most)} may be"
                self._caller.require(least <= shown <= most, "wrong-presence", detail)
        self._caller.workload.journal.coverage[CHECKED] += 1


async def run_presence(workload: Workload) -> None:
    """Watch for one second per step."""
    random = workload.random
    cluster = workload.cluster
    plan = workload.plan
    calm_s = min([workload.steps, plan.duration_s, *(fault.at_s for fault in plan.faults)])
    end_s = trio.current_time() + calm_s
    nodes = deck(random, cluster.initial_members)
    transports = deck(random, ("events", "socket"))
    failures: list[Effect] = ["refuse"]

    async with calling(workload, "presence") as caller:
        watcher, guest = [await caller.new_user() for _ in range(2)]
        chat_id = await caller.new_chat(watcher, guest)

        def fail_first_lookup(command: Any) -> Effect:
            is_lookup = isinstance(command, ListMembers) and command.actor == watcher.user_id
            return failures.pop() if is_lookup and failures and command.page else ""

        with trio.move_on_at(end_s) as scope, disturbing(cluster, fail_first_lookup):
            room = _Room(caller, chat_id, scope)
            async with trio.open_nursery() as nursery:
                for node in cluster.initial_members:
                    nursery.start_soon(room.stay, watcher, node, next(transports), math.inf)
                await trio.sleep(random.uniform(0.2, ROUND_S))
                nursery.start_soon(room.stay, guest, next(nodes), next(transports), random.uniform(1.5, 2) * ROUND_S)
                nursery.start_soon(room.type, guest, next(nodes), math.inf)
                nursery.start_soon(room.type, watcher, next(nodes), random.uniform(0.5, 1.5))

                nursery.start_soon(room.leave, watcher, trio.current_time() + LEAVE_S)

                for process in cluster.processes():  # as a later release might report
                    with process.entered():
                        process.node.raft.requests.broadcast(PRESENCE_KIND, b"\x92\xc1")
                while True:
                    await trio.sleep(ROUND_S / 2)
                    room.check()
