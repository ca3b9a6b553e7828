"""The order of the takes."""

from collections import Counter

from harness.cluster.tracer.messages import Effect, Place, Takes
from harness.systems.crashes.order import rounds_of
from harness.systems.crashes.tests.stand_ins import take


def test_rare_places_come_first_then_other_effects_and_then_the_rest_in_turns():
    takes = [
        *(take("common", at_ns=at_ns) for at_ns in (1, 2, 3)),
        take("common", at_ns=4)._replace(effect=Effect(cuts_file=True), is_regular=False),
        take("rare", at_ns=5)._replace(effect=Effect(growth=1)),
        *(take("rare", at_ns=at_ns) for at_ns in (6, 7, 8)),
    ]
    rounds = rounds_of(Takes(takes, Counter({Place("common"): 99, Place("rare"): 4}), ""))
    assert [[one.at_ns for one in part] for part in rounds] == [[8, 3], [4, 5], [6, 1, 7, 2]]


def test_emptied_file_comes_before_places_with_a_similar_number_of_visits():
    visits = {"write manifest": 2, "ftruncate link": 40, "write link": 20, "unlink journal": 900}
    takes = Takes([take(call) for call in reversed(visits)], Counter({Place(c): n for c, n in visits.items()}), "")
    assert [one.place.call for one in rounds_of(takes).first] == list(visits)


def test_every_call_comes_before_a_second_place_of_any():
    visits = {Place("fsync log"): 50, Place("write log"): 90, Place("fsync log", "unlink old", 2): 1}
    takes = Takes([take()._replace(place=place) for place in reversed(visits)], Counter(visits), "")
    assert [one.place for one in rounds_of(takes).first] == list(visits)
