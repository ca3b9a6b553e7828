"""The ``team`` workload: people who chat in the web UI, without the pauses between their requests.

Each person has a tab on one of the nodes, with an event stream, and is in three chats (``CHAT_SHARES``). Each client
is a connection of a tab. ``MIX`` is what ``impl/ui/web/assets`` requests if, in a busy hour, each person:

- adds an entry to a chat once a minute, and types for about 10 s for a text;
- switches to another chat, and returns from another window, every two minutes;
- has the tab visible and focused half of the time, and has something unread half of the time;
- has a chat open in proportion to its share of the entries. An entry then arrives in 6.2 tabs. Its chat is open in 2.6
  of them, of which 1.8 have the focus, including the author's.

The mix is fixed instead of being driven by the UI's timers, so that a slow cluster gets the same as a fast one.

It differs from the UI in two ways, so that it also runs on earlier releases. Its streams are server-sent events, which
the UI uses only where its WebSocket is refused. And it does not ask on each return whether registration is open.
"""

import re
from bisect import insort
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from itertools import accumulate, cycle
from random import Random
from string import ascii_lowercase

import httpx2

from telegraft.harness.bench.framework import BenchmarkError
from telegraft.harness.bench.load.accounts import Setup
from telegraft.harness.bench.load.browser import REACTION, BrowserWorkload, Tab
from telegraft.harness.bench.load.cluster import RESPONSE_TIMEOUT_S, Endpoints
from telegraft.harness.bench.load.codecs import EventStreamCodec
from telegraft.harness.bench.load.generator import RawRequest
from telegraft.impl.client.http.connections import open_http

PEOPLE = 24
"""Each registers and logs in, and a node allows a burst of 50 of those requests per address."""

CHAT_SHARES = {24: 1, 6: 5, 2: 4}
"""By the number of members: in how many of ten cases a person uses that chat."""

MIX = {
    "send": 65,
    "reply": 10,
    "reaction": 20,
    "edit": 5,
    "typing": 320,  # at the first key and then every 3 s, for 80 texts
    "marker": 230,  # 100 entries in 1.8 focused tabs, and 50 switches
    "changed item": 100,  # 35 replies, reactions and edits in 2.6 tabs, and about 10 notifications
    "summary": 340,  # 75 messages that stay unread in 4.4 tabs, and again before each notification
    "markdown": 30,  # the 15% of the texts that have markup or a mention, in 2.6 tabs
    "newest page": 50,  # at a switch
    "roles": 50,  # at a switch
    "open page": 200,  # every 15 s in a visible tab
    "names": 250,  # with each page
    "chat list": 250,  # every 15 s while something is unread, and on a return
}
"""The requests of 100 people in a minute."""

PAGE = 60
MAX_WINDOW = 180
"""The messages that the UI loads when it opens a chat, and the most that it keeps."""

WINDOW = 64
"""The messages in an open chat: a page, and those that have arrived since."""

RECENT = 5
"""Replies and reactions refer to one of this many newest messages."""

TEXTS = 1000
WORDS = 2000
MARKUP_SHARE = 0.1
MENTION_SHARE = 0.05

EVENTS_PATH = b"/v1/events?people=true&invitations=true"
DIRECTORY_PATH = b"/v1/directory/users?limit=250"

_SEQ = re.compile(rb'"seq":([0-9]+)')


@dataclass(slots=True, eq=False)
class _Chat:
    """What has been acknowledged in a chat."""

    chat_id: int
    names_path: bytes
    window: deque[int]  # the sequence numbers of the newest texts and replies, ascending
    last_change: int  # the newest reply, reaction or edit
    markup: str  # the newest text with Markdown


@dataclass(slots=True, eq=False)
class _Member:
    """One person in one chat."""

    tab: Tab
    chat: _Chat
    last_text: int  # of this person
    read: int = 0
    is_marking: bool = False  # the UI has at most one marker of a chat in flight


@dataclass(slots=True, eq=False)
class _Person:
    tab: Tab
    memberships: list[_Member] = field(default_factory=list)  # each as often as ``CHAT_SHARES`` says


class Team(BrowserWorkload):
    """The web UI's mix of requests. A release without the timeline serves messages from the log, and names by id."""

    uses_timeline = True

    async def prepare(self, setup: Setup, clients: int) -> None:
        users = [await setup.new_account() for _ in range(PEOPLE)]
        self._random = Random(1)
        self._texts = cycle(_texts(self._random, [setup.usernames[user] for user in users]))
        self._lengths: dict[int, int] = {}  # the last acknowledged sequence number, by chat id
        self._people = [
            _Person(Tab(self._endpoints, number % self._nodes, setup.tokens[user])) for number, user in enumerate(users)
        ]
        for size, share in CHAT_SHARES.items():
            for first in range(0, PEOPLE, size):
                await self._add_chat(setup, users[first : first + size], self._people[first : first + size], share)
        if self.uses_timeline:
            self.uses_timeline = await _has_timeline(self._endpoints, setup.tokens[users[0]], next(iter(self._lengths)))

        self._builders: dict[str, Callable[[_Member], RawRequest]] = {
            "send": self._send,
            "reply": self._reply,
            "reaction": self._react,
            "edit": self._edit,
            "typing": lambda member: member.tab.write(b"PUT /v1/chats/%d/typing" % member.chat.chat_id),
            "changed item": self._read_changed_item,
            "summary": lambda member: member.tab.get(b"/v1/chats/%d" % member.chat.chat_id),
            "markdown": lambda member: member.tab.write(b"POST /v1/markdown", {"texts": [member.chat.markup]}),
            "newest page": self._read_newest_page,
            "roles": lambda member: member.tab.get(b"/v1/chats/%d/roles" % member.chat.chat_id),
            "open page": self._read_open_page,
            "names": lambda member: member.tab.get(DIRECTORY_PATH if self.uses_timeline else member.chat.names_path),
            "chat list": lambda member: member.tab.get(b"/v1/users/me/chats?after=0&limit=250"),
        }
        self._kinds = cycle(self._random.sample(list(MIX), sum(MIX.values()), counts=MIX.values()))
        self._due_markers = 0

    async def _add_chat(self, setup: Setup, users: Sequence[int], people: Sequence[_Person], share: int) -> None:
        """Create a chat with more than a page of messages."""
        chat_id = await setup.chat_of(users)
        seqs = await setup.fill(chat_id, users, [next(self._texts) for _ in range(WINDOW)])
        last_texts = [await setup.send(user, chat_id, next(self._texts)) for user in users]
        names_path = b"/v1/users?ids=" + b",".join(b"%d" % user for user in users)
        chat = _Chat(chat_id, names_path, deque(seqs + last_texts, WINDOW), last_texts[-1], "**hello**")

        self._lengths[chat_id] = last_texts[-1]
        for person, last_text in zip(people, last_texts, strict=True):
            person.memberships += [_Member(person.tab, chat, last_text)] * share

    async def before_run(self, setup: Setup, clients: int, seconds: float) -> None:
        # With fewer clients than people, each acts for several, so that the mix stays the same.
        self._actors = [cycle(self._people[client % PEOPLE :: clients]) for client in range(clients)]
        self.changes_nodes = clients < PEOPLE

    def new_streams(self) -> list[tuple[int, EventStreamCodec]]:
        streams = []
        for person in self._people:
            chats = {member.chat.chat_id for member in person.memberships}
            streams.append((person.tab.node, EventStreamCodec(person.tab.get(EVENTS_PATH).data, chats, self._lengths)))
        return streams

    def next_request(self, client: int) -> RawRequest:
        person = next(self._actors[client])
        # A marker must move, so it waits for a person who has something to mark.
        if self._due_markers and (request := self._mark_read(person)):
            self._due_markers -= 1
            return request
        while (kind := next(self._kinds)) == "marker":
            self._due_markers += 1
        return self._builders[kind](self._random.choice(person.memberships))

    def note_outcome(self, command: tuple[str, _Member], response: bytes | None) -> None:
        kind, member = command
        if kind == "marker":
            member.is_marking = False
            return
        if response is None:
            return

        chat = member.chat
        seq = int(_SEQ.findall(response)[0])
        self._lengths[chat.chat_id] = max(seq, self._lengths[chat.chat_id])
        if kind != "text":
            chat.last_change = seq
        if kind in ("text", "reply"):
            member.last_text = seq
            chat.window.popleft()
            insort(chat.window, seq)  # responses can overtake each other

    # --- writes --------------------------------------------------------------------------------------------------

    def _send(self, member: _Member) -> RawRequest:
        return member.tab.post(member.chat.chat_id, {"text": self._text(member.chat)}, ("text", member))

    def _reply(self, member: _Member) -> RawRequest:
        return self._post_about(member, "reply", self._recent(member.chat), self._text(member.chat))

    def _react(self, member: _Member) -> RawRequest:
        return self._post_about(member, "react", self._recent(member.chat), REACTION)

    def _edit(self, member: _Member) -> RawRequest:
        return self._post_about(member, "edit", member.last_text, self._text(member.chat))

    def _post_about(self, member: _Member, kind: str, seq: int, text: str) -> RawRequest:
        return member.tab.post(member.chat.chat_id, {"text": text, "kind": kind, "about": seq}, (kind, member))

    def _mark_read(self, person: _Person) -> RawRequest | None:
        """Return a request that moves the marker of one of the person's chats, or None if that chat has no news."""
        member = self._random.choice(person.memberships)
        newest = self._lengths[member.chat.chat_id]
        if member.is_marking or member.read == newest:
            return None
        member.is_marking = True
        member.read = newest
        return member.tab.mark_read(member.chat.chat_id, newest, ("marker", member))

    def _text(self, chat: _Chat) -> str:
        text = next(self._texts)
        if "*" in text:
            chat.markup = text
        return text

    def _recent(self, chat: _Chat) -> int:
        return chat.window[-self._random.randint(1, RECENT)]

    # --- reads ---------------------------------------------------------------------------------------------------

    def _read_changed_item(self, member: _Member) -> RawRequest:
        seq = member.chat.last_change
        return self._read(member, timeline=b"seqs=%d" % seq, log=b"after=%d&limit=1" % (seq - 1))

    def _read_newest_page(self, member: _Member) -> RawRequest:
        end = self._lengths[member.chat.chat_id] + 1
        around_unread = b"around=%d&limit=%d" % (self._recent(member.chat), PAGE)
        return self._read(member, timeline=around_unread, log=b"before=%d&limit=%d" % (end, PAGE))

    def _read_open_page(self, member: _Member) -> RawRequest:
        query = b"after=%d&limit=%d" % (member.chat.window[0] - 1, MAX_WINDOW)
        return self._read(member, timeline=query, log=query)

    def _read(self, member: _Member, *, timeline: bytes, log: bytes) -> RawRequest:
        """Return a read of the chat with one of these queries."""
        if self.uses_timeline:
            return member.tab.get(b"/v1/chats/%d/timeline?%b" % (member.chat.chat_id, timeline))
        return member.tab.get(b"/v1/chats/%d/messages?%b" % (member.chat.chat_id, log))


class TeamOnLog(Team):
    """The same mix without the timeline, so that every release gets identical requests."""

    uses_timeline = False


async def _has_timeline(endpoints: Endpoints, token: str, chat: int) -> bool:
    """Return whether all nodes serve the timeline of a chat. Raises ``BenchmarkError``."""
    headers = {"Authorization": f"Bearer {token}"}
    async with open_http(RESPONSE_TIMEOUT_S) as http:
        for url in endpoints.urls.values():
            try:
                response = await http.get(f"{url}/v1/chats/{chat}/timeline", headers=headers)
            except httpx2.RequestError as error:
                raise BenchmarkError(f"{url} does not respond: {error}") from error
            if response.status_code == 404:
                return False
    return True


def _texts(random: Random, usernames: Sequence[str]) -> list[str]:
    """Return texts of about 60 characters, some of which have Markdown or a mention."""
    vocabulary = ["".join(random.choices(ascii_lowercase, k=random.randint(2, 8))) for _ in range(WORDS)]
    weights = [*accumulate(1 / rank for rank in range(1, WORDS + 1))]  # Zipf's law
    texts = []
    for _ in range(TEXTS):
        words = random.choices(vocabulary, cum_weights=weights, k=random.randint(2, 18))
        if random.random() < MARKUP_SHARE:
            words[-1] = f"**{words[-1]}**"
        if random.random() < MENTION_SHARE:
            words[0] = f"@{random.choice(usernames)}"
        texts.append(" ".join(words))
    return texts
