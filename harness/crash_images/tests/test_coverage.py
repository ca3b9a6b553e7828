"""A search is valid only if every state of every place has passed, and the run hears of anything less."""

from dataclasses import replace
from itertools import product

import pytest

from telegraft.harness.checks.tests.support import VALID, merged, outcome
from telegraft.harness.crash_images import check as crash_images
from telegraft.harness.crash_images import search, trials
from telegraft.harness.crash_images.tests.stand_ins import BROKEN, GOOD, PATIENCE_S, Files, prepared, take
from telegraft.harness.report.tests.records import sentences
from telegraft.harness.run.tests.conclusion import set_course
from telegraft.harness.verdict.result_keys import CrashFinding

pytestmark = pytest.mark.usefixtures("without_threads")

STATES = ("kill", "ext4", "ext4-later", "reordered", "posix")
PLACES = ("x", "y", "z")

UNDECIDED = "unknown images-undecided"


@pytest.fixture(autouse=True)
def few_samples(monkeypatch):
    """The search samples only the first place, as if there were many. It saves no files."""
    finding = CrashFinding(anomaly="lost-write", reason="why", state="kill")
    monkeypatch.setattr(search, "SAMPLED_PLACES", 1)
    monkeypatch.setattr(crash_images, "save", lambda *arguments: finding)
    monkeypatch.setattr(crash_images, "save_image", lambda *arguments: None)


async def searched(folder, takes, **traits):
    check = prepared(folder, takes, **traits)
    await check.before_faults(None)
    await check.before_stop()
    return check


def distinct_images():
    """Return takes whose images all differ, and all work."""
    numbers = iter(range(99))
    return [take(place, **{state: Files(for_s=next(numbers)) for state in STATES}) for place in PLACES]


def covered(check):
    return "; ".join(merged(check, VALID).also_covered)


async def test_valid_search_has_started_every_image_that_it_claims(tmp_path, autojump_clock):
    takes = distinct_images()
    check = await searched(tmp_path, takes)
    assert outcome(check, VALID) == "valid"
    assert "a kill and from 4 states of a power loss at each of 4 places" in covered(check)
    assert "may reach the disk, one was tried" in covered(check)
    assert set(check.system.restored) >= {image for one in takes for image in one.images.values()}


@pytest.mark.long
@pytest.mark.parametrize(("place", "state"), list(product(PLACES, STATES)))
async def test_one_bad_image_is_found_wherever_it_is(tmp_path, autojump_clock, place, state):
    takes = distinct_images()
    takes[PLACES.index(place)].images[state] = Files(value=1)
    assert outcome(await searched(tmp_path, takes), VALID) == "invalid"


@pytest.mark.long
@pytest.mark.parametrize(("place", "state"), list(product(PLACES, STATES)))
async def test_image_that_the_search_skips_is_never_claimed(tmp_path, autojump_clock, monkeypatch, place, state):
    skipped = take(place).place, 50, state

    async def judge_others(self, one, of_state, result, judge=trials.Trials.record, **options):
        if (one.place, one.at_ns, of_state) != skipped:
            await judge(self, one, of_state, result, **options)

    monkeypatch.setattr(trials.Trials, "record", judge_others)
    earlier_visit = take(place, at_ns=45, kill=GOOD)
    check = await searched(tmp_path, [earlier_visit, *distinct_images()])
    if state == "reordered":  # an extra, which the verdict then must not claim
        assert outcome(check, VALID) == "valid"
        assert "from 3 states" in covered(check)
        assert "one was tried" not in covered(check)
    else:
        assert outcome(check, VALID) == UNDECIDED
        assert "1 of 4 places" in sentences(merged(check, VALID).doubts)[0]


async def test_failure_that_becomes_no_finding_leaves_the_search_unknown(tmp_path, autojump_clock, monkeypatch):
    monkeypatch.setattr(crash_images, "group", lambda failures, passes: [])
    check = await searched(tmp_path, [take(at_ns=45, kill=BROKEN), take(kill=GOOD)])
    assert outcome(check, VALID) == UNDECIDED


@pytest.mark.parametrize(("for_s", "expected"), [(PATIENCE_S - 3, "invalid"), (PATIENCE_S + 4, UNDECIDED)])
async def test_slow_image_of_an_earlier_visit_is_not_forgotten(tmp_path, autojump_clock, for_s, expected):
    slow = Files(value=1, trouble="unhealthy", for_s=for_s)
    assert outcome(await searched(tmp_path, [take(at_ns=45, kill=slow), take(kill=GOOD)]), VALID) == expected


async def test_second_start_that_works_only_when_it_is_repeated_is_a_doubt(tmp_path, autojump_clock):
    check = await searched(tmp_path, [take(kill=replace(GOOD, recovered=Files(exits=1)))])
    assert outcome(check, VALID) == UNDECIDED
    assert "second kill, the node could not restart" in sentences(merged(check, VALID).doubts)[0]


@pytest.mark.parametrize("has_read_everything", [False, True])
async def test_family_takes_effect_only_with_a_search(tmp_path, autojump_clock, has_read_everything):
    check = prepared(tmp_path, [])
    set_course(check.run, has_read_everything=has_read_everything)
    await check.before_faults(None)
    await check.before_stop()
    [entry] = check.run.recorder.ledger.entries
    assert entry.took_effect == bool(covered(check)) == has_read_everything
