"""Each answer of ``digest`` is a function of the time and the node. It gives stdout, or the status and both streams."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from telegraft.harness.campaign.real.incomplete_runs import is_short_of_time
from telegraft.harness.checks.commands.digest_command import DigestCommand
from telegraft.harness.checks.tests.support import (
    FAULT,
    VALID,
    check_of,
    clients_of,
    cluster_of,
    keys_in,
    merged,
    outcome,
    record,
)
from telegraft.harness.faults.action_log import ActionLog
from telegraft.harness.report.digest_section import digest_section
from telegraft.harness.report.scope import DIGESTS, scope_of_checks
from telegraft.harness.systems.service.tests.test_commands import adapter
from telegraft.harness.systems.system import NotDone
from telegraft.harness.verdict.doubts import Interrupted
from telegraft.harness.verdict.findings import Excuse
from telegraft.harness.verdict.result import Result
from telegraft.harness.verdict.violations import DIGEST_MISMATCH
from telegraft.harness.workloads.adapter_error import AdapterError
from telegraft.harness.workloads.recorded_calls import SetUpFailed
from telegraft.impl.runtime.config import ConfigError

PATIENCE_S = 20

REFUSED = (7, "", "Connection refused")
HANG = (None, "", "")
HASH_OF_NOTHING = (0, "e3b0c442", "curl: (7) Failed to connect")

UNDECIDED = "unknown digest-undecided"


def third(answer):
    """Nodes 1 and 2 print 100."""
    return lambda at_s, node: "100" if node != 3 else answer(at_s) if callable(answer) else answer


def answering(check, answer):
    began_s = trio.current_time()

    async def run_digest(call, site):
        given = answer(trio.current_time() - began_s, site.node) if callable(answer) else answer
        status, stdout, stderr = (0, given, "") if isinstance(given, str) else given
        await trio.sleep(0.01 if status is not None else 10**6)
        call.status = status
        call.stdout.add(stdout.encode())
        call.stderr.add(stderr.encode())

    check.system.run_digest = AsyncMock(side_effect=run_digest)


@pytest.fixture
def prepared(tmp_path):
    async def prepared(before="0", nodes=3):
        system = adapter(tmp_path, f'client = "cat"\ndigest = "true"\npatience_s = {PATIENCE_S}')()
        check = check_of(DigestCommand, cluster_of(), system)
        check.cluster.sites = dict(list(check.cluster.sites.items())[:nodes])
        check.cluster.serving = set(check.cluster.sites)
        check.system.is_healthy = AsyncMock()
        record(check, tmp_path, [FAULT])
        (tmp_path / "nodes").mkdir(exist_ok=True)
        check.run.recorder.now_ns = lambda: round((1 + trio.current_time()) * 1e9)
        answering(check, before)
        await check.before_workload()
        return check

    return prepared


async def compared(check, answer):
    answering(check, answer)
    with trio.fail_after(4 * PATIENCE_S):
        await check.after_final_reads()
    return outcome(check, VALID)


@pytest.mark.parametrize("wait", ["after_final_reads", "wait_until_equal"])
@pytest.mark.parametrize(
    ("answer", "waited_s", "is_suspicious"), [(third("99"), 9, True), (third("99"), 2, False), (third(HANG), 9, False)]
)
async def test_a_lasting_difference_is_no_lack_of_time(wait, answer, waited_s, is_suspicious, prepared, autojump_clock):
    check = await prepared()
    answering(check, answer)
    check.run.supervisor.is_interrupted = True
    with trio.move_on_after(waited_s):
        await getattr(check, wait)()
    found = [Interrupted(obstacle=""), *merged(check, VALID).doubts]
    result = SimpleNamespace(coded_doubts=found, operations={"read": 1})
    assert is_short_of_time(result) != is_suspicious


def result_of(check):
    findings = merged(check, VALID)
    return Result(verdict="unknown", not_checked=findings.not_checked, **keys_in(findings).record())


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ('digest = ""', "`digest` is empty"),
        ('digest = "cat $NODE_DIR/log | cksum"', "no shell runs `digest`"),
        ('digest = "cat $HOME/log"', "no shell runs `digest`"),
        ('digest = "sh hash.sh"', "Windows line endings"),
        ('[tier.db]\ncommand = "true"\ndigest = "true"', "must come before"),
    ],
)
def test_mistake_in_the_file_is_refused(tmp_path, line, error):
    (tmp_path / "hash.sh").write_bytes(b"#!/bin/sh\r\necho 1\r\n")
    with pytest.raises(ConfigError, match=error):
        adapter(tmp_path, f'client = "cat"\n{line}')


def test_missing_program_is_named(tmp_path):
    assert adapter(tmp_path, 'client = "cat"\ndigest = "no-such-hash $HOST"')().missing().startswith("`digest`: ")


@pytest.mark.parametrize(
    ("answer", "error"),
    [
        (REFUSED, "Connection refused"),
        (HANG, "timed out"),
        (" \n", "printed nothing"),
        (HASH_OF_NOTHING, "wrote to stderr"),
        (lambda at_s, node: f"member {node}", "node 3 prints `member 3`"),
        (lambda at_s, node: f"{at_s + node}", "no ids, addresses or times"),
    ],
)
async def test_failure_or_difference_before_the_workload_is_a_mistake(prepared, autojump_clock, answer, error):
    with pytest.raises(SetUpFailed, match=error):
        await prepared(before=answer)


async def test_command_that_cannot_start_keeps_its_message(prepared, autojump_clock):
    with pytest.raises(AdapterError):
        await prepared(before=Mock(side_effect=AdapterError("it cannot be started")))


@pytest.mark.long
@pytest.mark.parametrize(
    ("answer", "expected"),
    [
        pytest.param("100", "valid", id="equal"),
        pytest.param("0", "unknown digest-unchanged", id="constant"),
        pytest.param(third("101"), "invalid", id="diverged"),
        pytest.param(lambda at_s, node: "b\na\n" if node == 3 else "a\nb\n", "invalid", id="order"),
        pytest.param(third(lambda at_s: "100" if at_s > 19 else "5"), "valid", id="late"),
        pytest.param(third(lambda at_s: "100" if at_s > 50 else f"{at_s // 18}"), "valid", id="behind"),
        pytest.param(third(lambda at_s: f"{min(at_s, 30) // 1}"), "invalid", id="behind, then stuck"),
        pytest.param(third(lambda at_s: f"{at_s // 1 % 3}"), "invalid", id="alternating"),
        pytest.param(third(str), UNDECIDED, id="restless"),
        pytest.param(third(lambda at_s: "100" if 30 < at_s < 31 else f"{at_s}"), "valid", id="equal once"),
        pytest.param(third(REFUSED), UNDECIDED, id="one fails"),
        pytest.param(third(lambda at_s: "100" if at_s > 15 else REFUSED), "valid", id="fails at first"),
        pytest.param(third(lambda at_s: REFUSED if at_s % 10 > 8 else "5"), UNDECIDED, id="fails at times"),
        pytest.param(third(lambda at_s: "5" if at_s > 15 else REFUSED), "invalid", id="fails, then differs"),
        pytest.param(third(HANG), UNDECIDED, id="one hangs"),
        pytest.param("", UNDECIDED, id="silent"),
        pytest.param(HASH_OF_NOTHING, UNDECIDED, id="broken pipeline"),
        pytest.param((1, "error", ""), UNDECIDED, id="equal errors"),
    ],
)
async def test_only_a_difference_without_progress_is_a_violation(prepared, autojump_clock, answer, expected):
    assert await compared(await prepared(), answer) == expected


@pytest.mark.parametrize(
    ("answer", "are_equal", "without_copy"),
    [("100", True, {1}), ("0", True, {1, 3}), (third("0"), False, {1, 3}), (third(REFUSED), False, {1, 3})],
)
async def test_only_an_equal_digest_of_data_shows_that_a_member_has_its_copy(
    prepared, autojump_clock, answer, are_equal, without_copy
):
    check = await prepared()
    check.run.actions = ActionLog(without_copy={1, 3})
    check.cluster.nodes[1].may_exit = True  # so it is not compared
    answering(check, answer)
    clients = clients_of(check.run, check.system)
    clients._list = clients._list._replace(digest=check)
    assert await clients._wait_until_equal() == are_equal
    assert check.run.actions.without_copy == without_copy


@pytest.mark.parametrize(("later", "expected"), [("99", "invalid"), ("100", "valid")])
async def test_a_difference_that_has_outlasted_the_patience_is_only_confirmed(
    later, expected, prepared, autojump_clock
):
    check = await prepared()
    answering(check, third("99"))
    assert await check.wait_until_equal() is None
    began_s = trio.current_time()
    await compared(check, third(later))
    assert (check.verdict, trio.current_time() - began_s < PATIENCE_S / 2) == (expected, True)


async def test_another_member_that_lags_afterwards_gets_all_of_the_patience(prepared, autojump_clock):
    check = await prepared()
    answering(check, third("99"))
    assert await check.wait_until_equal() is None
    await compared(check, lambda at_s, node: "99" if node == 1 and at_s < PATIENCE_S - 2 else "100")
    assert check.verdict == "valid"


async def test_members_that_agree_are_asked_once(prepared, autojump_clock):
    check = await prepared()
    await compared(check, "100")
    assert check.system.run_digest.await_count == 3
    assert DIGESTS in scope_of_checks(result_of(check)).checked


async def test_difference_proves_nothing_on_a_member_that_is_down_or_unhealthy(prepared, autojump_clock):
    check = await prepared()
    check.cluster.nodes[3].state = "down"
    assert await compared(check, third("5")) == UNDECIDED

    check = await prepared()
    check.system.is_healthy.side_effect = NotDone()
    assert await compared(check, third("5")) == UNDECIDED


async def test_connections_that_have_expired_in_the_wait_excuse_no_difference(prepared, autojump_clock):
    check = await prepared()
    check.system.is_healthy.side_effect = [NotDone(), NotDone(), NotDone(), True]
    assert await compared(check, third("5")) == "invalid"


@pytest.mark.parametrize(("second", "expected"), [("100", "valid"), ("101", "invalid")])
async def test_excused_member_is_left_out_and_named(prepared, autojump_clock, second, expected):
    check = await prepared()
    vars(check.cluster.nodes[3]).update(may_exit=True, state="down", crashed="it has rejected a file")
    assert await compared(check, lambda at_s, node: {1: "100", 2: second, 3: REFUSED}[node]) == expected
    assert "node 3" in merged(check, VALID).not_checked[0]


@pytest.mark.parametrize(("nodes", "excused"), [(1, ()), (3, (2, 3))])
async def test_single_member_is_not_compared(prepared, autojump_clock, nodes, excused):
    check = await prepared(nodes=nodes)
    for node in excused:
        check.cluster.nodes[node].may_exit = True
    assert await compared(check, "100") == "valid"
    scope = scope_of_checks(result_of(check))
    assert DIGESTS not in scope.checked
    assert any(gap.startswith("`digest`, since") for gap in scope.not_checked)


async def test_violation_has_the_output_of_each_member_as_text(prepared, autojump_clock):
    check = await prepared()
    await compared(check, third("<b>{101}"))
    (violation,) = merged(check, VALID).violations
    assert (violation.node, violation.outputs) == (3, {1: ["100"], 2: ["100"], 3: ["<b>{101}"]})
    assert "nodes 1 and 2 print `100`, but node 3 prints `<b>{101}`" in violation.claim
    assert "&lt;b&gt;{101}" in digest_section(Mock(verdict=result_of(check))).source
    assert outcome(check, VALID, Excuse(None, only=[DIGEST_MISMATCH])) == UNDECIDED


async def test_long_outputs_are_shown_where_they_differ_and_saved_whole(prepared, tmp_path, autojump_clock):
    check = await prepared()
    await compared(check, lambda at_s, node: "row\n" * 50 + f"last {node == 3}\n")
    (violation,) = merged(check, VALID).violations
    assert violation.outputs == {1: ["line 51: last False"], 2: ["line 51: last False"], 3: ["line 51: last True"]}
    assert "nodes 1 and 2 print `last False` in line 51, but node 3 prints `last True`" in violation.claim
    assert (tmp_path / "nodes/3.digest.txt").read_text() == "row\n" * 50 + "last True\n"


async def test_outputs_that_differ_before_the_workload_are_saved(prepared, tmp_path, autojump_clock):
    with pytest.raises(SetUpFailed, match=r"nodes/N\.digest\.txt"):
        await prepared(before=third("id 3"))
    assert [path.read_text() for path in sorted((tmp_path / "nodes").iterdir())] == ["100", "100", "id 3"]


@pytest.mark.parametrize(
    ("answer", "expected", "calls"),
    [
        pytest.param(lambda at_s, node: "job" if at_s > 3.5 else "0", "valid", 4, id="a queue that is drained"),
        pytest.param("0", "unknown digest-unchanged", 9, id="constant"),
        pytest.param((1, "error", ""), "unknown digest-unchanged", 9, id="an error is no change"),
    ],
)
async def test_change_during_the_workload_counts(prepared, autojump_clock, answer, expected, calls):
    check = await prepared()
    answering(check, answer)
    with trio.move_on_after(10):
        await check.during_workload()
    assert check.system.run_digest.await_count == calls
    assert await compared(check, "0") == expected
