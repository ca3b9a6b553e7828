"""A signal ends a user's command, although the fault that runs it is shielded from the end of the phase."""

import io
import signal
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from telegraft.harness.faults.family import FaultMissed
from telegraft.harness.run.supervisor import SIGNAL_GRACE_S
from telegraft.harness.run.tests.conclusion import give_cluster
from telegraft.harness.systems.tests.table_system import Table, system_run


class Slow(Table):
    patience_s = 1000

    async def hang(self, site):
        await trio.sleep_forever()

    async def never_recovered(self, site):
        return False

    async def heal(self, site):
        await trio.sleep(SIGNAL_GRACE_S / 2)
        return True


@pytest.mark.parametrize("method", ["hang", "never_recovered"])
@pytest.mark.parametrize("begins_later", [False, True])
async def test_first_signal_ends_a_shielded_call_but_lets_a_fault_heal(method, begins_later, tmp_path, mock_clock):
    run = system_run(Slow(), tmp_path, io.BytesIO())
    run.state.machine.move_on_after = trio.move_on_after
    give_cluster(run, SimpleNamespace(sites={1: None}, nodes={1: SimpleNamespace(crashed="")}, traced_disks={}))
    call_adapter = run.clients._waits.call_fault_method

    async def interrupt():
        await trio.testing.wait_all_tasks_blocked()
        signal.raise_signal(signal.SIGINT)
        while not run.state.supervisor.is_interrupted:
            await trio.lowlevel.checkpoint()
        mock_clock.autojump_threshold = 0

    async with trio.open_nursery() as nursery:
        nursery.start_soon(run.state.supervisor.handle_signals, run._note_signal)
        if begins_later:
            await interrupt()
        else:
            nursery.start_soon(interrupt)
        with trio.CancelScope(shield=True), pytest.raises(FaultMissed, match="interrupted"):
            await call_adapter(method, 1, True)
        assert trio.current_time() == SIGNAL_GRACE_S
        assert await call_adapter("heal", 1, False)
        nursery.cancel_scope.cancel()
