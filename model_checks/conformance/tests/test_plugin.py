"""The state machine's way with a program of somebody else, against ``telegraft.spec.chat.plugin``, in lockstep.

The program carries out what the command lists: so hypothesis writes the programs. The process is killed now and then,
and some commands kill it themselves at their first attempt.
"""

import json
import os
import signal

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from telegraft.dev.sizes import sized
from telegraft.impl.chat import commands as impl
from telegraft.impl.chat.rules import plugin as plugin_rules
from telegraft.impl.chat.snowflake import TIME_SHIFT
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.plugin.process import PluginProcess
from telegraft.impl.raft.messages import Entry
from telegraft.spec.chat import Rejected
from telegraft.spec.chat import plugin as spec

pytestmark = pytest.mark.long


PROGRAM = """
import os
from telegraft.state_machine import Refused, run

killed = "{killed}"

def carry_out(state, steps):
    found = []
    for step, key, value in steps:
        if step == "put": state[key] = value
        elif step == "delete": del state[key]
        elif step == "get": found.append(state.get(key))
        elif step == "list": found.append(list(state.items(key)))
        elif step == "refuse": raise Refused(key + "!")
        elif not os.path.exists(killed):
            open(killed, "w").close()
            os.kill(os.getpid(), 9)
    if os.path.exists(killed): os.remove(killed)
    return found

run(carry_out, carry_out)
"""


def program(rows: spec.Rows, asked: str) -> spec.Reply | spec.Error:
    """What ``PROGRAM`` does."""
    found: list[object] = []
    for step, key, value in json.loads(asked):
        match step:
            case "put":
                rows[key] = value
            case "delete":
                rows.pop(key, None)
            case "get":
                found.append(rows.get(key))
            case "list":
                found.append([[one, rows[one]] for one in sorted(rows) if one.startswith(key)])
            case "refuse":
                return spec.Error(key + "!")
    return spec.Reply(json.dumps(found))


keys = st.sampled_from(("", "a", "ab", "b"))
writes = st.tuples(st.sampled_from(("put", "put", "delete", "get", "list", "refuse", "die")), keys, st.integers(0, 2))
reads = st.tuples(st.sampled_from(("get", "list")), keys, st.just(0))
steps = st.lists(
    st.tuples(st.just("write"), st.integers(0, 5), st.lists(writes, max_size=4))
    | st.tuples(st.just("read"), st.just(0), st.lists(reads, min_size=1, max_size=2))
    | st.tuples(st.sampled_from(("kill",)), st.just(0), st.just([])),
    min_size=5,
    max_size=20,
)
QUICK = settings(
    max_examples=sized(12, 25), derandomize=True, database=None, deadline=None, suppress_health_check=list(HealthCheck)
)


@pytest.fixture
def process(tmp_path):
    path = tmp_path / "steps.py"
    path.write_text(PROGRAM.format(killed=tmp_path / "killed"))
    found = PluginProcess(path)
    yield found
    found.close()


def lockstep(process: PluginProcess, script) -> None:
    """Run a script on both sides."""
    state, machine = spec.State(), ChatStateMachine.open(":memory:")
    machine.plugin = process
    try:
        for what, txn, asked in script:
            text = json.dumps(asked)
            if what == "kill":
                if process._process is not None:
                    os.kill(process._process.pid, signal.SIGKILL)
            elif what == "read":
                assert response_of(machine.query(impl.CustomQuery(0, text))) == spec.query(state, text, program)
            else:
                index = machine.applied_index + 1
                command = impl.CustomCommand(0, f"t{txn}", text, index << TIME_SHIFT)
                state, wanted = spec.apply(state, spec.Command(0, f"t{txn}", text), program)
                assert response_of(machine.apply([Entry(index, 1, impl.encode_command(command))])[0]) == wanted
            rows = machine.database.conn.execute("SELECT key, value FROM custom_rows ORDER BY key").fetchall()
            assert tuple((key, json.loads(value)) for key, value in rows) == state.rows
    finally:
        machine.plugin = None
        machine.close()


def response_of(reply: impl.Reply) -> spec.Reply | spec.Error | Rejected:
    match reply:
        case impl.CustomReply(value):
            return spec.Reply(json.dumps(json.loads(value)))
        case impl.CustomError(error):
            return spec.Error(error)
        case impl.Rejected(reason, as_of):
            return Rejected(reason, as_of)
    raise AssertionError(reply)


def test_the_state_machine_matches_the_specification(process):
    @QUICK
    @given(steps)
    def compare(script):
        lockstep(process, script)

    compare()


def test_effects_that_outlive_a_refusal_are_found(process, monkeypatch):
    attempt = plugin_rules.call_plugin

    def committed(state, custom, question, *, may_change):
        found = attempt(state, custom, question, may_change=may_change)
        if may_change:
            state.database.conn.execute("RELEASE custom")
            state.database.conn.execute("SAVEPOINT custom")
        return found

    monkeypatch.setattr(plugin_rules, "call_plugin", committed)
    with pytest.raises(AssertionError):
        lockstep(process, [("write", 0, [("put", "a", 1), ("refuse", "a", 0)])])
