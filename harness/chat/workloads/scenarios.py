"""Runs scenarios: sequences of calls that together use every command and query of the chat within seconds.

A random call seldom finds the state in which it matters, such as a join just after a ban. A scenario builds that state,
and then makes the calls that show the effect. It expects nothing: ``telegraft.harness.chat.replay`` checks every
response. The scenarios run concurrently and repeatedly, with the same three users, and insert random calls after their
first round.
"""

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from random import Random
from typing import Any, Final, NamedTuple

import httpx2
import trio

from telegraft.harness.chat.workloads.api_calls import ALL_CALLS, Arguments
from telegraft.harness.chat.workloads.chat import NO_SUCH_CHAT, NO_SUCH_USER
from telegraft.harness.chat.workloads.client_calls import CLIENT_ERRORS, PASSWORD, Service
from telegraft.harness.chat.workloads.files import LARGEST, THREE_CHUNKS, TWO_CHUNKS, Uploaded, download_all
from telegraft.harness.chat.workloads.sessions import ADMINISTRATOR
from telegraft.harness.chat.workloads.websocket_client import credential_headers
from telegraft.harness.randomness import substream
from telegraft.harness.workloads.recorded_calls import RETRY_PAUSE_S, SetUpFailed
from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import CHUNK_BYTES
from telegraft.impl.client.client import Client
from telegraft.impl.client.credentials import session_of
from telegraft.impl.client.errors import NotDone, OutcomeUnknown, RequestInvalid, RequestRejected
from telegraft.impl.client.join_links import NewJoinLink

CAST: Final = ("actor-1", "actor-2", "actor-3")
OWNER, MEMBER, OTHER = CAST
ADMIN: Final = "admin"  # if the cluster requires no login it has no administrator, and this is ``OWNER``
NEWCOMER: Final = "newcomer"  # the user whom the scenario created last, in its newest session
STRANGER: Final = "stranger"  # has no account
OLD_DEVICE: Final = "old device"  # that user in the session before
PROGRAM: Final = "program"  # the API token that the scenario created last
SLEEPER: Final = "sleeper"  # an API token from the setup, whose use a node records because an hour has passed

SECOND_PASSWORD: Final = "another phrase for a newcomer"
THIRD_PASSWORD: Final = "a third phrase, from an administrator"

STEP_PAUSE_S: Final = 0.15
"""The mean pause between two steps."""

ROUND_PAUSE_S: Final = 1.0
"""The pause after a round grows by this much each time, because the specification of a list scans all messages."""

WITNESS_TIMEOUT_S: Final = 0.3
"""For the query that shows a step's effect on a random node, which may be down."""

RANDOM_CALL_SHARE: Final = 0.2
SLEEPING_TOKENS: Final = 10

TOKEN_S: Final = 600
"""The lifetime of a token that is to be revoked. The call takes it from ``seq``."""


class Step(NamedTuple):
    """A call of ``ALL_CALLS`` about the scenario's newest chat, file and join link, and about ``user``."""

    actor: str
    call: str
    user: str = MEMBER
    arguments: Mapping[str, Any] = {}
    about: str = ""  # the name of the message that it refers to; empty for the chat's creation
    posts: str = ""  # a name for the message that it appends


def _calls(actor: str, *names: str, user: str = MEMBER, about: str = "", **arguments: Any) -> list[Step]:
    return [Step(actor, name, user, arguments, about) for name in names]


_SCRIPTED: Final[Mapping[str, Sequence[Step]]] = {
    "admission": [
        *_calls(OWNER, "create_chat"),
        *_calls(MEMBER, "chat_directory", "join"),
        *_calls(OWNER, "ban", "bans", "invite"),
        *_calls(MEMBER, "read", "join"),
        *_calls(OWNER, "unban", "make_private", "invite", "invited"),
        *_calls(MEMBER, "invitations", "decline", "join"),
        *_calls(OWNER, "invite", "uninvite"),
        *_calls(MEMBER, "join"),
        *_calls(OWNER, "invite"),
        *_calls(MEMBER, "join", "rename"),
        *_calls(OWNER, "give_role", "roles"),
        *_calls(MEMBER, "set_topic", "members", "leave"),
        *_calls(OWNER, "remove", "delete_chat", "chats"),
    ],
    "grants": [
        *_calls(OWNER, "create_private", "invite", "make_post_token"),
        *_calls(MEMBER, "join", "invite", user=OTHER),
        Step(PROGRAM, "send", posts="report"),
        *_calls(PROGRAM, "ban", "delete", about="report"),
        *_calls(OWNER, "end_session", "make_webhook", user=PROGRAM),
        *_calls(PROGRAM, "send", "post_to_webhook", "read"),
        *_calls(OWNER, "give_role"),
        *_calls(MEMBER, "delete", about="report"),
        *_calls(OWNER, "ban"),
        *_calls(OTHER, "invitations", "join"),
        *_calls(OWNER, "unban", "invite"),
        *_calls(MEMBER, "join", "invite", user=OTHER),
        *_calls(OWNER, "remove"),
        *_calls(OTHER, "join"),
        *_calls(OWNER, "end_session", "delete_chat", user=PROGRAM),
    ],
    "messages": [
        *_calls(OWNER, "create_chat"),
        *_calls(MEMBER, "join"),
        Step(OWNER, "send", posts="offer"),
        *_calls(MEMBER, "mentions", "own_chats", "mark_read", "mute", "chat", "react", "search", about="offer"),
        *_calls(OWNER, "edit", about="offer", text="coffee instead"),
        *_calls(MEMBER, "search", "read_around", "reactions", "timeline_items", about="offer"),
        Step(MEMBER, "reply", about="offer", posts="answer"),
        *_calls(MEMBER, "timeline_after", about="answer"),
        *_calls(MEMBER, "export_account", "forget_own", "search", "read", "timeline"),
        Step(OWNER, "send", posts="mistake"),
        *_calls(OWNER, "delete", "export_chat", about="mistake"),
        *_calls(MEMBER, "unmute", "chat", "own_chats", "read_before", about="mistake"),
        Step(OWNER, "send", posts="typo"),
        *_calls(OWNER, "delete_once", about="typo"),
        *_calls(OWNER, "use_webhook", "post_to_webhook", "delete_chat"),
    ],
    "account": [
        *_calls(ADMIN, "register"),
        *_calls(NEWCOMER, "log_in", "make_token", "sessions", seq=TOKEN_S),
        *_calls(PROGRAM, "me", "set_profile"),
        *_calls(NEWCOMER, "end_session", user=PROGRAM),
        *_calls(PROGRAM, "me"),
        *_calls(NEWCOMER, "make_token", "end_other_sessions", seq=TOKEN_S),
        *_calls(PROGRAM, "me"),
        *_calls(NEWCOMER, "log_in", "set_password", new_password=SECOND_PASSWORD),
        *_calls(OLD_DEVICE, "me", "log_in"),
        *_calls(ADMIN, "reset_password", user=NEWCOMER, new_password=THIRD_PASSWORD),
        *_calls(NEWCOMER, "me", "log_in", "push_settings", password=THIRD_PASSWORD),
        *_calls(NEWCOMER, "subscribe_push", "unsubscribe_push", "subscribe_push", word="phone"),
        *_calls(NEWCOMER, "close_account", "me", password=THIRD_PASSWORD),
    ],
    "administration": [
        *_calls(OTHER, "set_profile", "me", "claim", "cluster", "user_directory"),
        *_calls(ADMIN, "close_registration", "registration"),
        *_calls(OTHER, "create_user"),
        *_calls(ADMIN, "open_registration", "promote", "administrators", user=OTHER),
        *_calls(OTHER, "reset_after_demotion", user=OTHER),
        *_calls(ADMIN, "demote", "cluster", user=OTHER),
        *_calls(SLEEPER, "me"),
        *_calls(ADMIN, "create_user", "reset_with_code", "guess_code", user=NEWCOMER),
        *_calls(NEWCOMER, "log_in", "open_direct", "create_chat", "send"),
        *_calls(NEWCOMER, "invite"),
        *_calls(OTHER, "join"),
        *_calls(ADMIN, "close_account_of", "forget", user=NEWCOMER),
        *_calls(OTHER, "roles", "invited", "read", "find_user", "users", user=NEWCOMER),
        *_calls(OTHER, "create_user", is_name_reused=True),
        *_calls(OTHER, "delete_chat"),
        *_calls(SLEEPER, "me"),
        *_calls(OWNER, "sessions"),
    ],
    "files": [  # its chats stay, for ``read_files``
        *_calls(OWNER, "create_chat", "send_files", size=TWO_CHUNKS),
        *_calls(MEMBER, "join"),
        Step(OWNER, "send_whole", arguments={"size": THREE_CHUNKS}, posts="photo"),
        *_calls(OTHER, "download", "join", "download", "leave", "download", offset=CHUNK_BYTES + 7),
        *_calls(OWNER, "edit", about="photo"),
        *_calls(MEMBER, "download_all", "search", "mentions"),
        *_calls(OWNER, "remove"),
        *_calls(MEMBER, "download"),
        *_calls(OWNER, "reply_files", "delete", "download", "upload_whole", "send_upload", about="photo"),
        *_calls(ADMIN, "remove_files"),
        *_calls(OWNER, "download", "timeline", "export_chat"),
    ],
    "uploads": [
        *_calls(OWNER, "create_chat"),
        *_calls(OTHER, "join", "begin_upload", "put_chunk", "send_upload", size=TWO_CHUNKS, offset=CHUNK_BYTES),
        *_calls(OTHER, "begin_upload", "put_chunk", size=TWO_CHUNKS, offset=CHUNK_BYTES),
        *_calls(OTHER, "put_chunk"),  # too short
        *_calls(OTHER, "put_chunk", "download", size=TWO_CHUNKS),
        *_calls(OWNER, "send_upload"),
        *_calls(OTHER, "put_chunk", "send_upload", "cancel_upload", "download", size=TWO_CHUNKS, word="other bytes"),
        *_calls(OTHER, *["begin_upload"] * 4, size=LARGEST),
        *_calls(ADMIN, "list_files"),
        *_calls(OTHER, "send_whole", "forget_own", "download", "file_usage", size=0),
        *_calls(OWNER, "upload_whole", "cancel_upload", "put_chunk", "send_upload", "upload_whole"),
        *_calls(OWNER, "send_whole", "delete_chat", "download", "file_usage", size=CHUNK_BYTES),
    ],
    "notifications": [
        *_calls(OWNER, "create_chat", "broadcast", "make_webhook"),
        *_calls(OTHER, "join"),
        Step(OTHER, "send", posts="question"),
        *_calls(OWNER, "reply", "send", about="question"),
        *_calls(OTHER, "chat", "set_notifications", "mute", "unmute", "chat"),
        *_calls(OTHER, "set_notifications", level="addressed"),
        Step(PROGRAM, "broadcast", posts="alert"),
        *_calls(OTHER, "reply", "own_chats", about="alert"),
        *_calls(PROGRAM, "post_to_webhook", text=f"Down, @{OWNER}"),
        *_calls(OWNER, "chat", "mentions", "send_dozens", "chat"),  # a node counts few messages in another way
        *_calls(OWNER, "end_session", "delete", "timeline", user=PROGRAM, about="alert"),
        *_calls(OTHER, "chat", "set_notifications", "export_chat", level="none"),
        *_calls(OTHER, "set_notifications", "leave", "join", "own_chats"),
        *_calls(OWNER, "delete_chat"),
    ],
    "links": [
        *_calls(ADMIN, "create_brief_link", "create_private", "create_link", "close_registration"),
        *_calls(STRANGER, "join_offer", "register_by_link"),
        *_calls(ADMIN, "open_registration", "links", "retry_after_revocation"),
        *_calls(STRANGER, "register_by_link"),
        *_calls(ADMIN, "broadcast", "promote", user=NEWCOMER),
        *_calls(NEWCOMER, "export_chat", "subscribe_push", "create_link", "end_other_sessions"),
        *_calls(STRANGER, "join_offer"),
        *_calls(NEWCOMER, "create_link"),
        *_calls(ADMIN, "demote", "links", "revoke_link", "delete_chat", user=NEWCOMER),
    ],
}

LEFT_TO_VISITORS: Final = (
    *("say_typing", "send_many", "parse_markdown"),
    *("status", "metrics", "livez", "readyz", "openapi", "openapi_at_root"),
)


def _other_calls() -> list[Step]:
    """Return a scenario for the calls that no other has. Each is about a member and that member's message, and is made
    by the member, the chat's owner and an administrator."""
    scripted = {step.call for steps in _SCRIPTED.values() for step in steps}
    steps = [Step(OWNER, "create_chat"), Step(MEMBER, "join"), Step(MEMBER, "send", posts="question")]
    for name in ALL_CALLS:
        if name not in scripted and name not in LEFT_TO_VISITORS:
            steps += [Step(actor, name, about="question") for actor in (MEMBER, OWNER, ADMIN)]
    return steps + _calls(OWNER, "read", "timeline", "delete_chat", "read")


SCENARIOS: Final[Mapping[str, Sequence[Step]]] = {**_SCRIPTED, "others": _other_calls()}

RANDOM_CALLS: Final = tuple(
    name for name, call in ALL_CALLS.items() if "{chat}" in call.route and name != "delete_chat"
)


class Identity(NamedTuple):
    user_id: int
    token: str = ""


NOBODY: Final = Identity(int(NO_SUCH_USER))


class Scenarios:
    """A run's scenarios. Call ``set_up``, ``run`` and ``stop``, and after the faults ``finish`` and ``read_files``."""

    def __init__(
        self,
        service: Service,
        seed: int,
        *,
        needs_login: bool,
        names: Collection[str] = SCENARIOS,
        step_pause_s: float = STEP_PAUSE_S,
    ) -> None:
        self.service = service
        self.needs_login = needs_login
        self.step_pause_s = step_pause_s
        self.cast: dict[str, Identity] = {}
        self.sleepers: list[Identity] = []
        self.chats_with_files: set[int] = set()
        self.files_read: set[int] = set()  # by ``read_files``
        self._names = names
        self._players = [_Player(self, name, substream(seed, "scenario", name)) for name in names]
        self._playing = trio.CancelScope()

    async def set_up(self) -> None:
        """Create the users and their tokens. Raises ``SetUpFailed``."""
        client = self.service.client(0)
        try:
            for name in CAST:
                if self.needs_login:
                    await client.create_user(name, password=PASSWORD)
                    self.cast[name] = await self._log_in(name)
                else:
                    created = await client.create_user(name)
                    self.cast[name] = Identity(created.user_id)

            owner = self.cast[OWNER]
            self.cast[ADMIN] = owner
            if self.needs_login:
                self.cast[ADMIN] = await self._log_in(ADMINISTRATOR)

            actors = {step.actor for name in self._names for step in SCENARIOS[name]}
            for _ in range(SLEEPING_TOKENS if SLEEPER in actors else 0):
                token = await _acting(client, owner).make_token(SLEEPER)
                self.sleepers.append(owner._replace(token=token))
        except CLIENT_ERRORS as error:
            raise SetUpFailed(f"the users of the scenarios could not be created: {error}") from error

    async def _log_in(self, name: str) -> Identity:
        return _identity_of(await self.service.client(0).log_in(name, PASSWORD))

    async def run(self) -> None:
        """Repeat the scenarios until ``stop`` is called."""
        with self._playing:
            async with trio.open_nursery() as nursery:
                for player in self._players:
                    nursery.start_soon(player.repeat)

    def stop(self) -> None:
        self._playing.cancel()

    async def finish(self) -> None:
        """Play each scenario once without faults, and leave registration open. The caller must limit the time."""
        async with self.service.open_patient_client() as client, trio.open_nursery() as nursery:
            for player in self._players:
                nursery.start_soon(player.finish, client)
        with suppress(*CLIENT_ERRORS):
            await _acting(self.service.client(0), self.cast[ADMIN]).set_registration(True)

    async def read_files(self, nodes: Collection[int]) -> None:
        """Download the files of all rounds from each of these nodes. The caller must limit the time."""
        for chat in sorted(self.chats_with_files):
            for node in sorted(nodes):
                await self._read_files_of(chat, self.service.through[node])

    async def _read_files_of(self, chat: int, client: Client) -> None:
        readers = [self.cast[name] for name in CAST]  # a random call may have ended any membership
        while readers:
            try:
                self.files_read.update(await download_all(_acting(client, readers[0]), chat))
                return
            except RequestRejected:
                del readers[0]
            except NotDone, RequestInvalid:
                await trio.sleep(RETRY_PAUSE_S)


class _Player:
    """Makes the calls of one scenario, and remembers the objects that they create."""

    def __init__(self, scenarios: Scenarios, name: str, rng: Random) -> None:
        self._scenarios = scenarios
        self._name = name
        self._steps = SCENARIOS[name]
        self._rng = rng
        self._done = 0  # steps, in all rounds
        self._created: dict[str, Identity] = {}
        self._username = name
        self._chat = int(NO_SUCH_CHAT)
        self._file = 1
        self._link: dict[str, Any] = {}  # the arguments that name the newest join link
        self._seqs: dict[str, int] = {}  # of the newest chat's messages, by name

    async def repeat(self) -> None:
        rng = self._rng
        while True:
            rounds, position = divmod(self._done, len(self._steps))
            if position == 0:
                await trio.sleep(rounds * ROUND_PAUSE_S)
            else:
                await trio.sleep(rng.uniform(0, 2 * self._scenarios.step_pause_s))
            if rounds and rng.random() < RANDOM_CALL_SHARE:
                await self._try_on_any_node(self._random_step())

            step = self._steps[position]
            await self._complete(step, [caller.client for caller in self._scenarios.service.callers])
            shown_by = ALL_CALLS[step.call].shown_by
            if shown_by in ALL_CALLS and ALL_CALLS[shown_by].route.startswith("GET "):
                await self._try_on_any_node(step._replace(call=shown_by))

    def _random_step(self) -> Step:
        choice = self._rng.choice
        return Step(choice(CAST), choice(RANDOM_CALLS), user=choice(CAST), about=choice([*self._seqs] or [""]))

    async def finish(self, client: Client) -> None:
        """Complete the current round and play another. A fault may have lost the only success of a command, whose
        retry was then rejected."""
        position = self._done % len(self._steps)
        rest = self._steps[position:] if position else ()
        for step in (*rest, *self._steps):
            await self._complete(step, [client])

    async def _complete(self, step: Step, clients: Sequence[Client]) -> None:
        """Repeat a call under one transaction id until it is answered."""
        arguments = replace(self._arguments(step), txn={"txn_id": f"{self._name}-{self._done}"})
        while True:
            with suppress(NotDone, OutcomeUnknown, httpx2.HTTPError):
                await self._call(step, self._rng.choice(clients), arguments)
                self._done += 1
                return
            await trio.sleep(RETRY_PAUSE_S)

    async def _try_on_any_node(self, step: Step) -> None:
        _, client = self._scenarios.service.caller_of(0).random_node(self._rng)
        with trio.move_on_after(WITNESS_TIMEOUT_S), suppress(NotDone, OutcomeUnknown, httpx2.HTTPError):
            await self._call(step, client, self._arguments(step))

    def _identity(self, role: str) -> Identity:
        if role == SLEEPER:
            return self._rng.choice(self._scenarios.sleepers)
        return (self._scenarios.cast | self._created).get(role, NOBODY)

    def _arguments(self, step: Step) -> Arguments:
        subject = self._identity(step.user)
        overrides = dict(step.arguments)
        if overrides.pop("is_name_reused", False):
            overrides["word"] = self._username
        elif ALL_CALLS[step.call].route == "POST /v1/users":
            overrides["word"] = f"{self._name}-{self._done}"

        usual = Arguments(
            user=subject.user_id,
            username=self._username,
            administrator=subject.user_id if self._scenarios.needs_login else NOBODY.user_id,
            chat=self._chat,
            seq=self._seqs.get(step.about, 1),
            session=session_of(subject.token) if subject.token else 1,
            text=f"Tea for @{MEMBER}, step {self._done}",
            word="tea",
            role="moderator",
            flag=step.call == "set_topic",
            password=PASSWORD,
            new_password=PASSWORD,
            txn={},
            consistency="linearizable",
            page={"after": None, "limit": None},
            limit=self._rng.choice((2, 20, 250)),
            get=self._get,
            file=self._file,
            **self._link,
        )
        return replace(usual, **overrides)

    async def _call(self, step: Step, client: Client, arguments: Arguments) -> None:
        actor = self._identity(step.actor)
        try:
            result = await ALL_CALLS[step.call].make(_acting(client, actor), arguments)
        except RequestInvalid, RequestRejected:
            return

        if step.call in ("send_files", "reply_files", "send_upload", "send_whole"):
            self._scenarios.chats_with_files.add(arguments.chat)
        elif step.call == "delete_chat":
            self._scenarios.chats_with_files.discard(arguments.chat)

        if isinstance(result, commands.UploadBegun | Uploaded):
            self._file = result.file_id
        match result:
            case commands.UserCreated():
                self._username = arguments.word
                self._created[NEWCOMER] = Identity(result.user_id)
            case Client():
                self._created[OLD_DEVICE] = self._identity(NEWCOMER)
                self._created[NEWCOMER] = _identity_of(result)
            case NewJoinLink():
                self._link = {"link_id": result.link_id, "link": result.secret}
            case str():
                self._created[PROGRAM] = actor._replace(token=result)
            case commands.ChatCreated():
                self._chat = result.chat_id
                self._seqs.clear()
            case commands.Posted() | Uploaded() if step.posts:
                self._seqs[step.posts] = result.seq

    async def _get(self, client: Client, path: str) -> None:
        service = self._scenarios.service
        url = self._rng.choice([*service.urls.values()]) + path
        response = await service.http.get(url, headers=credential_headers(client.user_id or 0, client.token))
        if response.is_server_error:
            response.raise_for_status()


def _acting(client: Client, identity: Identity) -> Client:
    return client.in_session(identity.token, identity.user_id)


def _identity_of(session: Client) -> Identity:
    assert session.user_id is not None
    return Identity(session.user_id, session.token)
