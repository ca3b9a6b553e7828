"""Authorizes each command and runs its handler.

The executable specification defines every command, down to the order of its checks, and the handlers are compared with
it in lockstep. Each rules module lists its handlers in a table ``HANDLERS``. A handler's arguments depend on its
command::

    Transaction             (state, progress, command, new_id)      runs once for each transaction id
    ON_MEMBERSHIP, queries  (state, command)
    other writes            (state, progress, command, session_id)

In the first two rows, the handler of a command with a ``chat_id`` also receives the actor's ``Membership``. It
runs only if the user and the chat exist and, except for ``OPEN_TO_ALL``, only for members.

*Determinism.* All replicas must reach the same state and give the same replies, so no handler reads a clock, draws a
random number or depends on the order of a set. Time and ids come from the leader's stamp, ``proposed_id``.

*Cache.* ``state.cache`` buffers new rows. A handler of a write calls its ``flush_readable`` before SQL that uses
``messages`` or ``markers``, its ``flush`` before SQL that uses ``answers``, and its ``forget_member`` when a membership
ends. It writes to ``files`` through ``change_files``. A new table goes into ``store.database`` and
``store.logical_state``.

*Ids.* A msgpack integer can exceed SQLite's 64 bits. No id outside ``1..ID_MAX`` is ever assigned, so such an id is
reported as unknown (``storable``), and such a stamp is treated as corruption.

*Sets of writes.* Every write takes the same path, one after the other, whether or not it shares its log entry. The
frequent ones run no SQL on that path: ``prefetch`` loads what a whole batch reads, and the cache buffers what it
writes. The path tests types with ``type``, because an ``isinstance`` that fails is slow for structs.
"""

from collections.abc import Iterable
from typing import Any, Final

import msgspec

from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import Rejected, Reply, Transaction, Write, commands_where, decode_reply, in_session
from telegraft.impl.chat.commands.traits import Access, Reads
from telegraft.impl.chat.rules import (
    accounts,
    admission,
    chats,
    directory,
    erasure,
    files,
    idempotency,
    join_links,
    plugin,
    push,
    registration,
    timeline,
    user_views,
)
from telegraft.impl.chat.rules.context import (
    ON_CHAT,
    TRANSACTIONS,
    WRITE_WRAPPERS,
    Handlers,
    Membership,
    State,
    is_on_chat,
    membership_of,
    user_exists,
)
from telegraft.impl.chat.rules.idempotency import body_of, scope_of
from telegraft.impl.chat.snowflake import TIME_SHIFT
from telegraft.impl.chat.store.logical_state import LOG_TIME_STEP_MS, Progress, storable
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits

REGISTRATIONS: Final = frozenset({commands.CreateUser, commands.Register, commands.RegisterByLink})
"""Commands that create a user."""

_FOR_USERS: Final = commands_where(lambda declared: declared.access is Access.USER)
_FOR_MEMBERS: Final = commands_where(lambda declared: declared.access is Access.MEMBER)
_QUERIES: Final = commands_where(lambda declared: not declared.is_write)

OPEN_TO_ALL: Final = _FOR_USERS & ON_CHAT & (TRANSACTIONS | _QUERIES)
"""Commands whose handler receives a ``Membership``, but also runs for other users."""

NEED_ACTOR: Final = _FOR_USERS - OPEN_TO_ALL
"""The other commands whose handler runs only if the actor exists."""

ON_MEMBERSHIP: Final = _FOR_MEMBERS - TRANSACTIONS - _QUERIES
"""Writes of a member's own settings and uploads in a chat. They have no transaction id."""

REVEAL_LENGTH: Final = frozenset({Rejected, commands.Unchanged})
"""Replies that could reveal the length of a chat to a caller who is not a member."""

# A set lookup is much faster than a test of a flag.
WITHOUT_MESSAGES: Final = commands_where(lambda declared: Reads.WITHOUT_MESSAGES in declared.reads)
WITHIN_CHAT: Final = commands_where(lambda declared: Reads.WITHIN_CHAT in declared.reads)
ALWAYS_SHORT: Final = commands_where(lambda declared: Reads.ALWAYS_SHORT in declared.reads)
PAGED: Final = commands_where(lambda declared: Reads.PAGED in declared.reads)
USUALLY_SMALL: Final = commands_where(lambda declared: Reads.USUALLY_SMALL in declared.reads)

INSTRUCTIONS_PER_MESSAGE: Final = 30
"""Converts a budget of SQLite instructions into a rough number of scanned messages."""

OVER_BUDGET: Final = Rejected("over-budget", 0)


class WithinBudget(msgspec.Struct, frozen=True, array_like=True, tag=41):
    """Wraps a query so that its reply is ``OVER_BUDGET`` if it needs more than about this many SQLite instructions."""

    query: commands.Query
    instructions: int


def advance_time(progress: Progress, proposed_id: int) -> None:
    """Advance the replicated clock by the time between the latest leader timestamp and that in ``proposed_id``.

    The step is capped at ``LOG_TIME_STEP_MS``, which limits how much can expire if a leader's clock is wrong.
    """
    stamp_ms = proposed_id >> TIME_SHIFT
    passed_ms = stamp_ms - progress.stamp_ms
    if passed_ms > 0:
        progress.time_ms += min(passed_ms, LOG_TIME_STEP_MS)
        progress.stamp_ms = stamp_ms


def prefetch(state: State, writes: Iterable[Write]) -> list[bytes]:
    """Load the rows that these writes will look up, table by table, and return the idempotency key of each write."""
    scopes = []
    targets = []
    markers = []
    request: Any
    for request in writes:
        if type(request) in WRITE_WRAPPERS:
            request = request.command
        scopes.append(scope_of(request))
        if type(request) is commands.SendAbout:
            targets.append((request.chat_id, request.seq))
        elif type(request) is commands.MoveMarker:
            markers.append((request.actor, request.chat_id))

    state.cache.load_responses([*filter(None, scopes)])
    if targets:
        state.cache.load_targets(targets)
    if markers:
        state.cache.load_markers(markers)
    return scopes


def execute(state: State, progress: Progress, command: Write, scope: bytes, proposed_id: int) -> Reply:
    """Authorize and apply one write, and return its reply.

    ``scope`` is the write's idempotency key, and ``proposed_id`` is the id that the leader proposed for its log entry.
    """
    request: Any = command
    session_id = 0
    state.step_limit = 0
    state.rules_version = 0
    if type(request) in WRITE_WRAPPERS:
        session_id = request.session_id
        request = request.command
        if type(command) is commands.WriteInSteps:
            state.step_limit = command.step_limit
            state.rules_version = command.rules_version
            if state.rules_version >= commands.RULES_V10:
                accounts.adopt_rules(state)
    state.session_id = session_id

    reply: Reply | None = accounts.check_caller(state, progress.time_ms, session_id, request)
    if reply is None:
        if session_id:
            accounts.record_use(state, progress.time_ms, session_id)

        if type(request) in REGISTRATIONS and (rejection := _check_registration(state, progress, request, scope)):
            reply = rejection
        elif type(request) in TRANSACTIONS:
            return _execute_once(state, progress, request, scope, proposed_id)
        elif type(request) in ON_MEMBERSHIP:
            reply = _run_unstored(state, request)
        elif _lacks_actor(state, request):
            reply = Rejected("unknown-user", 0)
        else:
            reply = HANDLERS[type(request)](state, progress, request, session_id)
            if type(request) in REGISTRATIONS:
                return reply  # ``register`` has already counted any rejection

    if type(reply) is Rejected:
        progress.rejections += 1
    return reply


def _lacks_actor(state: State, request: Any) -> bool:
    return type(request) in NEED_ACTOR and not user_exists(state, request.actor)


def _check_registration(state: State, progress: Progress, request: Write, scope: bytes) -> Rejected | None:
    """Return the rejection for a caller who may not create a user, or None. Retries of answered requests are exempt."""
    if type(request) is commands.RegisterByLink:
        has_link = join_links.find(state, progress.clock_ms, request.secret) is not None
        is_admitted = has_link or registration.is_claim(state, request.secret)
        rejection = join_links.INVALID
    else:
        is_admitted = registration.may_register(state)
        rejection = registration.CLOSED

    if is_admitted or idempotency.stored_response(state, scope, idempotency.horizon_ms(progress)) is not None:
        return None
    return rejection


def _execute_once(state: State, progress: Progress, command: Transaction, scope: bytes, proposed_id: int) -> Reply:
    """Return the response stored under the idempotency key ``scope``, or apply the command and store its response."""
    request_digest = body_of(command)
    stored = None
    if scope not in state.cache.unused_scopes:
        stored = idempotency.stored_response(state, scope, idempotency.horizon_ms(progress))
    if stored is not None:
        if stored.body != request_digest:  # the same transaction id, but a different request
            progress.rejections += 1
            as_of = progress.users
            if is_on_chat(command):
                as_of = membership_of(state, command.actor, command.chat_id).as_of
            return Rejected("transaction-reused", as_of)
        progress.repeated_answers += 1
        return decode_reply(stored.reply)

    reply = run_transaction(state, progress, command, progress.next_id(proposed_id))
    if type(reply) is Rejected:
        progress.rejections += 1
    # Unfinished work is continued under the same transaction id, and a stored response would prevent that.
    if type(reply) is not commands.DoneInPart:
        idempotency.store_response(state, progress, scope, request_digest, reply)
    return reply


def run_transaction(state: State, progress: Progress, command: Any, new_id: int) -> Reply:
    """Check membership and run the handler of a write whose transaction id has not been seen before."""
    handler = HANDLERS[type(command)]
    if type(command) not in ON_CHAT:
        if _lacks_actor(state, command):
            return Rejected("unknown-user", 0)
        return handler(state, progress, command, new_id)

    membership = membership_of(state, command.actor, command.chat_id)
    user_and_chat_exist = membership.user_exists and membership.as_of > 0  # every chat has at least one message
    if user_and_chat_exist and state.rules_version >= commands.RULES_V6:
        chats.settle_succession(state, command.chat_id)
    if membership.is_member or (user_and_chat_exist and type(command) in OPEN_TO_ALL):
        return handler(state, progress, command, new_id, membership)
    return _reject_outsider(membership)


def register(
    state: State, progress: Progress, command: commands.Register | commands.RegisterByLink, _session_id: int
) -> Reply:
    """Create a user with a password. A retry returns the stored response and changes nothing."""
    create = commands.CreateUser(command.txn_id, command.username, command.proposed_id)
    previous_id = progress.last_id
    reply = _execute_once(state, progress, create, scope_of(create), command.proposed_id)
    if isinstance(reply, commands.UserCreated) and progress.last_id > previous_id:  # a retry assigns no id
        accounts.save_password(state, reply.user_id, command.password)
        if type(command) is commands.RegisterByLink:
            _use_secret(state, progress, command.secret, reply.user_id)
    return reply


def _use_secret(state: State, progress: Progress, secret: str, user_id: int) -> None:
    """Give a new user what the claim or the join link grants with which the user has registered."""
    if registration.is_claim(state, secret):
        accounts.claim_administration(state, progress, commands.ClaimAdministration(user_id, secret), 0)
        return
    link = join_links.find(state, progress.clock_ms, secret)
    assert link is not None, "the link was checked"
    join_links.use(state, progress, link, user_id)


HANDLERS: Final[Handlers] = {
    commands.Register: register,
    commands.RegisterByLink: register,
    **accounts.HANDLERS,
    **admission.HANDLERS,
    **chats.HANDLERS,
    **directory.HANDLERS,
    **erasure.HANDLERS,
    **files.HANDLERS,
    **join_links.HANDLERS,
    **plugin.HANDLERS,
    **push.HANDLERS,
    **registration.HANDLERS,
    **timeline.HANDLERS,
    **user_views.HANDLERS,
}
"""The handler of every command and query."""


def query(state: State, query: commands.Query) -> Reply:
    """Authorize a query and answer it from the applied state. The caller must bound ``ReadMessages.limit``."""
    session_id, request = in_session(query)
    rejection = accounts.check_caller(state, state.progress.time_ms, session_id, request)
    if rejection is not None:
        return rejection
    return redact(state, request, _run_unstored(state, request))


def _request_in(query: Any) -> Any:
    """Return a query without its budget and its session."""
    if type(query) is WithinBudget:
        query = query.query
    return query.command if type(query) is commands.QueryInSession else query


def needs_flush(state: State, query: commands.Query | WithinBudget) -> bool:
    """Return whether the cache's ``flush_readable`` must precede a query, which must not write anything itself."""
    if not state.cache.has_readable_rows:
        return False
    request = _request_in(query)
    if type(request) not in WITHIN_CHAT:
        return type(request) not in WITHOUT_MESSAGES

    length = state.cache.length_for(request.chat_id, request.actor)
    if not length:
        return True  # the caller may not be a member, and then ``redact`` needs the table
    if type(request) is commands.ReadMessages:
        return False  # a page includes buffered messages
    if type(request) in (commands.ListMembers, commands.ListRoles):
        return state.cache.is_buffered(request.chat_id, 1)  # which names the owner
    return state.cache.is_buffered(request.chat_id, length)


def is_short(query: commands.Query | WithinBudget, limits: Limits = DEFAULT_LIMITS) -> bool:
    """Return whether a query is cheap enough to run on the event loop. By default, it is not."""
    request = _request_in(query)
    kind = type(request)
    if type(query) is WithinBudget and kind in USUALLY_SMALL:
        return query.instructions <= limits.max_scanned_in_place * INSTRUCTIONS_PER_MESSAGE

    if kind in (commands.ReadMessages, commands.ReadTimeline, commands.ReadAround):
        items: int = request.limit
    elif kind is commands.FindTimelineItems:
        items = len(request.seqs)
    elif kind is commands.LookUpUsers:
        items = len(request.user_ids)
    elif kind in PAGED and request.page is not None:
        items = request.page.limit
    elif kind is commands.CatchUp:
        # Only a subscriber's first step, which has no cursor. Later steps take turns with other subscribers.
        return request.cursor is None
    else:
        return kind in ALWAYS_SHORT
    return items <= limits.max_items_in_place


def _run_unstored(state: State, query: commands.PlainQuery | commands.PlainWrite) -> Reply:
    """Authorize and run a query or a write of ``ON_MEMBERSHIP``, whose replies are not stored for retries."""
    handler = HANDLERS[type(query)]
    if not is_on_chat(query):
        if _lacks_actor(state, query):
            return Rejected("unknown-user", state.progress.users)
        return handler(state, query)

    membership = membership_of(state, query.actor, query.chat_id)
    if membership.is_member or (membership.user_exists and membership.as_of > 0 and type(query) in OPEN_TO_ALL):
        return handler(state, query, membership)
    return _reject_outsider(membership)


def _reject_outsider(membership: Membership) -> Rejected:
    """Return the rejection for a non-member: ``unknown-user``, ``unknown-chat`` or ``not-a-member``."""
    if not membership.user_exists:
        return Rejected("unknown-user", membership.as_of)
    if not membership.as_of:
        return Rejected("unknown-chat", 0)
    return Rejected("not-a-member", membership.as_of)


def redact(state: State, command: commands.Command, reply: Reply) -> Reply:
    """Return the reply with ``as_of`` reduced so that it does not reveal a chat's current length to a non-member.

    Stored responses keep the length: they are replicated state, which must match that of nodes of release 0.1.0.
    """
    if type(reply) not in REVEAL_LENGTH:
        return reply
    _, request = in_session(command)
    if not is_on_chat(request):
        return reply
    assert isinstance(reply, Rejected | commands.Unchanged)
    return msgspec.structs.replace(reply, as_of=_visible_length(state, request.chat_id, request.actor, reply.as_of))


def _visible_length(state: State, chat_id: int, user_id: int, length: int) -> int:
    """Return the chat length that may be revealed to a user, given the true ``length``.

    A member sees the true length. A user who left, was removed or declined an invitation sees the length at that
    moment. Anyone else sees 0.
    """
    state.cache.flush_readable()

    # The latest event that involves the user shows whether the user was a member. The first subquery finds the user's
    # own last event. The second finds the last that names the user: a removal, or the start of a direct chat.
    row = state.database.conn.execute(
        """
        SELECT * FROM (
            SELECT seq, kind IN ('leave', 'decline') FROM messages INDEXED BY moves
            WHERE chat_id = :chat AND author = :user AND kind != 'text' AND seq <= :length ORDER BY seq DESC LIMIT 1
        ) UNION ALL SELECT * FROM (
            SELECT seq, kind = 'remove' FROM messages INDEXED BY moved
            WHERE chat_id = :chat AND text = :user_text AND kind IN ('remove', 'direct') AND seq <= :length
            ORDER BY seq DESC LIMIT 1
        ) ORDER BY seq DESC LIMIT 1
        """,
        {"chat": storable(chat_id), "user": storable(user_id), "user_text": str(user_id), "length": length},
    ).fetchone()
    if row is None:
        return 0
    seq, has_departed = row
    return int(seq) if has_departed else length
