"""Commands for a state machine plug-in: what a process may do, and what becomes of it when the process fails."""

import json
import os
import signal
import subprocess
import sys

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from telegraft.impl.chat.commands import (
    CustomError,
    CustomQuery,
    CustomReply,
    ListCustomDigests,
    Rejected,
)
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store.logical_state import UnusableEntry
from telegraft.impl.chat.store.snapshots import prepare_state
from telegraft.impl.chat.tests.custom import KV, entry, program
from telegraft.impl.cli.tests.processes import require_end
from telegraft.impl.plugin import process
from telegraft.impl.plugin.process import PluginProcess

TRUE = CustomReply("true")


@pytest.fixture(scope="module")
def kv():
    plugin = PluginProcess(KV)
    yield plugin
    plugin.close()


@pytest.fixture
def open_machine():
    opened = []

    def open_(plugin):
        machine = ChatStateMachine.open(":memory:")
        machine.plugin = plugin
        opened.append(machine)
        return machine

    yield open_
    for machine in opened:
        machine.plugin = None
        machine.close()


@pytest.fixture
def machine(open_machine, kv):
    return open_machine(kv)


@pytest.fixture
def own(open_machine, tmp_path):
    """A machine with a program of the test."""
    plugins = []

    def open_(text, name="own.py"):
        plugins.append(program(tmp_path, text, name))
        return open_machine(plugins[-1])

    yield open_
    for plugin in plugins:
        plugin.close()


def do(machine, command, **how):
    (reply,) = machine.apply([entry(machine, command, **how)])
    return reply


def ask(machine, query):
    reply = machine.query(CustomQuery(0, json.dumps(query)))
    return json.loads(reply.value) if isinstance(reply, CustomReply) else reply


@pytest.mark.long
def test_the_example_puts_gets_compares_and_lists(machine):
    assert do(machine, {"put": "a/1", "value": {"n": [1, 2.5, None]}}) == TRUE
    assert do(machine, {"put": "b", "value": 1}) == TRUE
    assert do(machine, {"compare": "b", "with": 1, "set": 2}) == TRUE
    assert do(machine, {"compare": "b", "with": 1, "set": 3}) == CustomReply("false")
    assert ask(machine, {"get": "b"}) == 2
    assert ask(machine, {"list": "a/"}) == {"a/1": {"n": [1, 2.5, None]}}
    assert do(machine, {"delete": "b"}) == TRUE
    assert do(machine, {"delete": "b"}) == CustomError("there is no 'b'")
    assert ask(machine, {"get": "b"}) is None


@pytest.mark.long
def test_a_repeated_transaction_gets_its_stored_response(machine):
    asked = {"compare": "a", "with": None, "set": 1}
    assert [do(machine, asked, txn_id="t"), do(machine, asked, txn_id="t")] == [TRUE, TRUE]
    assert do(machine, {"put": "a", "value": 5}, txn_id="t") == Rejected("transaction-reused", 0)
    assert ask(machine, {"get": "a"}) == 1


REFUSES = """
from telegraft.state_machine import Refused, run
def apply(state, command):
    state["a"] = command
    del state["b"]
    if command == "refuse": raise Refused("no")
    if command == "fail": {}["x"]
    if command == "no JSON": return {1, 2}
    if command == "half": raise Refused("\\ud800")
    if command == "long": return "x" * 70_000
    if command == "key": state["k" * 1025] = 1
    if command == "value": state["k"] = "v" * 70_000
    if command == "surrogate": state["\\ud800"] = 1
    if command == "much":
        while True: state.get("a")
    if command == "line": state["k"] = "v" * 2_000_000
    return [state.index, state.time_ms, state.user]
def query(state, question):
    if question: state["a"] = question
    return state.get("a"), state.get("b")
run(apply, query)
"""


@pytest.mark.long
def test_a_command_that_is_refused_changes_nothing(own):
    machine = own(REFUSES)
    assert do(machine, "7") == CustomReply("[1, 1735689600001, null]")
    refused = {
        "refuse": "no",
        "fail": "KeyError",
        "no JSON": "TypeError",
        "half": "?",
        "long": "the reply to a command may have 65,536 bytes",
        "key": "a key may have 1,024 bytes",
        "value": "the value of 'k' may have 65,536 bytes",
        "surrogate": "UnicodeEncodeError",
        "much": "it takes more than 10,000 lines of the state machine's process",
        "line": "it takes a line of the state machine's process with more than 1,048,576 bytes",
    }
    assert {asked: do(machine, json.dumps(asked)).error for asked in refused} == refused
    assert ask(machine, None) == [7, None]


@pytest.mark.long
def test_a_query_changes_nothing(own):
    machine = own(REFUSES)
    assert ask(machine, 1) == CustomError("a query changes nothing: send a command")
    assert ask(machine, None) == [None, None]


def test_the_actor_must_exist(machine):
    assert do(machine, {"put": "a", "value": 1}, actor=7) == Rejected("unknown-user", 0)
    assert machine.query(CustomQuery(7, '{"get": "a"}')) == Rejected("unknown-user", 0)


def test_a_node_without_a_plugin_reports_that_it_has_none(open_machine):
    machine = open_machine(None)
    with pytest.raises(UnusableEntry, match=r"entry 1 is a command for a state machine.*state_machine"):
        do(machine, 1)
    assert machine.query(CustomQuery(0, "1")) == Rejected("no-state-machine", 0)


DIES = """
import os, pathlib
from telegraft.state_machine import run
tries = pathlib.Path("{tries}")
def apply(state, command):
    state["tried"] = state.get("tried", 0) + 1
    state.get("tried")
    tried = int(tries.read_text()) + 1 if tries.exists() else 1
    tries.write_text(str(tried))
    if tried < command: os.kill(os.getpid(), 9)
    return tried
def query(state, question):
    if question == "die": os._exit(3)
    return state["tried"]
run(apply, query)
"""


@pytest.mark.long
def test_a_command_whose_process_is_killed_is_retried_from_the_same_rows(own, tmp_path):
    machine = own(DIES.format(tries=tmp_path / "tries"))
    assert do(machine, 3) == CustomReply("3")
    assert ask(machine, None) == 1


@pytest.mark.long
def test_a_process_that_dies_again_and_again_stops_the_node(own, tmp_path):
    machine = own(DIES.format(tries=tmp_path / "tries"))
    with pytest.raises(UnusableEntry, match=r"failed 3 times at log entry 1, the command 9: .* signal 9"):
        do(machine, 9)
    assert machine.applied_index == 0
    assert machine.database.conn.execute("SELECT count(*) FROM custom_rows").fetchone() == (0,)


@pytest.mark.long
def test_a_query_that_kills_the_process_is_an_error_and_the_next_one_is_answered(own, tmp_path):
    machine = own(DIES.format(tries=tmp_path / "tries"))
    do(machine, 1)
    assert "exited with status 3" in ask(machine, "die").error
    assert ask(machine, None) == 1


@pytest.mark.long
def test_a_process_that_was_killed_while_it_had_nothing_to_do_is_started_again(own, tmp_path):
    machine = own(DIES.format(tries=tmp_path / "tries"))
    do(machine, 1)
    os.kill(machine.plugin._process.pid, signal.SIGKILL)
    assert do(machine, 1) == CustomReply("2")


@pytest.mark.long
@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("while True: pass", "wrote nothing for 0.2 s"),
        ("print('{\"ready\": 1}', flush=True)\nwhile True: pass", "wrote nothing for 0.1 s"),
        ("print('hello')", "wrote the invalid line b'hello"),
        ("print('{\"ready\": 2}')", "did not begin with"),
        ("print('{\"ready\": 1}\\n{}', flush=True); input()", "neither a request nor a result"),
        ("print('x' * 2_000_000)", "too long"),
        ("import nothing", "exited with status 1"),
    ],
)
def test_a_misbehaving_process_stops_the_node(own, monkeypatch, text, words):
    monkeypatch.setattr(process, "SILENCE_S", 0.1)
    monkeypatch.setattr(process, "START_S", 0.2 if "while" in text and "ready" not in text else 20)
    with pytest.raises(UnusableEntry) as raised:
        do(own(text), 1)
    assert words in str(raised.value)


KILLED = """
import os, sys
from pathlib import Path
from telegraft.impl.plugin.process import PluginProcess
plugin = PluginProcess(Path(sys.argv[1]))
plugin.start()
print(plugin._process.pid, flush=True)
os.kill(os.getpid(), 9)
"""


@pytest.mark.long
def test_a_program_in_an_endless_loop_ends_with_its_node(tmp_path):
    loop = program(tmp_path, "#!/bin/sh\necho '{\"ready\": 1}'\nwhile :; do :; done\n", "loop").program
    node = subprocess.Popen([sys.executable, "-P", "-c", KILLED, loop], stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    require_end(node, int(node.stdout.readline()))


@pytest.mark.long
def test_a_plugin_in_another_language_works(own):
    shell = """#!/bin/sh
echo '{"ready": 1}'
while read -r line; do
    case "$line" in
        *apply*) echo '{"put": "last", "value": "hello"}'; echo '{"reply": null}' ;;
        *) echo '{"get": "last"}'; read -r found; echo "{\\"reply\\": $found}" ;;
    esac
done
"""
    machine = own(shell, "own")
    assert do(machine, 1) == CustomReply("null")
    assert ask(machine, 1) == {"value": "hello"}


@pytest.mark.long
def test_a_snapshot_has_the_rows_and_the_stored_responses(machine, open_machine, kv):
    do(machine, {"put": "a", "value": "\u2028"}, txn_id="t")
    blocks = []
    machine.export_snapshot(lambda block: blocks.append(bytes(block)))
    other = open_machine(kv)
    other.install(prepare_state(":memory:", blocks, other.origin))
    assert other.digest() == machine.digest()
    assert do(other, {"put": "a", "value": "\u2028"}, txn_id="t") == TRUE
    assert ask(other, {"get": "a"}) == "\u2028"


RANDOM = """
import os
from telegraft.state_machine import run
def apply(state, command):
    if command == "random": state["a"] = os.urandom(8).hex()
    return command
run(apply, None)
"""


@pytest.mark.long
def test_replicas_that_differ_have_other_digests_from_that_entry_on(own):
    one, two = own(RANDOM, "one.py"), own(RANDOM, "two.py")
    for command in ("same", "random", "same"):
        following = entry(one, json.dumps(command))
        assert one.apply([following]) == two.apply([following])
    ones, twos = (machine.query(ListCustomDigests()).items for machine in (one, two))
    assert [a == b for a, b in zip(ones, twos, strict=True)] == [True, False, True]
    assert [(item.log_index, item.command) for item in ones] == [(1, '"same"'), (2, '"random"'), (3, '"same"')]


ANY = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(2**70), 2**70)
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.text(),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(), inner, max_size=3),
    max_leaves=10,
)


@pytest.mark.long
@given(st.lists(st.tuples(st.text(max_size=8), ANY), max_size=5))
@settings(max_examples=50, derandomize=True, database=None, deadline=None)
def test_any_text_is_a_key_and_any_json_a_value(kv, pairs):
    machine = ChatStateMachine.open(":memory:")
    machine.plugin = kv
    try:
        for key, value in pairs:
            assert do(machine, {"put": key, "value": value}) == TRUE
        assert ask(machine, {"list": ""}) == dict(pairs)
        assert list(ask(machine, {"list": ""})) == sorted(dict(pairs))
        for key in dict(pairs):
            assert ask(machine, {"list": key}) == {k: v for k, v in dict(pairs).items() if k.startswith(key)}
    finally:
        machine.plugin = None
        machine.close()
