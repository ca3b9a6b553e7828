"""An error in an event loop's own code reaches the caller that waits for the loop.

Such an error abandons the loop's tasks, so each case has a process of its own.
"""

import subprocess
import sys

import pytest

from telegraft.dev.sizes import sampled
from telegraft.impl.runtime.output import EXIT_CRASHED
from telegraft.impl.transport.tests.endpoints import free_port

pytestmark = pytest.mark.long

PATIENCE_S = 60

PRELUDE = """
import sys, threading, trio
from trio._core._run import TheIOManager
from telegraft.impl.runtime.event_loop import InnerLoop

def fail(*_):
    raise MemoryError("injected")
"""

NODE = """
from telegraft.impl.cli.node import node_process, startup

async def block_in_cleanup():
    try:
        await trio.sleep_forever()
    finally:
        threading.Event().wait()

async def inject():
    await trio.lowlevel.checkpoint()
    {method} = fail

def on_ready(_):
    trio.lowlevel.spawn_system_task(block_in_cleanup)
    trio.lowlevel.spawn_system_task(inject)

node_process._print_ready = on_ready
sys.exit(startup.run_node("node.toml", bootstrap=True, end_with_parent=True))
"""

EMBEDDED = """
import asyncio, pathlib
from telegraft.impl.embedded.tests.clusters import alone

async def main():
    try:
        async with alone(pathlib.Path("data"), peers={peers}) as node:
            calls = [asyncio.create_task(call) for call in (node.execute("a", timeout_s=999), node.wait_for(bool))]
            while len(node._inner._calls) < 2:
                await asyncio.sleep(0.01)
            TheIOManager.get_events = fail
            while True:
                node.status()
                await asyncio.sleep(0)
    except MemoryError:
        errors = await asyncio.gather(*calls, node.execute("b"), return_exceptions=True)
        print(*(type(error).__name__ for error in errors), node.status().node_id, flush=True)

asyncio.run(main())
"""

CLIENT = """
import httpx2
from telegraft.impl.client.http.transport_thread import TransportThread

async def inject():
    TheIOManager.get_events = fail
    await trio.sleep_forever()

thread = TransportThread(httpx2.AsyncBaseTransport())
for attempt in (lambda: thread.call(inject), lambda: thread.call(inject), lambda: TransportThread(None)):
    try:
        attempt()
    except MemoryError as error:
        print(error, flush=True)
"""


def run(script, folder):
    command = [sys.executable, "-P", "-c", PRELUDE + script]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=PATIENCE_S, check=False)


@sampled("_step_task")
@pytest.mark.parametrize(
    "method", ["InnerLoop._run", "InnerLoop._step_task", "InnerLoop.after_task_step", "TheIOManager.get_events"]
)
def test_node_exits_with_the_error_and_resumes_no_task(tmp_path, method):
    addresses = f'http = "127.0.0.1:{free_port()}"\npeer = "127.0.0.1:{free_port()}"\n'
    (tmp_path / "node.toml").write_text(f'cluster = "tea"\nnode_id = 1\ndata_dir = "data"\n{addresses}')
    ended = run(NODE.format(method=method), tmp_path)
    assert ended.returncode == EXIT_CRASHED
    assert "MemoryError: injected" in ended.stderr
    assert ended.stderr.endswith("the command ended without a result\n")


def test_embedded_node_raises_the_error_and_ends_its_calls(tmp_path):
    peers = {node_id: f"127.0.0.1:{free_port()}" for node_id in (1, 2)}  # without node 2, no call can finish
    ended = run(EMBEDDED.format(peers=peers), tmp_path)
    assert "OutcomeUnknown NotDone NotDone 1" in ended.stdout, ended.stderr


def test_client_raises_the_error_during_a_call_after_it_and_at_its_start(tmp_path):
    ended = run(CLIENT, tmp_path)
    assert ended.stdout.split() == ["injected"] * 3, ended.stderr
