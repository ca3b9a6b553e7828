"""Implements the commands for push subscriptions. A trigger deletes a subscription together with its session."""

from typing import Final

from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import Done, Rejected, Reply
from telegraft.impl.chat.rules.context import Handlers, State
from telegraft.impl.chat.snowflake import ID_MAX
from telegraft.impl.chat.store.database import update_user_version
from telegraft.impl.chat.store.logical_state import Progress, bounds_of, storable, stored_progress
from telegraft.impl.chat.store.statements import MultiRow

raise_positions: Final = MultiRow(
    "UPDATE push_subscriptions SET position = column2 FROM ({rows}) WHERE session_id = column1 AND position < column2",
    2,
)


def subscribe(state: State, progress: Progress, command: commands.SubscribePush, session_id: int) -> Reply:
    """Store the calling session's subscription. A repetition keeps its position, so that no pending push is lost."""
    if not session_id:
        return Rejected("session-needed", 0)

    connection = state.database.conn
    target = (command.endpoint, command.p256dh, command.auth, command.server_key)
    select = "SELECT endpoint, p256dh, auth, server_key FROM push_subscriptions WHERE session_id = ?"
    if connection.execute(select, (session_id,)).fetchone() != target:
        # Sessions and endpoints are both unique, so this may replace two rows.
        row = (session_id, *target, progress.last_id)
        connection.execute("REPLACE INTO push_subscriptions VALUES (?, ?, ?, ?, ?, ?)", row)
        update_user_version(connection)
        state.push_change_index = progress.applied_index
    return Done()


def unsubscribe(state: State, progress: Progress, _command: commands.UnsubscribePush, session_id: int) -> Reply:
    if not session_id:
        return Rejected("session-needed", 0)
    deletion = state.database.conn.execute("DELETE FROM push_subscriptions WHERE session_id = ?", (session_id,))
    if deletion.rowcount:
        state.push_change_index = progress.applied_index
    return Done()


def drop(state: State, _progress: Progress, command: commands.DropPushSubscription, _session_id: int) -> Done:
    delete = "DELETE FROM push_subscriptions WHERE session_id = ? AND endpoint = ?"
    state.database.conn.execute(delete, (storable(command.session_id), command.endpoint))
    return Done()


def record_pushes(state: State, _progress: Progress, command: commands.RecordPushes, _session_id: int) -> Done:
    # Sorting keeps the greatest position of a session that is named twice. SQLite would pick any.
    pairs = sorted(command.positions[: commands.MAX_RECORDED_PUSHES])
    positions = {storable(session_id): min(position, ID_MAX) for session_id, position in pairs}
    raise_positions(state.database.conn, positions.items())
    return Done()


def initial_change_index(state: State) -> int:
    """Return ``State.push_change_index`` for a database that was just opened."""
    connection = state.database.conn
    if connection.execute("SELECT 1 FROM push_subscriptions LIMIT 1").fetchone() is None:
        return 0
    return max(int(stored_progress(connection)["applied_index"]), 1)


def list_subscriptions(state: State, query: commands.ListPushSubscriptions) -> commands.PushSubscriptions:
    rows = state.database.conn.execute(
        """
        SELECT session_id, user_id, endpoint, p256dh, auth, server_key, position
        FROM push_subscriptions CROSS JOIN sessions USING (session_id)
        WHERE session_id > ? ORDER BY session_id LIMIT ?
        """,
        bounds_of(query.page),
    )
    return commands.PushSubscriptions(tuple(commands.PushSubscription(*row) for row in rows))


HANDLERS: Final[Handlers] = {
    commands.SubscribePush: subscribe,
    commands.UnsubscribePush: unsubscribe,
    commands.DropPushSubscription: drop,
    commands.RecordPushes: record_pushes,
    commands.ListPushSubscriptions: list_subscriptions,
}
