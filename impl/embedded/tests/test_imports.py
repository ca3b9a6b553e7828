"""An open node imports nothing on its event loop, nor on that of an asyncio program."""

import subprocess
import sys

import pytest

from telegraft.impl.tests.import_watch import imports_in
from telegraft.impl.transport.tests.endpoints import free_port

pytestmark = pytest.mark.long

PROGRAM = """
import contextlib, sys, threading
from telegraft.embedded import NotDone, OutcomeUnknown, Refused, open_node
from telegraft.impl.tests.import_watch import watch

library, folder, *addresses = sys.argv[1:]

class Counter:
    count = 0
    def apply(self, more):
        if not more:
            raise Refused("nothing to add")
        self.count += more
        return self.count
    def query(self, divisor): return self.count // divisor
    def state_digest(self): return self.count
    def snapshot(self): return b"%d" % self.count
    def restore(self, snapshot): self.count = int(snapshot)

def opening(node_id, **how):
    options = {"data_dir": f"{folder}/{node_id}", "snapshot_entries": 3, "keep_entries": 0}
    return open_node(Counter(), node_id=node_id, peers={node_id: addresses[node_id - 1]}, **options, **how)

async def main():
    async with opening(1, bootstrap=True) as first, opening(2, join=True) as second:
        watch(*(thread.ident for thread in threading.enumerate() if thread.name == "telegraft node"))
        await first.wait_for_status(lambda status: status.leader_id)
        for more in range(10):
            with contextlib.suppress(Refused):
                await first.execute(more, request_id=str(more), timeout_s=60)
        with contextlib.suppress(Exception):
            await first.query(0)
        await first.add_member(2, addresses[1], learner=True)
        await second.wait_for_status(lambda status: status.leader_id)  # the change is committed without a learner
        await second.execute(1, timeout_s=60)
        await second.wait_for(lambda count: count == 46, 1)
        await second.digest()
        await first.members(timeout_s=60)
        await first.backup(f"{folder}/backup")
        await first.remove_member(2)

__import__(library).run(main if library == "trio" else main())
"""


@pytest.mark.parametrize("library", ["trio", "asyncio"])
def test_open_nodes_import_nothing_on_their_event_loops(tmp_path, library):
    addresses = [f"127.0.0.1:{free_port()}", f"localhost:{free_port()}"]
    command = [sys.executable, "-P", "-c", PROGRAM, library, tmp_path, *addresses]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stderr
    imported = imports_in(done.stderr)
    assert not imported, "\n".join(imported)
