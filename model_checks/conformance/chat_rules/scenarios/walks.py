"""Random walks, which mix all commands with retries, batches, old entries, wrong clocks, restarts and snapshots.

Arguments are mostly drawn from the current state, so that most commands get past the first checks.
"""

from collections.abc import Callable
from random import Random
from typing import Any

from telegraft.impl.chat.commands.batch_entry import can_batch
from telegraft.model_checks.conformance.chat_lockstep import request_of, stamped, to_impl
from telegraft.model_checks.conformance.chat_rules import steps
from telegraft.model_checks.conformance.chat_rules.arguments import REQUESTS, UNKNOWN_ID, Values, choices_for, each_file
from telegraft.model_checks.conformance.chat_rules.driver import CONTENTS, PASSWORD, QUOTA_BYTES, Driver
from telegraft.model_checks.conformance.chat_rules.steps import Event
from telegraft.spec import chat
from telegraft.spec.chat import account_types, file_types, timeline, user_views
from telegraft.spec.chat.account_rules import sessions
from telegraft.spec.chat.account_types import Command, InSession

LENGTH = 300

NAMES = ("ann", "bob", "cat", "anna", "b.", "dan")
TEXTS = (
    "tea",
    "Tea and milk",
    "@ann tea",
    "milk, @Bob and @cat.",
    "2 @anna @dan",
    "`@ann` @b.",
    "th\u00e9 " * 110,
    "@all tea",
)
CLOCK_JUMPS_MS = (1, 300_000, chat.LOG_TIME_STEP_MS, chat.LOG_TIME_STEP_MS + 1, chat.RETENTION_MS)
EVENTS = (*[Event.COMPARE_STATES, Event.COMMIT] * 4, Event.ROLL_BACK, Event.RESTART, Event.NEW_TERM, Event.PURGE)

WRITES = tuple(kind for kind in REQUESTS if "proposed_id" in kind._fields)
QUERIES = tuple(kind for kind in REQUESTS if kind not in WRITES)
WEIGHTS: dict[type, float] = {
    chat.Send: 8,
    chat.SendAbout: 14,
    chat.Manage: 10,
    chat.Join: 6,
    chat.Invite: 4,
    chat.Leave: 2,
    chat.Describe: 2,
    user_views.MoveMarker: 2,
    account_types.CloseAccount: 0.5,
    account_types.SetAdministrator: 0.5,
    chat.SendAsBot: 0.2,  # ``_alert`` sends it with the right token
    account_types.DropPushSubscription: 0.3,
    account_types.RecordPushes: 0.3,
    account_types.UnsubscribePush: 0.3,
    account_types.RevokeJoinLink: 0.3,
}
"""How often a write is drawn, if not with weight 1."""


def walk(driver: Driver, seed: str) -> None:
    _Walk(driver, Random(seed)).run()


class _Walk:
    def __init__(self, driver: Driver, random: Random) -> None:
        self._driver = driver
        self._random = random
        self._users: list[int] = []  # closed accounts too
        self._writes: list[Command] = []
        self._queries: list[Command] = []
        # Each walk favors other commands, so that some go far in one direction.
        self._weights = [WEIGHTS.get(kind, 1) * random.choice((0.2, 1, 1, 3)) for kind in WRITES]

    def run(self) -> None:
        driver = self._driver
        for event in (Event.SMALL_LIMITS, Event.UNSUBSCRIBE):
            if self._chance(0.4):
                driver.take(event)
        self._users += driver.register(*NAMES[:3]) + driver.create_users(NAMES[3])
        for _ in range(2):
            driver.create_chat(*self._random.sample(self._users, 3))
        self._write()
        self._query()

        moves: dict[Callable[[], object], float] = {
            self._write: 45,
            self._query: 25,
            self._repeat_write: 8,
            self._repeat_query: 6,
            self._batch: 4,
            self._several_entries: 3,
            self._share: 2,
            self._alert: 3,
            self._join_by_link: 1,
            self._list_chats: 4,
            self._catch_up: 4,
            self._search: 1,
            lambda: driver.wait(chat.RETENTION_MS // 2): 1,
            lambda: driver.take(self._random.choice(EVENTS)): 6,
            lambda: driver.take(Event.SNAPSHOT): 0.2,
        }
        current = chat.RULES_V11
        earlier = [0, chat.RULES_V6, chat.RULES_V7, chat.RULES_V10]
        upgrades = ([current], [*earlier[2:], current], [0, current], [*earlier, current])
        versions = self._random.choice(upgrades)
        for number, move in enumerate(self._random.choices(list(moves), list(moves.values()), k=LENGTH)):
            driver.rules_version = versions[number * len(versions) // LENGTH]
            driver.step_limit = self._random.choice((0, 1, 2, 3, 10))
            move()

    # --- moves -------------------------------------------------------------------------------------------------

    def _write(self) -> None:
        reply = self._driver.write(stamped(self._draw_write(), self._stamp()))
        if isinstance(reply, chat.UserCreated):
            self._users.append(reply.user_id)

    def _query(self) -> None:
        self._queries.append(self._draw(self._random.choice(QUERIES), self._values()))
        self._driver.do(self._queries[-1])

    def _repeat_write(self) -> None:
        self._driver.write(stamped(self._earlier_write(), self._stamp()))

    def _repeat_query(self) -> None:
        self._driver.do(self._random.choice(self._queries))

    def _several_entries(self) -> None:
        writes = [self._draw_write(), self._draw_write(), self._earlier_write()]
        self._driver.write(*(stamped(write, self._stamp()) for write in writes))

    def _batch(self) -> None:
        """Put messages and markers of any users and chats into one entry, at times with another write."""
        values = self._values()
        writes: list[Command] = []
        for _ in range(self._random.randint(1, 5)):
            if self._chance(0.4):
                values = self._values()
            length = chat.chat_of(self._driver.state.chat, values["chat_id"][0]).as_of
            own: Values = {
                "txn_id": [self._driver.unique()],
                "seq": [length + 1] if writes and self._chance(0.4) else values["seq"],  # one of the same entry
                "SendAbout.kind": ["reply", "react", "edit"],
            }
            writes.append(self._draw(self._random.choice((chat.Send, *steps.SHARING)), {**values, **own}))
        self._writes += writes

        other = self._earlier_write() if self._chance(0.5) else self._draw_write()
        translated: Any = to_impl(other)
        if self._chance(0.5) and can_batch([translated]):
            writes.insert(self._random.randint(0, len(writes)), other)
        stamp = self._stamp()
        self._driver.take(steps.Batch(tuple(stamped(write, stamp) for write in writes), stamp))

    def _share(self) -> None:
        """Take the steps of sending a file, but now and then leave one out."""
        values = self._values()
        begun = self._driver.do(self._draw(file_types.BeginUpload, values))
        if not isinstance(begun, file_types.UploadBegun):
            return

        values = {**values, **each_file(begun.file_id), "txn_id": [self._driver.unique()]}
        for kind in (file_types.PutChunk, file_types.SendFiles):
            if self._chance(0.85):
                self._writes.append(self._draw(kind, values))
                self._driver.do(self._writes[-1])

    def _alert(self) -> None:
        """Create a webhook, and post with it."""
        values = self._values()
        webhook: Values = {"scope": ["webhook"], "only_chat": values["chat_id"], "secret": [self._driver.unique()]}
        token = self._driver.do(self._draw(account_types.MakeToken, {**values, **webhook}))
        if isinstance(token, account_types.SessionOpened):
            self._writes.append(InSession(token.session_id, request_of(self._draw(chat.SendAsBot, values))))
            self._driver.do(self._writes[-1])

    def _join_by_link(self) -> None:
        """Let an administrator, if there is one, issue a link, and register with it."""
        administrators = sorted(self._driver.state.administrators)
        if not administrators:
            return

        values = {**self._values(), "actor": administrators[:1], "secret": [self._driver.unique()]}
        for kind in (account_types.CreateJoinLink, account_types.RegisterByLink):
            self._writes.append(self._draw(kind, {**values, "username": [self._driver.unique()]}))
            reply = self._driver.do(self._writes[-1])
            if isinstance(reply, chat.UserCreated):
                self._users.append(reply.user_id)

    def _list_chats(self) -> None:
        """Ask for a user's counts, on which most writes have an effect."""
        self._driver.do(self._draw(user_views.ListOwnChats, {"actor": [self._random.choice(self._users)]}))

    def _catch_up(self) -> None:
        values = self._values()
        (actor,) = values["actor"]
        position = self._random.choice(values["after"])
        limit = self._random.choice((1, 3, 100))
        only_chat = self._random.choice(values["only_chat"])
        self._driver.take(steps.CatchUp(actor, position, limit, only_chat, self._session_of(actor)))

    def _search(self) -> None:
        text = self._random.choice(("tea", "MILK", "tea milk", "the", "2", "?"))
        self._driver.take(steps.Search(self._random.choice(self._users), text, self._random.choice((2, 100))))

    # --- arguments ---------------------------------------------------------------------------------------------

    def _chance(self, probability: float) -> bool:
        return self._random.random() < probability

    def _stamp(self) -> int:
        if self._chance(0.05):
            return 0  # of a leader whose clock is behind
        return self._driver.stamp(self._random.choice(CLOCK_JUMPS_MS) if self._chance(0.1) else 0)

    def _earlier_write(self) -> Command:
        return self._random.choice(self._writes[-3:] if self._chance(0.5) else self._writes)

    def _draw_write(self) -> Command:
        (kind,) = self._random.choices(WRITES, self._weights)
        self._writes.append(self._draw(kind, self._values()))
        return self._writes[-1]

    def _draw(self, kind: Any, values: Values) -> Command:
        request: account_types.Request = kind(*map(self._random.choice, choices_for(kind, values)))
        session = self._session_of(values["actor"][0])
        return InSession(session, request) if session else request

    def _session_of(self, actor: int) -> int:
        """Return a session for a request, or 0. Log in if the actor needs one."""
        state = self._driver.state
        if self._chance(0.03 if state.needs_sessions else 0.8):
            return 0
        if own := [session.session_id for session in state.sessions if session.user_id == actor]:
            return self._random.choice(own) if self._chance(0.3) else own[0]
        login = account_types.LogIn(actor, sessions.password_of(state, actor), self._driver.unique(), "phone")
        reply = self._driver.do(login)
        return reply.session_id if isinstance(reply, account_types.SessionOpened) else 0

    def _values(self) -> Values:
        """Choose a chat and an actor, and return values that make sense for them."""
        state = self._driver.state
        choice = self._random.choice
        subject = chat.Chat(UNKNOWN_ID, "", (), frozenset())
        if state.chat.chats and self._chance(0.97):
            subject = choice(state.chat.chats[:2] + state.chat.chats)
        actor = choice([*self._users, *sorted(subject.members), *[subject.owner or UNKNOWN_ID] * 2])

        texts = [message for message in subject.messages if message.kind in ("text", "reply", "react")]
        own = [message.seq for message in texts if message.author == actor]
        message_id = choice(texts).message_id if texts else 0
        file_ids = [file.file_id for file in state.files if file.chat_id == subject.chat_id] or [UNKNOWN_ID]
        limits = [0, 1, 2, 3, 100, 100]
        return {
            "actor": [actor],
            "chat_id": [subject.chat_id],
            "only_chat": [0, 0, subject.chat_id],
            "user_id": [*self._users, *self._users, actor, UNKNOWN_ID],
            "user_ids": [(choice(self._users), UNKNOWN_ID, choice(self._users))],
            "session_id": [UNKNOWN_ID, *(session.session_id for session in state.sessions)],
            "txn_id": ["reused" if self._chance(0.1) else self._driver.unique()],
            "seq": [self._random.randint(0, subject.as_of + 1), *own[:2] * 2, *(text.seq for text in texts[-3:])],
            "seqs": [tuple(range(max(subject.as_of - 3, 0), subject.as_of + 2))],
            "direction": timeline.DIRECTIONS,
            "text": TEXTS,
            "remark": TEXTS,
            "Describe.text": ["", "tea", "@ann"],
            "name": ["tea", "coffee", ""],
            "about": ["", "likes tea"],
            "username": NAMES,
            "password": [PASSWORD, "other hash", sessions.password_of(state, actor)],
            "secret": ["secret", "secret", self._driver.unique(), *(link.secret for link in state.join_links)],
            "may_write": [False, True],
            "scope": ["", "", *account_types.NARROW_SCOPES],
            "lasts_ms": [0, 1, chat.LOG_TIME_STEP_MS],
            "page": [chat.Page(choice((0, 0, 0, actor, subject.chat_id, message_id)), choice(limits))],
            "after": [0, message_id],
            "ReadMessages.after": [0, self._random.randint(0, subject.as_of + 1)],
            "before": [chat.ID_MAX, message_id],
            "limit": limits,
            "prefix": ["", "a", "ann", "b"],
            "ListUsers.after": ["", "", *NAMES],
            "file_id": file_ids,
            "file_ids": [(choice(file_ids),), tuple(file_ids[-2:])],
            "BeginUpload.name": ["tea.png", "@ann milk"],
            "size": [0, len(CONTENTS), len(CONTENTS)],
            "quota_bytes": [2 * len(CONTENTS), QUOTA_BYTES, QUOTA_BYTES],
            "data": [CONTENTS, CONTENTS[::-1]],
            "SendFiles.text": ["", choice(TEXTS)],
            "SendFiles.about": [0, *own[-1:]],
            "endpoint": ["phone", "laptop"],
            "positions": [tuple((stored.session_id, message_id) for stored in state.push_subscriptions)],
            "chat_ids": [(subject.chat_id,), tuple(each.chat_id for each in state.chat.chats[:2])],
            "link_id": [UNKNOWN_ID, *(link.link_id for link in state.join_links)],
        }
