"""Contracts for Snowflake ids and log time."""

from types import SimpleNamespace
from typing import Any

from telegraft.impl.chat import commands, snowflake
from telegraft.impl.chat.rules import dispatch, idempotency, registration
from telegraft.impl.chat.snowflake import EPOCH_MS, ID_MAX, SEQUENCE_MAX, TIME_SHIFT, Snowflakes
from telegraft.impl.chat.store.logical_state import Progress
from telegraft.model_checks.contracts.contract import bug, contract
from telegraft.model_checks.mutants import Bug, Replacement, injected
from telegraft.spec import chat
from telegraft.spec.chat import without_accounts


@contract(
    "Twitter's Snowflake, 2010",
    bug("sequence-lost", snowflake, "decode", lambda original: lambda new_id: original(new_id)._replace(sequence=0)),
)
def id_taken_apart(time_ms: int, group: int, sequence: int) -> bool:
    """Every id decodes to the parts that it was encoded from, and fits in 63 bits.

    pre: 0 <= time_ms <= snowflake.TIME_MAX_MS and 0 <= group <= snowflake.GROUP_MAX and 0 <= sequence <= SEQUENCE_MAX
    post: _
    """
    new_id = snowflake.encode(time_ms, group, sequence)
    return snowflake.decode(new_id) == (time_ms, group, sequence) and 0 <= new_id <= ID_MAX


@contract(
    "Twitter's Snowflake, 2010",
    bug(
        "sequence-first",
        snowflake,
        "encode",
        lambda original: lambda time_ms, group, sequence: original(time_ms, sequence, group),
    ),
)
def ids_sort_by_time(time1: int, group1: int, seq1: int, time2: int, group2: int, seq2: int) -> bool:
    """Ids sort like their (time, group, sequence) triples, and an out-of-range sequence is rejected.

    pre: 0 <= time1 <= snowflake.TIME_MAX_MS and 0 <= group1 <= snowflake.GROUP_MAX and 0 <= seq1 <= SEQUENCE_MAX + 1
    pre: 0 <= time2 <= snowflake.TIME_MAX_MS and 0 <= group2 <= snowflake.GROUP_MAX and 0 <= seq2 <= SEQUENCE_MAX
    post: _
    """
    try:
        one = snowflake.encode(time1, group1, seq1)
    except snowflake.SnowflakeOutOfRange:
        return seq1 > SEQUENCE_MAX
    if seq1 > SEQUENCE_MAX:
        return False
    return (one < snowflake.encode(time2, group2, seq2)) == ((time1, group1, seq1) < (time2, group2, seq2))


@contract(
    "spec.chat, Stamps",
    bug("forgets-what-came-before", Snowflakes, "next", lambda original: lambda ids, after: original(ids)),
)
def ids_follow(clock: int, group: int, after_ms: int, after_group: int, after_seq: int) -> bool:
    """However far a leader's clock lags, even before the epoch, its first id has its group and is the greatest.

    pre: -EPOCH_MS <= clock <= snowflake.TIME_MAX_MS and 0 <= group <= snowflake.GROUP_MAX
    pre: 0 <= after_ms <= snowflake.TIME_MAX_MS - 1
    pre: 0 <= after_group <= snowflake.GROUP_MAX and 0 <= after_seq <= SEQUENCE_MAX
    post: _
    """
    after = snowflake.encode(after_ms, after_group, after_seq)
    new_id = Snowflakes(lambda: clock + EPOCH_MS, group).next(after)
    return after < new_id and snowflake.decode(new_id).group == group


@contract(
    "spec.chat, Stamps", bug("trusts-the-clock", Snowflakes, "_following", lambda original: lambda ids, floor: floor)
)
def ids_grow(clock1: int, clock2: int, group: int) -> bool:
    """Ids from one generator increase whether the clock advances, stands still or steps back.

    pre: 0 <= clock1 <= snowflake.TIME_MAX_MS - 1 and 0 <= clock2 <= snowflake.TIME_MAX_MS
    pre: 0 <= group <= snowflake.GROUP_MAX
    post: _
    """
    clock = iter((clock1 + EPOCH_MS, clock2 + EPOCH_MS))
    ids = Snowflakes(lambda: next(clock), group)
    one = ids.next()
    two = ids.next()
    return one < two and snowflake.decode(two).group == group


def _record_horizon(state: Any, scope: bytes, horizon_ms: int) -> None:
    state.horizon_ms = horizon_ms


def _record_id(state: Any, progress: Progress, command: commands.Write, new_id: int) -> commands.Reply:
    state.given = new_id
    return commands.UserCreated(new_id, 1)


WITHOUT_DATABASE = Bug(
    "without-database",
    "The rules record the id that a command gets and the expiry horizon, and run no SQL.",
    (
        Replacement(idempotency, "stored_response", lambda _: _record_horizon),
        Replacement(idempotency, "store_response", lambda _: lambda *_: None),
        Replacement(dispatch, "run_transaction", lambda _: _record_id),
        Replacement(registration, "may_register", lambda _: lambda *_: True),
    ),
)


@contract(
    "spec.chat, Stamps",
    bug(
        "clock-too-fast",
        dispatch,
        "advance_time",
        lambda original: lambda progress, stamp: original(progress, stamp + (1 << TIME_SHIFT)),
    ),
)
def stamps(last_id: int, time_ms: int, stamp_ms: int, proposed: int, answered_ms: int) -> bool:
    """A command gets the specified id, advances log time as specified, and expires the same stored responses.

    pre: 0 <= last_id < ID_MAX and 0 <= time_ms and 0 <= stamp_ms and 0 <= proposed <= ID_MAX
    pre: 0 <= answered_ms <= time_ms
    post: _
    """
    cache = SimpleNamespace(auth=SimpleNamespace(needs_sessions=False), unused_scopes=())
    machine: Any = SimpleNamespace(given=0, horizon_ms=0, cache=cache)
    progress = Progress(applied_index=1, applied_term=1, last_id=last_id, time_ms=time_ms, users=0, stamp_ms=stamp_ms)
    dispatch.advance_time(progress, proposed)
    with injected(WITHOUT_DATABASE):
        dispatch.execute(machine, progress, commands.CreateUser("txn", "name", proposed), b"scope", proposed)
    earlier = chat.StoredResponse(("earlier",), chat.CreateUser("", ""), chat.UserCreated(1, 1), answered_ms)
    state = chat.State(responses=(earlier,), last_id=last_id, time_ms=time_ms, stamp_ms=stamp_ms)
    after, _ = without_accounts.apply(state, chat.CreateUser("txn", "name", proposed))
    remembered = len(after.responses) == 2
    return (machine.given, progress.time_ms, progress.stamp_ms, answered_ms >= machine.horizon_ms) == (
        after.last_id,
        after.time_ms,
        after.stamp_ms,
        remembered,
    )
