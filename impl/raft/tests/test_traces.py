"""The golden traces: every file runs, reads as written, and rejects the injected bugs that it names."""

from pathlib import Path

import pytest

from telegraft.impl.raft.tests.trace_index import PAGE, THEMES, load, page
from telegraft.impl.raft.tests.trace_language import FORMS, Trace, TraceError, parse
from telegraft.impl.raft.tests.trace_runner import Runner, difference
from telegraft.model_checks.mutants import Bug, injected
from telegraft.model_checks.mutants.core import BUGS
from telegraft.model_checks.raft_cores.invariants import Violation

TRACES = load()

SMALL = """\
# A small file
#
# It shows nothing in particular.
#
# from: this test

cluster nodes=3
campaign 1
expect no leader
----
"""


def name(trace: Trace) -> str:
    return f"{trace.path.parent.name}/{trace.path.stem}"


def accepted(trace: Trace) -> bool:
    """Whether outputs could be regenerated: no expectation fails, no invariant, and each step can be taken."""
    try:
        Runner(trace).text()
    except Violation, TraceError:
        return False
    return True


@pytest.mark.long
@pytest.mark.parametrize("trace", TRACES, ids=name)
def test_golden_trace_matches_the_core(trace: Trace, request: pytest.FixtureRequest) -> None:
    text = trace.path.read_text(encoding="utf-8")
    if request.config.getoption("regenerate_traces", default=False):
        trace.path.write_text(Runner(trace).text(), encoding="utf-8")
        return
    difference_found = difference(trace, text)
    if difference_found:
        pytest.fail(f"\n{difference_found}\n\nIf this is as it should be: pytest --regenerate-traces", pytrace=False)


def test_index_of_traces_is_up_to_date(request: pytest.FixtureRequest) -> None:
    assert {trace.path.parent.name for trace in TRACES} == set(THEMES), "every folder has a heading, and the reverse"
    if request.config.getoption("regenerate_traces", default=False):
        PAGE.write_text(page(TRACES), encoding="utf-8")
    assert PAGE.read_text(encoding="utf-8") == page(TRACES), (
        "the page beside the traces is stale: pytest --regenerate-traces"
    )


@pytest.mark.long
@pytest.mark.parametrize("bug", BUGS.values(), ids=lambda bug: bug.name)
def test_injected_bug_is_rejected_by_its_trace(bug: Bug) -> None:
    rejecting = [trace for trace in TRACES if bug.name in trace.rejects]
    assert rejecting, f"no trace names {bug.name} in its header"
    with injected(bug):
        wrong = [name(trace) for trace in rejecting if accepted(trace)]
    assert not wrong, f"with {bug.name} planted, at most the text of {wrong} differs: an expectation is missing"


def test_traces_name_exactly_the_injected_bugs() -> None:
    assert {bug for trace in TRACES for bug in trace.rejects} == set(BUGS)


def test_different_output_alone_does_not_reject_a_bug() -> None:
    """``SMALL`` reads otherwise without pre-votes, but does not expect them, so that it would be regenerated."""
    with injected(BUGS["no-pre-vote"]):
        assert accepted(parse(Path("small.txt"), SMALL))
        assert not accepted(parse(Path("small.txt"), SMALL.replace("expect no leader", "expect 1 pre-candidate")))


# --- the language ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("deliver 1=>2", "deliver 1->2 [all|2|#2]"),
        ("deliver 1->2 some", "deliver 1->2 [all|2|#2]"),
        ("tick", "tick 1 2|all [x5] [timeout=19]"),
        ("tick 1 2x", "tick 1 2|all [x5] [timeout=19]"),
        ("crash", "crash 1 [survive=1] [applied=3]"),
        ("hold 1->2", "hold 1->2 [#2] as NAME"),
        ("show everything", "show state|log|progress|links|disk"),
        ("expect 1 king", "expect no leader"),
        ("propose 1 X", "propose 1 x y z1..z9"),
        ("propose 1 z9..z1", "write x1..x9"),
        ("expel 1", "there are: cluster, recover, tick"),
        ("quietly", "there are: cluster, recover, tick"),
        ("tick  1", "separated by one blank"),
        ("cluster nodes=3", "there is one cluster"),
        ("tick 1 timeout=12 timeout=13", "timeout is given twice"),
    ],
)
def test_malformed_commands_are_refused(line: str, said: str) -> None:
    text = SMALL + "\n# a remark\n" + line + "\n----\n"
    with pytest.raises(TraceError) as caught:
        parse(Path("small.txt"), text)
    assert str(caught.value).startswith("small.txt:13: ")
    assert said in str(caught.value)


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("tick 4", "there is no node 4; there are: 1, 2, 3"),
        ("tick 1 timeout=20", "timeouts are 10 to 19 ticks here"),
        ("tick 1 patience=3", "there are: timeout"),
        ("deliver 2->1", "0 messages are in flight from 2 to 1"),
        ("deliver 1->2 #2", "1 messages are in flight from 1 to 2"),
        ("flush 2", "node 2 has nothing to write"),
        ("restart 1", "node 1 is up"),
        ("late letter", "no message named letter is held; there are: none"),
        ("propose 1 x x", "the name x is used already"),
        ("expect x committed", "nothing is named x"),
        ("crash 1 survive=1", "only 0 writes are under way"),
        ("wake 1", "the disk of node 1 does not hang"),
        ("disk-free 1", "the disk of node 1 is not full"),
    ],
)
def test_commands_that_cannot_be_executed_are_refused(line: str, said: str) -> None:
    trace = parse(Path("small.txt"), SMALL + "\n" + line + "\n----\n")
    with pytest.raises(TraceError) as caught:
        Runner(trace).outputs()
    assert str(caught.value).startswith("small.txt:12: ")
    assert said in str(caught.value)


@pytest.mark.parametrize(
    ("old", "new", "said"),
    [
        ("# A small file", "#", "begins with its title"),
        ("# It shows nothing in particular.\n", "", "a paragraph"),
        ("# from: this test\n", "", "needs a line '# from: ...'"),
        ("# from: this test\n", "# from: this test\n# from: another\n", "a second 'from'"),
        ("# from: this test\n", "# from: this test\n# and more\n", "after the fields only fields"),
        ("cluster nodes=3\n", "", "the first command must be: cluster nodes=3"),
        ("expect no leader\n", "", "nothing is expected"),
        ("----\n", "", "a block needs a line '----'"),
        ("campaign 1\nexpect no leader\n----\n", "----\n\n# a remark\n----\n", "a block without a command"),
    ],
)
def test_malformed_files_are_refused(old: str, new: str, said: str) -> None:
    assert SMALL.count(old) == 1
    with pytest.raises(TraceError, match=r"^small\.txt:\d+: ") as caught:
        parse(Path("small.txt"), SMALL.replace(old, new))
    assert said in str(caught.value)


def test_a_message_that_is_held_must_be_used() -> None:
    trace = parse(Path("small.txt"), SMALL + "\nhold 1->2 as letter\n----\n")
    with pytest.raises(TraceError, match=r"held and never used: \['letter'\]"):
        Runner(trace).outputs()


def test_difference_is_readable_and_regenerated_text_has_none() -> None:
    trace = parse(Path("small.txt"), SMALL)
    found = difference(trace, SMALL)
    assert found.startswith("--- small.txt (file)\n+++ small.txt (run)\n@@")
    assert "\n+  1->2 prevote? t1 log 0/0" in found
    text = Runner(trace).text()
    assert difference(parse(Path("small.txt"), text), text) == ""
    assert difference(parse(Path("small.txt"), text), text.replace("log 0/0", "log 1/1", 1)).count("\n-") == 1


def test_expectations_cannot_be_regenerated_away() -> None:
    for line in ("expect 1 leader", "expect 1 pre-candidate t1", "expect 2 log 1", "propose 2 x\nexpect x committed"):
        trace = parse(Path("small.txt"), SMALL + "\n" + line + "\n----\n")
        with pytest.raises(Violation, match=r"small\.txt:\d+: expect .*not so"):
            Runner(trace).text()


@pytest.mark.parametrize(
    ("claim", "other"),
    [
        ("1 pre-candidate", "1 candidate"),
        ("1 pre-candidate t0", "1 pre-candidate t1"),
        ("no leader", "1 leader"),
        ("1 log", "1 log 1"),
        ("1 commit 0", "1 commit 1"),
        ("1 applied 0", "1 applied 1"),
        ("1 durable 0", "1 durable 1"),
        ("1 stored 0 pieces", "1 stored 1 piece"),
        ("1 goes by {1 2 3}", "1 goes by {1 2}"),
        ("1->2 prevote? t1 log 0/0", "1->2 prevote? t1 log 1/0"),
        ("2->1 nothing", "1->2 nothing"),
        ("x refused", "x done"),
        ("x uncommitted", "x committed"),
        ("q refused", "q read"),
        ("q unread", "q done"),
        ("same logs 1 2", "same logs 1 3"),
        ("3 log 1", "same logs"),
    ],
)
def test_expectations_are_checked(claim: str, other: str) -> None:
    """One claim that is so, and one that is not, about a node that asks, and one whose log is longer."""
    text = SMALL.replace("cluster nodes=3\n", "cluster nodes=3\nrecover 3 log 1\n") + "\npropose 2 x\nread 2 q\n"
    Runner(parse(Path("small.txt"), f"{text}expect {claim}\n----\n")).outputs()
    with pytest.raises(Violation, match="not so"):
        Runner(parse(Path("small.txt"), f"{text}expect {other}\n----\n")).outputs()


def test_a_log_that_ends_before_a_snapshot_is_not_the_same_as_one_that_begins_with_it() -> None:
    behind = "quietly elect 1\ncut 1->3\npropose 1 x\nquietly stabilize 1 2\ncompact 1 to 2\n"
    for claim, holds in (("same logs 1 2", True), ("same logs 1 3", False), ("same logs", False)):
        runner = Runner(parse(Path("small.txt"), f"{SMALL}\n{behind}expect {claim}\n----\n"))
        if holds:
            runner.outputs()
        else:
            with pytest.raises(Violation, match=f"not so: {claim}"):
                runner.outputs()


def test_every_command_is_executed_somewhere() -> None:
    used = {command.name for trace in TRACES for block in trace.blocks for command in block.commands}
    assert used == set(FORMS)


@pytest.mark.long
def test_runs_are_deterministic() -> None:
    for trace in TRACES[::7]:
        assert Runner(trace).text() == Runner(trace).text()
