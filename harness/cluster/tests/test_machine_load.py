"""Machine load is derived from kernel counters, and extends timeouts."""

from collections import namedtuple
from pathlib import Path

import psutil
import pytest
import trio
import trio.testing

from telegraft.harness.cluster.machine_load import LoadMonitor


class Kernel:
    """A fake /proc with the counters of process 7."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        (folder / "7").mkdir()
        self.ran_s = self.waited_s = 0.0
        self.tell()

    def tell(self) -> None:
        (self.folder / "7" / "schedstat").write_text(f"{self.ran_s * 1e9:.0f} {self.waited_s * 1e9:.0f} 12\n")

    async def work(self, seconds: float, waits: float) -> None:
        """One process works all the time; ``waits``: the share of time for which it waits for a processor."""
        for _ in range(round(seconds * 10)):
            self.ran_s += 0.1 * (1 - waits)
            self.waited_s += 0.1 * waits
            self.tell()
            await trio.sleep(0.1)


@pytest.mark.long
@pytest.mark.parametrize(("waits", "limit_s"), [(0.0, 2.0), (0.75, 8.0)])
async def test_a_time_limit_leaves_as_much_work_as_on_an_idle_machine(
    waits: float, limit_s: float, tmp_path: Path, autojump_clock: trio.testing.MockClock
) -> None:
    kernel = Kernel(tmp_path)
    machine = LoadMonitor(lambda: [7], tmp_path)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(machine.watch)
        nursery.start_soon(kernel.work, 20.0, waits)
        await trio.sleep(1)
        began = trio.current_time()
        with machine.move_on_after(2) as scope:
            await trio.sleep_forever()
        assert scope.cancelled_caught
        assert trio.current_time() - began == pytest.approx(limit_s, rel=0.1)
        nursery.cancel_scope.cancel()


async def test_a_busy_machine_is_reported(tmp_path: Path, autojump_clock: trio.testing.MockClock) -> None:
    kernel = Kernel(tmp_path)
    machine = LoadMonitor(lambda: [7, 8], tmp_path)  # 8 has ended
    await kernel.work(2.0, 0.1)
    machine.sample(trio.current_time())
    assert machine.record()["busy"] == ""
    await kernel.work(4.0, 0.9)
    machine.sample(trio.current_time())
    found = machine.record()
    assert (found["processor_s"], found["waited_for_processor_s"], found["slowdown"]) == (2.2, 3.8, 2.73)
    assert found["busy"].startswith("the machine was busy: the run's work took 2.7 times as long as on an idle one")


def test_steal_time_is_counted_from_the_start(monkeypatch: pytest.MonkeyPatch) -> None:
    times = namedtuple("times", "user steal guest")
    monkeypatch.setattr(psutil, "cpu_times", iter([times(100, 5, 0), times(160, 45, 30)]).__next__)
    assert LoadMonitor(tuple).record()["steal"] == 0.4


def test_a_system_that_counts_no_waiting_is_measured_by_its_load(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("os.getloadavg", lambda: (6.0, 3.0, 1.0))
    monkeypatch.setattr("os.cpu_count", lambda: 2)
    machine = LoadMonitor(lambda: [7], tmp_path)
    machine.sample(1.0)
    assert machine.slowdown == 3.0
    assert "load 6 on 2 CPUs" in machine.record()["busy"]
