"""What docs/embedding/plugins.md tells of the lines between a node and a program in another language."""

import json
import os
import re
import signal
import sys

import httpx2
import pytest

from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.in_memory_service import InMemoryService
from telegraft.impl.chat.commands import CustomCommand, CustomError, CustomQuery, CustomReply, encode_command
from telegraft.impl.chat.snowflake import EPOCH_MS, TIME_SHIFT
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.tests.custom import KV, entry, program
from telegraft.impl.client.client import Client
from telegraft.impl.plugin import process, rows
from telegraft.impl.plugin.process import ProcessTimedOut
from telegraft.impl.raft.messages import Entry

pytestmark = pytest.mark.long


GUIDE = KV.parents[1] / "embedding/plugins.md"
COUNTER = KV.with_name("counter.py")

TELLS_WHO_ASKS = """
import json, sys
print('{"ready": 1}', flush=True)
for line in sys.stdin:
    print(json.dumps({"reply": json.loads(line)["user"]}), flush=True)
"""


async def test_the_user_is_a_text_of_digits_or_null(tmp_path):
    service = InMemoryService()
    service.machine.plugin = program(tmp_path, TELLS_WHO_ASKS)
    try:
        async with Client(["http://node"], transport=httpx2.ASGITransport(create_app(service))) as client:
            user_id = (await client.create_user("ann")).user_id
            ann = client.as_user(user_id)
            assert [await ann.command(1), await ann.query(1)] == [str(user_id)] * 2
            assert [await client.command(1), await client.query(1)] == [None] * 2
    finally:
        service.machine.close()


@pytest.mark.parametrize(("kept_back", "limit"), [("ready", "START_S"), ("reply", "SILENCE_S")])
def test_a_program_that_buffers_its_output_is_killed(kept_back, limit, tmp_path, monkeypatch):
    assert f"{getattr(process, limit):g} s" in GUIDE.read_text()
    monkeypatch.delenv("PYTHONUNBUFFERED", raising=False)
    monkeypatch.setattr(process, limit, 1.0)
    lines = TELLS_WHO_ASKS.splitlines()
    text = "\n".join(line.replace(", flush=True", "") if kept_back in line else line for line in lines)
    plugin = program(tmp_path, text)
    try:
        with pytest.raises(ProcessTimedOut, match="wrote nothing for 1 s"):
            plugin.ask(b'{"query": 1, "user": null}', None)
        assert plugin._process is None
    finally:
        plugin.close()


SAYS_ITS_PART = """
import json, sys
for who, line in {conversation}:
    if who == "program":
        print(line, flush=True)
    elif (heard := json.loads(input())) != json.loads(line):
        print(json.dumps({{"error": f"the guide has {{line}}, and the node said {{heard}}"}}), flush=True)
        break
"""


def test_the_exchange_in_the_guide_matches_a_real_one(tmp_path):
    conversation = re.findall(r"^\| (program|node) \| `(.+?)` \|", GUIDE.read_text(), re.MULTILINE)
    said = [json.loads(line) for _, line in conversation]
    assert {kind for line in said for kind in line} >= {"ready", *process._Line.__struct_fields__}
    machine = ChatStateMachine.open(":memory:")
    machine.plugin = program(tmp_path, SAYS_ITS_PART.format(conversation=conversation))
    try:
        outcomes = []
        for line in said:
            if "apply" in line:
                machine.apply([Entry(index, 1, b"") for index in range(machine.applied_index + 1, line["index"])])
                stamp = line["time_ms"] - EPOCH_MS << TIME_SHIFT
                command = CustomCommand(0, f"t{line['index']}", json.dumps(line["apply"]), stamp)
                outcomes += machine.apply([Entry(line["index"], 1, encode_command(command))])
            elif "query" in line:
                outcomes.append(machine.query(CustomQuery(0, json.dumps(line["query"]))))
        ends = [line for line in said if "reply" in line or "error" in line]
        assert outcomes == [
            CustomError(line["error"]) if "error" in line else CustomReply(json.dumps(line["reply"])) for line in ends
        ]
        kept = machine.database.conn.execute("SELECT key, value FROM custom_rows").fetchall()
        assert kept == [("tea", "4")]
    finally:
        machine.close()


def test_the_longest_line_of_a_node_is_within_the_documented_limit():
    escaped = len(r"\u0000")
    row = len('["",],') + escaped * rows.MAX_KEY_BYTES + rows.MAX_VALUE_BYTES
    assert len('{"rows":[]}') + rows.ROWS_PER_SCAN * row < 8_000_000
    assert "may have 8 MB" in GUIDE.read_text()


def test_a_program_without_the_package_counts_each_command_once_through_restarts_of_both_sides(tmp_path):
    alone = f"#!/bin/sh\nexec '{sys.executable}' -I -S '{COUNTER}'\n"  # it could not import anything of the project

    def start():
        machine = ChatStateMachine.open(tmp_path / "chat.db")
        machine.plugin = program(tmp_path, alone, "counter")
        return machine

    machine, log = start(), []
    try:
        for number in range(1, 13):
            log.append(entry(machine, {"add": number, "to": "tea"}))
            assert machine.apply(log[-1:], commit=number % 5 == 0) == [CustomReply(str(sum(range(number + 1))))]
            if number % 3 == 0:
                os.kill(machine.plugin._process.pid, signal.SIGKILL)
            if number % 4 == 0:  # the node ends, and its next start applies the entries again that were not committed
                machine.database.conn.rollback()
                machine.close()
                machine = start()
                assert machine.applied_index == number // 5 * 5
                machine.apply(log[machine.applied_index :])
        assert machine.query(CustomQuery(0, '"tea"')) == CustomReply("78")
        for much in ("much", 10**4299, 10**4299 * 9):  # the sum of these numbers has more digits than Python writes
            assert isinstance(machine.apply([entry(machine, {"add": much, "to": "tea"})])[0], CustomError)
    finally:
        machine.close()
