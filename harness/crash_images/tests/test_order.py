"""The order of the takes."""

from collections import Counter

from telegraft.harness.cluster.tracer.messages import Effect, Place, Takes
from telegraft.harness.crash_images.order import rounds_of
from telegraft.harness.crash_images.tests.stand_ins import take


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


def cut(call, at_ns, *, is_peer_down=False, files=None, **fields):
    peer = take()._replace(node=2, is_down=is_peer_down)
    return take(call, at_ns=at_ns)._replace(node=1, own_images=(files or at_ns,), peers=(peer,), **fields)


def times_of(cuts):
    rounds = rounds_of(Takes(cuts, Counter(one.place for one in cuts), ""))
    return [one.at_ns for one in rounds.first], [one.at_ns for one in (*rounds.other_effects, *rounds.rest)]


def test_first_visit_after_a_restart_stands_for_its_place_and_ordinary_visits_come_last():
    cuts = [
        *(cut("write log", at_ns) for at_ns in (1, 2)),
        *(cut("write log", at_ns, is_peer_down=True) for at_ns in (3, 4)),
        *(cut("write log", at_ns, follows_start=True) for at_ns in (5, 6, 7)),
        cut("write log", 8),
    ]
    assert times_of(cuts) == ([5], [6, 3, 7, 4, 8, 2, 1])


def test_place_at_which_a_file_was_discarded_gets_more_of_the_later_cuts():
    cuts = [cut(call, base + n) for call, base in (("unlink log", 10), ("write log", 20)) for n in range(7)]
    _, later = times_of(cuts)
    assert [at_ns // 10 for at_ns in later[:8]] == [1, 1, 1, 2, 1, 1, 1, 2]


def test_cut_whose_member_has_the_files_of_an_earlier_one_comes_last_but_stays_in_its_round():
    cuts = [cut("write a", 1, files=7), cut("write b", 2, files=7), cut("write c", 3)]
    assert times_of(cuts) == ([1, 3, 2], [])


def test_usual_call_after_a_rename_is_a_rare_place_of_a_cluster():
    visits = {Place("write log", "rename snap", 1): 1, Place("fsync log"): 50, Place("write log"): 90}
    cuts = [cut("", at_ns, place=place) for at_ns, place in enumerate(reversed(visits), 1)]
    assert [one.place for one in rounds_of(Takes(cuts, Counter(visits), "")).first] == list(visits)
