"""Keeps subscribers of every kind on every node while chats, memberships, invitations and tokens keep changing.

``checks.subscriptions`` judges what they receive.
"""

from contextlib import suppress
from dataclasses import replace
from itertools import chain, islice
from random import Random
from typing import Any

import trio

from telegraft.harness.chat.workloads.subscribers import CONNECTION_ERRORS, connect_to
from telegraft.harness.chat.workloads.subscription import Notice, Page, Subscription, SubscriptionEnded
from telegraft.harness.randomness import deck
from telegraft.harness.simulation.chat.faults.service_errors import Effect, disturbing
from telegraft.harness.simulation.chat.workloads.api.caller import PAUSE_S, Caller, Draft, Interrupted, User, calling
from telegraft.harness.simulation.chat.workloads.api.cutoff import cut_off_follower
from telegraft.harness.simulation.chat.workloads.workload import Workload
from telegraft.impl.chat.commands import CatchUp, ListMembers
from telegraft.impl.client.credentials import session_of

STEP_S = 0.2
MAX_OPEN_CHANGES = 4
REWIND_ENTRIES = 15
DELAYED_SHARE = 0.15
CATCH_UP_S = 4.0
"""The head start of the subscribers. One that is still reconnecting cannot get back to a node that is cut off."""

LISTENERS: tuple[tuple[str, dict[str, Any]], ...] = (
    ("events", {"wants_invitations": True}),
    ("socket", {"wants_invitations": True, "stall_s": 1.5}),
    ("events", {"wants_presence": True}),
    ("events", {"only_chat": True}),
    ("socket", {"only_chat": True, "wants_presence": True, "stall_s": 1.5}),
    ("sync", {}),
)
"""The transport and the options of each subscriber. They are spread over the nodes."""

CHANGES = (
    *("send", "send", "send", "batch", "batch", "erase", "join", "join", "join", "join", "leave", "leave"),
    *("remove", "ban", "invite", "invite", "decline", "direct", "revoke", "replace"),
)


class _Streams:
    def __init__(self, caller: Caller, owner: User, users: list[User], chats: list[int]) -> None:
        self._caller = caller
        self._owner = owner
        self._users = users
        self._chats = chats
        self._tokens: list[tuple[User, User]] = []  # each user, and the same with a token that a subscriber uses

    async def listen(self, number: int, node: int, random: Random) -> None:
        """Stay subscribed at one node. Mostly resume at the last position, and sometimes long before it or now."""
        caller = self._caller
        transport, options = LISTENERS[number]
        user = self._users[number % len(self._users)]
        is_lasting = transport != "sync" and "only_chat" not in options  # it is there when a snapshot arrives
        starts = chain(["last"], deck(random, ("last", "last", "earlier", "now")))
        reader: User | None = None
        position: int | None = 0

        def observe(subscription: Subscription, notice: Notice) -> None:
            nonlocal position
            caller.clients.subscriptions.observe(subscription, notice)
            if isinstance(notice, Page):
                position = notice.position

        while True:
            await trio.sleep(random.uniform(0.5, 2) * PAUSE_S)
            position = self._position(next(starts), position)
            if options.get("only_chat"):
                joined = [chat_id for chat_id in self._chats if user.user_id in caller.chat(chat_id).members]
                if not joined and random.random() < 0.8:
                    continue
                options = options | {"only_chat": random.choice(joined or self._chats)}

            try:
                if reader is None:
                    reader = await caller.new_token(user, "read")
                    if not is_lasting:
                        self._tokens.append((user, reader))
                client = caller.clients.service.client(0).in_session(reader.token, reader.user_id)
                url = caller.cluster.machines[node].url
                async with await connect_to(url, caller.cluster.tls) as stream:
                    while True:  # only polls return
                        await Subscription(client, transport, url, position, random, observe, **options).run(stream)
                        await trio.sleep(random.uniform(0, 4 * PAUSE_S))
            except SubscriptionEnded as end:
                if end.reason == "session-ended":
                    reader = None
            except (*CONNECTION_ERRORS, Interrupted):
                continue

    def _position(self, start: str, last: int | None) -> int | None:
        log = self._caller.workload.log
        if start == "earlier":
            return log.states[max(log.last_index - REWIND_ENTRIES, 0)].chat.last_id
        return None if start == "now" else last

    def delay(self, command: Any) -> Effect:
        """Hold back some replies to subscribers, so that newer changes are dispatched before they arrive."""
        random = self._caller.random
        user_ids = [user.user_id for user in self._users]
        is_own = isinstance(command, CatchUp | ListMembers) and command.actor in user_ids
        return random.uniform(0, 2 * STEP_S) if is_own and random.random() < DELAYED_SHARE else ""

    async def make_changes(self, count: int) -> None:
        random = self._caller.random
        pauses_s = deck(random, (0.0, 2 * STEP_S))  # often several changes at once
        async with trio.open_nursery() as nursery:
            for kind in islice(deck(random, CHANGES), count):
                await trio.sleep(next(pauses_s))
                if len(nursery.child_tasks) < MAX_OPEN_CHANGES:
                    nursery.start_soon(self._change, kind)

    async def _change(self, kind: str) -> None:
        caller = self._caller
        with suppress(Interrupted):
            draft = self._draft(kind)
            await caller.send(replace(draft, node=caller.cluster.leader_id() or 1))
            if kind == "replace":
                self._chats[-1] = await caller.new_chat(self._owner, caller.random.choice(self._users))

    def _draft(self, kind: str) -> Draft:
        """Return a change of this kind, if possible one that has an effect."""
        caller = self._caller
        random = caller.random
        owner = self._owner
        pairs = [(caller.chat(chat_id), user) for chat_id in self._chats for user in self._users]
        if kind == "decline":
            suitable = [(chat, user) for chat, user in pairs if user.user_id in chat.invited]
        else:
            needs_member = kind not in ("join", "invite")
            suitable = [(chat, user) for chat, user in pairs if (user.user_id in chat.members) == needs_member]
        chat, user = random.choice(suitable or pairs)
        chat_id = chat.chat_id or 1  # it may have been deleted
        path = f"/v1/chats/{chat_id}"

        if kind == "revoke" and self._tokens:
            user, reader = self._tokens.pop(random.randrange(len(self._tokens)))
            return Draft(user, "DELETE", f"/v1/sessions/{session_of(reader.token)}")
        if kind == "batch":
            return caller.batch(owner, chat_id, ["tea"] * random.randint(2, 6))
        if kind == "join" and user.user_id in chat.banned:
            return caller.write(owner, "DELETE", f"{path}/bans/{user.user_id}")
        writes = {
            "erase": (owner, "DELETE", f"{path}/messages-by-seq/{chat.as_of or 1}"),
            "join": (user, "PUT", f"{path}/members/me"),
            "leave": (user, "DELETE", f"{path}/members/me"),
            "remove": (owner, "DELETE", f"{path}/members/{user.user_id}"),
            "ban": (owner, "PUT", f"{path}/bans/{user.user_id}"),
            "invite": (owner, "PUT", f"{path}/invitations/{user.user_id}"),
            "decline": (user, "DELETE", f"/v1/users/me/invitations/{chat_id}"),
            "direct": (owner, "PUT", f"/v1/users/{user.user_id}/chat"),
            "replace": (owner, "DELETE", f"/v1/chats/{self._chats[-1]}"),
        }
        if kind in writes:
            return caller.write(*writes[kind])
        return caller.message(user, chat_id)


async def outlive_token(caller: Caller) -> None:
    """Keep streams too busy for a keep-alive while their token expires. They must end nevertheless."""
    user = await caller.new_user()
    chat_id = await caller.new_chat(user)
    program = await caller.new_token(user, "read", lasts_s=1)
    async with caller.listening(caller.subscription(program, "events"), caller.subscription(program, "socket")):
        for _ in range(6):
            await trio.sleep(1.1)
            await caller.succeed(caller.message(user, chat_id))


async def run_streams(workload: Workload) -> None:
    """Make one change per step. If the plan also checks presence, which needs calm, begin after that."""
    random = workload.random
    begin_s = trio.current_time() + workload.plan.workloads.get("presence", 0)
    async with calling(workload, "streams") as caller:
        owner, *users = [await caller.new_user() for _ in range(3)]
        chats = [await caller.new_chat(owner, *users) for _ in range(3)]
        await caller.succeed(caller.batch(owner, chats[0], ["tea"] * 6))  # so that subscribers begin far behind
        streams = _Streams(caller, owner, users, chats)
        await trio.sleep_until(begin_s - CATCH_UP_S)

        nodes = deck(random, workload.cluster.initial_members)
        with disturbing(workload.cluster, streams.delay):
            async with trio.open_nursery() as nursery:
                for number in range(len(LISTENERS)):
                    nursery.start_soon(streams.listen, number, next(nodes), Random(random.getrandbits(32)))
                await trio.sleep_until(begin_s)
                with suppress(Interrupted):
                    await cut_off_follower(caller, owner, users[0], chats[0])
                await streams.make_changes(workload.steps)
                await trio.sleep(1.0)
                nursery.cancel_scope.cancel()
