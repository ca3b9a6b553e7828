"""The search compares the members on scripted cuts of a cluster, in virtual time."""

import math
import time
from types import SimpleNamespace

import pytest
import trio

from telegraft.harness.checks.commands.digest_command import DigestCommand
from telegraft.harness.crash_images import findings
from telegraft.harness.crash_images.tests.cluster_stand_ins import GOOD, Cut, Files, prepared
from telegraft.harness.crash_images.tests.stand_ins import PATIENCE_S

PLACES = 6


@pytest.fixture
def run(tmp_path, monkeypatch, without_threads):
    launch = SimpleNamespace(write=lambda folder: None, note=str)
    monkeypatch.setattr(findings, "launch_of_cluster", lambda system, cluster: launch)

    async def run(answer, *, fail_fast=False, deadline=math.inf, lossy=()):
        """On each cut, node 3 prints the ``answer`` to its age and its image's number. All others print 100."""
        images = [Files(value=1 if n in lossy else 2, version=n) for n in range(1, PLACES + 1)]
        cuts = [Cut((GOOD, GOOD, files), f"write {'abcdef'[n]}", at_ns=50 + n) for n, files in enumerate(images)]
        check = prepared(tmp_path, cuts)
        check.params = check.params.model_copy(update={"fail_fast": fail_fast})
        check._deadline = deadline
        asked = []  # the images, in order
        waited = set()  # those on which node 3 ran for all of the patience

        async def run_digest(call, site):
            member = check.system.members[site.node]
            age_s = trio.current_time() - member.started_s
            output = "100"
            if image := member.files.version:
                asked.append(image)
                waited.update([image] if age_s >= PATIENCE_S else [])
                output = answer(age_s, image)
            call.status = 0
            state = "uvwxyz"[check.system.members[3].files.version - 1]  # no two images have the same digests
            call.stdout.add(f"{state} {output}".encode() if output else b"")

        check.system.run_digest = run_digest
        check._digest = DigestCommand(check.run, check.system)
        check._digest.verdict = "valid"
        await check.before_faults(None)
        await check.before_stop()
        found = check._outcome.findings
        verdict = " ".join(finding.anomaly for finding in found) or ("unknown" if check._doubts else "valid")
        return SimpleNamespace(verdict=verdict, found=found, doubts=check._doubts, asked=asked, waited=waited)

    return run


def diverged(age_s, image):
    return "101"


async def test_members_that_agree_are_asked_once_for_each_image(run, autojump_clock):
    result = await run(lambda age_s, image: "100")
    assert (result.verdict, len(result.asked)) == ("valid", PLACES)


async def test_lasting_difference_is_waited_for_on_one_image_after_the_others(run, tmp_path, autojump_clock):
    result = await run(diverged)
    assert (result.verdict, result.doubts) == ("digest-mismatch", [])
    assert (len(result.waited), len(set(result.asked))) == (1, PLACES)
    (finding,) = result.found
    assert finding.node == 3
    assert {node: line.split()[1] for node, (line,) in finding.digests.items()} == {1: "100", 2: "100", 3: "101"}
    assert [path.read_text()[-3:] for path in sorted(tmp_path.rglob("*.digest.txt"))] == ["100", "100", "101"]


async def test_fail_fast_tries_no_image_after_the_first_difference(run, autojump_clock):
    result = await run(diverged, fail_fast=True)
    assert (result.verdict, len(set(result.asked))) == ("digest-mismatch", 1)


async def test_campaign_waits_for_the_first_difference_at_once(run, autojump_clock):
    result = await run(diverged, deadline=time.time() + 10**6)
    first, *others = dict.fromkeys(result.asked)
    assert result.waited == {first}
    assert result.asked.count(first) == result.asked.index(others[0])


async def test_difference_does_not_hide_a_later_loss(run, autojump_clock):
    result = await run(diverged, deadline=time.time() + 10**6, lossy=[4])
    assert len(result.found) == 2


@pytest.mark.parametrize(
    ("answer", "expected"),
    [
        pytest.param(lambda age_s, image: "100" if age_s > PATIENCE_S - 2 else "5", "valid", id="late"),
        pytest.param(lambda age_s, image: "100" if age_s > 30 or image > 1 else f"{age_s // 9}", "valid", id="behind"),
        pytest.param(lambda age_s, image: f"{age_s}", "unknown", id="restless"),
        pytest.param(lambda age_s, image: "", "unknown", id="silent"),
    ],
)
async def test_member_that_is_behind_or_gives_no_digest_is_no_finding(run, autojump_clock, answer, expected):
    assert (await run(answer)).verdict == expected
