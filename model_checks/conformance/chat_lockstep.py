"""Runs the chat state machine and its specification in lockstep, and compares them after every step.

Commands are written in the specification's types, translated into the implementation's structs, encoded as log entries
and given to both sides. The replies are compared after each entry, and the whole logical state on request.

Types are paired by name, starting from ``telegraft.impl.chat.commands.DECLARATIONS``, and translated by position.
``MISMATCHES`` is empty if both sides have the same commands with the same fields in the same order.

Named tuples of different types are equal if their fields are, so ``same`` compares types as well. Stored responses are
compared by scope and body digest, which is all that the database keeps of a command. Expired ones are ignored.
So are the chunks of deleted files, but only until the state machine reports that it has purged them.

``telegraft.model_checks.conformance.chat_rules`` chooses the commands for ``telegraft model chat``.
"""

import hashlib
import re
import sqlite3
from collections.abc import Callable, Iterator, Sequence
from functools import cache
from itertools import takewhile
from typing import Any, NamedTuple, TypeAlias, cast, get_args

import msgspec

from telegraft.impl.chat import commands as impl
from telegraft.impl.chat.commands.batch_entry import BatchEntry, encode_batch
from telegraft.impl.chat.rules.accounts import SELECT_SESSION
from telegraft.impl.chat.rules.registration import EVERY_NAME
from telegraft.impl.chat.rules.reset_codes import SELECT_CODE
from telegraft.impl.chat.secrets import digest_of
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store.logical_state import RETENTION_MS
from telegraft.impl.raft.messages import Entry
from telegraft.spec import chat as spec
from telegraft.spec.chat import account_types, directory, file_types, files, old_rules, service, timeline, user_views

NO_OP = None
"""A step that stands for the empty entry with which a leader begins its term."""

LogCommand: TypeAlias = account_types.Write | account_types.InSession | None

SPECIFIED_ELSEWHERE = {
    impl.CatchUp: "spec.chat.subscriptions",
    impl.CustomCommand: "spec.chat.plugin",
    impl.CustomQuery: "spec.chat.plugin",
    impl.ListCustomDigests: "nowhere, because it reads rows that are not replicated",
}
"""The commands that this module does not compare, and where each is specified."""

DATED = (impl.Message, impl.TimelineItem, impl.Activity)
"""The types with the fields ``message_id`` and ``id_ahead_ms``."""

DERIVED = ("id_ahead_ms", "bot")
"""The specification derives these fields, and those after them, from its state; see ``check_derived``."""

SPEC_TYPES: dict[type, type] = {}
"""The specification's type for each compared command and reply, and for the records in them."""


def pair_with_spec(kind: Any) -> None:
    """Map a struct type, and those nested in its fields, to their specification types in ``SPEC_TYPES``. Raises
    ``AssertionError`` unless the specification has a type with the same name and the same fields."""
    for inner in get_args(kind):
        pair_with_spec(inner)
    if not isinstance(kind, type) or not issubclass(kind, msgspec.Struct) or kind in SPEC_TYPES:
        return
    name = kind.__name__
    fields = tuple(takewhile(lambda field: field not in DERIVED, kind.__struct_fields__))
    # ``user_views`` comes first, because it extends the chat's ``User`` and ``Users`` with profiles.
    modules = (user_views, account_types, directory, timeline, file_types, spec)
    found = next((vars(module)[name] for module in modules if name in vars(module)), None)
    assert found is not None, f"spec/chat/types.py: add {name} and its rule, here or in the modules beside it"
    assert found._fields == fields, (
        f"{name} has the fields {found._fields} in spec.chat and {fields} in impl.chat.commands: "
        "give both the same, in the same order"
    )
    SPEC_TYPES[kind] = found
    for field in msgspec.structs.fields(kind):
        pair_with_spec(field.type)


def _pair_declarations() -> Iterator[str]:
    """Fill ``SPEC_TYPES``, and yield the remedy for each command that has no counterpart."""
    specified = set(get_args(account_types.Request))
    for command, declared in impl.DECLARATIONS.items():
        if command in SPECIFIED_ELSEWHERE:
            continue
        try:
            for kind in (command, impl.Rejected, *declared.replies):
                pair_with_spec(kind)
        except AssertionError as error:
            yield str(error)
            continue
        if SPEC_TYPES[command] not in specified:
            file = SPEC_TYPES[command].__module__.removeprefix("telegraft.").replace(".", "/")
            yield f"{file}.py: add {command.__name__} to its union"

    for name in sorted({kind.__name__ for kind in specified} - {kind.__name__ for kind in impl.DECLARATIONS}):
        yield f"impl/chat/commands/declarations: declare {name}, which spec.chat has"


MISMATCHES = tuple(_pair_declarations())
"""They are not raised, because an error during the import would hide the results of many tests."""

IMPL_TYPES: dict[type, Any] = {theirs: ours for ours, theirs in SPEC_TYPES.items()}


class Divergence(AssertionError):
    """The specification and the implementation disagree. The message shows where, and both values."""

    def __init__(self, what: str, wanted: object, found: object) -> None:
        super().__init__(what, wanted, found)
        self.what = what
        self.wanted = wanted
        self.found = found

    def __str__(self) -> str:
        return f"{self.what}:\n  the specification says {self.wanted}\n  the state machine says {self.found}"


def expect(what: str, wanted: object, found: object) -> None:
    """Raise ``Divergence`` unless two values are the same. Of two sequences, it shows the first items that differ."""
    if same(wanted, found):
        return
    if type(wanted) is tuple and type(found) is tuple:
        at = next(n for n in range(len(wanted) + 1) if wanted[n : n + 1] != found[n : n + 1])
        raise Divergence(f"{what}, number {at}", wanted[at : at + 1], found[at : at + 1])
    raise Divergence(what, wanted, found)


def attempt[T](what: str, wanted: object, call: Callable[[], T]) -> T:
    """Return the result of a call of the implementation. The specification is total, so an exception diverges."""
    try:
        return call()
    except Divergence:
        raise
    except Exception as error:
        raise Divergence(what, wanted, f"raises {error!r}") from error


def same(ours: object, theirs: object) -> bool:
    """Return whether two values are equal and of the same type."""
    return type(ours) is type(theirs) and ours == theirs


# --- translation -----------------------------------------------------------------------------------------------


def to_impl(command: account_types.Command) -> impl.Command:
    """Translate a command of the specification into the implementation's struct."""
    if isinstance(command, account_types.InSession):
        inner: Any = to_impl(command.command)
        return (impl.WriteInSession if impl.is_write(inner) else impl.QueryInSession)(command.session_id, inner)
    fields = [to_impl(field) if type(field) in IMPL_TYPES else field for field in cast("Any", command)]
    return cast("impl.Command", IMPL_TYPES[type(command)](*fields))


def request_of(command: Any) -> Any:
    """Return a command without its session."""
    return command.command if isinstance(command, account_types.InSession) else command


def stamped(write: Any, proposed_id: int) -> Any:
    """Return a write of the specification with this stamp."""
    if isinstance(write, account_types.InSession):
        return write._replace(command=stamped(write.command, proposed_id))
    return write._replace(proposed_id=proposed_id)


def to_spec(value: object) -> Any:
    """Translate a reply of the state machine, or a part of one, into the specification's types."""
    if type(value) is impl.Message:
        return spec.Message(value.seq, value.message_id, value.kind, value.author, value.txn_id, value.text)
    if isinstance(value, msgspec.Struct):
        kind: Any = SPEC_TYPES[type(value)]
        return kind(*map(to_spec, msgspec.structs.astuple(value)[: len(kind._fields)]))
    return tuple(map(to_spec, value)) if type(value) is tuple else value


def check_derived(state: account_types.State, value: object) -> None:
    """Raise ``Divergence`` unless the fields that the specification's types lack are as specified."""
    check_dates(state.chat, value)
    check_files(state, value)
    check_bots(state.chat, value)


def check_dates(state: spec.State, value: object) -> None:
    """Raise ``Divergence`` unless every message and file in a value of the implementation has the specified time."""
    for record in _records_in(value, (*DATED, impl.StoredFile)):
        assigned_id = record.file_id if isinstance(record, impl.StoredFile) else record.message_id
        expect(f"id_ahead_ms of id {assigned_id}", spec.id_ahead_ms(state, assigned_id), record.id_ahead_ms)


def check_files(state: account_types.State, value: object) -> None:
    """Raise ``Divergence`` unless every message in a value of the implementation lists the specified files."""
    for message in _records_in(value, (impl.Message, impl.TimelineItem)):
        is_placeholder = isinstance(message, impl.TimelineItem) and message.deleted
        wanted = () if is_placeholder else files.files_of(state, message.message_id)
        expect(f"the files of message {message.message_id}", wanted, to_spec(message.files))


def check_bots(state: spec.State, value: object) -> None:
    """Raise ``Divergence`` unless every message and quote in a value of the implementation has the specified label."""
    chats = {message.message_id: subject for subject in state.chats if subject.bots for message in subject.messages}
    without_bots = spec.Chat(0, "", (), frozenset())
    for message in _records_in(value, (impl.Message, impl.TimelineItem)):
        subject = chats.get(message.message_id, without_bots)
        expect(f"the bot of message {message.message_id}", spec.bot_of(subject, message.seq), message.bot)
        if quote := getattr(message, "quote", None):
            expect(f"the bot that message {message.message_id} quotes", spec.bot_of(subject, quote.seq), quote.bot)


def _records_in(value: object, kinds: tuple[type, ...]) -> Iterator[Any]:
    if type(value) in kinds:
        yield value
    elif isinstance(value, tuple | list):
        for item in value:
            yield from _records_in(item, kinds)
    elif isinstance(value, msgspec.Struct):
        yield from _records_in(msgspec.structs.astuple(value), kinds)


# --- logical states --------------------------------------------------------------------------------------------


class LogicalResponse(NamedTuple):
    scope: bytes
    body: bytes
    reply_kind: str  # because NamedTuples of different types may be equal
    reply: account_types.Reply
    time_ms: int


class LogicalState(NamedTuple):
    """The chat state in a common form, in which the specification and the database are compared."""

    users: tuple[spec.User, ...]
    chats: tuple[spec.Chat, ...]
    responses: tuple[LogicalResponse, ...]  # ordered by scope
    last_id: int
    time_ms: int
    stamp_ms: int
    corrections: tuple[spec.Correction, ...]
    passwords: tuple[account_types.Password, ...]
    sessions: tuple[account_types.Session, ...]
    administrators: tuple[int, ...]
    claim: str
    markers: tuple[user_views.Marker, ...]
    closed_names: frozenset[str]  # digests, and ``EVERY_NAME`` while registration is closed
    profiles: tuple[user_views.Profile, ...]
    mutes: frozenset[tuple[int, int]]
    reset_codes: frozenset[account_types.ResetCode]
    offered_claims: frozenset[str]
    files: tuple[file_types.FileRecord, ...] = ()
    followed: frozenset[tuple[int, int]] = frozenset()
    push_subscriptions: tuple[account_types.PushSubscription, ...] = ()
    join_links: tuple[account_types.JoinLinkRecord, ...] = ()
    is_registration_opened: bool = False
    standby_claims: frozenset[str] = frozenset()


def specified_state(specified: account_types.State) -> LogicalState:
    """Convert the specification's chat state to the form in which it is compared with the database."""
    state = specified.chat
    responses = []
    for stored in state.responses:
        scope = msgspec.msgpack.encode(stored.scope)
        kind = type(stored.reply).__name__
        responses.append(LogicalResponse(scope, _body_digest(stored.command), kind, stored.reply, stored.time_ms))

    closed_names = frozenset(map(digest_of, state.closed_names))
    if specified.is_registration_closed:
        closed_names |= {EVERY_NAME}
    return LogicalState(
        users=state.users,
        chats=tuple(chat._replace(departed=frozenset()) for chat in state.chats),  # the database reads it off the log
        responses=tuple(sorted(responses)),
        last_id=state.last_id,
        time_ms=state.time_ms,
        stamp_ms=state.stamp_ms,
        corrections=state.corrections,
        passwords=tuple(sorted(specified.passwords)),
        sessions=specified.sessions,
        administrators=tuple(sorted(specified.administrators)),
        claim=specified.claim,
        markers=tuple(sorted(specified.personal.markers)),
        closed_names=closed_names,
        profiles=tuple(sorted(specified.personal.profiles)),
        mutes=specified.personal.mutes,
        reset_codes=frozenset(specified.reset_codes),
        offered_claims=specified.offered_claims,
        files=specified.files,
        followed=specified.personal.followed,
        push_subscriptions=specified.push_subscriptions,
        join_links=specified.join_links,
        is_registration_opened=specified.is_registration_opened,
        standby_claims=specified.standby_claims,
    )


def _body_digest(command: spec.Transaction) -> bytes:
    """Return the digest that every release stores for a command. It does not use the implementation's function: a
    change to that one would reject the retries that straddle an upgrade."""
    kind: type = type(command)
    name, fields = _body_layout(kind)
    body = [getattr(command, field) for field in fields] or [""]
    return hashlib.blake2b(msgspec.msgpack.encode((name, *body)), digest_size=32).digest()


@cache
def _body_layout(kind: Any) -> tuple[str, list[str]]:
    name = "_".join(re.findall("[A-Z][a-z]*", kind.__name__)).lower()
    left_out = ("actor", "chat_id", "username", "txn_id", "proposed_id", "private", "quota_bytes")
    return name, [field for field in kind._fields if field not in left_out]


def _implemented_chat(connection: sqlite3.Connection, chat_id: int, name: str) -> spec.Chat:
    def rows(columns: str, table: str, order: str = "") -> list[Any]:
        return connection.execute(f"SELECT {columns} FROM {table} WHERE chat_id = ? {order}", (chat_id,)).fetchall()

    messages = rows("seq, message_id, kind, author, txn_id, text", "messages", "ORDER BY message_id")
    log = tuple(spec.Message(*row) for row in messages)

    members = _users_in(connection, "members", chat_id)
    guests = _users_in(connection, "guests", chat_id) if rows("1", "private_chats") else None
    if rows("1", "implicit_guests"):
        guests = members.union(guests or ())

    # The creator owns a chat unless a row names someone else.
    if owners := _users_in(connection, "roles", chat_id, "role = 'owner'"):
        (owner,) = owners
    else:
        owner = log[0].author if log[0].kind == "create" else 0

    topics = rows("topic", "topics")
    return spec.Chat(
        chat_id=chat_id,
        name=name,
        messages=log,
        members=members,
        guests=guests,
        owner=owner,
        moderators=_users_in(connection, "roles", chat_id, "role = 'moderator'"),
        topic=topics[0][0] if topics else "",
        banned=_users_in(connection, "bans", chat_id),
        invitations=frozenset(rows("user_id, invited_by", "invitations")),
        replaced=frozenset(rows("user_id, invited_by", "replaced_invitations")),
        bots=tuple(rows("seq, label", "bot_messages", "ORDER BY seq")),
    )


def _implemented_responses(connection: sqlite3.Connection, since_ms: int) -> tuple[LogicalResponse, ...]:
    responses = []
    rows = connection.execute("SELECT scope, body, reply, time_ms FROM answers WHERE time_ms >= ?", (since_ms,))
    for scope, body, encoded, stored_ms in rows:
        if msgspec.msgpack.decode(scope)[0] == "custom":
            continue  # the plug-in's responses are specified elsewhere
        reply = to_spec(impl.decode_reply(encoded))
        responses.append(LogicalResponse(scope, body, type(reply).__name__, reply, stored_ms))
    return tuple(sorted(responses))


def _implemented_files(connection: sqlite3.Connection) -> tuple[file_types.FileRecord, ...]:
    rows = connection.execute(
        """
        SELECT file_id, chat_id, files.author, name, size, began_ms, iif(seq, message_id, 0), position, is_removed
        FROM files LEFT JOIN messages USING (chat_id, seq) ORDER BY file_id
        """
    )
    records = []
    for *columns, message_id, position, is_removed in rows.fetchall():
        file = file_types.FileRecord(*columns)
        file = file._replace(message_id=message_id, position=position, is_removed=bool(is_removed))
        if not is_removed:  # otherwise its chunks only await the purge
            chunks = connection.execute("SELECT number, data FROM file_chunks WHERE file_id = ?", (file.file_id,))
            file = file._replace(chunks=frozenset(chunks))
        records.append(file)
    return tuple(records)


def _implemented_subscriptions(connection: sqlite3.Connection) -> tuple[account_types.PushSubscription, ...]:
    """Return all rows, even one that has outlived its session, which the state machine's own query would hide."""
    rows = connection.execute(
        """
        SELECT session_id, user_id, endpoint, p256dh, auth, server_key, position
        FROM push_subscriptions LEFT JOIN sessions USING (session_id) ORDER BY session_id
        """
    )
    return tuple(account_types.PushSubscription(*row) for row in rows)


def _implemented_links(connection: sqlite3.Connection) -> tuple[account_types.JoinLinkRecord, ...]:
    select = "SELECT link_id, issuer, secret, label, chat_ids, ends_ms, uses FROM join_links ORDER BY link_id"
    return tuple(
        account_types.JoinLinkRecord(link_id, issuer, secret, label, tuple(msgspec.json.decode(chats)), ends_ms, uses)
        for link_id, issuer, secret, label, chats, ends_ms, uses in connection.execute(select)
    )


def check_stored_chunks(state: account_types.State, machine: ChatStateMachine) -> None:
    """Raise ``Divergence`` unless a database that needs no purge holds exactly the specified chunks."""
    if machine.needs_purge:
        return
    wanted = [(file.file_id, *chunk) for file in state.files for chunk in sorted(file.chunks)]
    found = machine.database.conn.execute("SELECT file_id, number, data FROM file_chunks ORDER BY file_id, number")
    expect("the chunks that remain in the database", tuple(wanted), tuple(found))


def implemented_state(machine: ChatStateMachine) -> LogicalState:
    """Read every row of the database into the form in which it is compared with the specification."""
    connection = machine.database.conn

    def records(kind: type, query: str) -> tuple[Any, ...]:
        return tuple(kind(*row) for row in connection.execute(query))

    def column(query: str) -> tuple[Any, ...]:
        return tuple(value for (value,) in connection.execute(query))

    ((last_id, time_ms, stamp_ms),) = connection.execute("SELECT last_id, time_ms, stamp_ms FROM progress").fetchall()
    if machine.uncommitted:  # the row is written with the commit
        last_id = machine.last_id
        time_ms = machine.progress.time_ms
        stamp_ms = machine.stamp_ms

    chats = connection.execute("SELECT chat_id, name FROM chats ORDER BY chat_id").fetchall()
    claims = column("SELECT claim FROM claims")
    return LogicalState(
        users=records(spec.User, "SELECT user_id, username FROM users ORDER BY user_id"),
        chats=tuple(_implemented_chat(connection, chat_id, name) for chat_id, name in chats),
        responses=_implemented_responses(connection, time_ms - RETENTION_MS),
        last_id=last_id,
        time_ms=time_ms,
        stamp_ms=stamp_ms,
        corrections=records(spec.Correction, "SELECT * FROM clock_corrections ORDER BY after_id"),
        passwords=records(account_types.Password, "SELECT user_id, password FROM passwords ORDER BY user_id"),
        sessions=records(account_types.Session, f"{SELECT_SESSION} ORDER BY session_id"),
        administrators=column("SELECT user_id FROM administrators ORDER BY user_id"),
        claim=claims[0] if claims else "",
        markers=records(user_views.Marker, "SELECT user_id, chat_id, seq FROM markers ORDER BY user_id, chat_id"),
        closed_names=frozenset(column("SELECT name FROM closed_names")),
        profiles=records(user_views.Profile, "SELECT user_id, name, about FROM profiles ORDER BY user_id"),
        mutes=frozenset(connection.execute("SELECT user_id, chat_id FROM mutes")),
        reset_codes=frozenset(records(account_types.ResetCode, SELECT_CODE)),
        offered_claims=frozenset(column("SELECT claim FROM offered_claims")),
        files=_implemented_files(connection),
        followed=frozenset(connection.execute("SELECT user_id, chat_id FROM followed_chats")),
        push_subscriptions=_implemented_subscriptions(connection),
        join_links=_implemented_links(connection),
        is_registration_opened=bool(column("SELECT only_row FROM opened_registration")),
        standby_claims=frozenset(column("SELECT claim FROM standby_claims")),
    )


def _users_in(connection: sqlite3.Connection, table: str, chat_id: int, condition: str = "1") -> frozenset[int]:
    """Return the user ids in a table's rows for one chat."""
    rows = connection.execute(f"SELECT user_id FROM {table} WHERE chat_id = ? AND {condition}", (chat_id,))
    return frozenset(user_id for (user_id,) in rows)


# --- lockstep --------------------------------------------------------------------------------------------------


class Lockstep:
    """One specification and one state machine that are given the same log.

    The machine must be new. ``machine`` may be replaced by another one on the same file: a reopened database must
    continue where the old one stopped.
    """

    def __init__(self, machine: ChatStateMachine) -> None:
        self.machine = machine
        self.state = service.initial()
        self.last_index = machine.applied_index
        self.term = 1
        self.step_limit = 0
        """The step limit that the leader gives to the next entries; 0 as in earlier releases."""
        self.rules_version = spec.RULES_V11
        """The version of the rules that the leader selects for the next entries; 0 as in earlier releases."""
        self.agrees = True
        """Whether the last comparison succeeded; after a divergence neither side can be used any more."""
        assert self.last_index == 0, "lockstep begins with an empty database"

    def apply(
        self, steps: Sequence[account_types.Command | None], *, commit: bool = True
    ) -> list[account_types.Reply | None]:
        """Apply entries to the specification and the state machine; a no-op starts a term. Raises ``Divergence``."""
        entries = []
        expected: list[account_types.Reply | None] = []
        for step in steps:
            if step is None:
                self.term += 1
                entries.append(self.next_entry(b""))
                expected.append(None)
            else:
                entries.append(self.next_entry(self._encode(step)))
                expected.append(self._specified(step, self.step_limit, self._rules_version_for(step)))

        self._compare_replies(steps, expected, lambda: self.machine.apply(entries, commit=commit))
        return expected

    def apply_batch(
        self, writes: Sequence[account_types.Command], proposed_id: int, *, commit: bool = True
    ) -> list[account_types.Reply]:
        """Apply writes that share one entry and its stamp. A batch has neither a step limit nor a rules version."""
        batch = BatchEntry(tuple(cast("impl.Write", to_impl(write)) for write in writes), proposed_id)
        entry = self.next_entry(encode_batch(batch))
        expected = [self._specified(stamped(write, proposed_id), 0, 0) for write in writes]
        self._compare_replies(writes, expected, lambda: self.machine.apply([entry], commit=commit)[0])
        return expected

    def ask(self, query: account_types.Command) -> account_types.Reply:
        """Run a query on the specification and the state machine. Raises ``Divergence`` if the replies differ."""
        command = cast("impl.Query", to_impl(query))
        wanted = service.visible_reply(self.state, query, service.apply(self.state, query)[1])
        self._compare_replies([query], [wanted], lambda: [self.query(command)])
        return wanted

    def query(self, query: impl.Query) -> impl.Reply:
        """Return the state machine's reply. Raises ``Divergence`` if a derived field in it is wrong."""
        reply = self.machine.query(query)
        check_derived(self.state, reply)
        return reply

    def compare_states(self) -> None:
        """Compare the whole logical states. Raises ``Divergence`` naming the first part that differs."""
        self.agrees = False
        wanted = specified_state(self.state)
        attempt("the buffered rows", "can be written", self.machine.cache.flush)
        found = attempt("the state", "can be read", lambda: implemented_state(self.machine))
        for field in LogicalState._fields:
            expect(f"the state of {field}", getattr(wanted, field), getattr(found, field))
        check_stored_chunks(self.state, self.machine)
        self.agrees = True

    def next_entry(self, payload: bytes) -> Entry:
        """Return the next entry of the log, which the caller must apply."""
        self.last_index += 1
        return Entry(self.last_index, self.term, payload)

    def _encode(self, command: account_types.Command) -> bytes:
        """Return the payload that a leader logs for a write."""
        write = cast("impl.Write", to_impl(command))
        return impl.encode_command(impl.with_step_limit(write, self.step_limit, self._rules_in_force(command)))

    def _rules_in_force(self, write: account_types.Command) -> int:
        """Return the newest rules that all members know when they accept this write."""
        if impl.schema_of(cast("impl.Write", to_impl(write))) > spec.RULES_V7:
            return max(self.rules_version, spec.RULES_V7)  # no release has both this command or kind and older rules
        return self.rules_version

    def _rules_version_for(self, write: account_types.Command) -> int:
        """Return the version that a leader must give to a write. Sending a message does not depend on it, and has none.
        This does not ask the implementation, which could leave out a command whose rules have changed."""
        request = request_of(write)
        if isinstance(request, spec.WriteOnChat) and spec.is_plain_message(request):
            return 0
        return self._rules_in_force(write)

    def _specified(self, write: account_types.Command, step_limit: int, rules_version: int) -> account_types.Reply:
        self.state, reply = old_rules.apply(self.state, write, step_limit, rules_version)
        return service.visible_reply(self.state, write, reply)

    def _compare_replies(self, commands: Sequence[Any], expected: Sequence[object], call: Callable[[], Any]) -> None:
        self.agrees = False
        shown = expected[0] if len(expected) == 1 else expected
        replies = attempt("the response", shown, lambda: [to_spec(reply) for reply in call()])
        expect("the number of responses", len(expected), len(replies))
        for command, wanted, found in zip(commands, expected, replies, strict=True):
            if not same(wanted, found):
                raise Divergence(f"the response to {command}", wanted, found)
        expect("the applied index", self.last_index, self.machine.applied_index)
        self.agrees = True
