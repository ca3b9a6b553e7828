"""Runs visitors: a few users outside the recorded history who make every call of ``api_calls`` in chats of their own.

They call at random times, without waiting for each other, with every kind of credential: a login session, a user
header, a limited API token, or a token that has been revoked. What they remember only steers their arguments toward
objects that exist, and may be out of date. A simulation checks each of their requests against the specification; this
module checks only the plain requests, for which there is none.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import chain, cycle, islice
from random import Random
from typing import Any, Final, NamedTuple, get_args

import httpx2
import trio

from telegraft.harness.chat.workloads.api_calls import (
    ADMINISTRATIVE,
    CALLS,
    CLOSING,
    DRAWN_CALLS,
    REVOKED,
    THEMES,
    UNRECORDABLE,
    Arguments,
)
from telegraft.harness.chat.workloads.chat import NO_SUCH_USER
from telegraft.harness.chat.workloads.client_calls import CLIENT_ERRORS, PASSWORD, Service
from telegraft.harness.chat.workloads.files import SIZES, Uploaded
from telegraft.harness.chat.workloads.sessions import ADMINISTRATOR
from telegraft.harness.chat.workloads.websocket_client import credential_headers
from telegraft.harness.workloads.recorded_calls import SetUpFailed
from telegraft.harness.workloads.recorder import Recorder
from telegraft.impl.api.parameters import CONSISTENCIES
from telegraft.impl.chat import commands
from telegraft.impl.client.client import Client
from telegraft.impl.client.credentials import session_of
from telegraft.impl.client.errors import NotDone, RequestInvalid, RequestRejected
from telegraft.impl.client.join_links import NewJoinLink
from telegraft.impl.client.options import NotificationLevel, Role, Scope
from telegraft.impl.http import problems
from telegraft.impl.node import reasons

NAMES: Final = ("ann", "bob", "eve")
"""The first owns the first chat and, if the cluster requires a login, is an administrator."""

PASSWORDS: Final = (PASSWORD, "another phrase for a visitor")
WORDS: Final = ("tea", "kettle", "steam")
TEXTS: Final = ("tea, @ann?", "@bob @eve the kettle is on", "Steam \\ TEA ☕", "@eve: kettle, steam and tea")

LEVELS: Final = sorted(get_args(NotificationLevel))

ANN, BOB, EVE = range(len(NAMES))


class Step(NamedTuple):
    """A call of a script. ``actor`` and ``subject``, whom the call is about, are numbers of visitors."""

    actor: int
    call: str
    subject: int = EVE


FIRST_CHAT: Final = (Step(ANN, "create_chat"), Step(BOB, "join"), Step(EVE, "join"), Step(BOB, "send"))
PRIVATE_CHAT: Final = (Step(BOB, "create_chat"), Step(BOB, "make_private"), Step(EVE, "join"))
END_OF_CHAT: Final = (
    Step(BOB, "delete"),
    Step(BOB, "leave"),
    Step(ANN, "give_role"),
    Step(ANN, "remove"),
    Step(ANN, "delete_chat"),
)
"""Scripts of calls. With random arguments, the latter calls seldom succeed."""

BANNED_INVITER: Final = (
    Step(ANN, "create_private"),
    Step(ANN, "invite"),
    Step(EVE, "join"),
    Step(EVE, "invite", subject=BOB),
    Step(ANN, "ban"),
    Step(BOB, "invitations"),
    Step(BOB, "join"),
)
DEMOTED_ISSUER: Final = (Step(ANN, "reset_after_demotion", subject=ANN),)
"""Grants that end with the grantor's rights."""

BURST: Final = {"send": 2, "send_many": 4, "read": 4, "leave": 2, "join": 2, "delete": 1, "create_chat": 2}
"""The weights of the calls in a burst."""

VOLLEY_S: Final = 0.002
"""The time within which the calls of a volley begin."""

ROUND_CALLS: Final = 16
"""The number of calls in one round of a tour."""

QUERY_STRINGS: Final = {"/v1/search": "?text={word}", "/v1/users": "?ids={user}"}
"""The parameters that a path requires."""

MAX_OPEN_VISITS: Final = 4
"""Bounds the requests that pile up while there is no leader. Each costs CPU time for as long as a node retries it."""

SET_UP_TIMEOUT_S: Final = 10.0

FIRST_PROCESS: Final = 2_000_000
"""Multiplied by the client count, a process number that the recorded clients never reach."""

STATUSES: Final = {"/livez": {200}, "/readyz": {200, 503}, "/metrics": {200}, "/openapi.json": {200}}
"""The statuses of plain requests, by the end of their path. Other paths may have any but 500."""

FREE_PATHS: Final = ("/livez", "/readyz")
"""The paths that do not count toward the caller's quota."""


@dataclass
class Visitor:
    """What one visitor remembers."""

    name: str
    user_id: int
    password: str = PASSWORD
    session: str = ""  # the token of its login session; empty if it has none
    tokens: list[str] = field(default_factory=list)  # all that it ever had
    chats: list[int] = field(default_factory=list)
    texts: dict[int, int] = field(default_factory=dict)  # by chat, the number of the last message that it can edit


class Visitors:
    """The visitors of one run."""

    def __init__(
        self,
        service: Service,
        rng: Random,
        weights: Mapping[str, int],
        rate: float,
        before_unrecordable: Callable[[], None],
    ) -> None:
        """They start calls ``rate`` times per second, chosen from ``CALLS`` by ``weights``. ``before_unrecordable`` is
        called before each that is in ``UNRECORDABLE``."""
        self._service = service
        self._rng = rng
        self._weights = weights
        self._rate = rate
        self._before_unrecordable = before_unrecordable
        self._unanswered = rng.sample([*weights], len(weights))  # the calls that have not had a response yet
        self._visitors: list[Visitor] = []
        self._lengths: dict[int, int] = {}  # of all chats that they ever had
        self._files: dict[int, int] = {}  # by chat, the id of its newest file
        self._link: dict[str, Any] = {}  # the arguments that name the newest join link
        self._needs_login = False
        self._bodies: dict[str, bytes] = {}  # by ETag
        self._calling = trio.CancelScope()
        self.not_done = ""
        """Describes the first call that no node executed, although its client could choose among several."""
        self.violation = ""
        """Describes the first wrong response to a plain request; empty if there is none."""

    @property
    def people(self) -> Sequence[Visitor]:
        return self._visitors

    async def set_up(self, recorder: Recorder, *, needs_login: bool) -> None:
        """Register the visitors, as operations of the history, and give them two chats. Raises ``SetUpFailed``."""
        self._needs_login = needs_login
        caller = self._service.caller_of(0)
        for number, name in enumerate(NAMES):
            request = {"username": name, "txn_id": name}
            process = (FIRST_PROCESS + number) * recorder.lanes
            recorder.invoke(process, "create_user", request)
            created = await caller.register(request, PASSWORD, timeout_s=SET_UP_TIMEOUT_S)
            recorder.complete(process, created.outcome, created.value)
            if created.reply_type != "user_created":
                raise SetUpFailed(f"the user {name!r} could not be created: {created.value}")
            self._visitors.append(Visitor(name, int(created.reply["user_id"])))

        with suppress(*CLIENT_ERRORS):  # visitors make do with whatever exists
            if needs_login:
                administrator = await caller.client.log_in(ADMINISTRATOR, PASSWORD)
                await administrator.set_administrator(self._visitors[ANN].user_id)
            await self._follow(FIRST_CHAT + PRIVATE_CHAT)

    def _newest_chat(self) -> int:
        return next(reversed(self._lengths), 1)

    async def _follow(self, script: Sequence[Step]) -> None:
        """Make calls in order, each about the newest chat and its last message."""
        for step in script:
            visitor = self._visitors[step.actor]
            chat = self._newest_chat()
            client = await self._own_client(visitor, self._service.client(0))
            arguments = replace(
                self._arguments(visitor),
                chat=chat,
                seq=self._lengths.get(chat, 1),
                user=self._visitors[step.subject].user_id,
                role="moderator",
                txn={},
            )
            await self._call(step.call, visitor, client, arguments)

    async def run(self) -> None:
        """Start calls until ``stop`` is called, and then wait for them to end."""
        async with trio.open_nursery() as nursery:
            with self._calling:
                while True:
                    await trio.sleep(self._rng.expovariate(self._rate))
                    self._start_visits(nursery)

    def _start_visits(self, nursery: trio.Nursery) -> None:
        """Start one call, or a few at once. Calls that have not had a response yet are preferred."""
        count = self._rng.choice((1, 1, 1, 3))
        for name in self._rng.choices(list(self._weights), list(self._weights.values()), k=count):
            if len(nursery.child_tasks) >= MAX_OPEN_VISITS:
                return
            if self._unanswered and self._rng.random() < 0.7:
                name = self._rng.choice(self._unanswered)
            nursery.start_soon(self._visit, name)

    def stop(self) -> None:
        self._calling.cancel()

    async def burst(self, calls: int, margin_s: float, duration_s: float, node: int, rng: Random) -> None:
        """Make calls about one chat, many with one new token, and all reads and half of the writes on ``node``.

        After ``margin_s``, half of them begin at once, and often the last of this *volley* revokes the token. The
        others follow during ``duration_s`` and another margin."""
        visitor = rng.choice(self._visitors)
        chat = next(iter(self._lengths), 1)
        revoked_s = rng.choice((VOLLEY_S, VOLLEY_S, rng.uniform(0, duration_s + margin_s)))
        token = ""  # created below, while the calls wait for their time

        async def call(name: str, delay_s: float, actor: Visitor) -> None:
            await trio.sleep(margin_s + delay_s)
            client = self._burst_client(name, node, rng)
            arguments = replace(self._arguments(actor), chat=chat, seq=self._lengths.get(chat, 1))
            if name in ("leave", "join"):
                name = self._membership_change(actor, chat)
            if name == "end_session" and token:
                arguments = replace(arguments, session=session_of(token))

            suits_token = name == "read" or (name != "end_session" and delay_s < revoked_s)
            with suppress(*CLIENT_ERRORS):
                client = await self._own_client(actor, client)
                if token and suits_token and actor is visitor:
                    client = client.in_session(token, actor.user_id)
                await self._call(name, actor, client, arguments)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(call, "send_many", 0.0, visitor)
            nursery.start_soon(call, "end_session", revoked_s, visitor)
            names = rng.choices(list(BURST), list(BURST.values()), k=max(calls - 2, 0))
            for name, latest_s in zip(names, cycle((VOLLEY_S, duration_s + margin_s))):
                delay_s = rng.uniform(0, latest_s)
                actor = rng.choice((visitor, *self._visitors))
                nursery.start_soon(call, name, delay_s, actor)

            with suppress(*CLIENT_ERRORS):
                client = await self._own_client(visitor, self._service.client(0))
                token = await client.make_token("a", scope="write")
                await self._service.through[node].in_session(token, visitor.user_id).read(chat)  # fills its caches

    def _burst_client(self, name: str, node: int, rng: Random) -> Client:
        """Return a client that is pinned to ``node``. For a write, it may also use another node, or any."""
        caller = rng.choice(self._service.callers)
        if name == "read":
            return caller.through[node]

        if rng.random() < 0.4:
            pinned = caller.through[node]
        else:
            _, pinned = caller.random_node(rng)
        if rng.random() < 0.25:
            return caller.client
        return pinned

    def _membership_change(self, visitor: Visitor, chat: int) -> str:
        """Return "leave" for a member, and otherwise "join". The owner of the first chat never leaves."""
        if chat in visitor.chats and visitor is not self._visitors[ANN]:
            return "leave"
        return "join"

    async def tour(self, rounds: int) -> None:
        """Make rounds of calls without pauses. Every other round has a theme, and the rest go through all calls."""
        rng = self._rng
        people = [*self._visitors]
        if self._needs_login:
            people += [Visitor(ADMINISTRATOR, int(NO_SUCH_USER))] * 2  # its token identifies it
        others = [name for name in rng.sample([*DRAWN_CALLS], len(DRAWN_CALLS)) if name not in CLOSING]
        themes = cycle(rng.sample(THEMES, len(THEMES)))
        deck = cycle(others)

        async def work(names: Iterator[str], chat: int) -> None:
            for name in names:
                is_privileged = name in (*ADMINISTRATIVE, "register")
                actor = rng.choice(people if is_privileged else self._visitors)
                with suppress(*CLIENT_ERRORS):
                    await self._make_stop(name, actor, chat)

        for number in range(rounds):
            await self._ensure_common_chat()
            names: Iterator[str] = deck
            if number % 2 == 0:
                theme = next(themes)
                names = chain(theme, rng.choices(theme, k=ROUND_CALLS))

            # The workers share one iterator, so each call is made once.
            names = islice(names, ROUND_CALLS)
            chat = max(self._lengths, key=lambda chat: _member_count(chat, people), default=1)
            async with trio.open_nursery() as nursery:
                for _ in range(rng.choice((1, 1, 2, 4))):
                    nursery.start_soon(work, names, chat)

        last_round = chain(CLOSING, rng.sample(others, ROUND_CALLS))
        await work(last_round, self._newest_chat())

    async def _ensure_common_chat(self) -> None:
        """Create a chat with all visitors, unless they have one."""
        memberships = [set(visitor.chats) for visitor in self._visitors]
        if not set.intersection(*memberships):
            with suppress(*CLIENT_ERRORS):
                await self._follow(FIRST_CHAT)

    async def _make_stop(self, name: str, visitor: Visitor, chat: int) -> None:
        """Make one call of a tour, mostly about this chat and the caller's last text. Some reads are conditional."""
        rng = self._rng
        if CALLS[name].shown_by == REVOKED or rng.random() < 0.1:
            await self._visit(name)
            return

        client = await self._own_client(visitor, rng.choice(self._service.callers).client)
        arguments = self._arguments(visitor)
        if rng.random() < 0.85:
            is_about_own_text = chat in visitor.texts and rng.random() < 0.7
            author = visitor if is_about_own_text else rng.choice(self._visitors)
            arguments = replace(arguments, chat=chat, seq=author.texts.get(chat, arguments.seq))
        if name == "register" and rng.random() < 0.5:
            arguments = replace(arguments, word=f"guest{rng.randrange(100)}")

        method, path = CALLS[name].route.split()
        if method == "GET" and rng.random() < 0.25:
            template = path + QUERY_STRINGS.get(path, "")
            await self._get(client, template.format_map(vars(arguments)))
        else:
            await self._call(name, visitor, client, arguments)

    async def finish(self) -> None:
        """After all faults have healed, make the calls that lack a response, and those that need a privilege."""
        if "delete_chat" in self._weights:
            with suppress(*CLIENT_ERRORS):
                await self._follow(FIRST_CHAT + END_OF_CHAT)
        for name in [*self._unanswered]:
            await self._visit(name)

        for name, script in (("ban", BANNED_INVITER), ("reset_after_demotion", DEMOTED_ISSUER)):
            if name in self._weights:
                with suppress(*CLIENT_ERRORS):
                    await self._follow(script)

        if self._needs_login:
            with suppress(*CLIENT_ERRORS):
                client = await self._service.client(0).log_in(ADMINISTRATOR, PASSWORD)
                visitor = self._visitors[-1]
                for name in ADMINISTRATIVE:
                    await self._call(name, visitor, client, self._arguments(visitor))

    async def _visit(self, name: str) -> None:
        """Make a call as a random visitor, often between two calls on another node that show its effect."""
        rng = self._rng
        visitor = rng.choice([self._visitors[ANN], *self._visitors])
        caller = rng.choice(self._service.callers)
        _, pinned = caller.random_node(rng)
        client = rng.choice((caller.client, pinned))
        _, witness = caller.random_node(rng)

        with suppress(*CLIENT_ERRORS):
            client = await self._own_client(visitor, client)
            if not visitor.chats and "{chat}" in CALLS[name].route:
                await self._call(rng.choice(("join", "create_chat")), visitor, client, self._arguments(visitor))

            arguments = self._arguments(visitor)
            token = client.token
            revokes = CALLS[name].shown_by == REVOKED
            if revokes or rng.random() < 0.1:
                token = await self._new_token(visitor, client, arguments.chat)
                arguments = replace(arguments, session=session_of(token))

            if revokes:  # only the witness uses the token that ends
                shown_by = rng.choice(("read", "read", "send", "send_many", "chats", "search", "poll"))
            else:
                if rng.random() < 0.4:
                    older_token = rng.choice(["", *visitor.tokens])
                    token = rng.choice((token, older_token))
                client = client.in_session(token, visitor.user_id)
                shown_by = rng.choice((CALLS[name].shown_by, ""))

            witness = witness.in_session(token, visitor.user_id)
            if shown_by:
                await self._call(shown_by, visitor, witness, arguments)
            await self._call(name, visitor, client, arguments)
            if shown_by:
                await self._call(shown_by, visitor, witness, arguments)

    async def _own_client(self, visitor: Visitor, client: Client) -> Client:
        """Return ``client`` acting as the visitor, who logs in first if that is required, and otherwise sometimes."""
        if not visitor.session and (self._needs_login or self._rng.random() < 0.3):
            with suppress(RequestInvalid):
                visitor.session = await self._log_in(visitor, client)
        return client.in_session(visitor.session, visitor.user_id)

    async def _log_in(self, visitor: Visitor, client: Client) -> str:
        try:
            session = await client.log_in(visitor.name, visitor.password)
        except RequestInvalid:  # the password was changed, so the next login tries the other one
            visitor.password = next(password for password in PASSWORDS if password != visitor.password)
            raise
        visitor.tokens.append(session.token)
        return session.token

    async def _new_token(self, visitor: Visitor, client: Client, chat: int) -> str:
        """Return the token of a further login session, or an API token with random limits."""
        rng = self._rng
        if rng.random() < 0.3:
            return await self._log_in(visitor, client)

        scope: Scope = rng.choice(("read", "write", "write", "post", "post", "webhook"))
        lasts_s = rng.choice((None, None, 1))
        only_chat = chat if scope == "webhook" else rng.choice((None, chat))
        token = await client.make_token("a program", scope=scope, chat_id=only_chat, lasts_s=lasts_s)
        visitor.tokens.append(token)
        return token

    def _arguments(self, visitor: Visitor) -> Arguments:
        rng = self._rng
        if rng.random() < 0.85 and visitor.chats:
            chat = rng.choice(visitor.chats)
        else:
            chat = rng.choice(list(self._lengths) or [1])
        user = rng.choice(self._visitors).user_id
        consistency = rng.choice(CONSISTENCIES)
        after = rng.choice((None, None, user, chat))
        limit = rng.choice((None, 1, 2))

        return Arguments(
            user=user,
            username=visitor.name,
            administrator=user if self._needs_login else int(NO_SUCH_USER),
            chat=chat,
            seq=max(1, self._lengths.get(chat, 0) + rng.choice((1, 0, 0, 0, -1, -2, -4))),
            session=1,
            text=rng.choice(TEXTS),
            word=rng.choice(WORDS),
            role=rng.choice(sorted(get_args(Role))),
            flag=rng.random() < 0.7,
            password=visitor.password,
            new_password=rng.choice(PASSWORDS),
            txn={"txn_id": rng.choice(WORDS)} if rng.random() < 0.15 else {},
            consistency=consistency,
            page={"after": after, "limit": limit, "consistency": consistency},
            limit=rng.choice((1, 2, 3, 250)),
            get=self._get,
            file=self._files.get(chat, 1),
            size=SIZES[self._lengths.get(chat, 0) % len(SIZES)],  # a random choice would change every saved plan
            level=LEVELS[self._lengths.get(chat, 0) % len(LEVELS)],
            **self._link,
        )

    async def _call(self, name: str, visitor: Visitor, client: Client, arguments: Arguments) -> None:
        """Make a call, and remember what its outcome says about the visitor's chats, session and password. Raises
        ``NotDone`` or ``OutcomeUnknown``."""
        if name in UNRECORDABLE:
            self._before_unrecordable()

        try:
            result = await CALLS[name].make(client, arguments)
        except RequestRejected as rejected:
            reason = rejected.reply.reason
            if reason == "session-ended" and client.token == visitor.session:
                visitor.session = ""
            if reason in ("not-a-member", "unknown-chat") and arguments.chat in visitor.chats:
                visitor.chats.remove(arguments.chat)
        except RequestInvalid:
            pass
        except NotDone as error:
            if len(client._nodes.urls) > 1 and error.reason != reasons.OVERLOADED:  # as at a rate limit
                self.not_done = self.not_done or f"a visitor's {name} fails although there is no fault: {error}"
            raise
        else:
            self._remember(name, visitor, arguments, result)

        if name in self._unanswered:
            self._unanswered.remove(name)

    def _remember(self, name: str, visitor: Visitor, arguments: Arguments, result: object) -> None:
        """Note the effect of a successful call."""
        chat = arguments.chat
        match result:
            case commands.ChatCreated() | commands.ChatFound():
                self._lengths.setdefault(result.chat_id, 1)
                visitor.chats.append(result.chat_id)
            case commands.Posted():
                self._lengths[chat] = result.seq
                if name == "leave":
                    visitor.chats = [other for other in visitor.chats if other != chat]
                elif name == "join":
                    visitor.chats.append(chat)
                elif name in ("send", "reply"):
                    visitor.texts[chat] = result.seq
            case commands.UploadBegun() | Uploaded():
                self._files[chat] = result.file_id
            case NewJoinLink():
                self._link = {"link_id": result.link_id, "link": result.secret}
            case str():
                visitor.tokens.append(result)
            case None if name == "set_password":
                visitor.password = arguments.new_password

    async def _get(self, client: Client, path: str) -> None:
        """Request a path with the client's credentials. If the response has an ``ETag``, request it again with one."""
        assert client.user_id is not None
        url = self._rng.choice([*self._service.urls.values()]) + path
        headers = credential_headers(client.user_id, client.token)

        with suppress(httpx2.RequestError):
            known = "*" if "openapi" in path else '"none"'  # the document is too large to transfer
            for _ in range(2):
                response = await self._service.http.get(url, headers={**headers, "If-None-Match": known})
                self._check(path, response, known)
                if response.status_code != 200 or "ETag" not in response.headers:
                    return
                any_etag = self._rng.choice(list(self._bodies))
                known = self._rng.choice((response.headers["ETag"], any_etag))

    def _check(self, path: str, response: httpx2.Response, known: str) -> None:
        """Check the response to a plain request, whose ``If-None-Match`` was ``known``."""
        error = self._error_in(path, response, known)
        if error and not self.violation:
            self.violation = f"GET {response.url} returned {response.status_code} with {error}"

    def _error_in(self, path: str, response: httpx2.Response, known: str) -> str:
        """Return what is wrong with a response, or an empty string. Remember the body of a new ``ETag``."""
        if not _is_usual_status(path, response.status_code) and not _is_refused_by_limit(path, response):
            return "an unexpected status"

        etag = response.headers.get("ETag")
        if response.status_code == 200 and etag:
            first_body = self._bodies.setdefault(etag, response.content)
            if first_body != response.content:
                return f"the ETag {etag} of a different body"

        is_known = etag is not None and known in (etag, "*")
        is_not_modified = response.status_code == 304
        if is_not_modified != is_known:
            return f"the ETag {etag} for If-None-Match {known}"
        return ""


def _member_count(chat: int, visitors: Sequence[Visitor]) -> int:
    return len([visitor for visitor in visitors if chat in visitor.chats])


def _is_usual_status(path: str, status: int) -> bool:
    for ending, statuses in STATUSES.items():
        if path.endswith(ending):
            return status in statuses or status == 304
    return status != 500


def _is_refused_by_limit(path: str, response: httpx2.Response) -> bool:
    """Return whether a response is a refusal by the caller's quota or a connection limit, where that applies."""
    try:
        problem = dict(response.json())
    except ValueError, TypeError:
        return False

    is_overloaded = response.status_code == 503 and problem.get("reason") == reasons.OVERLOADED
    if path.endswith(FREE_PATHS):  # only a connection limit applies, and unlike a quota it closes the connection
        return is_overloaded and response.headers.get("Connection") == "close"

    is_rate_limited = response.status_code == 429 and problem.get("type") == problems.TOO_MANY_REQUESTS.type
    return is_overloaded or is_rate_limited
