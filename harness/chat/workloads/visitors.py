"""Runs visitors: a few users outside the recorded history who make every call of ``api_calls`` in chats of their own.

They call at random times, without waiting for each other, with every kind of credential: a login session, a user
header, a limited API token, or a token that has been revoked. What they remember only steers their arguments toward
objects that exist, and may be out of date. A simulation checks each of their requests against the specification; this
module checks only the plain requests, for which there is none.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import chain, cycle, islice
from random import Random
from typing import Final

import httpx2
import trio

from harness.chat.workloads.api_calls import ADMINISTRATIVE, CALLS, CLOSING, REVOKED, THEMES, UNRECORDABLE, Arguments
from harness.chat.workloads.chat import NO_SUCH_USER
from harness.chat.workloads.client_calls import CLIENT_ERRORS, PASSWORD, Service
from harness.chat.workloads.sessions import ADMINISTRATOR
from harness.run.recorded_calls import SetUpFailed
from harness.run.recorder import Recorder
from impl.api.parameters import CONSISTENCIES
from impl.chat import commands
from impl.client.client import Client
from impl.client.credentials import session_of, user_header
from impl.client.errors import NotDone, RequestInvalid, RequestRejected

NAMES: Final = ("ann", "bob", "eve")
"""The first owns the first chat and, if the cluster requires a login, is an administrator."""

PASSWORDS: Final = (PASSWORD, "another phrase for a visitor")
WORDS: Final = ("tea", "kettle", "steam")
TEXTS: Final = ("tea, @ann?", "@bob @eve the kettle is on", "Steam \\ TEA ☕", "@eve: kettle, steam and tea")

FIRST_CHAT: Final = ((0, "create_chat"), (1, "join"), (2, "join"), (1, "send"))
PRIVATE_CHAT: Final = ((1, "create_chat"), (1, "make_private"), (2, "join"))
END_OF_CHAT: Final = ((1, "delete"), (1, "leave"), (0, "give_role"), (0, "remove"), (0, "delete_chat"))
"""Visitors' numbers and their calls. With random arguments, the latter calls seldom succeed."""

BANNED_INVITER: Final = (
    (0, "create_private"),
    (0, "invite"),
    (2, "join"),
    (2, "invite", 1),
    (0, "ban"),
    (1, "invitations"),
    (1, "join"),
)
DEMOTED_ISSUER: Final = ((0, "reset_after_demotion", 0),)
"""Grants that end with the grantor's rights. A third item is the number of the visitor whom the call is about."""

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
QUOTA_REFUSALS: Final = {429: b"too-many-requests", 503: b"overloaded"}
"""By status, a part of the body with which the caller's quota may refuse any path that is not free."""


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
        self._weights, self._rate = weights, rate
        self._before_unrecordable = before_unrecordable
        self._unanswered = rng.sample([*weights], len(weights))  # the calls that have not had a response yet
        self._visitors: list[Visitor] = []
        self._lengths: dict[int, int] = {}  # of all chats that they ever had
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
        self._needs_login, caller = needs_login, self._service.caller_of(0)
        for number, name in enumerate(NAMES):
            request, process = {"username": name, "txn_id": name}, (FIRST_PROCESS + number) * recorder.lanes
            recorder.invoke(process, "create_user", request)
            created = await caller.register(request, PASSWORD, timeout_s=SET_UP_TIMEOUT_S)
            recorder.complete(process, created.outcome, created.value)
            if created.reply_type != "user_created":
                raise SetUpFailed(f"the user {name!r} could not be created: {created.value}")
            self._visitors.append(Visitor(name, int(created.reply["user_id"])))
        with suppress(*CLIENT_ERRORS):  # visitors make do with whatever exists
            if needs_login:
                await (await caller.client.log_in(ADMINISTRATOR, PASSWORD)).set_administrator(self._visitors[0].user_id)
            await self._follow(FIRST_CHAT + PRIVATE_CHAT)

    async def _follow(self, script: Sequence[tuple[int, str] | tuple[int, str, int]]) -> None:
        """Make calls in order, each about the newest chat, its last message and, by default, the last visitor."""
        for number, name, *subject in script:
            visitor, chat = self._visitors[number], next(reversed(self._lengths), 1)
            client = await self._own_client(visitor, self._service.client(0))
            arguments = replace(self._arguments(visitor), chat=chat, seq=self._lengths.get(chat, 1), txn={})
            arguments = replace(arguments, user=self._visitors[subject[0] if subject else -1].user_id, role="moderator")
            await self._call(name, visitor, client, arguments)

    async def run(self) -> None:
        """Start calls until ``stop`` is called, and then wait for them to end."""
        names, weights = [*self._weights], [*self._weights.values()]
        async with trio.open_nursery() as nursery:
            with self._calling:
                while True:
                    await trio.sleep(self._rng.expovariate(self._rate))
                    for name in self._rng.choices(names, weights, k=self._rng.choice((1, 1, 1, 3))):
                        if len(nursery.child_tasks) < MAX_OPEN_VISITS:
                            is_new = self._unanswered and self._rng.random() < 0.7
                            nursery.start_soon(self._visit, self._rng.choice(self._unanswered) if is_new else name)

    def stop(self) -> None:
        self._calling.cancel()

    async def burst(self, calls: int, margin_s: float, duration_s: float, node: int, rng: Random) -> None:
        """Make calls about one chat, many with one new token, and all reads and half of the writes on ``node``.

        After ``margin_s``, half of them begin at once, and often the last of this *volley* revokes the token. The
        others follow during ``duration_s`` and another margin."""
        visitor, chat, token = rng.choice(self._visitors), next(iter(self._lengths), 1), ""

        async def call(name: str, delay_s: float, actor: Visitor) -> None:
            await trio.sleep(margin_s + delay_s)
            caller = rng.choice(self._service.callers)
            client = caller.through[node] if name == "read" or rng.random() < 0.4 else caller.random_node(rng)[1]
            client = caller.client if name != "read" and rng.random() < 0.25 else client
            arguments = replace(self._arguments(actor), chat=chat, seq=self._lengths.get(chat, 1))
            if name in ("leave", "join"):
                name = "leave" if chat in actor.chats and actor is not self._visitors[0] else "join"
            with suppress(*CLIENT_ERRORS):
                if name == "end_session" and token:
                    arguments = replace(arguments, session=session_of(token))
                client = await self._own_client(actor, client)
                if actor is visitor and token and name != "end_session" and (delay_s < revoked_s or name == "read"):
                    client = client.in_session(token, actor.user_id)
                await self._call(name, actor, client, arguments)

        revoked_s = rng.choice((VOLLEY_S, VOLLEY_S, rng.uniform(0, duration_s + margin_s)))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(call, "send_many", 0.0, visitor)
            nursery.start_soon(call, "end_session", revoked_s, visitor)
            for number, name in enumerate(rng.choices([*BURST], [*BURST.values()], k=max(calls - 2, 0))):
                delay_s = rng.uniform(0, duration_s + margin_s if number % 2 else VOLLEY_S)
                nursery.start_soon(call, name, delay_s, rng.choice((visitor, *self._visitors)))
            with suppress(*CLIENT_ERRORS):
                token = await (await self._own_client(visitor, self._service.client(0))).make_token("a", scope="write")
                await self._service.through[node].in_session(token, visitor.user_id).read(chat)  # fills its caches

    async def tour(self, rounds: int) -> None:
        """Make rounds of calls without pauses. Every other round has a theme, and the rest go through all calls."""
        rng, people = self._rng, [*self._visitors]
        if self._needs_login:
            people += [Visitor(ADMINISTRATOR, int(NO_SUCH_USER))] * 2  # its token identifies it
        others = [name for name in rng.sample([*CALLS], len(CALLS)) if name not in CLOSING]
        themes, deck = cycle(rng.sample(THEMES, len(THEMES))), cycle(others)

        async def work(names: Iterator[str], chat: int) -> None:
            for name in names:
                is_privileged = name in (*ADMINISTRATIVE, "register")
                with suppress(*CLIENT_ERRORS):
                    await self._make_stop(name, rng.choice(people if is_privileged else self._visitors), chat)

        for number in range(rounds):
            if not set.intersection(*({*visitor.chats} for visitor in self._visitors)):
                with suppress(*CLIENT_ERRORS):
                    await self._follow(FIRST_CHAT)
            theme = () if number % 2 else next(themes)
            names = islice(chain(theme, rng.choices(theme, k=ROUND_CALLS)) if theme else deck, ROUND_CALLS)
            chat = max(self._lengths, key=lambda one: sum(one in each.chats for each in people), default=1)
            async with trio.open_nursery() as nursery:
                for _ in range(rng.choice((1, 1, 2, 4))):
                    nursery.start_soon(work, names, chat)
        await work(iter((*CLOSING, *rng.sample(others, ROUND_CALLS))), next(reversed(self._lengths), 1))

    async def _make_stop(self, name: str, visitor: Visitor, chat: int) -> None:
        """Make one call of a tour, mostly about this chat and the caller's last text. Some reads are conditional."""
        rng, (method, path) = self._rng, CALLS[name].route.split()
        if CALLS[name].shown_by == REVOKED or rng.random() < 0.1:
            return await self._visit(name)
        client = await self._own_client(visitor, rng.choice(self._service.callers).client)
        arguments = self._arguments(visitor)
        if rng.random() < 0.85:
            author = visitor if chat in visitor.texts and rng.random() < 0.7 else rng.choice(self._visitors)
            arguments = replace(arguments, chat=chat, seq=author.texts.get(chat, arguments.seq))
        if name == "register" and rng.random() < 0.5:
            arguments = replace(arguments, word=f"guest{rng.randrange(100)}")
        if method == "GET" and rng.random() < 0.25:
            return await self._get(client, (path + QUERY_STRINGS.get(path, "")).format_map(vars(arguments)))
        return await self._call(name, visitor, client, arguments)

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
                client, visitor = await self._service.client(0).log_in(ADMINISTRATOR, PASSWORD), self._visitors[-1]
                for name in ADMINISTRATIVE:
                    await self._call(name, visitor, client, self._arguments(visitor))

    async def _visit(self, name: str) -> None:
        """Make a call as a random visitor, often between two calls on another node that show its effect."""
        rng, shown_by = self._rng, CALLS[name].shown_by
        visitor = rng.choice([self._visitors[0], *self._visitors])
        caller = rng.choice(self._service.callers)
        client, witness = rng.choice((caller.client, caller.random_node(rng)[1])), caller.random_node(rng)[1]
        with suppress(*CLIENT_ERRORS):
            client = await self._own_client(visitor, client)
            if not visitor.chats and "{chat}" in CALLS[name].route:
                await self._call(rng.choice(("join", "create_chat")), visitor, client, self._arguments(visitor))
            arguments = self._arguments(visitor)
            token = client.token
            if shown_by == REVOKED or rng.random() < 0.1:
                token = await self._new_token(visitor, client, arguments.chat)
                arguments = replace(arguments, session=session_of(token))
            if shown_by == REVOKED:
                shown_by = rng.choice(("read", "read", "send", "send_many", "chats", "search", "poll"))
            else:
                token = rng.choice((token, rng.choice(["", *visitor.tokens]))) if rng.random() < 0.4 else token
                client = client.in_session(token, visitor.user_id)
                shown_by = rng.choice((shown_by, ""))
            witness = witness.in_session(token, visitor.user_id)
            for step, through in ((shown_by, witness), (name, client), (shown_by, witness)):
                if step:
                    await self._call(step, visitor, through, arguments)

    async def _own_client(self, visitor: Visitor, client: Client) -> Client:
        """Return ``client`` acting as the visitor, who logs in first if that is required, and otherwise sometimes."""
        if not visitor.session and (self._needs_login or self._rng.random() < 0.3):
            with suppress(RequestInvalid):
                visitor.session = await self._log_in(visitor, client)
        return client.in_session(visitor.session, visitor.user_id)

    async def _log_in(self, visitor: Visitor, client: Client) -> str:
        try:
            token = (await client.log_in(visitor.name, visitor.password)).token
        except RequestInvalid:  # the password was changed
            visitor.password = PASSWORDS[visitor.password == PASSWORD]
            raise
        visitor.tokens.append(token)
        return token

    async def _new_token(self, visitor: Visitor, client: Client, chat: int) -> str:
        """Return the token of a further login session, or an API token with random limits."""
        rng = self._rng
        if rng.random() < 0.3:
            return await self._log_in(visitor, client)
        scope = rng.choice(("read", "write", "write", "post", "post", "webhook"))
        lasts_s = rng.choice((None, None, 1))
        only_chat = chat if scope == "webhook" else rng.choice((None, chat))
        token = await client.make_token("a program", scope=scope, chat_id=only_chat, lasts_s=lasts_s)
        visitor.tokens.append(token)
        return token

    def _arguments(self, visitor: Visitor) -> Arguments:
        rng, known = self._rng, [*self._lengths] or [1]
        chat = rng.choice((rng.random() < 0.85 and visitor.chats) or known)
        user, consistency = rng.choice(self._visitors).user_id, rng.choice(CONSISTENCIES)
        after, limit = rng.choice((None, None, user, chat)), rng.choice((None, 1, 2))
        return Arguments(
            user=user,
            username=visitor.name,
            administrator=user if self._needs_login else int(NO_SUCH_USER),
            chat=chat,
            seq=max(1, self._lengths.get(chat, 0) + rng.choice((1, 0, 0, 0, -1, -2, -4))),
            session=1,
            text=rng.choice(TEXTS),
            word=rng.choice(WORDS),
            role=rng.choice(sorted(commands.ROLES)),
            flag=rng.random() < 0.7,
            password=visitor.password,
            new_password=rng.choice(PASSWORDS),
            txn={"txn_id": rng.choice(WORDS)} if rng.random() < 0.15 else {},
            consistency=consistency,
            page={"after": after, "limit": limit, "consistency": consistency},
            limit=rng.choice((1, 2, 3, 250)),
            get=self._get,
        )

    async def _call(self, name: str, visitor: Visitor, client: Client, arguments: Arguments) -> None:
        """Make a call, and remember what its outcome says about the visitor's chats, session and password. Raises
        ``NotDone`` or ``OutcomeUnknown``."""
        if name in UNRECORDABLE:
            self._before_unrecordable()
        chat, result = arguments.chat, object()
        try:
            result = await CALLS[name].make(client, arguments)
        except RequestRejected as rejected:
            if rejected.reply.reason == "session-ended" and client.token == visitor.session:
                visitor.session = ""
            if rejected.reply.reason in ("not-a-member", "unknown-chat") and chat in visitor.chats:
                visitor.chats.remove(chat)
        except RequestInvalid:
            pass
        except NotDone as error:
            if len(client._nodes.urls) > 1 and error.reason != "overloaded":  # as at a rate limit
                self.not_done = self.not_done or f"a visitor's {name} fails although there is no fault: {error}"
            raise
        self._unanswered = [other for other in self._unanswered if other != name]
        match result:
            case commands.ChatCreated() | commands.ChatFound():
                self._lengths.setdefault(result.chat_id, 1)
                visitor.chats.append(result.chat_id)
            case commands.Posted():
                self._lengths[chat] = result.seq
                visitor.chats = [one for one in visitor.chats if (name, one) != ("leave", chat)]
                visitor.chats += [chat] * (name == "join")
                visitor.texts |= {chat: result.seq} if name in ("send", "reply") else {}
            case str():
                visitor.tokens.append(result)
            case None if name == "set_password":
                visitor.password = arguments.new_password

    async def _get(self, client: Client, path: str) -> None:
        """Request a path with the client's credentials. If the response has an ``ETag``, request it again with one."""
        assert client.user_id is not None
        url = self._rng.choice([*self._service.urls.values()]) + path
        headers = {"Authorization": f"Bearer {client.token}"} if client.token else user_header(client.user_id)
        with suppress(httpx2.RequestError):
            known = "*" if "openapi" in path else '"none"'  # the document is too large to transfer
            for _ in range(2):
                response = await self._service.http.get(url, headers=headers | {"If-None-Match": known})
                self._check(path, response, known)
                if response.status_code != 200 or "ETag" not in response.headers:
                    return
                known = self._rng.choice((response.headers["ETag"], self._rng.choice([*self._bodies])))

    def _check(self, path: str, response: httpx2.Response, known: str) -> None:
        """Check the response to a plain request, whose ``If-None-Match`` was ``known``."""
        status, etag = response.status_code, response.headers.get("ETag")
        allowed = next((statuses | {304} for end, statuses in STATUSES.items() if path.endswith(end)), {status} - {500})
        error = ""
        is_at_connection_limit = status == 503 and b"connections open" in response.content
        is_over_quota = status in QUOTA_REFUSALS and QUOTA_REFUSALS[status] in response.content
        if status not in allowed and not is_at_connection_limit and (path.endswith(FREE_PATHS) or not is_over_quota):
            error = "an unexpected status"
        elif (status == 304) != (etag is not None and known in (etag, "*")):
            error = f"the ETag {etag} for If-None-Match {known}"
        if status == 200 and etag and self._bodies.setdefault(etag, response.content) != response.content:
            error = f"the ETag {etag} of a different body"
        if error and not self.violation:
            self.violation = f"GET {response.url} returned {status} with {error}"
