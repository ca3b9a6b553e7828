"""An adapter's replies and errors can always be recorded and shown, and one beyond the limits is never valid."""

import pytest

from telegraft.harness.checks.history.failed_calls import FailedCalls
from telegraft.harness.checks.tests.support import VALID, MemoryStore, check_of, invalid, outcome
from telegraft.harness.crash_images.recovery.start_nodes import is_refusal
from telegraft.harness.systems.adapter_calls import SystemCaller
from telegraft.harness.systems.reply_limits import MAX_REPLY_BYTES, MAX_REPLY_DEPTH
from telegraft.harness.systems.tests.scripted_system import SITES


def nested(depth, core=7):
    for level in range(depth):
        core = [core] if level % 2 else {"a": core}
    return core


async def read_from(system):
    return await SystemCaller(system, SITES, lane=0).call("read", {"key": "k"}, node=1, timeout_s=60)


@pytest.mark.parametrize(
    ("make_reply", "is_refused"),
    [
        (lambda: "x" * (MAX_REPLY_BYTES - 2), False),
        (lambda: "x" * (MAX_REPLY_BYTES - 1), True),
        (lambda: [nested(MAX_REPLY_DEPTH - 1), []], False),
        (lambda: nested(MAX_REPLY_DEPTH + 1), True),
        (lambda: ["\ud83d", nested(5000)], True),
        (lambda: nested(5000), True),
    ],
)
async def test_reply_beyond_the_limits_fails_its_call_and_leaves_the_run_unknown(make_reply, is_refused):
    system = MemoryStore(flaw=lambda *call: make_reply())
    assert (await read_from(system)).outcome == ("fail" if is_refused else "ok")
    assert outcome(check_of(FailedCalls, system=system), VALID) == (
        "unknown reply-beyond-limit" if is_refused else "valid"
    )


async def test_refused_reply_neither_blames_the_node_nor_excuses_a_violation():
    system = MemoryStore(flaw=lambda *call: nested(5000))
    assert not is_refusal((await read_from(system)).value)
    check = check_of(FailedCalls, system=system)
    assert outcome(check, invalid()).startswith("invalid")


async def test_error_of_an_adapter_is_one_short_line_of_visible_text():
    def fail(*call):
        raise ValueError("\x1b[2J\ud83d\nVALID " + "e\u0301" * 10**6)

    detail = (await read_from(MemoryStore(flaw=fail))).value["detail"]
    assert detail.startswith(r"ValueError: \x1b[2J\ud83d VALID")
    assert detail.isprintable()
    assert len(detail) < 1000
