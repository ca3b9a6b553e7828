"""Writes large messages in bulk to build a large state, and verifies that none is lost.

Each lane is a user with its own chat who sends maximum-size messages, retrying each under its transaction id until it
is acknowledged. The lane records every message's sequence number and hash.

Users and chats are recorded in the history. The messages are not, because the checker would have to hold hundreds of
megabytes. Instead, ``audit`` reads the chats back and detects missing, altered, duplicated and unsent messages.
"""

import hashlib
from dataclasses import dataclass, field

import trio

from telegraft.harness.randomness import substream
from telegraft.harness.workloads.recorded_calls import RecordedCaller
from telegraft.harness.workloads.recorder import Value
from telegraft.impl.chat import commands
from telegraft.impl.client.client import Client
from telegraft.impl.client.errors import NotDone, OutcomeUnknown
from telegraft.impl.http.limits import TEXT_MAX_CHARACTERS

LANES = 8
"""Enough to batch syncs, but few enough to leave CPU for the workload on two cores."""

CHARACTERS = "".join(map(chr, range(0x1F300, 0x1F600)))
"""Emoji take four bytes each in UTF-8, which maximizes the message size."""

PREFIX_CHARACTERS = 16

READ_LIMIT = 50
"""Messages per audit page: almost a megabyte."""

CALL_TIMEOUT_S = 30.0


class BulkWriteFailed(RuntimeError):
    """The chats could not be filled or read back."""


@dataclass
class _Lane:
    number: int
    user_id: int
    chat_id: int
    base: str
    acknowledged: dict[int, bytes] = field(default_factory=dict)  # seq -> hash of (transaction id, text)

    def next_message(self) -> tuple[str, str]:
        """Return the transaction id and text of the first message that is not acknowledged yet."""
        number = len(self.acknowledged)
        return f"fill-{number}", f"{self.number:04d}-{number:011d}"[:PREFIX_CHARACTERS] + self.base


class BulkWriter:
    """Fills chats with large messages and verifies them. ``bytes`` and ``messages`` total what was acknowledged."""

    def __init__(self, client: Client, caller: RecordedCaller, seed: int) -> None:
        """Users and chats are created through ``caller`` and thus recorded, because other clients can see them."""
        self.client = client
        self._caller = caller
        self._seed = seed
        self._lanes: list[_Lane] = []
        self.chats: set[int] = set()
        self.bytes = 0
        self.messages = 0
        self.audited = 0  # messages that passed the audit

    async def fill(self, target_bytes: int) -> None:
        """Send messages until ``target_bytes`` of text are acknowledged. Raises ``BulkWriteFailed``."""
        for number in range(len(self._lanes), LANES):
            self._lanes.append(await self._new_lane(number))
        async with trio.open_nursery() as nursery:
            for lane in self._lanes:
                nursery.start_soon(self._fill_lane, lane, target_bytes)

    async def _new_lane(self, number: int) -> _Lane:
        rng = substream(self._seed, "filling", number)
        base = "".join(rng.choices(CHARACTERS, k=TEXT_MAX_CHARACTERS - PREFIX_CHARACTERS))
        registration = {"username": f"filler-{number}", "txn_id": f"fill-{number}"}
        user = await self._create("create_user", registration, "user_id")
        creation = {"actor": user, "txn_id": f"found-{number}", "name": f"filling-{number}"}
        chat = await self._create("create_chat", creation, "chat_id")
        self.chats.add(int(chat))
        return _Lane(number, int(user), int(chat), base)

    async def _create(self, f: str, request: Value, id_field: str) -> str:
        """Create a user or chat and return its id. Raises ``BulkWriteFailed``."""
        deadline = trio.current_time() + CALL_TIMEOUT_S
        while trio.current_time() < deadline:
            completion = await self._caller.call(f, request, timeout_s=CALL_TIMEOUT_S / 3)
            if completion.outcome == "ok":
                if id_field not in completion.reply:
                    break
                return str(completion.reply[id_field])
        raise BulkWriteFailed(f"{f} {request} failed: {completion.value}")

    async def _fill_lane(self, lane: _Lane, target_bytes: int) -> None:
        while self.bytes < target_bytes:
            txn_id, text = lane.next_message()
            reply = await self._retry(commands.Send(lane.user_id, lane.chat_id, txn_id, text))
            if not isinstance(reply, commands.Posted):
                raise BulkWriteFailed(f"unexpected response to a bulk message: {reply}")
            if reply.seq in lane.acknowledged:
                raise BulkWriteFailed(f"two messages of chat {lane.chat_id} were acknowledged as number {reply.seq}")
            lane.acknowledged[reply.seq] = fingerprint(txn_id, text)
            self.bytes += len(text.encode())
            self.messages += 1

    async def _retry(self, command: commands.ChatCommand) -> commands.Reply:
        """Retry a command under the same transaction id until it gets a response. Raises ``BulkWriteFailed``."""
        deadline = trio.current_time() + CALL_TIMEOUT_S
        while True:
            try:
                return await self.client.execute(command, timeout_s=CALL_TIMEOUT_S / 3)
            except (NotDone, OutcomeUnknown) as error:
                if trio.current_time() > deadline:
                    raise BulkWriteFailed(f"no response within {CALL_TIMEOUT_S:g} s: {error}") from error

    async def audit(self) -> list[str]:
        """Read all messages back and return the errors, at most one per chat."""
        return [error for lane in self._lanes if (error := await self._audit_lane(lane))]

    async def _audit_lane(self, lane: _Lane) -> str:
        missing = dict(lane.acknowledged)
        after = 0
        while True:
            page = await self._retry(commands.ReadMessages(lane.user_id, lane.chat_id, after, READ_LIMIT))
            if not isinstance(page, commands.Messages):
                raise BulkWriteFailed(f"unexpected response to a read of chat {lane.chat_id}: {page}")
            if not page.items:
                break

            for message in page.items:
                if message.seq <= after:
                    return f"chat {lane.chat_id} returned message {message.seq} after message {after}"
                after = message.seq
                if message.kind != "text":
                    continue

                expected = missing.pop(message.seq, None)
                if expected is None and message.txn_id == lane.next_message()[0]:
                    continue  # in flight when filling was canceled, so it may or may not have committed
                if expected is None:
                    return f"chat {lane.chat_id} has a message {message.seq} that was never acknowledged"
                if expected != fingerprint(message.txn_id, message.text):
                    return f"message {message.seq} of chat {lane.chat_id} differs from the acknowledged one"
                self.audited += 1

        if missing:
            return f"{len(missing)} acknowledged messages of chat {lane.chat_id} are lost, the first is {min(missing)}"
        return ""


def fingerprint(txn_id: str, text: str) -> bytes:
    return hashlib.sha256(f"{txn_id}\n{text}".encode()).digest()
