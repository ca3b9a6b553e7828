"""Each kind of message shows where a long reply is wrong, although it leaves out the middle of that reply."""

import pytest

from linearizability import UNKNOWN, Model, Operation, Outcome, check
from linearizability.explanation.explanation import hidden_difference

RECORDS = list(range(100, 200))
DIFFERENCE = (
    "the reply has (... 147, 148, 149, -1, 151, 152, 153 ...) instead of (... 147, 148, 149, 150, 151, 152, 153 ...)"
)


class Ledger(Model):
    def init(self):
        return tuple(RECORDS)

    def step(self, state, input, output):
        f, entry = input
        if f == "read":
            return [state] if tuple(output) == state else []
        return [(*state, entry)]


class VersionedLedger(Ledger):
    def state_version(self, state):
        return len(state)

    def reply_version(self, input, output):
        return len(output) if input[0] == "read" else None


def read(at, records):
    return Operation(at, at, at, at, ("read", None), records)


def wrong_at(place, records=RECORDS):
    return [*records[:place], -1, *records[place + 1 :]]


def with_lost_appends():
    """Return a history whose last read is wrong. Twelve lost appends, which never take effect, hold up the search."""
    operations = [Operation(n, n, n, None, ("append", n), UNKNOWN, Outcome.UNKNOWN) for n in range(12)]
    records = list(RECORDS)
    for at in range(20, 30, 2):
        records.append(at)
        operations += [Operation(at, at, at, at, ("append", at), None), read(at + 1, list(records))]
    return [*operations, read(40, wrong_at(50, records))]


def test_the_state_before_a_violation_is_compared_with_the_reply():
    updates = [Operation(n, n, n, n, ("append", n), None) for n in range(200)]
    result = check(Ledger(), [*updates, read(200, wrong_at(50, [*RECORDS, *range(200)]))])
    assert result.verdict == "invalid"
    assert DIFFERENCE in result.reason


def test_the_state_of_a_stuck_search_is_compared_with_the_suspect():
    result = check(Ledger(), with_lost_appends(), max_configurations=2_000)
    assert result.verdict == "unknown"
    assert DIFFERENCE in result.progress


@pytest.mark.long
def test_the_states_of_a_version_are_compared_with_the_reply():
    result = check(VersionedLedger(), with_lost_appends(), max_configurations=30_000)
    assert result.verdict == "invalid"
    assert DIFFERENCE in result.reason


def test_the_most_similar_state_is_chosen():
    [sentence] = hidden_difference(Ledger(), read(0, wrong_at(50)), [wrong_at(20), RECORDS, wrong_at(30)])
    assert sentence.endswith(DIFFERENCE)


@pytest.mark.parametrize("reply", [wrong_at(2), wrong_at(98), RECORDS, RECORDS[:50], wrong_at(15)[:30], 7])
def test_a_visible_difference_gets_no_sentence(reply):
    assert hidden_difference(Ledger(), read(0, reply), [RECORDS]) == []
