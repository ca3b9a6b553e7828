"""The node decides as ``telegraft.spec.state_comparison`` does, and that rule never replaces a good state."""

from itertools import product

import pytest

from telegraft.impl.node.comparison.tally import TRUSTED, Reading, Tally
from telegraft.impl.node.state_machine import StateDigest
from telegraft.impl.raft.messages import Configuration
from telegraft.spec import state_comparison as spec

MEMBERS = (1, 2, 3, 4)
SILENT = "silent"

configurations = pytest.mark.parametrize(
    "voter_sets", [[{1}], [{1, 2}], [{1, 2, 3}], [{1, 2, 3, 4}], [{1, 2, 3}, {2, 3, 4}], [{1}, {1, 2, 3}]], ids=str
)


def all_reports():
    for values in product(("good", "wrong", "other", spec.UNREADABLE, SILENT), repeat=len(MEMBERS)):
        yield {member: value for member, value in zip(MEMBERS, values, strict=True) if value != SILENT}


@pytest.mark.long
@configurations
def test_tally_matches_the_specification_for_all_reports(voter_sets):
    tally = Tally(Configuration((), *map(tuple, voter_sets)))
    for reports in all_reports():
        tally.readings = {
            member: Reading(StateDigest(value.encode())) if value else Reading(is_damaged=True)
            for member, value in reports.items()
        }
        assert set(tally.agreeing()) == spec.agreeing(voter_sets, reports)
        for member in MEMBERS:
            assert tally.result(member) == spec.result(voter_sets, reports, member)
            assert (tally.result(member) in TRUSTED) == spec.may_replace_log(voter_sets, reports, member)


@configurations
def test_only_a_good_state_replaces_another_unless_two_are_damaged_alike(voter_sets):
    replaced = 0
    for reports in all_reports():
        if max(map([*reports.values()].count, ("wrong", "other"))) > 1:
            continue
        for member, source in product(reports, repeat=2):
            if spec.may_replace_state(voter_sets, reports, member, source):
                assert reports[source] == "good" != reports[member]
                replaced += 1
    assert replaced


def test_digests_of_different_methods_do_not_contradict_each_other():
    tally = Tally(Configuration(voters=(1, 2, 3)))
    old = Reading(StateDigest(b"a", "old"))
    tally.readings = {1: old, 2: old, 3: Reading(StateDigest(b"b", "new"))}
    assert [tally.result(member) for member in (1, 2, 3)] == ["confirmed", "confirmed", "unconfirmed"]
