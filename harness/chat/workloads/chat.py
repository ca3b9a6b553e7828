"""The chat workload: clients send, read, join and leave, and sometimes make requests that must be rejected.

Each client is a user with two *home* chats that it never leaves; it joins and leaves the others at random. It runs
actions from a weighted mix sequentially, at a given rate:

* Reads mostly fetch new messages, but also older ranges, to expose a stale or rewritten prefix.
* *resend* retries an earlier send, even one with unknown outcome, as a separate operation on a random node. It must get
  the stored response.
* *send_batch* sends messages to several chats in one request, among them duplicates, retries and ones that must be
  rejected. Each message is an operation of its own in the history. *burst* runs several actions at once.
* *manage* changes another client's role or membership, with or without permission, in a chat created during the run.
  Half of the chats allow ownership transfer and the others removal, so the creator always stays a member.
* *reuse_txn_id* sends a different text under a used transaction id, and *send_as_non_member* writes as a non-member.
  Other operations use missing chats and taken names. Rejections are checked like any other response.

Pinned writers keep sending through one node each, also while it is cut off, as in
``telegraft.harness.workloads.keyed_workload``.

Every text is unique, so a message can be traced to the operation that wrote it. After all faults heal,
``wait_for_progress`` and ``read_everything`` run; their operations are recorded too.
"""

import random
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from itertools import product
from typing import Any, Final

import trio

from telegraft.harness.chat.oracle.commands import ABOUT, BY_NAME, DESCRIBE, MANAGE, TODAYS_RULES
from telegraft.harness.chat.oracle.history_records import OPEN_DIRECTORY, REQUESTS
from telegraft.harness.chat.params import NodeParams
from telegraft.harness.randomness import substream
from telegraft.harness.workloads.recorded_calls import (
    FINAL_READ_TIMEOUT_S,
    PINNED_SHARE,
    PROGRESS_TIMEOUT_S,
    RETRY_PAUSE_S,
    Caller,
    Completion,
    RecordedCaller,
    SetUpFailed,
    draw_pause_s,
    pinned_nodes,
    repeat_at_rate,
)
from telegraft.harness.workloads.recorder import Recorder, Value
from telegraft.impl.runtime.processes.supervisor import TimeLimit

KINDS = tuple(BY_NAME)
"""All operation kinds in the workload; a run in which one never succeeded proves little."""

HOME_CHATS = 2
"""The number of chats that each client never leaves."""

MAX_EXTRA_CHATS = 8
"""Chats created during the run: few, because a violation needs several operations on the same chat."""

RECENT_SENDS = 16
"""The number of latest sends from which *resend* and *reuse_txn_id* choose."""

MIX: Final = {
    "send": 36,
    "send_batch": 2,
    "burst": 1,
    "send_and_read": 2,
    "read_new": 22,
    "read_back": 8,
    "read_all": 3,
    "resend": 5,
    "send_as_non_member": 2,
    "reuse_txn_id": 1,
    "manage": 3,
    "open_direct": 1,
    "list_members": 4,
    "list_chats": 4,
    "look_up": 3,
    "send_about": 3,
    "join": 4,
    "leave": 3,
    "create_user": 1,
    "create_chat": 1,
}
"""The actions of a client and their default weights. Their order determines what a seed draws."""

BATCH_SIZES = (1, 2, 2, 3, 3, 4, 4, 5, 6, 8, 12, 40)
BATCH_MIX: Final = {"new": 12, "foreign": 1, "duplicate": 1, "retry": 2, "reuse": 1}
"""The kinds of messages in a batch, and their weights."""

BURST_SIZES = (2, 3, 4, 6, 10)

TEXT_ENDINGS = (" @user-0", " @user-1, hi", " café \u2028 世界 \U0001f600", ' "a" \\ b\n', " long" * 40, " lông" * 780)
"""Appended to some texts. Some need escapes in JSON, and the last is near the maximum length."""

READ_LIMIT = 20
FROM_START_LIMIT = 50
FINAL_READ_LIMIT = 200
FINAL_READ_PAGES = 1000
"""Limits the final read of a chat to 200,000 messages, more than a one-hour run writes."""


SET_UP_TIMEOUT_S = 30.0
"""Timeout for creating users, chats and memberships on a healthy cluster."""


REGISTERED_ONE_IN = 4
"""With authentication, only one in this many ``create_user`` actions runs; the rest become lookups. Hashing a password
costs as much as 50 messages, and registration is rate limited to one per second per address."""

NO_SUCH_CHAT = NO_SUCH_USER = "1"

RECENT_USERS = 8
"""Lookups by name pick from this many of the newest users, which a stale response would lack."""

LOOKED_UP = 5
"""The number of known user ids per lookup."""


@dataclass
class ClientState:
    """The state of one client: its user, expected memberships, read positions and recent sends."""

    lane: int
    rng: random.Random
    caller: RecordedCaller
    user_id: str = ""
    homes: tuple[str, ...] = ()
    member_of: set[str] = field(default_factory=set)
    seen: dict[str, int] = field(default_factory=dict)
    recent: deque[tuple[Value, bool]] = field(default_factory=lambda: deque(maxlen=RECENT_SENDS))  # request, was ok
    posted: tuple[str, int] | None = None  # chat and sequence number of its last message
    written: int = 0

    def next_txn(self) -> str:
        self.written += 1
        return f"t{self.lane}-{self.written}"

    def new_message(self, chat: str) -> Value:
        """Return a ``send`` request with a unique text. Some transaction ids need escaping in a path."""
        txn_id = self.next_txn()
        if self.rng.random() < 0.1:
            txn_id += "/%?"
        ending = self.rng.choice(TEXT_ENDINGS) if self.rng.random() < 0.15 else ""
        return self.request("send", chat=chat, txn_id=txn_id, text=f"message {txn_id}{ending}")

    def reused_txn_id(self) -> Value | None:
        """Return a ``send`` request with a new text and the transaction id of an acknowledged one, if there is any."""
        acknowledged = [request for request, was_ok in self.recent if was_ok]
        if not acknowledged:
            return None
        original = self.rng.choice(acknowledged)
        return {**original, "text": f"other text {self.next_txn()}"}

    def note_sent(self, request: Value, completion: Completion) -> None:
        self.recent.append((request, completion.outcome == "ok"))
        if completion.reply_type == "posted":
            self.posted = request["chat"], int(completion.reply["seq"])

    def add_home(self, chat: str) -> None:
        self.homes += (chat,)
        self.member_of.add(chat)

    def request(self, f: str, **fields: Any) -> Value:
        """Return a request with these fields, filling in ``actor`` and a new ``txn_id`` where ``f`` takes them."""
        keys = {field.key for field in REQUESTS[f].fields} - fields.keys()
        if "actor" in keys:
            fields["actor"] = self.user_id
        if "txn_id" in keys:
            fields["txn_id"] = self.next_txn()
        return fields


class ChatWorkload:
    """Runs the simulated chat clients. ``caller_of(n)`` returns the object that makes the calls of client n, and
    ``move_on_after`` enforces the timeouts of setup and the final checks."""

    def __init__(
        self,
        params: NodeParams,
        recorder: Recorder,
        caller_of: Callable[[int], Caller],
        move_on_after: TimeLimit = trio.move_on_after,
        time_scale: float = 1.0,
    ) -> None:
        self._move_on_after = move_on_after
        self._params = params
        self.people = [
            ClientState(lane, substream(params.seed, "workload", lane), RecordedCaller(caller_of(lane), recorder, lane))
            for lane in range(params.clients)
        ]
        self.nodes = list(range(1, params.nodes + 1))
        """The ids of the nodes that operations may name."""
        self.timeout_s = params.operation_timeout_s * time_scale
        self.mix: Mapping[str, int] = MIX
        """The weights of the actions. Set it before ``run``."""
        self.pinned_writers = 0
        """The number of writers that stay on each node. Set it before ``run``."""
        self.chats: list[str] = []
        self.owners: dict[str, ClientState] = {}  # each chat's creator, who stays a member
        self._extra_chats = 0
        self._usernames: list[str] = []  # requested so far, oldest first
        self._user_ids: list[str] = []
        self._stopping = False

    # --- Setup ---

    async def set_up(self) -> None:
        """Create one user per client and the home chats, and let all clients join. Raises ``SetUpFailed``."""
        with self._move_on_after(SET_UP_TIMEOUT_S) as scope:
            if self._params.secured:  # a node hashes passwords serially, even for clients that timed out
                for person in self.people:
                    await self._register(person)
            else:
                await self._for_each_client(self._register)

            for number in range(self._params.chats):
                owner = self.people[number % len(self.people)]
                created = await self._retry(owner, "create_chat", "chat_created", name=f"chat-{number}")
                self._add_chat(owner, created)
            await self._for_each_client(self._join_homes)
        if scope.cancelled_caught:
            raise SetUpFailed(f"users and chats could not be created within {SET_UP_TIMEOUT_S:g} s")

    async def open_directory(self) -> None:
        """Declare in the history that clients outside it are about to create users and close their accounts."""
        await self._retry(self.people[0], "find_user", "users", username="user-0", **{OPEN_DIRECTORY: TODAYS_RULES})

    async def _for_each_client(self, part: Callable[[ClientState], Awaitable[object]]) -> None:
        async with trio.open_nursery() as nursery:
            for person in self.people:
                nursery.start_soon(part, person)

    async def _register(self, person: ClientState) -> None:
        completion = await self._retry(person, "create_user", "user_created", username=f"user-{person.lane}")
        person.user_id = str(completion.reply["user_id"])
        self._usernames.append(f"user-{person.lane}")
        self._user_ids.append(person.user_id)

    def _add_chat(self, person: ClientState, completion: Completion) -> None:
        chat = str(completion.reply["chat_id"])
        self.chats.append(chat)
        self.owners[chat] = person
        person.add_home(chat)

    async def _join_homes(self, person: ClientState) -> None:
        expected = {self.chats[(person.lane + step) % len(self.chats)] for step in range(HOME_CHATS)}
        for chat in sorted(expected - set(person.homes)):
            await self._retry(person, "join", "posted", chat=chat)
            person.add_home(chat)

    async def _retry(self, person: ClientState, f: str, expected: str, **fields: Any) -> Completion:
        """Retry an operation under the same transaction id until it gets the ``expected`` response type."""
        request = person.request(f, **fields)
        while True:
            completion = await self._call(person, f, **request)
            if completion.reply_type == expected:
                return completion
            if completion.outcome == "ok":
                raise SetUpFailed(f"{f} {request} returned {completion.reply}; expected {expected}")
            await trio.sleep(RETRY_PAUSE_S)

    # --- Load ---

    async def run(self) -> None:
        """Run all clients until ``stop`` is called and their current operations finish."""
        async with trio.open_nursery() as nursery:
            for node, slot in product(pinned_nodes(self._params), range(self.pinned_writers)):
                nursery.start_soon(self._run_pinned_writer, node, slot)
            for person in self.people:
                nursery.start_soon(self._run_client, person)

    def stop(self) -> None:
        self._stopping = True

    def _actions(self) -> dict[str, Callable[[ClientState], Awaitable[None]]]:
        return {
            "send": self._send,
            "send_batch": self._send_batch,
            "burst": self._burst,
            "send_and_read": self._send_and_read,
            "read_new": self._read_new,
            "read_back": self._read_back,
            "read_all": self._read_all,
            "resend": self._resend,
            "send_as_non_member": self._send_as_non_member,
            "reuse_txn_id": self._reuse_txn_id,
            "manage": self._manage,
            "open_direct": self._open_direct,
            "list_members": self._list_members,
            "list_chats": self._list_chats,
            "look_up": self._look_up,
            "send_about": self._send_about,
            "join": self._join,
            "leave": self._leave,
            "create_user": self._create_user,
            "create_chat": self._create_chat,
        }

    async def _run_client(self, person: ClientState) -> None:
        mean_s = 1 / self._params.rate_per_client
        actions = [self._actions()[name] for name in self.mix]
        weights = [*self.mix.values()]
        action = actions[-1 - person.lane % len(actions)]  # try the rarest kinds once before any fault
        next_at = trio.current_time() + person.rng.uniform(0, mean_s)

        while not self._stopping:
            await trio.sleep_until(next_at)
            if self._stopping:
                return
            pause_s = draw_pause_s(self._params.rate_per_client, self._params.shape, person.rng)
            next_at = trio.current_time() + pause_s  # before the action, so that its duration does not lower the rate
            await action(person)
            (action,) = person.rng.choices(actions, weights)

    async def _run_pinned_writer(self, node: int, slot: int) -> None:
        person = self.people[node - 1]
        rng = substream(self._params.seed, "pinned", node, slot)

        async def send() -> bool:
            txn_id = person.next_txn()
            done = await self._call(person, "send", node, chat=person.homes[0], txn_id=txn_id, text=f"message {txn_id}")
            return done.outcome == "info"

        rate = self._params.rate_per_client * PINNED_SHARE
        await repeat_at_rate(send, rate, self._params.shape, rng, lambda: self._stopping)

    async def _send(self, person: ClientState) -> None:
        await self._post(person, person.rng.choice(sorted(person.member_of)))

    async def _send_as_non_member(self, person: ClientState) -> None:
        await self._post(person, self._foreign_chat(person))

    def _foreign_chat(self, person: ClientState) -> str:
        foreign = [chat for chat in self.chats if chat not in person.member_of]
        return person.rng.choice([*foreign, NO_SUCH_CHAT])

    async def _post(self, person: ClientState, chat: str) -> None:
        request = person.new_message(chat)
        completion = await self._call(person, "send", **request)
        person.note_sent(request, completion)

    async def _send_batch(self, person: ClientState) -> None:
        rng = person.rng
        requests: list[Value] = []
        new_positions: list[int] = []
        for position in range(rng.choice(BATCH_SIZES)):
            (kind,) = rng.choices(list(BATCH_MIX), list(BATCH_MIX.values()))
            if kind == "duplicate" and requests:
                requests.append(rng.choice(requests))
            elif kind == "retry" and person.recent:
                earlier, _ = rng.choice(person.recent)
                requests.append(earlier)
            elif kind == "reuse" and (reused := person.reused_txn_id()):
                requests.append(reused)
            else:
                chat = self._foreign_chat(person) if kind == "foreign" else rng.choice(sorted(person.member_of))
                requests.append(person.new_message(chat))
                new_positions.append(position)

        node = rng.choice((None, rng.choice(self.nodes)))
        completions = await person.caller.call_batch("send", requests, node=node, timeout_s=self.timeout_s)
        for position in new_positions:
            person.note_sent(requests[position], completions[position])

    async def _burst(self, person: ClientState) -> None:
        """Make several requests at once, so that nodes group their entries, forwarded commands and reads."""
        weights = {self._send: 6, self._read_new: 4, self._send_batch: 1, self._resend: 1}
        size = person.rng.choice(BURST_SIZES)
        async with trio.open_nursery() as nursery:
            for action in person.rng.choices(list(weights), list(weights.values()), k=size):
                nursery.start_soon(action, person)

    async def _send_and_read(self, person: ClientState) -> None:
        """Send a message, and at once ask a random node for it."""
        await self._send(person)
        chat, seq = person.posted or (person.homes[0], 1)
        await self._call(person, "read", person.rng.choice(self.nodes), chat=chat, after=seq - 1, limit=READ_LIMIT)

    async def _send_about(self, person: ClientState) -> None:
        """Send a message that refers to the client's last message, or to a random one."""
        is_first = person.posted is None
        if is_first:
            await self._post(person, person.homes[0])
        chat, seq = person.posted or (person.homes[0], 1)
        if not is_first and person.rng.random() < 0.4:
            seq = person.rng.randint(max(seq - READ_LIMIT, 1), seq + 1)
        txn_id = person.next_txn()
        kind = person.rng.choice(ABOUT)
        remark = "" if kind == "delete" else f"remark {txn_id}"
        await self._call(person, "send_about", chat=chat, txn_id=txn_id, kind=kind, seq=seq, remark=remark)

    async def _manage(self, person: ClientState) -> None:
        """Change another user's role or membership, or a chat's description, preferably in the client's own chats."""
        others = [other for other in self.people if other is not person]
        chat = self._chat_to_manage(person, others)
        if person.rng.random() < 0.2:
            await self._describe(person, chat)
            return

        members = [other for other in others if chat in other.member_of]
        target = person.rng.choice(members or others or [person])
        kind = person.rng.choice(self._manage_kinds(chat))
        await self._call(person, "manage", chat=chat, kind=kind, user_id=target.user_id)

    def _chat_to_manage(self, person: ClientState, others: list[ClientState]) -> str:
        extra = self.chats[self._params.chats :] or self.chats
        joined = [chat for chat in extra if chat in person.member_of]
        shared = [chat for chat in joined if any(chat in other.member_of for other in others)]
        owned = [chat for chat in shared if self.owners[chat] is person]

        prefers_owned = person.rng.random() < 0.5
        if prefers_owned and owned:
            return person.rng.choice(owned)
        return person.rng.choice(joined or extra)

    def _manage_kinds(self, chat: str) -> list[str]:
        """Return the actions on a user to draw from. No chat has both transfers and removals, so its creator stays."""
        kinds = [kind for kind in MANAGE if kind not in ("ban", "unban")]  # those are in ``scenarios``
        allows_transfer = self.chats.index(chat) % 4 < 2
        if allows_transfer:
            kinds.remove("remove")
        else:
            kinds.remove("owner")
            kinds += ["remove", "remove"]  # three times as likely as the others
        return kinds

    async def _describe(self, person: ClientState, chat: str) -> None:
        txn_id = person.next_txn()
        kind = person.rng.choice(DESCRIBE)
        await self._call(person, "describe", chat=chat, txn_id=txn_id, kind=kind, text=f"{kind} {txn_id}")

    async def _resend(self, person: ClientState) -> None:
        if person.recent:
            request, _ = person.rng.choice(person.recent)
            await self._call(person, "send", node=person.rng.choice(self.nodes), **request)

    async def _reuse_txn_id(self, person: ClientState) -> None:
        if request := person.reused_txn_id():
            await self._call(person, "send", **request)

    async def _read_new(self, person: ClientState) -> None:
        chat = person.rng.choice(sorted(person.member_of))
        await self._read(person, chat, person.seen.get(chat, 0), READ_LIMIT)

    async def _read_back(self, person: ClientState) -> None:
        chat = person.rng.choice(self.chats)
        after = max(0, person.seen.get(chat, 0) - person.rng.randint(0, 2 * READ_LIMIT))
        await self._read(person, chat, after, person.rng.randint(1, READ_LIMIT))

    async def _read_all(self, person: ClientState) -> None:
        await self._read(person, person.rng.choice(sorted(person.member_of)), 0, FROM_START_LIMIT)

    async def _read(self, person: ClientState, chat: str, after: int, limit: int) -> None:
        completion = await self._call(person, "read", chat=chat, after=after, limit=limit)
        if completion.reply_type == "messages" and completion.reply["items"]:
            last = int(completion.reply["items"][-1]["seq"])
            person.seen[chat] = max(last, person.seen.get(chat, 0))

    async def _list_members(self, person: ClientState) -> None:
        await self._call(person, "list_members", chat=person.rng.choice(self.chats))

    async def _list_chats(self, person: ClientState) -> None:
        await self._call(person, "list_chats")

    async def _look_up(self, person: ClientState) -> None:
        """Look up a recent user by name, or several users by id, including an unknown id."""
        if person.rng.random() < 0.5:
            await self._call(person, "find_user", username=person.rng.choice(self._usernames[-RECENT_USERS:]))
        else:
            ids = person.rng.sample(self._user_ids, min(LOOKED_UP, len(self._user_ids)))
            await self._call(person, "look_up_users", user_ids=[*ids, NO_SUCH_USER])

    async def _join(self, person: ClientState) -> None:
        foreign = [chat for chat in self.chats if chat not in person.member_of]
        chat = person.rng.choice(foreign or self.chats)
        is_extra = chat in self.chats[self._params.chats :]  # only those have invitations
        if is_extra and person.rng.random() < 0.25:
            await self._call(person, "decline", chat=chat)
            return

        completion = await self._call(person, "join", chat=chat)
        if completion.reply_type in {"posted", "unchanged"}:
            person.member_of.add(chat)

    async def _leave(self, person: ClientState) -> None:
        homes = set(person.homes)
        joined = sorted(person.member_of - homes)
        leavable = joined or [chat for chat in self.chats if chat not in homes]
        if leavable:
            chat = person.rng.choice(leavable)
            person.member_of.discard(chat)  # it may leave at any time after the call, even if the outcome is unknown
            await self._call(person, "leave", chat=chat)

    async def _create_user(self, person: ClientState) -> None:
        is_first = len(self._usernames) == len(self.people)
        if self._params.secured and not is_first and person.rng.randrange(REGISTERED_ONE_IN) != 0:
            await self._look_up(person)
            return

        txn_id = person.next_txn()
        username = f"extra-{txn_id}"
        if person.rng.random() < 0.25:  # a name that is taken
            username = f"user-{person.rng.randrange(len(self.people))}"
        self._usernames.append(username)
        completion = await self._call(person, "create_user", username=username, txn_id=txn_id)
        if completion.reply_type == "user_created":
            self._user_ids.append(str(completion.reply["user_id"]))

    async def _create_chat(self, person: ClientState) -> None:
        if self._extra_chats >= MAX_EXTRA_CHATS:
            await self._list_chats(person)
            return

        self._extra_chats += 1
        txn_id = person.next_txn()
        completion = await self._call(person, "create_chat", txn_id=txn_id, name=f"extra-{txn_id}")
        if completion.reply_type == "chat_created":
            self._add_chat(person, completion)
            if self._extra_chats % 2:
                await self._make_private(person, str(completion.reply["chat_id"]))
                await self._open_direct(person)

    async def _open_direct(self, person: ClientState) -> None:
        """Write to another client in a direct chat; the two clients of a pair write to each other."""
        partner_lane = person.lane ^ 1  # pairs 0 with 1, 2 with 3, and so on
        other = self.people[partner_lane % len(self.people)]
        completion = await self._call(person, "open_direct", user_id=other.user_id)
        if completion.reply_type not in {"chat_created", "chat_found"}:
            return
        chat = str(completion.reply["chat_id"])
        if chat not in self.chats:
            self.chats.append(chat)
            self.owners[chat] = person
        if chat not in person.homes:
            person.add_home(chat)
        await self._post(person, chat)

    async def _make_private(self, person: ClientState, chat: str) -> None:
        """Make a chat private, ban and unban a stranger, invite two others, and withdraw the last invitation. Other
        clients will try to join, or decline."""
        await self._call(person, "make_private", chat=chat)
        others = [user_id for user_id in self._user_ids if user_id != person.user_id] or [NO_SUCH_USER]
        await self._call(person, "decline", chat=chat)  # a member has no invitation

        for kind in ("ban", "unban"):
            await self._call(person, "manage", chat=chat, kind=kind, user_id=NO_SUCH_USER)
            await self._call(person, "invite", chat=chat, user_id=NO_SUCH_USER)
        for _ in range(2):
            invited = person.rng.choice(others)
            await self._call(person, "invite", chat=chat, user_id=invited)
        await self._call(person, "manage", chat=chat, kind="uninvite", user_id=invited)
        await self._describe(person, chat)

    async def _call(self, person: ClientState, f: str, node: int | None = None, **fields: Any) -> Completion:
        request = person.request(f, **fields)
        completion = await person.caller.call(f, request, node=node, timeout_s=self.timeout_s)
        if completion.reply.get("reason") == "not-a-member":  # removed by another client
            person.member_of.discard(fields["chat"])
        return completion

    # --- Final checks ---

    async def wait_for_progress(self) -> str:
        """Retry a write and a read on each node until both succeed. Return an error message, or an empty string."""
        probes = {"write": self._probe_write, "read": self._probe_read}
        with self._move_on_after(PROGRESS_TIMEOUT_S):
            for node, kind in product(self.nodes, probes):
                while not await probes[kind](self.people[0], node):  # noqa: ASYNC110 - no event to wait on
                    await trio.sleep(RETRY_PAUSE_S)
            return ""
        return f"no {kind} through node {node} succeeded within {PROGRESS_TIMEOUT_S:g} s after all faults healed"

    async def _probe_write(self, person: ClientState, node: int) -> bool:
        txn_id = person.next_txn()
        text = f"message {txn_id}"
        completion = await self._call(person, "send", node, chat=person.homes[0], txn_id=txn_id, text=text)
        return completion.reply_type == "posted"

    async def _probe_read(self, person: ClientState, node: int) -> bool:
        completion = await self._call(person, "read", node, chat=person.homes[0], after=0, limit=1)
        return completion.reply_type == "messages"

    async def read_everything(self) -> str:
        """Read every chat's messages, members and member names. Return an error message, or an empty string."""
        failed: list[str] = []

        async def read_own(person: ClientState) -> None:
            for chat in self.chats:
                if self.owners[chat] is not person:
                    continue
                error = await self._read_chat(person, chat)
                if error:
                    failed.append(error)

            completion = await self._final_call(person, "find_user", username=f"user-{person.lane}")
            if completion.reply_type != "users":
                failed.append(f"the final look-up of user-{person.lane} failed: {completion.value}")
                # A cluster that came back empty refuses every login, but lets a taken name be registered again.
                await self._call(person, "create_user", username=f"user-{person.lane}")

        with self._move_on_after(FINAL_READ_TIMEOUT_S) as scope:
            await self._for_each_client(read_own)
        if scope.cancelled_caught:
            failed.append(f"the final reads did not end within {FINAL_READ_TIMEOUT_S:g} s")
        return "; ".join(failed)

    async def _read_chat(self, person: ClientState, chat: str) -> str:
        after = 0
        for _ in range(FINAL_READ_PAGES):
            completion = await self._final_call(person, "read", chat=chat, after=after, limit=FINAL_READ_LIMIT)
            if completion.reply_type != "messages":
                return f"the final read of chat {chat} failed: {completion.value}"
            items = completion.reply["items"]
            if not items or items[-1]["seq"] >= completion.reply["as_of"]:
                break
            after = int(items[-1]["seq"])

        completion = await self._final_call(person, "list_members", chat=chat)
        if completion.reply_type != "members":
            return f"the final list of members of chat {chat} failed: {completion.value}"

        completion = await self._final_call(person, "look_up_users", user_ids=completion.reply["user_ids"])
        if completion.reply_type != "users":
            return f"the final look-up of the members of chat {chat} failed: {completion.value}"
        return ""

    async def _final_call(self, person: ClientState, f: str, **fields: Any) -> Completion:
        """Run a final operation with up to two retries: the cluster has healed, but the machine may be busy."""
        for _ in range(2):
            completion = await self._call(person, f, **fields)
            if completion.outcome == "ok":
                return completion
            await trio.sleep(RETRY_PAUSE_S)
        return await self._call(person, f, **fields)
