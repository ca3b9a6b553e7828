"""Executes the steps of a trace on the specification and on a state machine, which begins in memory.

As in a node, the transaction stays open between entries, so the rules work on buffered rows and warm caches.
"""

import traceback
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple, assert_never

from telegraft.impl.chat import commands as impl
from telegraft.impl.chat.search_index import SearchIndex
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store.database import IN_MEMORY, read_pragma, update_user_version
from telegraft.impl.chat.store.epochs import Epoch, save_epoch
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits
from telegraft.model_checks.conformance.chat_lockstep import NO_OP, Divergence, Lockstep, attempt, expect, request_of
from telegraft.model_checks.conformance.chat_rules import plugin, reads, side_effects, steps
from telegraft.model_checks.conformance.chat_rules.steps import Event, Step
from telegraft.spec import chat
from telegraft.spec.chat import account_types, file_types, notifications
from telegraft.spec.chat.account_rules import erasure
from telegraft.spec.chat.plugin import State as PluginState

SMALL_LIMITS = Limits(
    max_cached_members=4,
    max_cached_page_characters=5000,
    max_cached_positions=2,
    max_cached_sessions=2,
    max_buffered_responses=3,
    purge_step_chunks=1,
    catch_up_rows=3,
    catch_up_chats=2,
    search_index_batch=7,
    search_window_messages=10,
)


class Contents(NamedTuple):
    """All that a database holds."""

    version: int
    rows: dict[str, list[tuple[object, ...]]]  # by table


class Executor:
    """Both sides of one trace. It must be closed."""

    def __init__(self) -> None:
        self.lockstep = Lockstep(attempt("the start", "succeeds", lambda: ChatStateMachine.open(IN_MEMORY)))
        self.lockstep.machine.changes.is_enabled = True
        self._plugin_state = PluginState()
        self._epoch: Epoch | None = None
        self._folder: TemporaryDirectory[str] | None = None
        self._limits = DEFAULT_LIMITS
        self._index = self._new_index()

    def close(self) -> None:
        self._index.close()
        if self._folder is None:
            self.lockstep.machine.database.conn.close()  # without a commit, which may fail after a divergence
            return

        with suppress(Exception):  # only this releases the file's lock, but it commits
            self.lockstep.machine.close()
        self._folder.cleanup()

    def execute(self, step: Step) -> object:
        """Return the response on which both sides agree, if the step has one. Raises ``Divergence``."""
        try:
            return self._execute(step)
        except Exception as error:
            if _is_from_implementation(error):
                raise Divergence("the outcome", "succeeds", f"raises {error!r}") from error
            raise

    def rewind(self, state: account_types.State) -> None:
        """Return to the last commit, at which the specification had this state, as if after a restart."""
        database = self.lockstep.machine.database
        database.conn.rollback()
        self._use(ChatStateMachine(database))
        self.lockstep.state = state
        self.lockstep.last_index = self.lockstep.machine.applied_index

    def start_over(self, initial: Contents) -> None:
        """Return both sides to their initial states, but keep the tables and the prepared statements."""
        with self.lockstep.machine.database.conn as connection:
            for table in initial.rows:
                connection.execute(f"DELETE FROM {table}")
            for table, rows in initial.rows.items():
                for row in rows:
                    connection.execute(f"INSERT INTO {table} VALUES ({', '.join('?' * len(row))})", row)
            if read_pragma(connection, "user_version") != initial.version:  # setting it expires all statements
                connection.execute(f"PRAGMA user_version = {initial.version}")
        expect("the contents of an emptied database", initial, self.contents())
        self.rewind(account_types.State())

    def contents(self) -> Contents:
        connection = self.lockstep.machine.database.conn
        tables = connection.execute("SELECT name FROM sqlite_master WHERE type = 'table'").fetchall()
        rows = {table: connection.execute(f"SELECT * FROM {table}").fetchall() for (table,) in tables}
        return Contents(read_pragma(connection, "user_version"), rows)

    def _execute(self, step: Step) -> object:
        match step:
            case steps.Write():
                return self._write(step)
            case steps.Query():
                return self.lockstep.ask(step.command)
            case steps.Batch():
                return self._batch(step)
            case steps.CatchUp():
                return reads.catch_up(self.lockstep, step, self._epoch)
            case steps.Search():
                return reads.find(self.lockstep, self._index, step)
            case steps.CallPlugin():
                self._plugin_state, reply = plugin.call(self.lockstep, self._plugin_state, step)
                return reply

            # The remaining steps have no result.
            case steps.Tokenize():
                reads.tokenize(step)
            case steps.WaitUntil():
                self._wait(step)
            case steps.Preload():
                self._preload(step)
            case steps.Restore():
                self._restore(step)
            case _:
                self._handle(step)
        return None

    def _write(self, step: steps.Write) -> object:
        machine = self.lockstep.machine
        before = self.lockstep.state
        counters = machine.progress
        machine.changes.drop()

        self.lockstep.step_limit = step.step_limit
        self.lockstep.rules_version = step.rules_version
        replies = self.lockstep.apply(step.commands, commit=False)
        if len(replies) > 1:
            return replies  # the side effects of one write may undo those of another

        (write,) = step.commands
        (reply,) = replies
        after = self.lockstep.state
        if machine.changes.is_enabled:
            changes = machine.changes.take()
            side_effects.check_changes(before, after, changes)
            side_effects.check_invitation_changes(before, after, write, changes)
        side_effects.check_erasure(before, after, machine)
        is_retry = side_effects.is_retry(before, after, write, reply)
        side_effects.check_counters(is_retry, reply, counters, machine.progress)
        return reply

    def _batch(self, step: steps.Batch) -> object:
        changes = self.lockstep.machine.changes
        before = self.lockstep.state
        changes.drop()

        replies = self.lockstep.apply_batch(step.commands, step.proposed_id, commit=False)
        if changes.is_enabled and all(map(_only_adds, step.commands)):
            side_effects.check_changes(before, self.lockstep.state, changes.take())
        return replies

    def _wait(self, step: steps.WaitUntil) -> None:
        stamps_ms = [*range(self.lockstep.state.chat.stamp_ms, step.stamp_ms, chat.LOG_TIME_STEP_MS), step.stamp_ms]
        idle = [account_types.UseSession(0, stamp_ms << chat.TIME_SHIFT) for stamp_ms in stamps_ms]
        self.lockstep.apply(idle, commit=False)

    def _preload(self, step: steps.Preload) -> None:
        state = self.lockstep.state
        subject = chat.chat_of(state.chat, step.chat_id)
        if step.actor not in subject.members:
            return  # shrinking has removed an earlier step

        messages = [
            chat.Message(subject.as_of + number, state.chat.last_id + number, "text", step.actor, "", step.text)
            for number in range(1, step.copies + 1)
        ]
        last_id = messages[-1].message_id
        state = erasure.with_chat(state, subject._replace(messages=(*subject.messages, *messages)))
        self.lockstep.state = state._replace(chat=state.chat._replace(last_id=last_id))

        machine = self.lockstep.machine
        self.lockstep.apply([NO_OP], commit=False)  # begins a transaction
        for message in messages:
            machine.cache.add_message((message.message_id, step.chat_id, message.seq, *message[2:]))
        machine.progress.last_id = last_id
        machine.commit()

    def _restore(self, step: steps.Restore) -> None:
        machine = self.lockstep.machine
        machine.commit()
        self._epoch = Epoch(machine.last_id, step.first_id)
        with machine.database.conn as connection:
            save_epoch(connection, self._epoch._replace(first_id=0))
            update_user_version(connection)
        self._use(ChatStateMachine(machine.database))

        # The first stamp names the epoch, and counts as an assigned id.
        self.lockstep.apply([account_types.UseSession(0, step.first_id)])
        state = self.lockstep.state
        self.lockstep.state = state._replace(chat=state.chat._replace(last_id=step.first_id))

    def _handle(self, event: Event) -> None:
        machine = self.lockstep.machine
        match event:
            case Event.COMPARE_CONSTANTS:
                _compare_constants()
            case Event.COMPARE_STATES:
                self.lockstep.compare_states()
                side_effects.check_database(machine)

            case Event.COMMIT:
                side_effects.commit(machine)
            case Event.ROLL_BACK:
                machine.database.conn.rollback()
                machine.commit()
            case Event.RESTART if machine.path is not None:
                machine.close()
                self._use(ChatStateMachine.open(machine.path))
            case Event.RESTART:
                machine.commit()
                self._use(ChatStateMachine(machine.database))
            case Event.SNAPSHOT:
                self._move_to_another_replica()
            case Event.USE_FILES:
                self._folder = TemporaryDirectory()
                self._move_to_another_replica()
            case Event.PURGE:
                side_effects.purge(self.lockstep.state, machine)
            case Event.NEW_TERM:
                self.lockstep.apply([NO_OP])

            case Event.SMALL_LIMITS:
                self._limits = SMALL_LIMITS
                machine.set_limits(SMALL_LIMITS)
                self._index.close()
                self._index = self._new_index()
            case Event.UNSUBSCRIBE:
                machine.changes.is_enabled = False
            case _:
                assert_never(event)

    def _move_to_another_replica(self) -> None:
        self.lockstep.apply([NO_OP])  # a snapshot must be ahead of the new replica
        old = self.lockstep.machine
        blocks: list[bytes] = []
        old.export_snapshot(blocks.append)
        digest = old.digest()
        rows = side_effects.added_rows(old)
        old.close()

        path = IN_MEMORY if self._folder is None else Path(self._folder.name, f"{self.lockstep.last_index}.db")
        self._use(ChatStateMachine.open(path))
        self.lockstep.machine.restore(blocks)
        expect("the digest of the state after a snapshot", digest, self.lockstep.machine.digest())
        side_effects.check_import(rows, blocks, self.lockstep.machine)

    def _use(self, machine: ChatStateMachine) -> None:
        machine.set_limits(self._limits)
        machine.changes.is_enabled = self.lockstep.machine.changes.is_enabled
        self.lockstep.machine = machine

    def _new_index(self) -> SearchIndex:
        return SearchIndex(None, self._limits, timer_s=lambda: 0.0)


def _only_adds(write: account_types.Command) -> bool:
    """Return whether a write cannot undo what subscribers are told about an earlier one."""
    request = request_of(write)
    return isinstance(request, steps.SHARING) and getattr(request, "kind", "") != "delete"


def _compare_constants() -> None:
    expect("the reasons for rejecting a chat command", chat.REASONS + file_types.REASONS, impl.REASONS)
    expect("the reasons for rejecting an account command", account_types.REASONS, impl.ACCOUNT_REASONS)
    expect("the kinds of SendAbout", chat.ABOUT, impl.ABOUT)
    expect("the kinds of Manage", chat.MANAGE, impl.MANAGE)
    expect("the kinds of Describe", chat.DESCRIBE, impl.DESCRIBE)
    expect("the narrow scopes", account_types.NARROW_SCOPES, impl.NARROW_SCOPES)
    expect("the notification levels", sorted(notifications.LEVELS), sorted(impl.NOTIFICATION_LEVELS))
    expect("the roles", chat.ROLES, impl.ROLES)
    expect("the current rules version", chat.RULES_V11, impl.RULES_V11)


def _is_from_implementation(error: Exception) -> bool:
    """Tell a crash of the state machine, which is a difference, from one of the specification or of this check."""
    package = impl.__name__.rpartition(".")[0]
    modules = [frame.f_globals.get("__name__", "") for frame, _ in traceback.walk_tb(error.__traceback__)]
    return any(module.startswith(package) for module in modules)
