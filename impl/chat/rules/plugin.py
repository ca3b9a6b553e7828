"""Commands and queries for the custom state machine, in the tables of the state.

Theory of operation
-------------------
A process (``impl.plugin.process``) decides what such a command does. Everything else works as for the chat's own
commands: the leader's stamp, the first answer to a transaction, the check of the caller. The process gets the index of
the entry and the leader's time, so a service that needs a number or a time has the same ones at all replicas.

*Failures.* If the process fails at a command, the command is carried out again, from the rows as they were before it.
After ``ATTEMPTS`` failures the node must stop: it cannot know what the command does. If the process fails at a query,
the client only gets an error: otherwise any client could stop all nodes.

*Digests.* If the process is not deterministic, replicas diverge silently. So each node keeps digests of the effects of
the last commands (``custom_digests``), for comparing nodes. These rows are not part of the replicated state.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from impl.chat.commands import (
    CustomCommand,
    CustomDigest,
    CustomDigests,
    CustomError,
    CustomQuery,
    CustomReply,
    ListCustomDigests,
    Rejected,
)
from impl.chat.rules.erasure import ForgettingRules
from impl.chat.snowflake import EPOCH_MS
from impl.chat.store.applied_progress import Progress, UnusableEntry
from impl.chat.store.database import mark_format_2
from impl.plugin.rows import Rows

if TYPE_CHECKING:
    from impl.plugin.process import CustomProcess, Outcome  # few nodes have one

ATTEMPTS: Final = 3
"""Attempts to carry out one command."""

QUERY_ATTEMPTS: Final = 2
"""Attempts to answer one query: committed entries wait meanwhile."""

MAX_REPLY_BYTES: Final = 64 * 1024
"""Limit for the reply to a command: it is kept for a day, for repetitions."""

DIGESTS_KEPT: Final = 4096
"""Entries of the log whose digests are kept."""

SHOWN_CHARACTERS: Final = 100
"""Length to which a command is cut where it is shown."""


class CustomRules(ForgettingRules):
    """The complete rules: those of the chat, and custom commands."""

    custom: CustomProcess | None = None
    """None: this node has no custom state machine."""

    def _custom_command(
        self, progress: Progress, command: CustomCommand, _new_id: int
    ) -> Rejected | CustomReply | CustomError:
        index = progress.applied_index
        if self.custom is None:
            raise UnusableEntry(
                f"log entry {index} is a command for a state machine that this node does not have: name it in the "
                "node's configuration (state_machine), as all nodes of the group do"
            )
        if command.actor and not self._user_exists(command.actor):
            return Rejected("unknown-user", progress.users)
        question = _question("apply", command.command, progress, command.actor)
        connection = self.database.conn
        connection.execute("SAVEPOINT custom")
        rows, outcome, why = self._attempt(self.custom, question, may_change=True)
        if outcome is None:
            raise UnusableEntry(
                f"the state machine {self.custom.program} has failed {ATTEMPTS} times at log entry {index}, the "
                f"command {shown(command.command)}: its process {why}. Nothing of the command was done. Mend the "
                "program, and start the node again"
            )
        reply, error = outcome
        if len(reply.encode()) > MAX_REPLY_BYTES:
            error = f"the reply to a command may have {MAX_REPLY_BYTES:,} bytes"
        if error:
            connection.execute("ROLLBACK TO custom")
            rows = Rows(connection, may_change=True)
        connection.execute("RELEASE custom")
        connection.execute(
            "INSERT OR REPLACE INTO custom_digests (place, log_index, digest, command) VALUES (?, ?, ?, ?)",
            (index % DIGESTS_KEPT, index, rows.digest(error or reply), shown(command.command)),
        )
        mark_format_2(connection)
        return CustomError(error) if error else CustomReply(reply)

    def _custom_query(self, query: CustomQuery) -> Rejected | CustomReply | CustomError:
        if self.custom is None:
            return Rejected("no-state-machine", 0)
        if query.actor and not self._user_exists(query.actor):
            return Rejected("unknown-user", self._progress.users)
        question = _question("query", query.query, self._progress, query.actor)
        _, outcome, why = self._attempt(self.custom, question, may_change=False)
        if outcome is None:
            return CustomError(f"the state machine has failed at this query: its process {why}")
        return CustomError(outcome.error) if outcome.error else CustomReply(outcome.reply)

    def _attempt(self, custom: CustomProcess, question: bytes, *, may_change: bool) -> tuple[Rows, Outcome | None, str]:
        """Ask the process until it answers or the attempts are used up. Returns its rows and its outcome; if it failed,
        None for the outcome, and the reason."""
        from impl.plugin.process import ProcessFailed, ProcessSilent

        connection, why = self.database.conn, ""
        for _ in range(ATTEMPTS if may_change else QUERY_ATTEMPTS):
            rows = Rows(connection, may_change=may_change)
            try:
                return rows, custom.ask(question, rows), ""
            except ProcessFailed as error:
                why = str(error)
                if may_change:
                    connection.execute("ROLLBACK TO custom")
                elif isinstance(error, ProcessSilent):
                    break
        return rows, None, why

    def _list_custom_digests(self, _query: ListCustomDigests) -> CustomDigests:
        rows = self.database.conn.execute("SELECT log_index, digest, command FROM custom_digests ORDER BY log_index")
        return CustomDigests(tuple(CustomDigest(*row) for row in rows))


def shown(command: str) -> str:
    """The command, cut to the length that is shown."""
    return command if len(command) <= SHOWN_CHARACTERS else command[:SHOWN_CHARACTERS] + "..."


def _question(kind: str, asked: str, progress: Progress, actor: int) -> bytes:
    """The line that is sent to the process."""
    line = {
        kind: msgspec.Raw(asked.encode()),
        "index": progress.applied_index,
        "time_ms": EPOCH_MS + progress.stamp_ms,
        "user": str(actor) if actor else None,
    }
    return msgspec.json.encode(line)
