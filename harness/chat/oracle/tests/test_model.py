"""The chat model accepts valid histories, rejects invalid ones, and agrees with a brute force."""

import random
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import replace
from itertools import product
from types import SimpleNamespace
from typing import Any

import pytest

from linearizability import UNKNOWN, HistoryError, Operation, Outcome, Verdict, check
from telegraft.dev.sizes import sized
from telegraft.harness.chat.oracle import chat_model
from telegraft.harness.chat.oracle.commands import BY_NAME, MANAGE
from telegraft.harness.chat.oracle.evidence import Evidence
from telegraft.harness.chat.oracle.history_records import reply_record
from telegraft.harness.chat.oracle.tests.chat_brute_force import is_linearizable
from telegraft.harness.chat.oracle.tests.chat_histories import (
    MURKY,
    PRIVATE,
    WIDE,
    Mix,
    changed,
    perturbed,
    request_record,
    simulate,
)
from telegraft.harness.chat.oracle.tests.chat_script import (
    ANN,
    BOB,
    CHAT,
    CLEAR,
    Script,
    clear_histories,
    item,
    judged,
    request,
    tiny,
)
from telegraft.spec import chat as spec
from telegraft.spec.chat import without_accounts

# --- valid histories ---------------------------------------------------------------------------------------------


def test_histories_of_the_specification_are_valid() -> None:
    for seed in range(sized(10, 40)):
        result = judged(simulate(seed))
        assert result.verdict is Verdict.VALID, (seed, result.reason, result.progress)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(6))
def test_history_with_many_unknown_outcomes_and_retries_is_valid(seed: int) -> None:
    mix = replace(WIDE, operations=250, unknown=0.25, repeat=0.25, last_reads=seed % 2 == 0, users=4)
    result = judged(simulate(seed, mix))
    assert result.verdict is Verdict.VALID, (result.reason, result.progress)


LESS: dict[str, dict[str, Any]] = {
    "no reply": {"output": UNKNOWN},
    "perhaps": {"outcome": Outcome.UNKNOWN},
    "perhaps, at any time": {"outcome": Outcome.UNKNOWN, "ret": None},
    "perhaps, without a reply": {"outcome": Outcome.UNKNOWN, "output": UNKNOWN},
    "pending": {"outcome": Outcome.PENDING, "ret": None, "output": UNKNOWN},
}
"""What may be known of an operation, if not everything."""


@pytest.mark.long
@pytest.mark.parametrize("less", LESS)
def test_a_valid_history_with_less_information_is_not_invalid(less: str) -> None:
    for seed in range(sized(20, 60)):
        draw = random.Random(seed)
        operations = [
            replace(op, **LESS[less]) if op.outcome is Outcome.OK and draw.random() < 0.2 else op
            for op in simulate(seed, (CLEAR, MURKY)[seed % 2])
        ]
        assert judged(operations).verdict is not Verdict.INVALID, seed


@pytest.mark.long
@pytest.mark.parametrize("fast", [True, False])
def test_an_operation_of_unknown_outcome_contradicts_no_other(fast: bool) -> None:
    operations = simulate(3)
    last = operations[-1]
    assert last.ret is not None
    stale = replace(last, index=1000, call=last.ret + 1, ret=last.ret + 2, output={**last.output, "as_of": 1})
    assert judged([*operations, stale], fast=fast).verdict is Verdict.INVALID
    for ret in (stale.ret, None):
        perhaps = replace(stale, ret=ret, outcome=Outcome.UNKNOWN)
        assert judged([*operations, perhaps], fast=fast).verdict is Verdict.VALID


@pytest.mark.long
@pytest.mark.parametrize("seed", sized([1], range(5)))
def test_a_busy_chat_is_checked_in_seconds(seed: int) -> None:
    mix = replace(BUSY, operations=sized(1500, 8000))
    result = judged(simulate(seed, mix))
    assert result.verdict is Verdict.VALID, (result.reason, result.progress)
    assert result.operations > mix.operations


BUSY = Mix(
    clients=10,
    chats=1,
    users=8,
    unknown=0.05,
    weights=(("send", 6), ("read", 5), ("join", 1.5), ("leave", 0.5), ("list_members", 1), ("list_chats", 1)),
)


def test_queries_are_recognized_in_the_history() -> None:
    """Reports leave them out when they look for a small history."""
    asks = {op.input[0] for op in simulate(1) if chat_model().only_reads(op.input, op.output)}
    assert asks == {"read", "list_members", "list_chats"}


@pytest.mark.long
def test_repeated_check_gives_the_same_result() -> None:
    operations = perturbed(simulate(5, replace(WIDE, operations=200)), random.Random(5), replies=2, times=2)
    one, other = judged(operations), judged(operations)
    assert one.verdict is Verdict.INVALID
    assert (one.reason, one.anomaly) == (other.reason, other.anomaly)
    assert [op.index for op in one.core] == [op.index for op in other.core]
    shuffled = list(operations)
    random.Random(6).shuffle(shuffled)
    assert judged(shuffled).reason == one.reason


# --- against brute force -----------------------------------------------------------------------------------------


def disagreements(histories: Iterator[list[Operation]]) -> Counter[tuple[bool, str]]:
    """Count the pairs of verdicts (brute force, model)."""
    return Counter((is_linearizable(h), judged(h, explain=False, allow_vacuous=True).verdict.value) for h in histories)


def ambiguous_histories(start: int, stop: int, chats: int) -> Iterator[list[Operation]]:
    for seed in range(start, stop):
        yield tiny(seed, replace(MURKY, chats=chats, users=1 + chats % 2), (0, 0, 0, 1), (0, 0, 1, 2))


def private_histories(start: int, stop: int, chats: int) -> Iterator[list[Operation]]:
    for seed in range(start, stop):
        yield tiny(seed, replace(PRIVATE, chats=chats), (0, 0, 1, 1, 2), (0, 1, 2, 3))


@pytest.mark.long
@pytest.mark.parametrize(
    ("histories", "start", "count"),
    [
        *product([clear_histories, ambiguous_histories, private_histories], [0], [sized(80, 250)]),
        *product([clear_histories, ambiguous_histories], sized([], range(10_000, 50_000, 5_000)), [5_000]),
    ],
)
def test_one_chat_agrees_with_brute_force(histories: Callable[..., Any], start: int, count: int) -> None:
    said = disagreements(histories(start, start + count, 1))
    assert set(said) == {(True, "valid"), (False, "invalid")}, said
    assert min(said.values()) > sized(12, 40)


@pytest.mark.long
@pytest.mark.parametrize("histories", [clear_histories, ambiguous_histories])
def test_two_chats_agree_with_brute_force(histories: Callable[..., Any]) -> None:
    said = disagreements(histories(0, sized(80, 250), 2))
    assert said[True, "valid"] > sized(12, 40)
    assert said[False, "invalid"] > sized(12, 40)
    assert set(said) == {(True, "valid"), (False, "invalid")}, said


@pytest.mark.long
@pytest.mark.parametrize("kind", BY_NAME)
def test_a_replaced_reply_gets_the_verdict_of_the_brute_force(kind):
    assert replaced_replies(kind, range(sized(5, 12)))[False] >= sized(2, 4)


def replaced_replies(kind, seeds):
    """Replace the reply to one call of this kind in each valid history, compare, and count the verdicts."""
    weights = ((kind, 8), ("join", 4), ("send", 2), *((name, 1) for name in BY_NAME))
    verdicts = Counter()
    for seed in seeds:
        draw = random.Random(seed)
        history = simulate(seed, replace(PRIVATE, weights=weights, manage=MANAGE, hides_lengths=seed % 2 == 0))
        answered = [op for op in history if op.ret is not None]
        for op in [op for op in answered if op.input[0] == kind][-1:]:
            rejection = {"type": "rejected", "reason": draw.choice(BY_NAME[kind].rejections or spec.REASONS)}
            for reply in (
                rejection | {"as_of": draw.choice((0, op.output["as_of"]))},
                draw.choice(answered).output,
                perturbed([op], draw)[0].output,
            ):
                replaced = [replace(op, output=reply) if other is op else other for other in history]
                is_valid = is_linearizable(replaced)
                assert judged(replaced, allow_vacuous=True).verdict == ("valid" if is_valid else "invalid"), (
                    seed,
                    reply,
                )
                verdicts[is_valid] += 1
    return verdicts


# --- expired answers ---------------------------------------------------------------------------------------------


def day_ahead(*, posted_again: bool) -> Script:
    """After message 5 a node whose clock is more than a day ahead leads, and message 6 is its. Then Bob asks for
    message 5 again; what he gets is the first answer, or message 7."""
    script = Script()
    leap = (spec.RETENTION_MS + 1) << spec.TIME_SHIFT
    script.write(14, 15, "send", ANN, "t6", 6, message_id=str(CHAT + leap + (6 << 20)))
    if posted_again:
        script.write(16, 17, "send", BOB, "t5", 7, message_id=str(CHAT + leap + (7 << 20)))
    else:
        script.write(16, 17, "send", BOB, "t5", 5)
    return script


def test_a_clock_that_is_a_day_ahead_excuses_no_duplicate() -> None:
    assert judged(day_ahead(posted_again=False).operations).verdict is Verdict.VALID
    assert judged(day_ahead(posted_again=True).operations).verdict is Verdict.INVALID


def test_user_id_0_gets_no_special_treatment() -> None:
    """This one joined a chat, and no answer shows its creation."""
    joins = [("join", {"actor": user, "chat": "20", "txn_id": f"t{user}"}) for user in ("0", "10")]
    told = {"type": "unchanged", "as_of": 1}
    operations = [
        Operation(0, 0, 0, 1, joins[0], told),
        Operation(1, 0, 2, None, joins[1], UNKNOWN, Outcome.UNKNOWN),
    ]
    assert judged(operations).verdict is Verdict.INVALID


def edited_and_deleted() -> list[Operation]:
    """A message is edited, read, deleted, read, and cannot be edited any more."""
    state = spec.initial()
    operations: list[Operation] = []

    def told(command: Any) -> Any:
        nonlocal state
        if isinstance(command, spec.ReadMessages):
            reply: Any = spec.query(state, command)
        else:
            state, reply = without_accounts.apply(
                state, command._replace(proposed_id=(1000 + len(operations)) << spec.TIME_SHIFT)
            )
        at = len(operations)
        operations.append(Operation(at, 0, 2 * at, 2 * at + 1, request_record(command), reply_record(reply)))
        return reply

    ann = told(spec.CreateUser("t1", "ann")).user_id
    tea = told(spec.CreateChat(ann, "t1", "tea")).chat_id
    told(spec.Send(ann, tea, "t2", "hello"))
    for number, kind in enumerate(("edit", "delete", "edit")):
        told(spec.SendAbout(ann, tea, f"about-{number}", kind, 2, "" if kind == "delete" else "hello!"))
        told(spec.ReadMessages(ann, tea, 0, 10))
    return operations


@pytest.mark.parametrize("fast", [False, True])
def test_a_message_can_be_edited_until_it_is_deleted(fast: bool) -> None:
    operations = edited_and_deleted()
    assert [op.output["type"] for op in operations[3::2]] == ["posted", "posted", "rejected"]
    assert judged(operations, fast=fast).verdict is Verdict.VALID
    late = {"type": "posted", "seq": 5, "message_id": str(1 << 50), "as_of": 5}
    result = judged([*operations[:7], replace(operations[7], output=late)], fast=fast)
    assert (result.verdict, result.anomaly) == (Verdict.INVALID, "deleted-text")


def over_a_day(*, again_after_h: int, elsewhere: bool) -> list[Operation]:
    """A user writes every hour, into the same chat or another one, and then uses the first transaction again."""
    state = spec.initial()
    operations: list[Operation] = []

    def told(command: spec.Write, hour: int) -> Any:
        nonlocal state
        stamp = (1000 + hour * spec.LOG_TIME_STEP_MS) << spec.TIME_SHIFT
        state, reply = without_accounts.apply(state, command._replace(proposed_id=stamp))
        at = len(operations)
        operations.append(Operation(at, 0, 2 * at, 2 * at + 1, request_record(command), reply_record(reply)))
        return reply

    ann = told(spec.CreateUser("t1", "ann"), 0).user_id
    tea, milk = (told(spec.CreateChat(ann, name, name), 0).chat_id for name in ("tea", "milk"))
    first = spec.Send(ann, tea, "t2", "hello")
    told(first, 0)
    for hour in range(1, again_after_h):
        told(spec.Send(ann, milk if elsewhere else tea, f"at {hour}", "still here"), hour)
    told(first, again_after_h)
    return operations


@pytest.mark.long
@pytest.mark.parametrize("elsewhere", [False, True])
@pytest.mark.parametrize("fast", [False, True])
def test_an_expired_stored_response_is_not_required(elsewhere: bool, fast: bool) -> None:
    for again_after_h in (2, 30):
        operations = over_a_day(again_after_h=again_after_h, elsewhere=elsewhere)
        assert judged(operations, fast=fast).verdict is Verdict.VALID
    last = operations[-1]
    assert last.output["type"] == "posted"
    seq, message_id = last.output["seq"] + 1, str(int(last.output["message_id"]) + 1)
    twice = replace(last, index=1000, call=1000, ret=1001)
    assert any("had expired" in warning for warning in judged(operations).warnings)
    assert judged([*operations, twice], fast=fast).verdict is Verdict.VALID
    twice = changed(twice, seq=seq, as_of=seq, message_id=message_id)
    assert judged([*operations, twice], fast=fast).verdict is Verdict.INVALID, "the second answer has not expired"


@pytest.mark.parametrize(("hours", "verdict"), [(20, Verdict.INVALID), (28, Verdict.VALID)])
def test_a_lost_send_that_nobody_read_may_be_repeated_after_a_day(hours, verdict):
    def id_at(hour):
        return str(CHAT + (hour * 3_600_000 << spec.TIME_SHIFT))

    script = Script()
    script.lost(20, "send", request("send", ANN, "x"))
    for hour in range(1, hours):
        script.write(20 + 2 * hour, 21 + 2 * hour, "send", ANN, f"h{hour}", 6 + hour, message_id=id_at(hour))
    script.write(90, 91, "send", ANN, "x", 6 + hours, message_id=id_at(hours))

    assert check(chat_model(), script.operations).verdict is verdict


# --- damaged histories -------------------------------------------------------------------------------------------

READ = ("read", {"actor": "1", "chat": "2", "after": 0, "limit": 5})
MESSAGE = item(1)


@pytest.mark.parametrize(
    ("given", "reply", "named"),
    [
        ("read", {}, "pair of name and request"),
        (("fly", {}), {}, "'fly'"),
        (("read", []), {}, "must be an object"),
        (("read", {"actor": "1", "chat": "2", "after": 0}), {}, "'limit'"),
        (("read", {"actor": "1", "chat": "2", "after": -1, "limit": 1}), {}, "'after'"),
        (("read", {"actor": "1", "chat": "2", "after": True, "limit": 1}), {}, "'after'"),
        (("read", {"actor": 1, "chat": "2", "after": 0, "limit": 1}), {}, "'actor'"),
        (("read", {"actor": "١", "chat": "2", "after": 0, "limit": 1}), {}, "'actor'"),
        (("manage", {"actor": "1", "chat": "2", "txn_id": "t", "kind": "kick", "user_id": "3"}), {}, "'kind'"),
        (("create_user", {"username": None, "txn_id": "t"}), {}, "'username'"),
        (READ, {"type": "messages", "items": []}, "'as_of'"),
        (READ, {"type": "messages", "items": {}, "as_of": 1}, "'items'"),
        (READ, {"type": "messages", "items": ["x"], "as_of": 1}, "an item"),
        (READ, {"type": "messages", "items": [{**MESSAGE, "message_id": ["1"]}], "as_of": 1}, "'message_id'"),
        (READ, {"type": "messages", "items": [{**MESSAGE, "seq": "1"}], "as_of": 1}, "'seq'"),
        (READ, {"type": "messages", "items": [{**MESSAGE, "author": "bob"}], "as_of": 1}, "'author'"),
        (READ, {"type": "letters", "as_of": 1}, "'letters'"),
        (READ, {"type": "rejected", "reason": "no", "as_of": 1}, "'reason'"),
        (READ, {"type": "posted", "seq": 1, "as_of": 1}, "'message_id'"),
        (READ, {"type": "members", "user_ids": [1], "as_of": 1}, "'user_ids'"),
        (READ, {"type": "chats", "items": [{"chat_id": "1", "as_of": 1}], "as_of": 1}, "'name'"),
        (READ, None, "the reply to read"),
    ],
)
def test_malformed_record_raises_an_error_that_names_the_cause(given: Any, reply: Any, named: str) -> None:
    with pytest.raises(HistoryError, match="operation 41 of process 3") as caught:
        judged([Operation(41, 3, 0, 1, given, reply)])
    assert named in str(caught.value)
    assert caught.value.advice


def test_an_unanswered_query_makes_no_claim() -> None:
    script = Script()
    script.lost(20, "list_chats", {"actor": "12345"})
    assert judged(script.operations).verdict is Verdict.VALID


def test_an_empty_history_is_unknown() -> None:
    assert judged([]).verdict is Verdict.UNKNOWN


def test_huge_reported_length_takes_bounded_time_and_memory() -> None:
    request = {"username": "a", "txn_id": "t"}
    reply = {"type": "user_created", "user_id": "4194304", "as_of": 10**15}
    operation = Operation(0, 0, 0, 9, ("create_user", request), {"request": request, "reply": reply}, Outcome.OK)
    result = check(chat_model(), [operation])
    assert (result.verdict, result.anomaly) == (Verdict.INVALID, "phantom-message")


@pytest.mark.parametrize(
    ("span_ms", "writes", "may_expire"), [(86_400_001, 25, True), (86_400_000, 25, False), (86_400_001, 24, False)]
)
def test_expiry_takes_more_than_a_day_and_more_than_24_writes(span_ms: int, writes: int, may_expire: bool) -> None:
    # Two writes only touch the call, and two more just miss it.
    instants = [9, 10, *[15] * (writes - 2), 20, 21]
    evidence = SimpleNamespace(ids=[0, span_ms << spec.TIME_SHIFT], _write_times=(instants, instants))
    call = SimpleNamespace(operation=SimpleNamespace(call=10), end_ns=20)
    assert Evidence.may_expire(evidence, [call]) == may_expire
