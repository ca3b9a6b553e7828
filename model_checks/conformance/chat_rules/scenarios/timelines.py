"""Scenarios for the timeline: every page of a chat, each limit from both sides, and random changes."""

from itertools import product
from random import Random

from telegraft.model_checks.conformance.chat_rules.driver import Driver
from telegraft.model_checks.conformance.chat_rules.steps import Event
from telegraft.spec import chat
from telegraft.spec.chat import account_types as account
from telegraft.spec.chat import reactions, timeline, user_views

HEARTS = ("\u2764", "\u2764\ufe0e", "\u2764\ufe0f", "\u2764\ufe0e\ufe0f", "\u2764\ufe0f\ufe0e")
"""Spellings of one reaction, one more than ``MAX_OWN_SPELLINGS``."""

EARLIER_REACTIONS = (
    *(" +1\n", "+\u202e1\0", "+1\u200d", "\u200b", "", "e\u0301\u200d", "\u00e9", "=\u0338", "1\ufe0f\u20e3", '"\\'),
    "\u2764\ufe0f\ufe0f\ufe0f",
    "\U0001f3f4\U000e0067\U000e0062\U000e0073\U000e0063\U000e0074\U000e007f",
    *("x" * (reactions.MAX_CHARACTERS + excess) for excess in (0, 1, 2)),
)
"""Texts for each rule of a spelling. Earlier releases stored them as they were sent."""

RANDOM_CHANGES = 120


def _about(driver: Driver, actor: int, chat_id: int, kind: str, seq: int, remark: str = "") -> None:
    driver.do(chat.SendAbout(actor, chat_id, driver.unique(), kind, seq, remark))


def _read(driver: Driver, actor: int, chat_id: int, seq: int) -> None:
    driver.do(timeline.ReadTimeline(actor, chat_id, "around", seq, 100))
    driver.do(timeline.ListReactions(actor, chat_id, seq, chat.Page(0, 100)))


def pages(driver: Driver) -> None:
    """Read from every position of a chat whose items are separated by runs of changes, beside another such chat."""
    (ann,) = driver.create_users("ann")
    chats = [driver.create_chat(ann) for _ in range(2)]
    for lengths in ((0, 1), (1, 0), (1, 2), (3, 0), (1, 0), (1, 1), (0, 0), (0, 1), (2, 0)):
        for chat_id, length in zip(chats, lengths, strict=True):
            seq = driver.send(ann, chat_id)
            for kind in timeline.CHANGES[:length]:
                _about(driver, ann, chat_id, kind, seq, "tea")
        driver.do(user_views.ListOwnChats(ann, chat.Page(0, 100)))

    positions = (*range(-1, chat.chat_of(driver.state.chat, chats[0]).as_of + 3), chat.ID_MAX + 1)
    for direction, seq, limit in product(timeline.DIRECTIONS, positions, (-1, 1, 2, 3, 4, chat.ID_MAX + 1)):
        driver.do(timeline.ReadTimeline(ann, chats[0], direction, seq, limit))
    for seqs in ((), positions[::-1], *zip(positions)):
        driver.do(timeline.FindTimelineItems(ann, chats[0], seqs))

    driver.step_limit = 1  # so that steps end within runs
    driver.finish(account.DeleteChat(ann, chats[0]))


def limits(driver: Driver) -> None:
    ann, *others = driver.create_users(*(f"user{number}" for number in range(reactions.MAX_USERS + 1)))
    chat_id = driver.create_chat(ann, *others)
    for given in (
        [(user, "+1") for user in (*others, ann, *others[:2])],
        [(ann, str(-number)) for number in (*range(timeline.MAX_REACTIONS + 2), 0, 1, 0)],
        [(ann, text) for text in HEARTS * 2],
        [(ann, text) for text in EARLIER_REACTIONS],
    ):
        seq = driver.send(ann, chat_id)
        for user, text in given:
            _about(driver, user, chat_id, "react", seq, text)
            driver.do(timeline.FindTimelineItems(ann, chat_id, (seq,)))

    _about(driver, ann, chat_id, "reply", seq, "500 boxes")
    for length in (timeline.QUOTE_CHARACTERS, timeline.QUOTE_CHARACTERS + 1):
        _about(driver, ann, chat_id, "edit", seq, "\0".ljust(length, "\U0001f375"))
        _read(driver, ann, chat_id, seq)


def random_changes(driver: Driver) -> None:
    """Give, repeat, delete and erase a few reactions, among edits and replies, and derive the tables again."""
    random = Random(0)
    users = driver.create_users("ann", "bob", "cat")
    chat_id = driver.create_chat(*users)
    driver.step_limit = 2
    for number in range(RANDOM_CHANGES):
        if number % 30 == 0:
            seq = driver.send(users[0], chat_id)
        actor = random.choice(users)
        length = chat.chat_of(driver.state.chat, chat_id).as_of
        match random.choice(("react",) * 6 + ("edit", "reply", "delete", "delete", "erase", "event")):
            case "react":
                _about(driver, actor, chat_id, "react", seq, random.choice(("+1", *HEARTS[:3])))
            case "delete":
                _about(driver, users[0], chat_id, "delete", random.randint(seq + 1, length + 1))
            case "erase":
                driver.do(account.ForgetTexts(actor, actor, 0))
            case "event":
                driver.take(random.choice((Event.SNAPSHOT, Event.ROLL_BACK, Event.RESTART)))
            case kind:
                _about(driver, actor, chat_id, kind, random.choice((seq, length)), driver.unique())

        driver.do(timeline.FindTimelineItems(actor, chat_id, (length + 1,)))
        _read(driver, actor, chat_id, seq)


SCENARIOS = (pages, limits, random_changes)
