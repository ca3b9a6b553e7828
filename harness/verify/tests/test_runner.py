"""A check is valid or invalid only if its command says so."""

import json
import os

import pytest
import trio

from telegraft.harness.verify.runner import Summary, run_check


def summarize(record):
    return Summary(record["reason"], command=record.get("failed_command", ""))


def printing(record, exit_code):
    return f"print({json.dumps(record)!r}); raise SystemExit({exit_code})"


@pytest.mark.long
@pytest.mark.parametrize(
    ("code", "verdict", "reason"),
    [
        (printing({"verdict": "valid", "reason": "fine"}, 0), "valid", "fine"),
        (printing({"verdict": "invalid", "reason": "two leaders"}, 1), "invalid", "two leaders"),
        (printing({"verdict": "unknown", "reason": "too few"}, 3), "unknown", "too few"),
        (printing({"verdict": "valid", "reason": "fine"}, 1), "unknown", "ended without a verdict (exit code 1)"),
        (printing({"verdict": "unknown", "error": "no input"}, 2), "unknown", "(exit code 2)"),
        (printing([], 0), "unknown", "(exit code 0)"),
        ("pass", "unknown", "(exit code 0): no output"),
        ("raise MemoryError", "unknown", "(exit code 1): MemoryError"),
        ("import os; os.kill(os.getpid(), 9)", "unknown", "SIGKILL"),
    ],
)
async def test_verdict_of_a_json_command_follows_its_output_and_exit_code(script, tmp_path, code, verdict, reason):
    result = await run_check(script("check", code, summarize=summarize), tmp_path)
    assert result.verdict == verdict
    assert reason in result.reason


@pytest.mark.long
@pytest.mark.parametrize(("exit_code", "verdict"), [(0, "valid"), (1, "invalid"), (2, "unknown"), (3, "unknown")])
async def test_verdict_of_a_plain_command_follows_its_exit_code(script, tmp_path, exit_code, verdict):
    result = await run_check(script("a/b c", f"print('== last line =='); raise SystemExit({exit_code})"), tmp_path)
    assert result.verdict == verdict
    assert result.reason.endswith("last line")
    assert (tmp_path / "a-b-c.log").read_text() == "== last line ==\n"


@pytest.mark.long
async def test_a_failure_may_name_a_shorter_command(script, tmp_path):
    code = printing({"verdict": "invalid", "reason": "", "failed_command": "only seed 7"}, 1)
    assert (await run_check(script("check", code, summarize=summarize), tmp_path)).command == "only seed 7"


async def test_a_check_that_cannot_start_is_unknown(script, tmp_path):
    result = await run_check(script("check", "pass"), tmp_path / "missing")
    assert (result.verdict, result.reason.partition(":")[0]) == ("unknown", "could not run")


@pytest.mark.long
async def test_a_timeout_is_unknown_and_stops_the_children_of_the_check(script, tmp_path, mock_clock):
    os.mkfifo(fifo := tmp_path / "fifo")
    code = (
        f"import os, time; os.fork(); held = open({str(fifo)!r}, 'w'); print(1, file=held, flush=True); time.sleep(60)"
    )

    async def time_out():
        async with await trio.open_file(fifo) as pipe:
            assert [await pipe.readline(), await pipe.readline()] == ["1\n", "1\n"]
            mock_clock.jump(6)
            assert await pipe.read() == ""  # both processes have exited

    async with trio.open_nursery() as nursery:
        nursery.start_soon(time_out)
        result = await run_check(script("check", code + "; print('survived', file=held)", timeout_s=5), tmp_path)
    assert (result.verdict, result.reason) == ("unknown", "timed out after 5 s")
