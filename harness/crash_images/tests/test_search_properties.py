"""Random workloads, images and faulty starts for the whole check, in virtual time.

The oracle knows only which values each key may have after a crash at a given time.
"""

import json
import math
from dataclasses import replace
from errno import EIO, EMFILE, ENOMEM, ENOSPC
from itertools import product
from random import Random
from types import SimpleNamespace
from typing import NamedTuple

import pytest

from telegraft.harness.cluster.tracer.messages import KILL, StartFault
from telegraft.harness.crash_images import check as crash_images
from telegraft.harness.crash_images import search, start_fault_search
from telegraft.harness.crash_images.cluster_disks import late_members
from telegraft.harness.crash_images.tests import cluster_stand_ins, stand_ins
from telegraft.harness.crash_images.tests.cluster_stand_ins import Cut
from telegraft.harness.crash_images.tests.stand_ins import Files, Hit, take
from telegraft.harness.workloads.workload import Request

pytestmark = pytest.mark.long

STATES = ("kill", "ext4", "ext4-later", "reordered", "posix")
END_NS = 10_000
"""The time of the real kill."""


class Write(NamedTuple):
    process: int
    key: str
    value: int
    call_ns: int
    reply_ns: int
    outcome: str


class Workload:
    """Concurrent writes at even times. Each key gets the values 1, 2, 3 and so on, so all keys look alike."""

    def __init__(self, random, keys, writes):
        self.random = random
        self.keys = [f"key{number}" for number in range(keys)]
        self.writes = []
        running = {}
        processes = list(range(5))
        waiting = random.sample(self.keys, keys) + random.choices(self.keys[:3], k=writes - keys)
        random.shuffle(waiting)
        self.last_ns = 0
        while waiting or running:
            self.last_ns += 2
            process = random.choice(processes)
            if process in running:
                outcome = random.choice(["ok"] * 8 + ["fail", "info"])
                self.writes.append(Write(process, *running.pop(process), self.last_ns, outcome))
                if outcome == "info":
                    processes[processes.index(process)] += 5
            elif waiting:
                key = waiting.pop()
                earlier = [write.key for write in self.writes] + [one[0] for one in running.values()]
                running[process] = (key, 1 + earlier.count(key), self.last_ns)

    def save(self, check):
        records = []
        for write in self.writes:
            request = Request("write", write.key, write.value).recorded
            reply = {"request": request, "reply": None, "node": 1}
            common = {"process": write.process, "f": "write"}
            records.append(common | {"time": write.call_ns, "type": "invoke", "value": request})
            records.append(common | {"time": write.reply_ns, "type": write.outcome, "value": reply})
        records.sort(key=lambda record: record["time"])
        lines = (json.dumps({"index": index} | record) for index, record in enumerate(records))
        check.run.folder.history.write_text("".join(f"{line}\n" for line in lines))

    def moment(self):
        return self.random.randrange(1, self.last_ns + 2, 2)

    def allowed(self, at_ns):
        """Return for each key that was in use the values that it may have."""
        allowed = {}
        for key in self.keys:
            begun = [write for write in self.writes if write.key == key and write.call_ns < at_ns]
            ended = {write: write.outcome for write in begun if write.reply_ns < at_ns}
            last_call_ns = max((write.call_ns for write in ended if write.outcome == "ok"), default=0)
            gone = [write for write in ended if write.outcome == "ok" and write.reply_ns < last_call_ns]
            gone += [write for write in ended if write.outcome == "fail"]
            if begun:
                allowed[key] = [write.value for write in begun if write not in gone] + [None] * (not last_call_ns)
        return allowed

    def is_right(self, rows, at_ns):
        return all(rows[key] in values for key, values in self.allowed(at_ns).items())

    def right_rows(self, at_ns):
        drawn = {key: self.random.choice(values) for key, values in self.allowed(at_ns).items()}
        return frozendict(dict.fromkeys(self.keys) | drawn)

    def spoiled(self, rows, at_ns):
        """Give one key a value that it must not have, and that is as close as possible to one that it may have."""
        allowed = self.allowed(at_ns)
        if not allowed:
            return rows
        key = self.random.choice(list(allowed))
        near = [(value or 0) + step for value in allowed[key] for step in (-1, 1, 2)]
        wrong = [value or None for value in near if value >= 0 and (value or None) not in allowed[key]]
        return rows | {key: self.random.choice(wrong)}


@pytest.fixture
def conclude(monkeypatch, without_threads):
    """Runs a check, whose extras have all the time that they need. Returns its failures, doubts and outcome."""

    async def conclude(check, workload):
        workload.save(check)
        await check.before_faults(None)
        await check.before_stop()
        failures = [failure for bug in check._outcome.findings for failure in bug]
        return failures, [doubt.detail for doubt in check._doubts], check._outcome

    monkeypatch.setattr(crash_images, "save", lambda number, failures, *rest: failures)
    monkeypatch.setattr(crash_images, "CrashOutcome", SimpleNamespace)
    monkeypatch.setattr(crash_images, "SEARCH_PATIENCES", 10_000)
    for module, name in [(search, "EXTRA_S"), (search, "EXTRA_AFTER_FINDING_S"), (start_fault_search, "BETWEEN_S")]:
        monkeypatch.setattr(module, name, math.inf)
    monkeypatch.setattr(start_fault_search, "AFTER_FINDING_S", math.inf)
    return conclude


@pytest.fixture
def without_second_starts(monkeypatch):
    """They would find some wrong images too, but only while there is time for them."""
    monkeypatch.setattr(crash_images, "START_KILLS_S", 0)
    monkeypatch.setattr(crash_images, "BRIEF_START_KILLS_S", 0)


def of_one_node(folder, takes, real, **options):
    check = stand_ins.prepared(folder, takes, real=real, copied=real, **options)
    check.system.takes[-1] = check.system.takes[-1]._replace(at_ns=END_NS)
    return check


@pytest.mark.parametrize("seed", range(12))
@pytest.mark.usefixtures("without_second_starts")
async def test_exactly_the_places_with_a_wrong_image_fail(seed, conclude, autojump_clock, tmp_path):
    random = Random(seed)
    workload = Workload(random, keys=random.choice((3, 12)), writes=18)
    calls = [f"{call} {path}" for call, path in product(("write", "fsync"), ("a/log", "b/log", "index"))]
    takes = []
    for at_ns in sorted({workload.moment() for _ in range(9)}):
        files = Files(rows=workload.right_rows(at_ns))
        takes.append(take(random.choice(calls), "fsync log", at_ns, **dict.fromkeys(STATES, files)))

    for one in random.sample(takes, seed % 4):
        state = random.choice(STATES)
        one_key_off = Files(rows=workload.spoiled(one.images[state].rows, one.at_ns))
        of_another_time = random.choice(takes).images["kill"]
        broken = replace(one.images[state], exits=math.inf)
        one.images[state] = random.choice((one_key_off, one_key_off, of_another_time, of_another_time, broken))

    def is_wrong(one, state):
        return one.images[state].exits or not workload.is_right(one.images[state].rows, one.at_ns)

    check = of_one_node(tmp_path, takes, Files(rows=workload.right_rows(END_NS)))
    failures, doubts, outcome = await conclude(check, workload)

    assert all(is_wrong(failure.take, failure.state) for failure in failures)
    latest = {one.place: one for one in takes}.values()  # only these are tried in the state ``reordered``
    wrong = {one.place for one, state in product(takes, STATES) if is_wrong(one, state) and state != "reordered"}
    wrong |= {one.place for one in latest if is_wrong(one, "reordered")}
    assert ({failure.take.place for failure in failures}, doubts) == (wrong, [])
    assert outcome.checked == outcome.places == len(latest) + 1


@pytest.mark.parametrize("age", ["oldest", "middle", "latest"])
@pytest.mark.parametrize("is_shared", [False, True])
@pytest.mark.usefixtures("without_second_starts")
async def test_one_lost_key_among_many_fails_also_if_its_image_has_passed_before(
    age, is_shared, conclude, autojump_clock, tmp_path
):
    workload = Workload(Random(age), keys=70, writes=70)
    acknowledged = sorted((write for write in workload.writes if write.outcome == "ok"), key=lambda one: one.call_ns)
    lost = acknowledged[{"oldest": 0, "middle": len(acknowledged) // 2, "latest": -1}[age]]
    real = Files(rows=workload.right_rows(END_NS))
    files = Files(rows=real.rows | {lost.key: None})
    takes = [take("write index", at_ns=5001, kill=files)]
    if is_shared:
        takes.insert(0, take("write log", at_ns=lost.call_ns - 1, kill=files))

    failures, doubts, _ = await conclude(of_one_node(tmp_path, takes, real), workload)
    assert ([failure.take.at_ns for failure in failures], doubts) == ([5001], [])


@pytest.mark.parametrize("seed", range(10))
async def test_a_cut_fails_whichever_of_five_members_is_wrong(seed, conclude, autojump_clock, tmp_path):
    random = Random(seed)
    keys = 90 if seed == 9 else 4  # beyond 96, each member reads only a sample
    workload = Workload(random, keys, writes=keys + 4)
    member = seed % 5
    rows = workload.right_rows(END_NS)
    good = (cluster_stand_ins.Files(rows=rows),) * 5
    wrong = replace(good[0], exits=math.inf) if seed < 5 else replace(good[0], rows=workload.spoiled(rows, END_NS))

    cuts = [Cut(good, f"write {name}", random.randint(1, 5), 5001 + 2 * n) for n, name in enumerate("abc")]
    bad = random.choice(cuts)
    bad.files = (*good[:member], wrong, *good[member + 1 :])
    bad.down = tuple(random.sample([node for node in range(1, 6) if node != bad.leader], random.randint(0, 2)))
    check = cluster_stand_ins.prepared(tmp_path, cuts, real=good, copied=good[0])
    [failure], doubts, outcome = await conclude(check, workload)

    assert (failure.take.at_ns, failure.take.node, doubts) == (bad.at_ns, bad.leader, [])
    assert (failure.outcome.symptom.node == member + 1) if wrong.exits else (failure.check.verdict == "invalid")
    assert (outcome.nodes, outcome.checked) == (5, 4)


@pytest.mark.parametrize("members", range(3, 8))
def test_a_bare_majority_starts_first_with_the_member_at_the_place_and_those_that_were_down(members):
    nodes = range(1, members + 1)
    for leader, down in product(nodes, product((False, True), repeat=members)):
        if 2 * sum(down) >= members:
            continue
        parts = {node: take()._replace(node=node, is_down=down[node - 1]) for node in nodes}
        cut = parts.pop(leader)._replace(peers=tuple(parts.values()))
        early = set(nodes) - set(late_members(cut))
        assert early >= {leader, *(node for node in nodes if down[node - 1])}
        assert len(early) == (members // 2 + 1 if any(down) and not cut.is_down else members)


def drawn_hits(random, errors, real):
    """Return harmless faults of kinds that differ in only their call, their folder or their error."""
    kinds = [
        StartFault(f"{call} {folder}/log", error)
        for call, folder, error in product(("openat", "write"), "ab", random.sample(errors, min(len(errors), 2)))
    ]
    ways = (real, stand_ins.BROKEN, stand_ins.BROKEN, replace(real, trouble="locked"))
    return [
        Hit(kind._replace(skip=skip), random.choice(ways), real)
        for kind in random.sample(kinds, min(len(kinds), 6))
        for skip in range(random.choice((1, 2, 3)))
    ]


def harmed(hit, workload, real, way):
    wrong = replace(real, rows=workload.spoiled(real.rows, END_NS))
    return [
        replace(hit, during=wrong),
        replace(hit, during=wrong, after=wrong),
        replace(hit, during=stand_ins.BROKEN, after=wrong),
        replace(hit, during=real, after=wrong),
        replace(hit, after=replace(real, exits=math.inf)),
        replace(hit, during=real, after=replace(real, is_torn=True)),
    ][way % 6]


@pytest.mark.parametrize("seed", range(18))
async def test_exactly_the_errors_after_which_data_is_wrong_are_findings(seed, conclude, autojump_clock, tmp_path):
    random = Random(seed)
    workload = Workload(random, keys=random.choice((3, 12)), writes=14)
    real = Files(rows=workload.right_rows(END_NS))
    hits = drawn_hits(random, (EIO, EMFILE, ENOMEM, ENOSPC), real)
    harmful = random.sample(range(len(hits)), seed % 3)
    for way, position in enumerate(harmful, seed // 3):
        hits[position] = harmed(hits[position], workload, real, way)

    check = of_one_node(tmp_path, [], replace(real, hits=tuple(hits)), faults=("start-errors",))
    failures, doubts, outcome = await conclude(check, workload)

    found = {failure.outcome.start.fault: failure.outcome.start for failure in failures}
    assert (found.keys(), doubts) == ({hits[position].fault for position in harmful}, [])
    for hit in map(hits.__getitem__, harmful):
        has_answered_wrongly = hit.during.rows not in (real.rows, {})
        assert found[hit.fault].has_wrong_answer == has_answered_wrongly
        assert found[hit.fault].is_transient == (has_answered_wrongly and hit.after == real)
    errors = outcome.start_errors
    assert (errors.kinds, errors.injected, errors.calls) == (6, 6, len(hits))
    assert sorted(check.system.aimed[1:]) == sorted(hit.fault for hit in hits)


@pytest.mark.parametrize("seed", range(6))
async def test_a_kill_precedes_the_first_change_of_each_kind_in_a_start(seed, conclude, autojump_clock, tmp_path):
    random = Random(seed)
    workload = Workload(random, keys=5, writes=8)
    real = Files(rows=workload.right_rows(END_NS))
    hits = [replace(hit, during=stand_ins.BROKEN) for hit in drawn_hits(random, (KILL,), real)]
    position = random.choice([position for position, hit in enumerate(hits) if not hit.fault.skip])
    hits[position] = harmed(hits[position], workload, real, way=random.choice((2, 4)))

    check = of_one_node(tmp_path, [take(at_ns=5001, kill=real)], replace(real, hits=tuple(hits)))
    [failure], doubts, outcome = await conclude(check, workload)
    assert (failure.outcome.start.fault, doubts) == (hits[position].fault, [])
    assert (outcome.start_kills.kinds, outcome.start_kills.injected) == (4, 4)
