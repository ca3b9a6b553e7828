"""Compares the rules for a plug-in state machine. Both sides run the same small program, without a process."""

import json
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from telegraft.impl.chat import commands as impl
from telegraft.impl.chat.snowflake import EPOCH_MS
from telegraft.impl.chat.store.logical_state import UnusableEntry
from telegraft.impl.plugin.process import Outcome, PluginProcess, ProcessFailed
from telegraft.impl.plugin.rows import Rows
from telegraft.model_checks.conformance.chat_lockstep import Lockstep, attempt, expect, to_spec
from telegraft.model_checks.conformance.chat_rules.reads import session_rejection
from telegraft.model_checks.conformance.chat_rules.steps import CallPlugin
from telegraft.spec import chat
from telegraft.spec.chat import plugin

COMMAND_ATTEMPTS = 3
QUERY_ATTEMPTS = 2

NODE_STOPS = "the node stops without applying the entry"
QUERY_FAILED = plugin.Error("the state machine failed on this query: its process crashed")


def program(context: list[object], rows: plugin.Rows, request: str) -> plugin.Reply | plugin.Error:
    """Execute a list of operations. The usual reply shows the rows, and the context that the program was given."""
    for operation, argument in json.loads(request):
        match operation:
            case "increment":
                rows[argument] = str(int(rows.get(argument, "0")) + 1)
            case "refuse":
                return plugin.Error(argument)
            case "reply with bytes":
                return plugin.Reply("1" * int(argument))
    return plugin.Reply(json.dumps([context, sorted(rows.items())]))


class InlineProcess(PluginProcess):
    """Runs ``program``. The first attempts crash, after they have changed their rows."""

    def __init__(self, crashes: int) -> None:
        super().__init__(Path("program"))
        self._crashes = crashes

    def ask(self, request_line: bytes, rows: Rows) -> Outcome:
        line = json.loads(request_line)
        kind = "apply" if "apply" in line else "query"
        values = dict(rows.scan("", None))
        reply = program([kind, line["index"], line["time_ms"], line["user"]], values, json.dumps(line[kind]))
        for key, value in values.items():
            rows.put(key, value)  # must have no effect in a query

        if self._crashes:
            self._crashes -= 1
            raise ProcessFailed("crashed")
        return Outcome("", reply.error) if isinstance(reply, plugin.Error) else Outcome(reply.value)


def call(lockstep: Lockstep, state: plugin.State, step: CallPlugin) -> tuple[plugin.State, object]:
    """Compare the response to a request, and the rows after it. Return the specified state and response."""
    state, wanted = _specified(lockstep, state, step)
    what = "the plug-in's response"
    expect(what, wanted, attempt(what, wanted, lambda: _implemented(lockstep, step)))

    machine = lockstep.machine
    rows = machine.database.conn.execute("SELECT key, value FROM custom_rows ORDER BY key")
    expect("the plug-in's rows", state.rows, tuple(rows))
    if not lockstep.state.needs_sessions:
        what = "the number of commands with a digest of their effects"
        digests: Any = machine.query(impl.ListCustomDigests())
        expect(what, len(state.responses), attempt(what, len(state.responses), lambda: len(digests.items)))
    return state, wanted


def _specified(lockstep: Lockstep, state: plugin.State, step: CallPlugin) -> tuple[plugin.State, object]:
    service = lockstep.state.chat
    stand_in = chat.CreateChat(step.actor, step.txn_id, "") if step.txn_id else chat.ListChats(step.actor)
    if rejection := session_rejection(lockstep.state, step.session_id, stand_in):
        return state, rejection
    if not step.is_installed:
        return state, NODE_STOPS if step.txn_id else chat.Rejected("no-state-machine", 0)
    if step.actor and not chat.user_exists(service, step.actor):
        return state, chat.Rejected("unknown-user", len(service.users))

    request = json.dumps(step.operations)
    caller = [EPOCH_MS + service.stamp_ms, str(step.actor) if step.actor else None]
    if not step.txn_id:
        if step.crashes >= QUERY_ATTEMPTS:
            return state, QUERY_FAILED
        return state, plugin.query(state, request, partial(program, ["query", lockstep.last_index, *caller]))

    if step.crashes >= COMMAND_ATTEMPTS:
        return state, NODE_STOPS
    run = partial(program, ["apply", lockstep.last_index + 1, *caller])
    return plugin.apply(state, plugin.Command(step.actor, step.txn_id, request), run, len(service.users))


def _implemented(lockstep: Lockstep, step: CallPlugin) -> object:
    machine = lockstep.machine
    machine.commit()
    machine.plugin = InlineProcess(step.crashes) if step.is_installed else None
    request = json.dumps(step.operations)
    if not step.txn_id:
        query = impl.CustomQuery(step.actor, request)
        return _to_spec(machine.query(impl.QueryInSession(step.session_id, query) if step.session_id else query))

    command = impl.CustomCommand(step.actor, step.txn_id, request)
    payload = impl.encode_command(impl.WriteInSession(step.session_id, command) if step.session_id else command)
    with suppress(UnusableEntry):
        return _to_spec(machine.apply([lockstep.next_entry(payload)])[0])
    lockstep.last_index -= 1
    return NODE_STOPS


def _to_spec(reply: object) -> object:
    match reply:
        case impl.CustomReply(value):
            return plugin.Reply(value)
        case impl.CustomError(error):
            return plugin.Error(error)
        case _:
            return to_spec(reply)
