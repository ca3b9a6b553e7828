"""The clients keep a small backlog at any speed of the workers, and lost jobs do not hold them for ever."""

from collections import defaultdict
from itertools import count

import pytest
import trio

from telegraft.harness.params.defaults import RUNS
from telegraft.harness.systems.tests.scripted_system import params_for
from telegraft.harness.workloads.job_flow import JobFlow
from telegraft.harness.workloads.workload import Request


class Queue:
    """Clients that offer 50 adds per second, and retire each key after ten."""

    def __init__(self, is_counter=False, is_paced=True):
        self.flow = JobFlow(is_counter=is_counter, is_paced=is_paced, initial=7)
        self.is_counter = is_counter
        self.jobs = []
        self.done = defaultdict(list)
        self.added = 0

    def step(self):
        if (key := self.flow.take_read()) is not None:
            reply = 7 + sum(self.done[key]) if self.is_counter else self.done[key]
            self.flow.note_read(key, reply, trio.current_time())
        if self.flow.take_turn():
            self.added += 1
            self.jobs.append(Request("add", self.added // 10, 2 if self.is_counter else self.added))
            self.flow.note_add(self.jobs[-1], trio.current_time())

    def finish(self, position=0):
        if self.jobs:
            job = self.jobs.pop(position)
            self.done[job.key].append(job.value)

    async def run(self, seconds, jobs_per_s, position=0):
        with trio.move_on_after(seconds):
            for tick in count():
                self.step()
                if jobs_per_s and tick % (50 / jobs_per_s) == 0:
                    self.finish(position)
                await trio.sleep(0.02)


@pytest.mark.parametrize("is_counter", [False, True])
@pytest.mark.parametrize("position", [0, -1], ids=["oldest first", "newest first"])
async def test_slow_worker_keeps_a_small_backlog(autojump_clock, is_counter, position):
    queue = Queue(is_counter)
    await queue.run(30, 5, position)
    assert 10 <= len(queue.jobs) <= 40


@pytest.mark.parametrize(("is_paced", "jobs_per_s"), [(True, 50), (False, 1)])
async def test_quick_worker_or_a_given_rate_gets_every_add(autojump_clock, is_paced, jobs_per_s):
    queue = Queue(is_paced=is_paced)
    await queue.run(10, jobs_per_s)
    assert queue.added >= 480


async def test_leased_jobs_stop_counting_once_a_later_one_has_arrived(autojump_clock):
    queue = Queue()
    await queue.run(5, 0)
    assert 22 <= queue.added <= 26
    queue.jobs.clear()
    await queue.run(10, 50)
    assert queue.added > 300


@pytest.mark.parametrize("lost", [0, 5])
async def test_drain_ends_with_a_very_slow_worker_and_without_the_last_jobs(autojump_clock, lost):
    queue = Queue(is_paced=False)
    await queue.run(0.2, 0)
    del queue.jobs[10 - lost :]
    with queue.flow.draining():
        await queue.run(40, 0.5)
    assert (queue.flow.waiting, queue.jobs) == (0, [])


async def test_job_that_is_read_late_is_no_sign_of_recent_work(autojump_clock):
    flow = JobFlow(is_counter=False, is_paced=True)
    flow.note_add(Request("add", "a", 1), 1)
    flow.note_read("a", [], 2)
    flow.note_read("a", [1], 9)
    assert flow.worked_s == 2


@pytest.mark.long
@pytest.mark.parametrize(
    ("model", "given", "is_paced"),
    [("eventual-set", {}, True), ("eventual-set", {"rate_per_client": 25}, False), ("set", {}, False)],
)
def test_only_the_default_rate_is_paced_and_the_replay_command_keeps_that(tmp_path, model, given, is_paced):
    file = tmp_path / "app.toml"
    file.write_text(f'command = "true"\nport = 1\nclient = "cat"\nmodel = "{model}"\n[tier.db]\ncommand = "true"')
    params = params_for(file, **given)
    assert params.paces_adds == is_paced
    assert ("--rate" not in params.replay_command(RUNS)) == is_paced


@pytest.mark.parametrize(("sums", "worked_s"), [((0, 1, 1), 2), ((90, 90, 90), 1)], ids=["lost add", "unknown add"])
async def test_only_a_rise_of_a_counter_is_a_sign_of_work(autojump_clock, sums, worked_s):
    flow = JobFlow(is_counter=True, is_paced=True)
    for turn, total in enumerate(sums):
        flow.note_add(Request("add", "a", 1 if turn else 9), 2 * turn + 1)
        flow.note_read("a", total, 2 * turn + 2)
    assert flow.worked_s == worked_s
