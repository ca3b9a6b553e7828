"""A server's output when its reader stops reading."""

import io
import json
import os
import socket
import subprocess
import sys
import threading
from contextlib import suppress

import pytest

from telegraft.impl.runtime import output_queue
from telegraft.impl.runtime.output import EXIT_CRASHED, Stream
from telegraft.impl.runtime.output_queue import OutputQueue

SERVER = """
import sys, warnings
from telegraft.impl.runtime import output_queue
from telegraft.impl.runtime.output import ERROR, OUT
output_queue.EXIT_TIMEOUT_S = float(sys.argv[1])
with output_queue.queued_output():
    for number in range(3000):
        ERROR.write_line("x" * 1000)
    warnings.warn("from Python itself")
    OUT.write_line("ready")
    raise RuntimeError("last words")
"""

WITH_PLUGIN = """
import pathlib, sys
from telegraft.impl.plugin.process import PluginProcess
from telegraft.impl.runtime import output_queue
output_queue.EXIT_TIMEOUT_S = 0
with output_queue.queued_output():
    plugin = PluginProcess(pathlib.Path(sys.argv[1]))
    plugin.start()
    plugin.close()
"""

EMBEDDED = """
import sys, trio, types
from telegraft.impl.runtime import output_queue
from telegraft.embedded import open_node
output_queue.EXIT_TIMEOUT_S = 0
async def main():
    machine = types.SimpleNamespace(apply=abs, query=abs, snapshot=bytes, restore=len, state_digest=bytes)
    async with open_node(machine, node_id=1, peers={1: sys.argv[2]}, data_dir=sys.argv[1], bootstrap=True) as node:
        assert await node.execute(-1, timeout_s=30) == 1
trio.run(main)
"""


def run_with_full_pipe(*arguments):
    reader, writer = os.pipe()
    with open(reader), open(writer, "wb") as pipe:
        os.set_blocking(writer, False)
        with suppress(BlockingIOError):
            while True:
                os.write(writer, bytes(4096))
        os.set_blocking(writer, True)
        return subprocess.call([sys.executable, "-P", "-c", *arguments], stdout=pipe, stderr=pipe, timeout=60)


def test_a_full_queue_drops_its_oldest_lines_and_reports_their_number(monkeypatch):
    is_blocked = threading.Event()
    is_read = threading.Event()

    class Blocking(io.StringIO):
        def write(self, text):
            is_blocked.set()
            is_read.wait()
            return super().write(text)

    monkeypatch.setattr(output_queue, "MAX_QUEUED_CHARACTERS", 4)
    monkeypatch.setattr(output_queue, "EXIT_TIMEOUT_S", 60)
    file = Blocking()
    stream = Stream("stderr", file)
    queue = OutputQueue(stream)
    for number in range(10):
        queue.put(f"{number}\n")
        is_blocked.wait()
    is_read.set()
    queue.drain()

    first, report, *last = map(json.loads, file.getvalue().splitlines())
    assert (first, report["lines"], last, stream.lost) == (0, 7, [8, 9], 7)


@pytest.mark.long
def test_a_crashing_server_exits_although_its_output_is_blocked():
    assert run_with_full_pipe(SERVER, "0.05") == EXIT_CRASHED


@pytest.mark.long
def test_a_reader_that_returns_gets_the_last_lines_of_a_crash():
    command = [sys.executable, "-P", "-c", SERVER, "60"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as server:
        assert server.stdout.readline() == "ready\n"
        lines = server.stderr.read().splitlines()
    dropped = sum(json.loads(line)["lines"] for line in lines if "log lines dropped" in line)
    assert 0 < dropped == 3000 - lines.count("x" * 1000)
    assert lines[-2] == "RuntimeError: last words"


LATE_THREAD = """
import sys, threading
from telegraft.impl.runtime import output_queue

def drain_after_a_thread_has_printed(queue, drain=output_queue.OutputQueue.drain):
    drain(queue)
    thread = threading.Thread(target=print, args=["late"], kwargs={"file": sys.stderr})
    thread.start()
    thread.join()

output_queue.OutputQueue.drain = drain_after_a_thread_has_printed
with output_queue.queued_output():
    raise RuntimeError
"""


@pytest.mark.long
def test_an_abandoned_thread_prints_nothing_after_the_cause_of_a_crash():
    ended = subprocess.run([sys.executable, "-P", "-c", LATE_THREAD], capture_output=True, text=True, check=False)
    assert ended.stderr.endswith("the command ended without a result\n")


@pytest.mark.long
def test_a_plugin_can_print_although_the_log_is_blocked(tmp_path):
    program = tmp_path / "talkative.py"
    program.write_text("import sys\nprint('x' * 200_000, file=sys.stderr)\nprint('{\"ready\": 1}')\n")
    assert run_with_full_pipe(WITH_PLUGIN, program) == 0


@pytest.mark.long
def test_an_embedded_node_serves_although_its_default_log_is_blocked(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as unused:
        address = f"127.0.0.1:{unused.getsockname()[1]}"
    assert run_with_full_pipe(EMBEDDED, tmp_path, address) == 0
