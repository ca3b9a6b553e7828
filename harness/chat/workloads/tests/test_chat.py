"""The chat workload against the specification itself, in virtual time: what it does, and what its history shows."""

import io
import json
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pytest
import trio
import trio.testing

from telegraft.dev.seed_search import seeds_from
from telegraft.dev.sizes import sampled, sized
from telegraft.harness.chat.params import ChatParams
from telegraft.harness.chat.workloads import chat
from telegraft.harness.chat.workloads.chat import KINDS, MIX, ChatWorkload, SetUpFailed
from telegraft.harness.chat.workloads.tests.spec_service import SpecifiedService
from telegraft.harness.verdict.checker_process import check_history
from telegraft.harness.workloads.recorded_calls import Completion, RecordedCaller
from telegraft.harness.workloads.recorder import Recorder, Value
from telegraft.model_checks.mutants import Bug, injected
from telegraft.model_checks.mutants.chat import KEPT_SEAT, KEPT_TEXT, MUTINY

PARAMS = ChatParams(seed=5, duration_s=20, clients=4)
SHORTER = ChatParams(seed=5, duration_s=sized(8, 20), clients=4)


async def recorded(service: Any, params: ChatParams = PARAMS) -> tuple[Recorder, bytes, str]:
    """One run of the workload; the recorder, the history, and what its end had to complain about."""
    stream = io.BytesIO()
    recorder = Recorder(stream, lanes=params.clients, clock_ns=lambda: round(trio.current_time() * 1e9))
    workload = ChatWorkload(params, recorder, service.caller_of)
    await workload.set_up()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(workload.run)
        await trio.sleep(params.duration_s)
        workload.stop()
    complaint = await workload.wait_for_progress() or await workload.read_everything()
    return recorder, stream.getvalue(), complaint


async def contradiction(folder: Path, params: ChatParams, bug: Bug | None = None, **service: Any) -> list[int]:
    """Return the core of the first run that exposes the bug. The bug is injected into the specification, and removed
    before the check."""
    path = folder / "history.jsonl"
    for seed in seeds_from(params.seed):
        with nullcontext() if bug is None else injected(bug):
            _, history, _ = await recorded(SpecifiedService(**service), params.model_copy(update={"seed": seed}))
        path.write_bytes(history)
        judgement = check_history(path, 60, "chat")
        if judgement.verdict == "invalid":
            return judgement.core
    raise AssertionError("no run shows it")


def records(history: bytes) -> list[dict[str, Any]]:
    return [json.loads(line) for line in history.splitlines()]


@pytest.mark.long
async def test_workload_keeps_its_rate_and_covers_all_kinds_retries_and_final_reads(
    autojump_clock: trio.testing.MockClock,
) -> None:
    service = SpecifiedService()
    recorder, history, complaint = await recorded(service)
    assert complaint == ""
    paced = PARAMS.clients * PARAMS.rate_per_client * PARAMS.duration_s
    assert 0.6 * paced < recorder.operations_completed < 1.3 * paced
    assert_every_kind_succeeds_and_some_are_rejected(recorder, history)
    assert_repeated_sends_get_the_stored_response(history)
    assert_every_chat_is_read_to_its_end(service, history)


def assert_every_kind_succeeds_and_some_are_rejected(recorder: Recorder, history: bytes) -> None:
    assert set(recorder.tallies) == set(KINDS)
    assert all(tally.ok > tally.rejected for tally in recorder.tallies.values())
    reasons = {
        record["value"]["reply"]["reason"]
        for record in records(history)
        if record["type"] == "ok" and record["value"]["reply"]["type"] == "rejected"
    }
    assert reasons >= {"not-a-member", "transaction-reused", "unknown-chat", "username-taken"}
    assert reasons & {"no-such-message", "not-the-author", "not-invited"}


async def test_every_operation_kind_succeeds_within_two_seconds(autojump_clock: trio.testing.MockClock) -> None:
    for seed in range(5):
        recorder, _, _ = await recorded(SpecifiedService(), ChatParams(seed=seed, duration_s=2, rate_per_client=1))
        assert all(recorder.tallies[kind].ok > recorder.tallies[kind].rejected for kind in KINDS)


@pytest.mark.long
async def test_pinned_writers_keep_sending_to_a_node_that_does_not_answer(
    autojump_clock: trio.testing.MockClock, tmp_path: Path
) -> None:
    class Deposed(SpecifiedService):
        late_sends = 0

        async def call(self, f: str, request: Value, *, node: int | None, timeout_s: float) -> Completion:
            if node != 3:
                return await super().call(f, request, node=node, timeout_s=timeout_s)
            self.late_sends += f == "send" and trio.current_time() > 2 * timeout_s
            await trio.sleep(timeout_s)
            return Completion("info", {"request": request, "error": "unknown", "detail": ""})

    service, path = Deposed(), tmp_path / "history.jsonl"
    with path.open("wb") as stream:
        recorder = Recorder(stream, lanes=PARAMS.clients, clock_ns=lambda: round(trio.current_time() * 1e9))
        workload = ChatWorkload(PARAMS, recorder, service.caller_of)
        await workload.set_up()
        workload.mix, workload.pinned_writers = {"read_new": 1}, 3
        with trio.move_on_after(4 * workload.timeout_s):
            await workload.run()
    assert service.late_sends >= 3
    assert check_history(path, 60, "chat").verdict == "valid"


def assert_repeated_sends_get_the_stored_response(history: bytes) -> None:
    answers: dict[str, list[dict[str, Any]]] = {}
    for record in records(history):
        if record["type"] == "ok" and record["f"] == "send":
            request = record["value"]["request"]
            key = json.dumps([request["actor"], request["chat"], request["txn_id"], request["text"]])
            if record["value"]["reply"].get("reason") != "transaction-reused":  # the one reply that is not stored
                answers.setdefault(key, []).append(record["value"]["reply"])
    repeated = [replies for replies in answers.values() if len(replies) > 1]
    assert len(repeated) > 10
    assert [replies for replies in repeated if any(reply != replies[0] for reply in replies)] == []


def assert_every_chat_is_read_to_its_end(service: SpecifiedService, history: bytes) -> None:
    seen: dict[str, set[int]] = {}
    for record in records(history):
        if record["type"] == "ok" and record["f"] == "read" and record["value"]["reply"]["type"] == "messages":
            chat_id = record["value"]["request"]["chat"]
            seen.setdefault(chat_id, set()).update(item["seq"] for item in record["value"]["reply"]["items"])
    assert len(service.state.chats) >= PARAMS.chats
    for existing in service.state.chats:
        assert seen[str(existing.chat_id)] == set(range(1, existing.as_of + 1))


@pytest.mark.long
async def test_workload_on_the_specification_with_lost_replies_is_valid(
    autojump_clock: trio.testing.MockClock, tmp_path: Path
) -> None:
    _, history, _ = await recorded(SpecifiedService(lost_share=0.02), SHORTER)
    path = tmp_path / "history.jsonl"
    path.write_bytes(history)
    judgement = check_history(path, 60, "chat")
    assert (judgement.verdict, judgement.core) == ("valid", []), judgement.reason


@pytest.mark.long
async def test_a_service_that_forgets_its_stored_responses_is_detected(
    autojump_clock: trio.testing.MockClock, tmp_path: Path
) -> None:
    assert 1 <= len(await contradiction(tmp_path, SHORTER, forgets_answers=True)) <= 4


@pytest.mark.long
@sampled("kept-text")
@pytest.mark.parametrize("bug", [KEPT_SEAT, MUTINY, KEPT_TEXT], ids=lambda bug: bug.name)
async def test_a_service_that_ignores_permissions_is_detected(
    autojump_clock: trio.testing.MockClock, tmp_path: Path, bug: Bug, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With the full mix too, but the core is short only if each client makes one call at a time."""
    assert await contradiction(tmp_path, ChatParams(seed=1, duration_s=15, clients=4), bug)
    sequential = {name: weight for name, weight in MIX.items() if name not in ("send_batch", "burst")}
    monkeypatch.setattr("telegraft.harness.chat.workloads.chat.MIX", sequential)
    core = await contradiction(tmp_path, ChatParams(seed=1, duration_s=15, clients=4), bug)
    assert 1 <= len(core) <= 10


class Unresponsive:
    """A service that never answers, or that answers nothing but a refusal."""

    def __init__(self, answer: Completion | None = None) -> None:
        self._answer = answer

    def caller_of(self, lane: int) -> Unresponsive:
        return self

    async def call(self, f: str, request: Value, *, node: int | None, timeout_s: float) -> Completion:
        if self._answer is None:
            await trio.sleep_forever()
        await trio.sleep(0.1)
        assert self._answer is not None
        return self._answer


async def test_set_up_gives_up_in_time(autojump_clock: trio.testing.MockClock) -> None:
    began = trio.current_time()
    with pytest.raises(SetUpFailed, match="within 30 s"):
        await recorded(Unresponsive(Completion("fail", {"error": "no-leader"})))
    assert trio.current_time() - began <= chat.SET_UP_TIMEOUT_S + 1


async def test_a_refused_set_up_is_reported_at_once(autojump_clock: trio.testing.MockClock) -> None:
    refusal = Completion("ok", {"reply": {"type": "rejected", "reason": "username-taken", "as_of": 1}})
    with pytest.raises(ExceptionGroup) as caught:
        await recorded(Unresponsive(refusal))
    assert caught.group_contains(SetUpFailed, match="username-taken", depth=None)


async def test_a_cluster_without_progress_is_reported(autojump_clock: trio.testing.MockClock) -> None:
    service = SpecifiedService()
    stream = io.BytesIO()
    recorder = Recorder(stream, lanes=4, clock_ns=lambda: round(trio.current_time() * 1e9))
    lanes: list[Any] = [service] * 4
    workload = ChatWorkload(PARAMS, recorder, lambda lane: Switch(lanes, lane))
    await workload.set_up()
    lanes[:] = [Unresponsive()] * 4
    began = trio.current_time()
    complaint = await workload.wait_for_progress()
    assert complaint == "no write through node 1 succeeded within 15 s after all faults healed"
    assert trio.current_time() - began == pytest.approx(chat.PROGRESS_TIMEOUT_S)
    assert recorder.tallies["send"].pending == 1  # cut off, and therefore still pending in the history


class Switch:
    """Calls whatever stands in a list at the time of the call."""

    def __init__(self, lanes: list[Any], lane: int) -> None:
        self._lanes, self._lane = lanes, lane

    async def call(self, f: str, request: Value, *, node: int | None, timeout_s: float) -> Completion:
        completion: Completion = await self._lanes[self._lane].call(f, request, node=node, timeout_s=timeout_s)
        return completion


async def test_the_messages_of_a_batch_are_concurrent_operations_of_one_client(
    autojump_clock: trio.testing.MockClock,
) -> None:
    stream = io.BytesIO()
    caller = RecordedCaller(Unresponsive(Completion("info", {"error": "unknown"})), Recorder(stream, lanes=4), 1)
    requests = [{"text": "a"}, {"text": "b"}]
    for _ in range(2):
        await caller.call_batch("send", requests, timeout_s=1.0)
    found = records(stream.getvalue())
    assert [(record["process"], record["type"]) for record in found[:5]] == [
        (1, "invoke"),
        (5, "invoke"),
        (1, "info"),
        (5, "info"),
        (9, "invoke"),
    ]
    assert [record["value"]["request"] for record in found[2:4]] == requests
