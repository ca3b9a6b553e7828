"""``LongLog`` behaves like a tuple."""

import random

import pytest

from telegraft.model_checks.conformance.shadow_state import LongLog, empty_log
from telegraft.spec.raft.rules import configuration_index
from telegraft.spec.raft.state import Configuration, Entry, Log


def entry(chance: random.Random) -> Entry:
    value = Configuration((chance.randrange(1, 3),)) if chance.random() < 0.1 else str(chance.randrange(2))
    return Entry(chance.randrange(1, 3), value)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(40))
def test_a_shared_log_behaves_like_a_tuple(seed: int) -> None:
    """Random logs are cut and go on; each is compared with all the others."""
    chance = random.Random(seed)
    begin: LongLog = empty_log()
    known: list[tuple[LongLog, Log]] = [(begin, ())]
    for _ in range(60):
        log, plain = chance.choice(known)
        cut = chance.randrange(len(plain) + 1)
        added = tuple(entry(chance) for _ in range(chance.randrange(4)))
        log, plain = log[:cut] + added, plain[:cut] + added
        known.append((log, plain))
        first = chance.randrange(len(plain) + 1)
        assert (len(log), list(log), log) == (len(plain), list(plain), plain)
        assert log[first : len(log)] == plain[first:]
        assert log[0:cut] == plain[0:cut]
        assert [log[index] for index in range(-len(plain), len(plain))] == [*plain, *plain]
        assert configuration_index(log) == configuration_index(plain)
        assert str(len(plain)) in repr(log)
    for log, plain in known:
        for other, other_plain in known:
            assert (log == other) == (plain == other_plain)
            assert (log != other_plain) == (plain != other_plain)
            assert hash(log) == hash(other) or plain != other_plain


def test_an_index_beyond_a_shared_log_is_rejected() -> None:
    log = empty_log()
    log += (Entry(1, "a"),)
    longer = log
    longer += (Entry(1, "b"),)
    assert (len(log), len(longer)) == (1, 2)
    with pytest.raises(IndexError):
        log[1]
    assert log[:5] == log
    assert log != "a"
