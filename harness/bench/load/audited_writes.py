"""A workload of browsers and webhooks that remembers what was acknowledged, to compare it with the chats."""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

import msgspec

from telegraft.harness.bench.load.accounts import Setup
from telegraft.harness.bench.load.browser import BrowserWorkload, Tab
from telegraft.harness.bench.load.generator import Exchange, RawRequest
from telegraft.harness.http1 import message_body
from telegraft.impl.chat.commands import Message

USERS = 6
BOT = "alerts"

ENTRY_KINDS = ("text", "reply", "react")
ALERTS = ("alert", "retry last alert", "retry first alert")
STEPS = ("marker", *ENTRY_KINDS, "read marker", *ALERTS, "list chats")
"""What each client repeats. It reads its marker back before the next one could hide a loss."""

RETRIED_STATUSES = (b"", b"429", b"503", b"504")
"""The first stands for a lost connection."""


class Entry(NamedTuple):
    """The part of a message that its author decides."""

    txn_id: str
    author: int
    kind: str
    about: int
    text: str


@dataclass
class Writer:
    """One client: a user in a chat."""

    user: int
    chat: int
    tabs: list[Tab]  # one per node
    webhook: str  # its token
    last_text: int
    attempts: int  # selects the node
    done: int = 0  # steps
    marker: int = 0  # as acknowledged

    @property
    def step(self) -> str:
        return STEPS[self.done % len(STEPS)]

    @property
    def entry(self) -> Entry:
        """The entry that the current step adds, if it is one of ``ENTRY_KINDS``."""
        about = 0 if self.step == "text" else self.last_text
        return Entry(f"audit-{self.user}-{self.chat}-{self.done}", self.user, self.step, about, f"n{self.done}")

    @property
    def alert(self) -> Entry:
        """The entry that the current step posts, if it is one of ``ALERTS``."""
        number = 0 if self.step == "retry first alert" else self.done // len(STEPS)
        return Entry(f"alert-{self.user}-{number}", self.user, "text", 0, f"@all n{number}")


class AuditedWrites(BrowserWorkload):
    """Each request goes to the next node, and one without an outcome is repeated with its transaction id.

    The generator must pass its exchanges to ``record``.
    """

    async def prepare(self, setup: Setup, clients: int) -> None:
        self.writers: list[Writer] = []
        self.acknowledged: dict[int, list[tuple[int, Entry]]] = {}  # by chat, each after its sequence number
        self.alerts: dict[int, set[Entry]] = {}  # by chat; a webhook's response has no sequence number
        self.successes = Counter({(node, step): 0 for node in range(self._nodes) for step in STEPS})
        self.violations: list[str] = []

        users = await setup.shared_accounts(USERS)
        while len(self.writers) < clients:
            chat = await setup.chat_of(users)
            first_text = await setup.send(users[0], chat, "hello")
            self.acknowledged[chat] = []
            self.alerts[chat] = set()
            for user in users:
                tabs = [Tab(self._endpoints, node, setup.tokens[user]) for node in range(self._nodes)]
                webhook = await setup.webhook(user, chat, BOT)
                self.writers.append(Writer(user, chat, tabs, webhook, first_text, attempts=len(self.writers)))

    def next_request(self, client: int) -> RawRequest:
        writer = self.writers[client]
        writer.attempts += 1
        tab = writer.tabs[writer.attempts % self._nodes]
        if writer.step == "marker":
            return tab.mark_read(writer.chat, writer.last_text)
        if writer.step == "read marker":
            return tab.get(b"/v1/chats/%d" % writer.chat)
        if writer.step == "list chats":
            return tab.get(b"/v1/users/me/chats?limit=100")
        if writer.step in ALERTS:
            route = b"POST /v1/webhooks/" + writer.webhook.encode()
            return tab.write(route, {"text": writer.alert.text}, txn_id=writer.alert.txn_id.encode())

        entry = writer.entry
        reference = {"kind": entry.kind, "about": entry.about} if entry.about else {}
        return tab.post(writer.chat, {"text": entry.text, **reference}, txn_id=entry.txn_id.encode())

    def record(self, exchange: Exchange) -> None:
        writer = self.writers[exchange.client]
        if exchange.response[9:12] in RETRIED_STATUSES:
            return
        body = message_body(exchange.response)
        if not self.is_success(exchange.response):
            self.violations.append(f"a valid request ({writer.step}) was rejected: {body!r}")
            return

        if writer.step in ALERTS:
            self.alerts[writer.chat].add(writer.alert)
        else:
            self._record_reply(writer, msgspec.json.decode(body))
        self.successes[writer.attempts % self._nodes, writer.step] += 1
        writer.done += 1

    def _record_reply(self, writer: Writer, reply: Any) -> None:
        if writer.step == "list chats":
            reply = next((item for item in reply["items"] if int(item["chat_id"]) == writer.chat), {"read": None})
        if writer.step == "marker":
            writer.marker = writer.last_text
        if writer.step in ENTRY_KINDS:
            self.acknowledged[writer.chat].append((reply["seq"], writer.entry))
        elif reply["read"] != writer.marker:
            self.violations.append(f"chat {writer.chat}: a marker is at {reply['read']} instead of {writer.marker}")
        if writer.step == "text":
            writer.last_text = reply["seq"]

    def audit(self, chat: int, messages: Sequence[Message]) -> Iterator[str]:
        """Describe each difference between what was acknowledged in a chat and all its messages."""
        stored = {one.seq: Entry(one.txn_id, one.author, one.kind, one.about, one.remark) for one in messages}
        if [one.seq for one in messages] != list(range(1, len(messages) + 1)):
            yield f"chat {chat} has a gap"
        for seq, entry in self.acknowledged[chat]:
            if stored.get(seq) != entry:
                yield f"chat {chat}: {entry} was acknowledged at {seq}, where there is {stored.get(seq)}"
        for alert in sorted(self.alerts[chat].difference(stored.values())):
            yield f"chat {chat}: {alert} was acknowledged, but is missing"
        for txn_id, count in Counter(one.txn_id for one in messages if one.kind in ENTRY_KINDS).items():
            if count > 1:
                yield f"chat {chat}: {txn_id} was applied {count} times"
