"""Plans with slow links catch the bugs that only distance shows, and pass without them."""

import pytest
import trio
from msgspec.structs import replace

from telegraft.dev.sizes import sampled, sized
from telegraft.harness.simulation.chat.workloads.distance.catch_up import FROM_LOG, FROM_SNAPSHOT
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.plans.draw import CYCLE, draw_plan
from telegraft.harness.simulation.plans.run import run_plan
from telegraft.harness.simulation.plans.validation import check_plan
from telegraft.harness.simulation.runtime.links import Link
from telegraft.harness.simulation.themes.distance import LARGE_SEGMENTS, SUBJECTS
from telegraft.impl.chat.commands import ListMembers
from telegraft.impl.chat.node.node import ChatNode
from telegraft.impl.client.files import uploads
from telegraft.impl.node.membership.pings import Pings
from telegraft.impl.node.requests.read_probe import ReadProbe
from telegraft.impl.node.service import NotDone
from telegraft.impl.raft.chunk_schedule import ChunkSchedule
from telegraft.impl.raft.window import Window
from telegraft.model_checks.mutants import Bug, injected, wrap
from telegraft.model_checks.mutants.node import BUGS

DISTANT = Plan(seed=0, duration_s=0.1, clients=1, rate_per_client=0.1, limits=LARGE_SEGMENTS, peer_link=Link(0.15))
MESSAGES = replace(DISTANT, workloads={"distant-requests": 1})
SCENARIOS = replace(DISTANT, workloads={"distant-requests": 11})
READINESS = replace(DISTANT, workloads={"distant-readiness": 1})
BLACK_HOLES = replace(DISTANT, peer_link=Link(0.002), workloads={"distant-black-hole": 3})
SMALL_FILE = replace(DISTANT, workloads={"distant-files": 6})
FILE = replace(DISTANT, workloads={"distant-files": 24})
FAR_CLIENT = replace(DISTANT, peer_link=Link(0.2, 3), client_link=Link(0.6, 2), workloads={"distant-files": 24})
LOG = replace(DISTANT, peer_link=Link(0.03, 5), workloads={"distant-catch-up": 20})
SNAPSHOT = replace(LOG, options={"keep_entries": 0})
WIDE_SNAPSHOT = replace(SNAPSHOT, peer_link=Link(0.03, 100))


async def delaying_members(original, node, command, **options):
    if isinstance(command, ListMembers):
        await trio.sleep(3)
    return await original(node, command, **options)


async def refusing_members(original, node, command, **options):
    if isinstance(command, ListMembers):
        raise NotDone("overloaded", "an injected refusal")
    return await original(node, command, **options)


async def never_probing(original, probe):
    await trio.sleep_forever()


def bug(name, *replacements):
    return Bug(name, "", replacements)


NO_PINGS = wrap(Pings, "check", lambda *_: None)
LARGE_MESSAGES = wrap(Window, "message_bytes", lambda *_: 2**20)
CAUGHT = (
    (BUGS["expired-read-index"], MESSAGES, "slow-request"),
    (BUGS["resent-snapshot-chunk"], SNAPSHOT, "slow-catch-up"),
    (BUGS["confirmed-download-chunk"], SMALL_FILE, "slow-download"),
    (BUGS["stuck-leader"], BLACK_HOLES, "stalled-leader"),
    (BUGS["serial-upload"], FILE, "slow-upload"),
    (bug("short-runs", wrap(uploads, "target_for", lambda original, _: original(0))), FAR_CLIENT, "slow-upload"),
    (bug("always-ready", wrap(ReadProbe, "run", never_probing)), READINESS, "wrong-readiness"),
    (bug("held-heartbeats", NO_PINGS, LARGE_MESSAGES), LOG, "needless-election"),
    (
        bug("doubled-chunks", wrap(ChunkSchedule, "take_due", lambda original, self: sorted(2 * original(self)))),
        WIDE_SNAPSHOT,
        "wasted-bandwidth",
    ),
    (bug("slow-route", wrap(ChatNode, "execute", delaying_members)), SCENARIOS, "slow-request"),
    (bug("refused-route", wrap(ChatNode, "execute", refusing_members)), SCENARIOS, "distant-request-failed"),
)


@pytest.mark.long
@sampled("expired-read-index", "resent-snapshot-chunk", "confirmed-download-chunk", "stuck-leader")
@pytest.mark.parametrize(("mutant", "plan", "violated"), CAUGHT, ids=[mutant.name for mutant, *_ in CAUGHT])
def test_plan_fails_with_the_injected_bug(mutant, plan, violated):
    with injected(mutant):
        failure = run_plan(plan).failure
    assert failure is not None
    assert failure.property == violated, failure.detail


@pytest.mark.long
@pytest.mark.parametrize(
    "plan",
    sized([MESSAGES], [MESSAGES, SCENARIOS, READINESS, SMALL_FILE, FILE, FAR_CLIENT, WIDE_SNAPSHOT, BLACK_HOLES]),
)
def test_plan_passes_without_a_bug(plan):
    assert run_plan(plan).failure is None


@pytest.mark.long
@sampled("snapshot")
@pytest.mark.parametrize(("plan", "event"), [(LOG, FROM_LOG), (SNAPSHOT, FROM_SNAPSHOT)], ids=["log", "snapshot"])
def test_returning_node_catches_up_from_the_intended_source_and_repeats_exactly(plan, event):
    outcome = run_plan(plan)
    assert outcome.failure is None
    assert outcome.coverage[event]
    assert run_plan(plan).digest == outcome.digest


def test_ordinary_campaign_draws_valid_plans_with_slow_links():
    for turn in range(len(SUBJECTS)):
        plan = draw_plan(CYCLE.index("distance") + turn * len(CYCLE))
        check_plan(plan)
        assert plan.peer_link


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"voters": 1}, "at least 3 voters"),
        ({"faults": (Fault("kill", 0.0),)}, "no faults"),
        ({"workloads": {"distant-files": 161}}, "from 1 to 160 steps"),
        ({"auth": "required"}, "takes backups"),
        ({"peer_link": Link(-1)}, "round_trip_s"),
        ({"client_link": Link(0, -1)}, "mbit_per_s"),
        ({"distant_node": 4}, "distant_node"),
    ],
)
def test_plan_that_no_cluster_could_pass_is_refused(change, message):
    with pytest.raises(ValueError, match=message):
        check_plan(replace(LOG, **change))
