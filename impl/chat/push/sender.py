"""Sends the notifications of all push subscriptions while this node is the leader.

Each usable subscription has a ``Recipient``, which the ``ServiceQueue`` of its push service schedules. All of that
lasts for one term. Only the subscriptions and their positions are replicated, and the next leader starts from those.
No write waits for the sender, and a node whose state has never had a subscription starts no task.
"""

import math
from collections import Counter
from contextlib import suppress
from typing import Final

import structlog
import trio

from telegraft.impl.chat.commands import Page, PushSubscription
from telegraft.impl.chat.push.client import PushClient
from telegraft.impl.chat.push.recipient import Recipient
from telegraft.impl.chat.push.service_queue import ServiceQueue
from telegraft.impl.chat.push.settings import PushSettings
from telegraft.impl.chat.push.state import PushState
from telegraft.impl.chat.push.statistics import PushStatistics
from telegraft.impl.chat.service import ChatService
from telegraft.impl.chat.subscriptions.dispatcher import Dispatcher
from telegraft.impl.chat.subscriptions.subscriber import Ended
from telegraft.impl.node.environment import Environment
from telegraft.impl.node.node import Node
from telegraft.impl.node.service import NotDone
from telegraft.impl.runtime.event_loop import next_turn
from telegraft.impl.runtime.push_hosts import destination_of
from telegraft.impl.runtime.steps import in_steps
lazy from telegraft.impl.chat.out_of_process.proxy import AnyMachine

PAGE: Final = 50
"""The subscriptions that are loaded or closed in one turn of the event loop."""

RELOAD_INTERVAL_S: Final = 1.0
"""The shortest time between two listings of the subscriptions."""

RECOUNT_S: Final = 600.0
"""How often unusable subscriptions are counted. They have no recipient to notice the end of their sessions."""

UNAVAILABLE_PAUSE_S: Final = 5.0
BUG_PAUSE_S: Final = 60.0

log = structlog.get_logger()


class PushSender:
    """Starts and stops sending as the node gains and loses leadership."""

    def __init__(
        self,
        node: Node[AnyMachine],
        service: ChatService,
        dispatcher: Dispatcher,
        settings: PushSettings | None,
        environment: Environment,
    ) -> None:
        self.statistics = PushStatistics()
        self._node = node
        self._service = service
        self._dispatcher = dispatcher
        self._client: PushClient | None = None
        if settings is not None:
            self._client = PushClient(settings, environment, node.clock.now_ms, self.statistics)

        self._roster: _Roster | None = None
        self._term = 0  # of the roster
        self._change_index = 0

    def check(self) -> None:
        """React to a change of the leader or of the subscriptions, if there was one."""
        change_index = self._node.machine.push_change_index
        core = self._node.driver.core
        is_leader = core.role == "leader"

        if self._roster is None:
            if is_leader and change_index:
                self._roster = _Roster(PushState(self._service), self._dispatcher, self._client, self.statistics)
                self._term = core.term
                self._node.start_task(self._run, self._roster)
        elif not is_leader or core.term != self._term:
            self._roster.cancel_scope.cancel()
        elif change_index != self._change_index:
            self._roster.reload_soon()
        self._change_index = change_index

    async def _run(self, roster: _Roster) -> None:
        try:
            await roster.run()
        except Exception:
            log.exception("the push sender failed; will retry")
            await trio.sleep(BUG_PAUSE_S)

        await roster.close()
        self._roster = None
        self.check()  # the node may be the leader again


class _Roster:
    """The recipients of one term. Without a client, it only reports that there are subscriptions."""

    def __init__(
        self, state: PushState, dispatcher: Dispatcher, client: PushClient | None, statistics: PushStatistics
    ) -> None:
        self.cancel_scope = trio.CancelScope()
        self._state = state
        self._dispatcher = dispatcher
        self._client = client
        self._statistics = statistics
        services = client.settings.hosts if client else ()
        self._queues = {service: ServiceQueue(self._step) for service in services}
        self._recipients: dict[int, Recipient] = {}  # by session id; closed ones stay while their row does
        self._has_changed = trio.Event()
        self._logged_problems: set[str] = set()

    def reload_soon(self) -> None:
        self._has_changed.set()

    async def run(self) -> None:
        try:
            with self.cancel_scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._state.record_positions)
                    for queue in self._queues.values():
                        nursery.start_soon(queue.run)
                    await self._follow_subscriptions()
        finally:
            if self._client is not None:
                await self._client.disconnect()

    async def close(self) -> None:
        self._statistics.subscriptions = 0
        self._statistics.unusable = 0
        await self._remove([*self._recipients])

    async def _follow_subscriptions(self) -> None:
        while True:
            self._has_changed = trio.Event()
            with suppress(NotDone):
                await self._reload()
                with trio.move_on_after(RECOUNT_S if self._statistics.unusable else math.inf):
                    await self._has_changed.wait()
            await trio.sleep(RELOAD_INTERVAL_S)

    async def _reload(self) -> None:
        """Make the recipients match the stored subscriptions. Raises ``NotDone``."""
        unlisted = dict.fromkeys(self._recipients)
        problems: Counter[str] = Counter()
        total = 0
        after = 0
        while page := await self._state.subscriptions(Page(after, PAGE)):
            for subscription in page:
                unlisted.pop(subscription.session_id, None)
                if problem := self._enroll(subscription):
                    problems[problem] += 1
            total += len(page)
            after = page[-1].session_id
            await next_turn(last=True)
        await self._remove([*unlisted])

        self._statistics.subscriptions = total
        self._statistics.unusable = problems.total()
        for problem in sorted(problems.keys() - self._logged_problems):
            log.warning(
                "this leader cannot serve some push subscriptions",
                subscriptions=problems[problem],
                why=problem,
                do="give all nodes the same push options: see `telegraft manual operations/push`",
            )
        self._logged_problems.update(problems)

    def _enroll(self, subscription: PushSubscription) -> str:
        """Give a subscription a recipient, unless it has one. Return why that is impossible, or else ""."""
        session_id = subscription.session_id
        if session_id in self._recipients:
            if self._recipients[session_id].serves(subscription):
                return ""
            self._recipients.pop(session_id).close()

        if self._client is None:
            return "push_key_file is not set"
        settings = self._client.settings
        if subscription.server_key != settings.key.public:
            return "they are for another key than push_key_file"
        destination = destination_of(subscription.endpoint, settings.hosts)
        if destination is None:
            return "their host is not in push_hosts"

        queue = self._queues[destination.service]
        recipient = Recipient(subscription, self._dispatcher, self._state, self._client, queue.schedule)
        self._recipients[session_id] = recipient
        queue.schedule(recipient)
        return ""

    async def _remove(self, session_ids: list[int]) -> None:
        async for batch in in_steps(session_ids, PAGE):
            for session_id in batch:
                self._recipients.pop(session_id).close()

    async def _step(self, recipient: Recipient) -> None:
        try:
            await recipient.step()
        except Ended:
            recipient.close()
            self.reload_soon()
        except NotDone:
            recipient.start_over(UNAVAILABLE_PAUSE_S)
        except Exception:
            log.exception("a push could not be made; will retry", user=recipient.subscription.user_id)
            recipient.start_over(BUG_PAUSE_S)
