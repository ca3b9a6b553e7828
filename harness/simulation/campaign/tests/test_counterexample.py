"""The text and the HTML of a counterexample, and the report of a campaign."""

from linearizability.verdict import Verdict
from telegraft.harness.campaign.campaign_verdict import FailedSeed
from telegraft.harness.simulation.campaign.campaign import Summary
from telegraft.harness.simulation.campaign.counterexample import as_text, counterexample_of
from telegraft.harness.simulation.campaign.report import render
from telegraft.harness.simulation.cluster.outcome import Event, Failure, Outcome
from telegraft.harness.simulation.code_coverage import CodeCoverage, Gap

EVENTS = (
    Event(0.3, "leader", "node 1 becomes leader", (1,)),
    Event(0.5, "fault", "node 3 is cut off", (3,)),
    Event(2.0, "heal", "node 3 is reconnected", (3,)),
)


def example(text="reads nothing"):
    evidence = (Event(0.6, "client", "sends", (1,), "client 0", 0.7), Event(0.8, "client", text, (3,), "client 1", 0.9))
    failure = Failure("stale", f"the client {text}", 3.0, evidence)
    return counterexample_of(Outcome(7, failure, "", {"isolate": 1}, {}, 2, 3.0, 0.1, EVENTS), "again", "Shrunk.")


def test_events_up_to_the_contradiction_are_numbered_beside_their_lanes():
    assert as_text(example()).splitlines() == [
        "Shrunk.",
        "",
        "     time (s)     c0  c1  n1  n3",
        "  1. 0.300        │   │   ★   │   node 1 becomes leader",
        "  2. 0.500        │   │   │   ✕   node 3 is cut off",
        "  3. 0.600–0.700  ●──────▶│   │   sends",
        "  4. 0.800–0.900  │   ●──────▶│   reads nothing",
        "",
        "stale: the client reads nothing",
        "",
        "replay: again",
    ]


def test_the_report_draws_the_events_and_has_the_style_of_the_diagram():
    page = render(Summary(first_seed=7, counterexample=example()))
    assert "<time>0.800–0.900 s</time> reads nothing" in page
    assert page.count('<path class="arrow"') == 2
    assert ".diagram.compact" in page


def test_text_from_a_run_stays_text():
    hostile = "<script>\x1b[2J"
    assert "\x1b" not in as_text(example(hostile))
    failed = FailedSeed(7, hostile, hostile, "", "", "", hostile)
    summary = Summary(first_seed=7, reason=hostile, failures=[failed], failures_by_property={hostile: 1}, bug=hostile)
    summary.counterexample, summary.verdict, summary.coverage = example(hostile), Verdict.INVALID, {hostile: 0}
    assert render(summary).count("<script>") == 1


def test_the_report_groups_failures_and_shows_missing_coverage():
    failures = [FailedSeed(seed, name, "wrong", "", "", "", "") for seed, name in enumerate(("a", "b", "a"))]
    summary = Summary(first_seed=0, failures=failures, failures_by_property={"a": 2, "b": 1})
    summary.coverage = {"common": 3, "rare": 0}
    page = render(summary)
    positions = [page.index(text) for text in ("a: 2 seeds", "Seed 0:", "Seed 2:", "b: 1 seed", "Seed 1:")]
    assert positions == sorted(positions)
    assert "1 of 2 required events occurred" in page
    assert page.index("rare</th>") < page.index("✗ never") < page.index("common</th>")


def test_a_rare_internal_event_of_an_involved_node_is_shown_despite_many_later_ones():
    installed = [Event(0.6, "internal", f"node {node}: snapshot installed (index 9)", (node,)) for node in (1, 2, 3)]
    routine = [Event(1 + step / 100, "internal", f"node 3: snapshot taken (index {step})", (3,)) for step in range(50)]
    failure = Failure("stale", "node 3 answers from an old state", 1.9)
    shown = counterexample_of(Outcome(7, failure, "", {}, {}, 2, 3.0, 0.1, (*EVENTS, *installed, *routine)), "again")

    of_leader, _, of_involved_node = installed
    assert shown.events == (*EVENTS[:2], of_leader, of_involved_node, *routine[-2:])
    assert "has 49 more events" in as_text(shown)


def test_a_rare_internal_event_is_shown_although_all_nodes_report_an_election_later():
    installed = Event(0.6, "internal", "node 3: snapshot installed", (3,))
    routine = [
        Event(time_s, "internal", f"node {node}: {text}", (node,))
        for time_s in (1.0, 1.1)
        for text in ("peer is unreachable", "leader", "peer recorded")
        for node in (1, 2, 3)
    ]
    outcome = Outcome(7, Failure("stale", "an old state", 1.9), "", {}, {}, 2, 3.0, 0.1, (installed, *routine))
    assert installed in counterexample_of(outcome, "again").events


def test_a_bug_in_a_service_is_shown_without_internal_events():
    call = Event(0.8, "client", "execute(1) -> 2", (3,), "client 0", 0.9)
    events = (*EVENTS[:2], Event(0.6, "internal", "node 3: peer recorded", (3,)))
    outcome = Outcome(7, Failure("assertion", "wrong", 0.9, (call,)), "", {}, {}, 2, 3.0, 0.1, events)
    assert counterexample_of(outcome, "again").events == (*EVENTS[:2], call)


def test_the_report_lists_code_that_was_never_reached():
    gaps = [Gap("impl/<b>.py", 4, 6, "write", is_handler=True), Gap("impl/<b>.py", 9, 9, "write", is_handler=False)]
    page = render(Summary(first_seed=0, code=CodeCoverage(10, 7, 2, 1, gaps)))
    assert "7 of 10 blocks and 1 of 2 exception handlers reached" in page
    assert page.index("impl/&lt;b&gt;.py") < page.index("write 4–6*, 9")
