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

*Cache.* ``state.cache`` buffers new rows. A handler calls its ``flush`` before SQL that reads ``messages`` or
``answers``, and its ``forget_member`` when a membership ends. A new table goes into ``store.database`` and
``store.logical_state``.

*Ids.* A msgpack integer can exceed SQLite's 64 bits. No id outside ``1..ID_MAX`` is ever assigned, so such an id is
reported as unknown (``storable``), and such a stamp is treated as corruption.

*Fast path.* Nearly all entries are new plain messages from cached members. For these the general checks cost as much as
the message itself, and their result is known in advance, so ``send_one`` and ``send_all`` skip them. Tests compare both
paths.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, get_args

import msgspec

from impl.chat import commands
from impl.chat.commands import Posted, Rejected, Reply, Transaction, Write, decode_reply, encode_reply, in_session
from impl.chat.rules import accounts, admission, chats, directory, erasure, idempotency, plugin, timeline, user_views
from impl.chat.rules.context import Handlers, Membership, State, is_on_chat, is_transaction, membership_of, user_exists
from impl.chat.rules.idempotency import body_of, body_of_send, scope_of
from impl.chat.snowflake import ID_MAX, TIME_SHIFT
from impl.chat.store.logical_state import LOG_TIME_STEP_MS, Progress, storable
from impl.runtime.limits import DEFAULT_LIMITS, Limits

REGISTRATIONS: Final = (commands.CreateUser, commands.Register)
"""Commands that create a user."""

NEED_ACTOR: Final = frozenset(
    get_args(commands.MakeToken | commands.SetPassword | commands.EndSession | commands.EndOtherSessions)
    + get_args(commands.ClaimAdministration | commands.CloseAccount | commands.DeleteChat | commands.ForgetTexts)
    + get_args(commands.LookUpUsers | commands.ListChats | commands.ListInvitations | commands.CatchUp)
    + get_args(commands.MaySearch | commands.ListOwnChats | commands.ListMentions | commands.ListOwnTexts)
    + get_args(commands.DirectoryQuery)
)
"""Account writes and queries whose handler runs only if the actor exists."""

ON_MEMBERSHIP: Final = (commands.MoveMarker, commands.SetMuted)
"""Writes of a member's own settings for a chat. They have no transaction id."""

OPEN_TO_ALL: Final = (commands.Join, commands.Leave, commands.Decline)
"""Commands on a chat that do not require membership."""

REVEAL_LENGTH: Final = (Rejected, commands.Unchanged)
"""Replies that could reveal the length of a chat to a caller who is not a member."""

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


def execute(state: State, progress: Progress, command: Write, scope: bytes, proposed_id: int) -> Reply:
    """Authorize and apply one write, and return its reply.

    ``scope`` is the write's idempotency key, and ``proposed_id`` is the id that the leader proposed for its log entry.
    """
    session_id, request = in_session(command)
    state.step_limit = command.step_limit if type(command) is commands.WriteInSteps else 0
    state.rules_version = commands.rules_version_of(command)

    reply: Reply | None = accounts.check_caller(state, progress.time_ms, session_id, request)
    if reply is None:
        if session_id:
            accounts.record_use(state, progress.time_ms, session_id)

        if isinstance(request, REGISTRATIONS) and _rejects_registration(state, progress, scope, session_id):
            reply = Rejected("registration-closed", 0)
        elif is_transaction(request):
            return _execute_once(state, progress, request, scope, proposed_id)
        elif isinstance(request, ON_MEMBERSHIP):
            reply = _run_unstored(state, request)
        elif _lacks_actor(state, request):
            reply = Rejected("unknown-user", 0)
        else:
            reply = HANDLERS[type(request)](state, progress, request, session_id)
            if type(request) is commands.Register:
                return reply  # ``register`` has already counted any rejection

    if isinstance(reply, Rejected):
        progress.rejections += 1
    return reply


def _lacks_actor(state: State, request: Any) -> bool:
    return type(request) in NEED_ACTOR and not user_exists(state, request.actor)


def _rejects_registration(state: State, progress: Progress, scope: bytes, session_id: int) -> bool:
    """Return whether to reject a new user because registration is closed. Retries of answered requests are exempt."""
    if not accounts.is_registration_closed(state, session_id):
        return False
    return idempotency.stored_response(state, scope, idempotency.horizon_ms(progress)) is None


def _execute_once(state: State, progress: Progress, command: Transaction, scope: bytes, proposed_id: int) -> Reply:
    """Return the response stored under the idempotency key ``scope``, or apply the command and store its response."""
    request_digest = body_of(command)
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
    if isinstance(reply, Rejected):
        progress.rejections += 1
    # Unfinished work is continued under the same transaction id, and a stored response would prevent that.
    if type(reply) is not commands.DoneInPart:
        idempotency.store_response(state, progress, scope, request_digest, reply)
    return reply


def run_transaction(state: State, progress: Progress, command: Transaction, new_id: int) -> Reply:
    """Check membership and run the handler of a write whose transaction id has not been seen before."""
    handler = HANDLERS[type(command)]
    if not is_on_chat(command):
        return handler(state, progress, command, new_id)

    membership = membership_of(state, command.actor, command.chat_id)
    user_and_chat_exist = membership.user_exists and membership.as_of > 0  # every chat has at least one message
    if user_and_chat_exist and state.rules_version >= commands.RULES_V6:
        chats.settle_succession(state, command.chat_id)
    if membership.is_member or (user_and_chat_exist and isinstance(command, OPEN_TO_ALL)):
        return handler(state, progress, command, new_id, membership)
    return _reject_outsider(membership)


def register(state: State, progress: Progress, command: commands.Register, _session_id: int) -> Reply:
    """Create a user with a password. A retry returns the stored response and leaves the password unchanged."""
    create = commands.CreateUser(command.txn_id, command.username, command.proposed_id)
    previous_id = progress.last_id
    reply = _execute_once(state, progress, create, scope_of(create), command.proposed_id)
    if isinstance(reply, commands.UserCreated) and progress.last_id > previous_id:  # a retry assigns no id
        accounts.save_password(state, reply.user_id, command.password)
    return reply


HANDLERS: Final[Handlers] = {
    commands.Register: register,
    **accounts.HANDLERS,
    **admission.HANDLERS,
    **chats.HANDLERS,
    **directory.HANDLERS,
    **erasure.HANDLERS,
    **plugin.HANDLERS,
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


def is_short(query: commands.Query | WithinBudget, limits: Limits = DEFAULT_LIMITS) -> bool:
    """Return whether a query is cheap enough to run on the event loop. Unlisted query types are not."""
    if isinstance(query, WithinBudget):
        query = query.query
    _, request = in_session(query)

    match request:
        case commands.ReadMessages(limit=limit) | commands.ReadAround(limit=limit) | commands.ReadTimeline(limit=limit):
            return limit <= limits.max_items_in_place
        case commands.ListMembers(page=page) | commands.ListChats(page=page) | commands.ListRoles(page=page):
            return page is not None and page.limit <= limits.max_items_in_place
        case commands.ListBans(page=page) | commands.ListInvited(page=page) | commands.ListInvitations(page=page):
            return page.limit <= limits.max_items_in_place
        case commands.ListReactions(page=page):
            return page.limit <= limits.max_items_in_place
        case commands.FindTimelineItems(seqs=seqs):
            return len(seqs) <= limits.max_items_in_place
        case commands.ListOwnChats(page=page):
            return page.limit * user_views.UNREAD_WINDOW <= limits.max_scanned_in_place
        case commands.LookUpUsers(user_ids=user_ids):
            return len(user_ids) <= limits.max_items_in_place
        case commands.CatchUp(cursor=cursor):
            # Only a subscriber's first step, which has no cursor. Later steps take turns with other subscribers.
            return cursor is None
        case _:
            return isinstance(
                request, commands.FindUser | commands.FindOwnChat | commands.MaySearch | commands.AccountQuery
            )


def _run_unstored(state: State, query: commands.PlainQuery | commands.MoveMarker | commands.SetMuted) -> Reply:
    """Authorize and run a query, ``MoveMarker`` or ``SetMuted``, whose replies are not stored for retries."""
    handler = HANDLERS[type(query)]
    if not is_on_chat(query):
        if _lacks_actor(state, query):
            return Rejected("unknown-user", state.progress.users)
        return handler(state, query)

    membership = membership_of(state, query.actor, query.chat_id)
    if not membership.is_member:
        return _reject_outsider(membership)
    return handler(state, query, membership)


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
    if not isinstance(reply, REVEAL_LENGTH):
        return reply
    _, request = in_session(command)
    if not is_on_chat(request):
        return reply
    return msgspec.structs.replace(reply, as_of=_visible_length(state, request.chat_id, request.actor, reply.as_of))


def _visible_length(state: State, chat_id: int, user_id: int, length: int) -> int:
    """Return the chat length that may be revealed to a user, given the true ``length``.

    A member sees the true length. A user who left, was removed or declined an invitation sees the length at that
    moment. Anyone else sees 0.
    """
    state.cache.flush()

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


# --- fast path for plain messages -------------------------------------------------------------------------------


def send_one(state: State, progress: Progress, command: Write, scope: bytes, proposed_id: int) -> Posted | None:
    """Apply a plain message on the fast path, or return None without any effect if the command does not qualify.

    It qualifies if it is an authorized ``Send``, its idempotency key ``scope`` is new, and its author is cached as a
    member of the chat.
    """
    session_id, send = in_session(command)
    if type(send) is not commands.Send or not state.cache.is_new(scope):
        return None
    length = state.cache.length_for(send.chat_id, send.actor)  # 0 unless the membership is cached
    if not length or accounts.check_caller(state, progress.time_ms, session_id, send) is not None:
        return None

    if session_id:
        accounts.record_use(state, progress.time_ms, session_id)
    new_id = progress.next_id(proposed_id)
    progress.last_id = new_id

    seq = length + 1
    reply = Posted(seq, new_id, seq)
    state.cache.add_message((new_id, send.chat_id, seq, "text", send.actor, send.txn_id, send.text))
    state.cache.add_new_response(scope, body_of_send(send.text), encode_reply(reply), progress.time_ms)
    return reply


def send_all(
    state: State, progress: Progress, writes: Sequence[Write], scopes: Sequence[bytes], proposed_id: int
) -> tuple[Posted, ...] | None:
    """Apply a non-empty batch of plain messages on the fast path, or return None without any effect.

    The idempotency keys in ``scopes`` must all be new, and the messages must be sent to one chat by one cached member
    in one session. Authorizing the first message then authorizes them all.
    """
    session_id, first = in_session(writes[0])
    sends = _uniform_sends(writes, session_id)
    if sends is None or not state.cache.are_new(scopes):
        return None

    actor = sends[0].actor
    chat_id = sends[0].chat_id
    length = state.cache.length_for(chat_id, actor)  # 0 unless the membership is cached
    first_id = progress.next_id(proposed_id)
    last_id = first_id + len(sends) - 1
    if not length or last_id > ID_MAX:
        return None
    if accounts.check_caller(state, progress.time_ms, session_id, first) is not None:
        return None
    if session_id:
        accounts.record_use(state, progress.time_ms, session_id)

    new_ids = range(first_id, last_id + 1)
    replies = tuple([Posted(seq, new_id, seq) for seq, new_id in enumerate(new_ids, length + 1)])
    state.cache.add_messages(
        [
            (reply.message_id, chat_id, reply.seq, "text", actor, send.txn_id, send.text)
            for reply, send in zip(replies, sends, strict=True)
        ]
    )

    digests = [body_of_send(send.text) for send in sends]
    state.cache.add_new_responses(scopes, digests, [encode_reply(reply) for reply in replies], progress.time_ms)
    progress.last_id = last_id
    return replies


def _uniform_sends(writes: Sequence[Write], session_id: int) -> list[commands.Send] | None:
    """Unwrap the writes if all are ``Send`` commands of one user to one chat in this session. Otherwise return None."""
    sends: list[commands.Send] = []
    for command in writes:
        request: object = command
        if session_id:
            if type(command) is not commands.WriteInSession or command.session_id != session_id:
                return None
            request = command.command
        if type(request) is not commands.Send:
            return None
        if sends and (request.chat_id != sends[0].chat_id or request.actor != sends[0].actor):
            return None
        sends.append(request)
    return sends
