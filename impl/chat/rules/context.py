"""Defines the state that the command handlers work on, and the lookups that all of them share."""

from collections.abc import Callable
from typing import Final, Protocol, TypeAlias, TypeGuard, get_args

import msgspec
from sqlite_utils import Database

from telegraft.impl.chat.commands import Command, Reply, Transaction, WriteInSession, WriteInSteps
from telegraft.impl.chat.store.cache import TableCache
from telegraft.impl.chat.store.change_log import ChangeLog
from telegraft.impl.chat.store.logical_state import Progress, storable
lazy from telegraft.impl.plugin.process import PluginProcess

type _PluginProcess = PluginProcess  # a field would load the lazy name itself


class State(Protocol):
    """The parts of ``ChatStateMachine`` that command handlers use. For a write, the caller has begun a transaction.

    A handler keeps its effects only in the database, the cache, the change log and the progress that it receives,
    because a rollback undoes exactly these.
    """

    database: Database
    cache: TableCache
    changes: ChangeLog
    progress: Progress
    """The progress before the current batch. Writes receive the current progress as an argument."""
    session_id: int
    """The session of the write that is being applied; 0 for none."""
    step_limit: int
    """The limit on the work of the write that is being applied (``telegraft.impl.chat.rules.steps``); 0 for none."""
    rules_version: int
    """The version of the rules for the write that is being applied; see ``commands.WriteInSteps``."""
    push_change_index: int
    """A hint for the push sender, which a rollback need not undo; see ``BaseStateMachine``."""
    plugin: _PluginProcess | None
    """The process of the plug-in state machine, if this node has one."""


Handlers: TypeAlias = dict[type, Callable[..., Reply]]
"""A table of handlers by command type. ``telegraft.impl.chat.rules.dispatch`` describes their signatures."""

# A set lookup is ten times as fast as ``isinstance`` with a union, and each command is checked often.
TRANSACTIONS: Final = frozenset(get_args(Transaction))
WRITE_WRAPPERS: Final = frozenset({WriteInSession, WriteInSteps})
ON_CHAT: Final = frozenset(kind for kind in get_args(Command) if "chat_id" in kind.__struct_fields__)


class OnChat(Protocol):
    """A command that has a ``chat_id``."""

    @property
    def actor(self) -> int: ...

    @property
    def chat_id(self) -> int: ...


class Membership(msgspec.Struct, frozen=True, gc=False):
    """The facts needed to check a command on a chat: whether the user exists and is a member, and the chat's length."""

    user_exists: bool
    as_of: int  # the length of the chat's log, 0 for a chat that does not exist
    is_member: bool


def is_on_chat(command: Command) -> TypeGuard[OnChat]:
    """Return whether the command concerns a single chat, that is, whether it has a ``chat_id``."""
    return type(command) in ON_CHAT


def user_exists(state: State, user_id: int) -> bool:
    if user_id in state.cache.users:
        return True
    row = state.database.conn.execute("SELECT 1 FROM users WHERE user_id = ?", (storable(user_id),)).fetchone()
    return row is not None


def membership_of(state: State, user_id: int, chat_id: int) -> Membership:
    """Look up whether the user exists and is a member of the chat, and how many messages the chat has."""
    length = state.cache.length_for(chat_id, user_id)
    if length:  # only members are cached
        return Membership(True, length, True)

    row = state.database.conn.execute(
        """
        SELECT EXISTS (SELECT 1 FROM users WHERE user_id = :user),
               (SELECT coalesce(max(seq), 0) FROM messages WHERE chat_id = :chat),
               EXISTS (SELECT 1 FROM members WHERE chat_id = :chat AND user_id = :user)
        """,
        {"user": storable(user_id), "chat": storable(chat_id)},
    ).fetchone()

    exists, stored, is_member = row
    as_of = stored + len(state.cache.buffered_after(chat_id, stored))
    membership = Membership(exists, as_of, is_member and exists)  # direct chats keep members with closed accounts
    if membership.is_member:
        state.cache.remember_member(chat_id, user_id, membership.as_of)
    return membership
