"""The parts of the seeded browser test that need no browser."""

import pytest
from msgspec.structs import replace

from telegraft.dev.browser.announcements import Announcements
from telegraft.dev.browser.model import Model, Violation
from telegraft.dev.browser.oracle import ListEntry, Notification, Observation, Row, check_marker, differences
from telegraft.dev.browser.patches import BUGS, NO_POLLS
from telegraft.dev.browser.plan import ABSENCES, BOT_ACTIONS, PERSON_ACTIONS, draw_plan
from telegraft.impl.chat.commands import Message

ANN = 1
BOT = 2
ROWS = [
    Row(1, "bot created this chat"),
    Row(2, "ann joined"),
    Row(3, "at five", "bot", edited=True, reactions=[("👍 1", True)]),
    Row(4, "@ann right?", "bot", quote="bot: at five"),
]
PAGE = Observation(
    chat="tea",
    rows=ROWS,
    in_view=[3],
    is_at_top=True,
    is_at_bottom=False,
    has_newer=False,
    entries=[ListEntry("tea", "1", has_mention=True, notifications="1")],
    title="(1) Telegraft",
    activity="",
    seen={"tea": [3]},
    has_focus=True,
    notifications=[],
)


def append(model, kind, author, text):
    seq = model.chat("tea").as_of + 1
    model.apply("tea", [Message(seq, 100 + seq, kind, author, "", text)])


@pytest.fixture
def model():
    model = Model({"ann": ANN, "bot": BOT})
    model.record_chat("tea", 101, "bot", ["ann"])
    model.record_text("bot", "tea", "at three")
    model.record_about("ann", "tea", "react", 3, "👍")
    model.record_about("bot", "tea", "reply", 3, "@ann right?")
    model.record_about("bot", "tea", "edit", 3, "at five")
    append(model, "create", BOT, "tea")
    append(model, "join", ANN, "")
    append(model, "text", BOT, "at three")
    append(model, "reply", BOT, "3 @ann right?")
    append(model, "edit", BOT, "3 at five")
    append(model, "react", ANN, "3 👍")
    return model


@pytest.mark.parametrize("changes", [{}, {"rows": ROWS[1:3], "is_at_top": False, "has_newer": True}])
def test_a_correct_page_has_no_differences(model, changes):
    assert list(differences(model, "ann", "tea", {"tea": 3}, replace(PAGE, **changes))) == []


@pytest.mark.parametrize(
    ("changes", "reported"),
    [
        ({"rows": []}, "none of the 4 rows"),
        ({"rows": ROWS[1:]}, "from 1 to 1"),
        ({"rows": ROWS[:3]}, "from 4 to 4"),
        ({"rows": ROWS[:3], "has_newer": True, "is_at_bottom": True}, "from 4 to 4"),
        ({"rows": [ROWS[0], ROWS[3]]}, "from 2 to 3"),
        ({"rows": [*ROWS, ROWS[3]]}, "[1, 2, 3, 4, 4]"),
        ({"rows": [*ROWS[:3], replace(ROWS[3], quote="bot: at three")]}, "bot: at three"),
        ({"rows": [*ROWS[:2], replace(ROWS[2], reactions=[]), ROWS[3]]}, "👍 1"),
        ({"entries": [ListEntry("tea", "1", has_mention=False, notifications="1")]}, "lists"),
        ({"entries": [ListEntry("tea", "1", has_mention=True, notifications="")]}, "lists"),
        ({"entries": [ListEntry("tea", "2", has_mention=True, notifications="1")]}, "lists"),
        ({"title": "Telegraft"}, "title"),
        ({"in_view": [3, 4]}, "has not marked it read"),
        ({"activity": "loading"}, "has not settled"),
        ({"chat": "milk"}, "instead of tea"),
    ],
)
def test_each_fault_of_a_page_is_reported(model, changes, reported):
    (difference,) = differences(model, "ann", "tea", {"tea": 3}, replace(PAGE, **changes))
    assert reported in difference


def test_a_marker_may_skip_only_ordinary_messages_before_one_that_was_on_screen(model):
    later = replace(PAGE, seen={"tea": [4]})
    assert check_marker(model, "ann", "tea", range(1, 5), ["addressed"], later) == 2
    with pytest.raises(Violation, match="notifications from 3 to 3 were never on screen"):
        check_marker(model, "ann", "tea", range(1, 5), ["all"], later)
    with pytest.raises(Violation, match="newest messages from 4 to 4 were never on screen"):
        check_marker(model, "ann", "tea", range(1, 5), ["none"], PAGE)


def test_a_marker_may_skip_a_direct_message_only_below_an_end_that_was_on_screen():
    model = Model({"ann": ANN, "bot": BOT})
    model.record_direct("tea", 101, "bot", "ann")
    for text in ("one", "two", "three"):
        model.record_text("bot", "tea", text)
    append(model, "direct", BOT, str(ANN))
    for text in ("one", "two", "three"):
        append(model, "text", BOT, text)

    middle = replace(PAGE, seen={"tea": [3]})
    with pytest.raises(Violation, match="notifications from 2 to 2 were never on screen"):
        check_marker(model, "ann", "tea", range(1, 4), ["addressed"], middle)
    assert check_marker(model, "ann", "tea", range(1, 4), ["addressed"], replace(middle, seen_ends={"tea": 3})) == 2


def test_a_marker_that_waits_at_an_ordinary_message_above_the_screen_is_reported(model):
    *_, difference = differences(model, "ann", "tea", {"tea": 2}, replace(PAGE, in_view=[4]))
    assert "skipped the ordinary message 3" in difference


def notified_of(*seqs, title="bot in tea"):
    return replace(PAGE, notifications=[Notification("101", seq, title) for seq in seqs])


def test_a_notifying_message_is_missing_until_it_is_announced(model):
    announcements = Announcements(model, "ann")
    (difference,) = announcements.missing({"tea": 3}, PAGE)
    assert "no notification of message 4" in difference

    announcements.check_shown(notified_of(4))
    assert list(announcements.missing({"tea": 3}, PAGE)) == []


@pytest.mark.parametrize(
    ("level", "marker", "page", "reported"),
    [
        ("addressed", 0, notified_of(3), "does not notify"),
        ("none", 0, notified_of(4), "does not notify"),
        ("all", 0, notified_of(3, 5), "message 5 .* does not notify"),
        ("all", 0, notified_of(4, 4), "second time"),
        ("all", 4, notified_of(4), "was read"),
        ("all", 0, notified_of(4, title="ann in tea"), "under the title"),
    ],
)
def test_each_wrong_notification_is_reported(model, level, marker, page, reported):
    model.record_level("ann", "tea", level)
    announcements = Announcements(model, "ann")
    announcements.settle({"tea": marker})
    with pytest.raises(Violation, match=reported):
        announcements.check_shown(page)


def test_duplicated_lost_and_reordered_writes_are_reported(model):
    assert model.missing_writes() == []
    with pytest.raises(Violation, match="duplicate"):
        append(model, "react", ANN, "3 👍")

    model.record_text("ann", "tea", "one")
    model.record_text("ann", "tea", "two")
    assert "'one'" in model.missing_writes()[0]
    with pytest.raises(Violation, match="should be the result of"):
        append(model, "text", ANN, "two")


def test_every_plan_kills_a_node_and_a_few_have_every_action():
    kinds = set()
    for seed in range(1, 11):
        assert draw_plan(seed) == draw_plan(seed)
        actions = [action for actions in draw_plan(seed).rounds for action in actions]
        assert [action.kind for action in actions if action.actor == "cluster"] == ["kill", "restart"]
        kinds.update(action.kind for action in actions)
    assert kinds == {*BOT_ACTIONS, *PERSON_ACTIONS, *ABSENCES, "offline", "online", "kill", "restart"}


@pytest.mark.parametrize("patch", [NO_POLLS, *BUGS.values()])
def test_each_patch_applies_to_the_current_scripts(patch):
    assert patch.new in patch.apply()
