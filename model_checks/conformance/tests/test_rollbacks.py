"""Fails each SQL statement of every kind of write in turn, and compares the replica with an undisturbed one."""

import sqlite3
from collections import Counter
from contextlib import closing, suppress
from functools import partial
from typing import get_args

import pytest

from telegraft.impl.chat import commands
from telegraft.impl.chat.out_of_process import proxy
from telegraft.impl.chat.out_of_process.tests.in_thread import InThread, opened, served
from telegraft.impl.chat.state_machine import ChatStateMachine, writes_of
from telegraft.impl.chat.store.database import IN_MEMORY, StateUnusable, open_database
from telegraft.impl.chat.store.epochs import Epoch, save_epoch
from telegraft.impl.chat.tests.custom import KV
from telegraft.impl.chat.tests.logs import entries_of, stamp
from telegraft.impl.plugin.process import PluginProcess
from telegraft.model_checks.conformance.chat_rules.branches import BranchCoverage
from telegraft.model_checks.conformance.chat_rules.driver import Driver
from telegraft.model_checks.conformance.chat_rules.scenarios.walks import walk

pytestmark = pytest.mark.long


ANN = stamp(1)
CHAT = stamp(2)
SESSION = stamp(3)
REGISTER = commands.Register("t1", "ann", "hash", ANN)
LOG_IN = commands.LogIn(ANN, "hash", "secret", "", SESSION)
in_session = partial(commands.WriteInSession, SESSION)

LOGS = {
    "logins become required": entries_of(
        [
            REGISTER,
            commands.CreateChat(ANN, "t2", "tea", CHAT),
            LOG_IN,
            commands.Send(ANN, CHAT, "t3", "@ann without a login"),
            commands.SetAdministrator(ANN, ANN, True),
            in_session(commands.Send(ANN, CHAT, "t4", "with a login")),
            in_session(commands.SetRegistration(ANN, False)),
            in_session(commands.IssueResetCode(ANN, ANN, "code")),
            commands.RedeemResetCode("ann", "code", "new hash"),
        ]
    ),
    "administration is claimed": entries_of(
        [
            commands.AskForSessions("claim"),
            commands.OfferClaim("offered", is_requested=False),
            REGISTER,
            LOG_IN,
            in_session(commands.ClaimAdministration(ANN, "claim")),
            in_session(commands.CreateChat(ANN, "t2", "tea")),
        ]
    ),
}
QUERIES = [commands.QueryInSession(SESSION, commands.MayOperate(ANN)), commands.ReadMessages(ANN, CHAT, 0, 10)]


class FailingConnection(sqlite3.Connection):
    """Finds the disk full at one statement. SQLite then undoes either that statement or the whole transaction."""

    statements_to_failure = 0
    undoes_transaction = False
    failures = 0

    def execute(self, *arguments):
        self._count()
        return super().execute(*arguments)

    def executemany(self, *arguments):
        self._count()
        return super().executemany(*arguments)

    def _count(self):
        self.statements_to_failure -= 1
        if self.statements_to_failure == 0:
            self.failures += 1
            if self.undoes_transaction:
                self.rollback()
            raise sqlite3.OperationalError("database or disk is full")


def new_machine(*, undoes_transaction=False, is_restored=False):
    database = open_database(IN_MEMORY, connect=FailingConnection)
    database.conn.undoes_transaction = undoes_transaction
    if is_restored:
        with database.conn:
            save_epoch(database.conn, Epoch(0, 0))
    return closing(ChatStateMachine(database))


def visible_state(machine, queries):
    """Return what a node can see. Attributes come first, because a query may repair them."""
    auth = machine.auth
    progress = machine.applied_index, machine.last_id, machine.progress.epochs
    return auth, progress, machine.has_sessions(), [machine.query(query) for query in queries]


def fail_each_statement(machine, call, check):
    """Fail the first statement of ``call``, then its second and so on, and return its result once it succeeds."""
    connection = served(machine).database.conn
    for position in range(1, 1000):
        connection.statements_to_failure = position
        with suppress(sqlite3.OperationalError):
            result = call()
            assert connection.statements_to_failure > 0, "an error was swallowed"
            connection.statements_to_failure = 0
            return result
        check()
    raise AssertionError("the call never succeeds")


def compare(machine, healthy, log, queries, batch_size, *, commit=False):
    """Apply the rest of a log to both replicas, two batches per transaction or, with ``commit``, one."""

    def check():
        # A proxy applies a batch frame by frame, so its state may be that of any entry in the batch.
        expected.extend(healthy.apply(log[healthy.applied_index : machine.applied_index]))
        assert visible_state(machine, queries) == visible_state(healthy, queries)

    def replay():
        served(machine).database.conn.rollback()
        machine.commit()

    expected = []
    replies = []
    for number, start in enumerate(range(machine.applied_index, len(log), batch_size)):
        apply = partial(machine.apply, log[start : start + batch_size], commit=commit)
        replies += fail_each_statement(machine, apply, check)
        if number % 2:
            fail_each_statement(machine, replay, check)
    check()
    assert replies == expected
    assert machine.digest() == healthy.digest()
    assert served(machine).database.conn.failures > len(replies)


@pytest.mark.parametrize("undoes_transaction", [False, True])
@pytest.mark.parametrize("batch_size", [1, 3, 9])
@pytest.mark.parametrize("name", LOGS)
def test_a_change_of_the_login_mode_is_rolled_back_with_its_transaction(name, batch_size, undoes_transaction):
    with new_machine(undoes_transaction=undoes_transaction) as machine, new_machine() as healthy:
        compare(machine, healthy, LOGS[name], QUERIES, batch_size)


@pytest.mark.parametrize("name", LOGS)
def test_a_batch_whose_own_commit_fails_gives_the_same_result_when_reapplied(name):
    with new_machine() as machine, new_machine() as healthy:
        compare(machine, healthy, LOGS[name], QUERIES, 1, commit=True)


def test_the_first_entry_after_a_restore_is_rolled_back_with_its_epoch():
    with new_machine(is_restored=True) as machine, new_machine(is_restored=True) as healthy:
        compare(machine, healthy, LOGS["logins become required"], QUERIES, 1)
        assert machine.progress.epochs == (Epoch(0, ANN),)


@pytest.mark.parametrize("name", LOGS)
def test_a_proxy_repeats_no_frame_of_a_batch_that_failed_midway(name, tmp_path, monkeypatch):
    class Failing(ChatStateMachine):
        @classmethod
        def open(cls, path, origin):
            return super().open(path, origin, connect=FailingConnection)

    monkeypatch.setattr(proxy, "FRAME_BYTES", 1)
    path = tmp_path / "chat.db"
    with closing(opened(InThread(path, machine_class=Failing), path)) as machine, new_machine() as healthy:
        compare(machine, healthy, LOGS[name], QUERIES, 3)


@pytest.mark.parametrize("error", [sqlite3.OperationalError, MemoryError])
def test_a_failed_rollback_is_fatal_and_commits_nothing(tmp_path, error):
    class NoRollback(FailingConnection):
        def rollback(self):
            raise error

    log = LOGS["logins become required"]
    with closing(ChatStateMachine.open(tmp_path / "chat.db", connect=NoRollback)) as machine:
        machine.apply(log[:1], commit=False)
        machine.database.conn.statements_to_failure = 8
        with pytest.raises(StateUnusable, match="cannot be rolled back"):
            machine.apply(log[1:])
    with closing(ChatStateMachine.open(tmp_path / "chat.db")) as machine:
        assert machine.applied_index == 0


def test_the_rows_of_a_plugin_are_rolled_back_with_their_transaction():
    texts = '{"compare": "a", "with": null, "set": 1}', '{"delete": "missing"}'
    log = entries_of(commands.CustomCommand(0, text, text) for text in texts)
    with new_machine() as machine, new_machine() as healthy:
        machine.plugin = healthy.plugin = PluginProcess(KV)
        compare(machine, healthy, log, [commands.CustomQuery(0, '{"list": ""}'), commands.ListCustomDigests()], 1)


def log_of_walk(seed):
    """Return the entries, their replies and the queries of a random walk through all commands."""
    log = []
    replies = []
    queries = []
    apply = ChatStateMachine.apply
    query = ChatStateMachine.query

    def record_entries(machine, entries, **options):
        log.extend(entries)
        results = apply(machine, entries, **options)
        replies.extend(results)
        return results

    def record_query(machine, asked):
        queries.append(asked)
        return query(machine, asked)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ChatStateMachine, "apply", record_entries)
        patch.setattr(ChatStateMachine, "query", record_query)
        with closing(Driver(BranchCoverage([]), Counter())) as driver:
            walk(driver, seed)
    return log, replies, queries


def test_no_kind_of_write_leaves_a_trace_when_one_of_its_statements_fails():
    missing = set(get_args(commands.PlainWrite)) - {commands.CustomCommand}  # which has its own test
    tried = set()
    for seed in range(20):
        log, replies, queries = log_of_walk(str(seed))
        with new_machine(undoes_transaction=seed % 2) as machine, new_machine() as healthy:
            for entry, reply in zip(log, replies, strict=True):
                if reply is None or entry.index <= machine.applied_index:
                    continue
                _, write = commands.in_session(writes_of(entry).commands[0])
                case = type(write), getattr(write, "kind", ""), type(reply)
                if case in tried:
                    continue
                for replica in (machine, healthy):
                    replica.apply(log[replica.applied_index : entry.index - 1])
                compare(machine, healthy, log[: entry.index + 1], queries[:3], 1)
                tried.add(case)
                missing.discard(type(write))
        if not missing:
            return
    pytest.fail(f"no walk has {missing}")
