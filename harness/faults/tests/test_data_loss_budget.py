"""Draws faults that destroy files, and counts the members that have lost some."""

import random

import pytest

from telegraft.harness.faults.action_log import ActionLog, Removal
from telegraft.harness.faults.families.action import ALONE, AT_ONCE
from telegraft.harness.faults.families.adapter_fault import AdapterFault
from telegraft.harness.faults.tests.support import plan, system
from telegraft.harness.faults.tests.test_actions import DECLARED, World, judged
from telegraft.harness.verdict.checker_process import HistoryCheck

FAMILIES = system(adapter_faults=(*DECLARED, AdapterFault("erase", while_down="wipe"))).families

REMOVING = ("wipe", "erase", "replace")
DAMAGING = ("corrupt-file", "rollback")


async def inject(world, name, order, monkeypatch, kind=ALONE, count=1):
    """Return the members that it has hit. Each then writes a new file."""

    async def damage(plan, node):
        return "damaged"

    family = FAMILIES[name]
    monkeypatch.setattr(family, "damage", damage, raising=False)
    fault = family.prepare(plan(name, kind, aim="anyone", order=tuple(order), count=count), world.target)
    await fault.start()
    await fault.heal()
    for number in fault.nodes:
        world.cluster.nodes[number].data_files()[0].write_text("data")
    return fault.nodes


@pytest.mark.long
@pytest.mark.parametrize("size", range(1, 8))
async def test_without_a_digest_only_a_minority_loses_data(size, tmp_path, monkeypatch, autojump_clock):
    rng = random.Random(size)
    most = 0
    for _ in range(6):
        world = World(tmp_path, size)
        losers = set()
        for name in rng.choices([*REMOVING, "upgrade", *(DAMAGING if size > 2 else ())], k=8):
            order = rng.sample(range(1, size + 1), size)
            count = rng.randint(1, size) if name in DAMAGING else 1
            hit = await inject(world, name, order, monkeypatch, rng.choice([ALONE, AT_ONCE]), count)
            assert 1 <= len(hit) <= count
            losers.update(hit if name != "upgrade" else ())
        most = max(most, len(losers))
        assert all(2 * (1 + removal.others) < size for removal in world.log.removals) or size < 3
    assert most == {1: 1, 2: 1, 3: 1, 4: 1, 5: 2, 6: 2, 7: 3}[size]


async def test_an_action_that_removes_nothing_still_reaches_every_member(tmp_path, monkeypatch, autojump_clock):
    world = World(tmp_path)
    steps = [("wipe", 1), ("upgrade", 2), ("upgrade", 2), ("upgrade", 3), ("wipe", 3)]
    hit = [await inject(world, name, dict.fromkeys([first, 1, 2, 3]), monkeypatch) for name, first in steps]
    assert hit == [(1,), (1,), (2,), (3,), (1,)]


async def test_an_action_that_begins_to_remove_files_notes_the_other_losers(tmp_path, monkeypatch, autojump_clock):
    world = World(tmp_path)
    world.log.successes["erase"] = 1
    await inject(world, "wipe", (1, 2, 3), monkeypatch)
    await inject(world, "erase", (2, 3, 1), monkeypatch)
    assert world.log.removals == [Removal("wipe", 1, 0, others=0), Removal("erase", 2, 0, others=1)]


@pytest.mark.parametrize("size", range(1, 8))
async def test_a_loss_is_excused_only_once_no_majority_has_kept_its_files(size):
    log = ActionLog(removals=[Removal("wipe", 1 + others, 10 * others, others) for others in range(size)])
    log.successes["wipe"] = size
    for removed in range(1, size + 1):
        loss = HistoryCheck("invalid", "", anomaly="lost-write", at_s=10 * removed - 5)
        findings = await judged(log, loss, size)
        intact = size - removed
        assert findings.history_check.verdict == ("invalid" if intact > removed else "unknown")
