"""Passes commands and queries to the plug-in state machine.

The plug-in's process (``telegraft.impl.plugin.process``) decides what a command does. Stamps, stored responses and
authorization work as for any chat command. The process receives the entry's index and the leader's time, which are
equal on all replicas.

*Failures.* If the process fails during a command, its changes are rolled back and the command is retried. After
``ATTEMPTS`` failures the node must stop, because it cannot know the command's effect. A failed query only returns an
error; otherwise any client could stop all nodes.

*Digests.* A nondeterministic plug-in makes replicas diverge silently. To detect that, each node keeps digests of the
effects of recent commands in the table ``custom_digests``, which is not replicated.
"""

from typing import Final

import msgspec

from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import Rejected
from telegraft.impl.chat.rules.context import Handlers, State, user_exists
from telegraft.impl.chat.snowflake import EPOCH_MS
from telegraft.impl.chat.store.database import update_user_version
from telegraft.impl.chat.store.logical_state import Progress, UnusableEntry
from telegraft.impl.plugin.rows import Rows
lazy from telegraft.impl.plugin.process import Outcome, PluginProcess, ProcessFailed, ProcessTimedOut

ATTEMPTS: Final = 3
"""The number of attempts to apply one command."""

QUERY_ATTEMPTS: Final = 2
"""The number of attempts to answer one query. Committed entries wait meanwhile."""

MAX_REPLY_BYTES: Final = 64 * 1024
"""The size limit of a command's reply, which is stored for a day."""

DIGESTS_KEPT: Final = 4096
"""The number of recent log entries whose digests are kept."""

ABBREVIATED_CHARACTERS: Final = 100
"""The length to which a command is cut for display."""


def custom_command(
    state: State, progress: Progress, command: commands.CustomCommand, _new_id: int
) -> Rejected | commands.CustomReply | commands.CustomError:
    """Have the plug-in state machine apply a command, and return its reply. An error reply undoes its changes.

    Raises ``UnusableEntry`` if this node has no plug-in, or if the plug-in's process fails on every attempt.
    """
    index = progress.applied_index
    if state.plugin is None:
        raise UnusableEntry(
            f"log entry {index} is a command for a state machine that this node does not have: set state_machine in "
            "the node's configuration, as on all nodes of the cluster"
        )
    if command.actor and not user_exists(state, command.actor):
        return Rejected("unknown-user", progress.users)

    request_line = _request_line("apply", command.command, progress, command.actor)
    connection = state.database.conn
    connection.execute("SAVEPOINT custom")
    rows, outcome, reason = call_plugin(state, state.plugin, request_line, may_change=True)
    if outcome is None:
        raise UnusableEntry(
            f"the state machine {state.plugin.program} has failed {ATTEMPTS} times at log entry {index}, the "
            f"command {_abbreviate(command.command)}: its process {reason}. The command had no effect. Fix the "
            "program and restart the node"
        )

    reply, error = outcome
    if len(reply.encode()) > MAX_REPLY_BYTES:
        error = f"the reply to a command may have {MAX_REPLY_BYTES:,} bytes"
    if error:
        connection.execute("ROLLBACK TO custom")
        rows = Rows(connection, may_change=True)  # start afresh, so that the digest omits the undone changes
    connection.execute("RELEASE custom")

    # Keep a digest of the effect in a ring buffer. Comparing it across nodes reveals a nondeterministic plug-in.
    connection.execute(
        "INSERT OR REPLACE INTO custom_digests (place, log_index, digest, command) VALUES (?, ?, ?, ?)",
        (index % DIGESTS_KEPT, index, rows.digest(error or reply), _abbreviate(command.command)),
    )
    update_user_version(connection)
    if error:
        return commands.CustomError(error)
    return commands.CustomReply(reply)


def custom_query(state: State, query: commands.CustomQuery) -> Rejected | commands.CustomReply | commands.CustomError:
    """Have the plug-in state machine answer a query. A failure of its process becomes an error reply."""
    if state.plugin is None:
        return Rejected("no-state-machine", 0)
    if query.actor and not user_exists(state, query.actor):
        return Rejected("unknown-user", state.progress.users)

    request_line = _request_line("query", query.query, state.progress, query.actor)
    _, outcome, reason = call_plugin(state, state.plugin, request_line, may_change=False)
    if outcome is None:
        return commands.CustomError(f"the state machine failed on this query: its process {reason}")
    if outcome.error:
        return commands.CustomError(outcome.error)
    return commands.CustomReply(outcome.reply)


def call_plugin(
    state: State, plugin: PluginProcess, request_line: bytes, *, may_change: bool
) -> tuple[Rows, Outcome | None, str]:
    """Send a request to the plug-in's process, and retry if the process fails.

    Return the ``Rows`` through which the last attempt accessed the data, the outcome (None if every attempt failed),
    and the reason for the failure. With ``may_change``, the caller must have opened the savepoint ``custom``.
    """
    connection = state.database.conn
    reason = ""
    for _ in range(ATTEMPTS if may_change else QUERY_ATTEMPTS):
        rows = Rows(connection, may_change=may_change)
        try:
            return rows, plugin.ask(request_line, rows), ""
        except ProcessFailed as error:
            reason = str(error)
            if may_change:
                connection.execute("ROLLBACK TO custom")
            elif isinstance(error, ProcessTimedOut):  # retrying the query would block writes for another timeout
                break
    return rows, None, reason


def list_custom_digests(state: State, _query: commands.ListCustomDigests) -> commands.CustomDigests:
    rows = state.database.conn.execute("SELECT log_index, digest, command FROM custom_digests ORDER BY log_index")
    return commands.CustomDigests(tuple(commands.CustomDigest(*row) for row in rows))


def _abbreviate(command: str) -> str:
    if len(command) <= ABBREVIATED_CHARACTERS:
        return command
    return command[:ABBREVIATED_CHARACTERS] + "..."


def _request_line(kind: str, request: str, progress: Progress, actor: int) -> bytes:
    """Return the JSON request to send to the plug-in."""
    line = {
        kind: msgspec.Raw(request.encode()),
        "index": progress.applied_index,
        "time_ms": EPOCH_MS + progress.stamp_ms,
        "user": str(actor) if actor else None,
    }
    return msgspec.json.encode(line)


HANDLERS: Final[Handlers] = {
    commands.CustomCommand: custom_command,
    commands.CustomQuery: custom_query,
    commands.ListCustomDigests: list_custom_digests,
}
