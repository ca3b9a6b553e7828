"""Checks the effects of a write that no response shows, but that follow from the specification's states.

Subscribers must hear of each change, erased data must leave the database and the search index, and a file must say
which releases can read it.
"""

from collections import Counter

from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store.change_log import Change
from telegraft.impl.chat.store.database import FORMAT_2_USER_VERSION, FORMAT_BY_TABLE, VERSION_BY_TABLE, read_pragma
from telegraft.impl.chat.store.derived_tables import derived
from telegraft.impl.chat.store.logical_state import ADDED_TABLES, LOGICAL_TABLES, Progress
from telegraft.impl.chat.store.snapshots import decode_header, read_blocks
from telegraft.impl.runtime.formats import CHAT_VERSIONS
from telegraft.model_checks.conformance.chat_lockstep import (
    Divergence,
    check_derived,
    check_stored_chunks,
    expect,
    request_of,
    to_spec,
)
from telegraft.spec import chat
from telegraft.spec.chat import account_types
from telegraft.spec.chat.account_types import Command, State

_NEEDED_VERSION = "SELECT max({})".format(
    ", ".join(
        f"{VERSION_BY_TABLE.get(table.name, FORMAT_2_USER_VERSION)} * EXISTS (SELECT 1 FROM {table.name})"
        for table in ADDED_TABLES
    )
)

_LEFTOVERS = " UNION ".join(
    [
        """
        SELECT 'mentions' FROM mentions LEFT JOIN messages USING (message_id)
        WHERE ifnull(text, '') = iif(kind = 'reply', CAST(text AS INTEGER) || ' ', '')
        """,
        "SELECT 'guests' FROM guests WHERE chat_id NOT IN (SELECT chat_id FROM private_chats)",
        "SELECT 'narrow_scopes' FROM narrow_scopes WHERE session_id NOT IN (SELECT session_id FROM sessions)",
        "SELECT 'backup_tokens' FROM backup_tokens WHERE session_id NOT IN (SELECT session_id FROM sessions)",
        "SELECT 'reset_code_issuers' FROM reset_code_issuers WHERE user_id NOT IN (SELECT user_id FROM reset_codes)",
        *(
            f"SELECT '{table.name}' FROM {table.name} WHERE chat_id NOT IN (SELECT chat_id FROM chats)"
            for table in (*LOGICAL_TABLES, *ADDED_TABLES)
            if "chat_id" in table.columns
        ),
    ]
)


def check_database(machine: ChatStateMachine) -> None:
    """Check that the file's version covers its rows, and that nothing is left of deleted chats and texts."""
    connection = machine.database.conn
    (needed,) = connection.execute(_NEEDED_VERSION).fetchone()
    version = read_pragma(connection, "user_version")
    if version < needed:
        raise Divergence("the version of the database", f"at least {needed}", version)
    expect("the tables with rows that belong to no chat or text", [], connection.execute(_LEFTOVERS).fetchall())
    expect("the derived tables that do not match the messages", [], derived.damaged_tables(connection))

    cached = {chat_id for chat_id, _after, _limit in machine.cache.pages} | machine.cache.timelines.chats.keys()
    stored = {chat_id for (chat_id,) in connection.execute("SELECT chat_id FROM chats")}
    expect("the deleted chats whose messages are still cached", [], sorted(cached - stored))


def added_rows(machine: ChatStateMachine) -> dict[str, Counter[object]]:
    """Return the rows of the tables that came after the first format, with columns that a digest may have missed."""
    execute = machine.database.conn.execute
    return {
        table.name: Counter(execute(f"SELECT * FROM {table.name} WHERE {table.condition}")) for table in ADDED_TABLES
    }


def check_import(exported: dict[str, Counter[object]], blocks: list[bytes], machine: ChatStateMachine) -> None:
    """Check that a snapshot has kept these ``added_rows``, and that exactly the releases which lack them refuse it."""
    for name, rows in exported.items():
        imported = Counter(machine.database.conn.execute(f"SELECT * FROM {name}"))  # so deleted chunks would show
        expect(f"the table {name} after a snapshot", rows, imported)

    needed_format = max((FORMAT_BY_TABLE.get(name, 2) for name, rows in exported.items() if rows), default=1)
    needed = CHAT_VERSIONS[needed_format]
    expect("the version of a snapshot", needed.snapshot, decode_header(next(read_blocks(blocks))).format)
    expect("the version of an imported database", needed.database, read_pragma(machine.database.conn, "user_version"))


def commit(machine: ChatStateMachine) -> None:
    """Commit, and check that expired responses are deleted at least as fast as writes can add new ones."""

    def count_expired() -> int:
        horizon_ms = machine.progress.time_ms - chat.RETENTION_MS
        return len(machine.database.conn.execute("SELECT 1 FROM answers WHERE time_ms < ?", (horizon_ms,)).fetchall())

    machine.cache.flush()
    allowed = max(count_expired() - machine.uncommitted, 0)
    machine.commit()
    if count_expired() > allowed:
        raise Divergence("the number of expired responses in the database", f"at most {allowed}", count_expired())


def purge(state: State, machine: ChatStateMachine) -> None:
    """Purge for as long as the state machine asks for it, as a node does, and check that no deleted chunk is left."""
    (chunks,) = machine.database.conn.execute("SELECT count(*) FROM file_chunks").fetchone()
    for _ in range(chunks + 1):
        if machine.needs_purge:
            machine.purge_files()
    expect("whether a purge is still needed after one step per chunk", False, machine.needs_purge)
    check_stored_chunks(state, machine)


def check_changes(before: State, after: State, changes: list[Change]) -> None:
    """Check what subscribers are told about one write."""
    events = tuple((event.chat_id, to_spec(event.message)) for change in changes for event in change.events)
    expect("the events for subscribers", _new_messages(before, after), events)
    messages = [event.message for change in changes for event in change.events]
    check_derived(after, messages)

    old = _memberships(before)
    new = _memberships(after)
    joined = {pair for change in changes for pair in change.joined}
    left = {pair for change in changes for pair in change.left}
    expect("the (chat, user) pairs announced as joined", sorted(new - old), sorted(joined))
    expect("the (chat, user) pairs announced as left", sorted(old - new), sorted(left & (old | new)))

    # This only makes subscribers check their session again, so telling too many is harmless.
    remaining = {session.session_id for session in after.sessions}
    logged_out = {session.user_id for session in before.sessions if session.session_id not in remaining}
    told = {user for change in changes for user in change.logged_out}
    expect("the users who are told that a session ended", sorted(logged_out), sorted(told & logged_out))


def check_invitation_changes(before: State, after: State, write: Command, changes: list[Change]) -> None:
    """Check that users are told when their invitations change, unless their account is being closed."""
    if isinstance(request_of(write), account_types.CloseAccount):
        return
    invited = {user for _, user, _ in _invitations(before) ^ _invitations(after)}
    told = {user for change in changes for user in change.invited}
    expect("the users who are told that their invitations changed", sorted(invited), sorted(told & invited))


def check_erasure(before: State, after: State, machine: ChatStateMachine) -> None:
    """Check that a write which erases texts without appending a message is recorded for the search index."""
    if after.chat.last_id > before.chat.last_id:
        return
    if [each.messages for each in before.chat.chats] != [each.messages for each in after.chat.chats]:
        recorded = [index for (index,) in machine.database.conn.execute("SELECT log_index FROM forgotten")]
        expect("the entry that is recorded as the last erasure", [machine.applied_index], recorded)


def check_counters(is_retry: bool, reply: object, before: Progress, after: Progress) -> None:
    """Check that a write counts once as a retry or as a rejection, if it is one."""
    is_rejection = isinstance(reply, chat.Rejected) and not is_retry
    expect("the increase of the count of retries", int(is_retry), after.repeated_answers - before.repeated_answers)
    expect("the increase of the count of rejections", int(is_rejection), after.rejections - before.rejections)


def is_retry(before: State, after: State, write: Command, reply: object) -> bool:
    """Return whether a write got a stored response: it is a transaction that was admitted and stored none."""
    if "txn_id" not in request_of(write)._fields:
        return False
    if isinstance(reply, account_types.DoneInPart):
        return False
    if isinstance(reply, chat.Rejected) and reply.reason in ("transaction-reused", *account_types.REASONS):
        return False
    return before.chat.responses[-1:] == after.chat.responses[-1:]


def _new_messages(before: State, after: State) -> tuple[tuple[int, chat.Message], ...]:
    lengths = {each.chat_id: each.as_of for each in before.chat.chats}
    new = [(c.chat_id, message) for c in after.chat.chats for message in c.messages[lengths.get(c.chat_id, 0) :]]
    return tuple(sorted(new, key=lambda event: event[1].message_id))


def _memberships(state: State) -> set[tuple[int, int]]:
    users = {user.user_id for user in state.chat.users}
    return {(each.chat_id, user) for each in state.chat.chats for user in each.members & users}


def _invitations(state: State) -> set[tuple[int, int, int]]:
    return {(each.chat_id, user, inviter) for each in state.chat.chats for user, inviter in each.invitations}
