"""Scenarios for the messages of bots, and for which messages notify whom at each level."""

from collections.abc import Sequence
from itertools import product

from telegraft.model_checks.conformance.chat_rules import steps
from telegraft.model_checks.conformance.chat_rules.arguments import UNKNOWN_ID, all_requests
from telegraft.model_checks.conformance.chat_rules.driver import PASSWORD, Driver
from telegraft.model_checks.conformance.chat_rules.steps import Event
from telegraft.spec import chat
from telegraft.spec.chat import account_types as account
from telegraft.spec.chat import timeline, user_views
from telegraft.spec.chat.account_types import InSession
from telegraft.spec.chat.notifications import LEVELS

EVERYTHING = chat.Page(0, 100)

TEXTS = (
    *(f"@{name}" for name in sorted(chat.BROADCAST_NAMES)),
    *("tea", "@bob", "@ALL.", "@all @here @bob @ann", "@allen", "`@all`", "ann@here"),
)


def ask_at_each_level(driver: Driver, chat_id: int, users: Sequence[int]) -> None:
    for user in users:
        driver.do(user_views.ListOwnChats(user, EVERYTHING))  # first, because a write may flush buffered messages
        for level in ("none", "all", "addressed"):
            driver.do(user_views.SetNotificationLevel(user, chat_id, level))
            driver.do(user_views.FindOwnChat(user, chat_id))


def _send_about(driver: Driver, actor: int, chat_id: int, kind: str, seq: int, remark: str = "") -> int:
    return int(driver.do(chat.SendAbout(actor, chat_id, driver.unique(), kind, seq, remark)).as_of)


# --- the rule --------------------------------------------------------------------------------------------------


def addressed_texts(driver: Driver) -> None:
    """Put each text into each kind of message, and then move a marker past them. One user has a broadcast's name."""
    driver.rules_version = chat.RULES_V7  # the last under which an account could have the name of a broadcast
    users = driver.register("ann", "bob", "here")
    driver.rules_version = chat.RULES_V11
    ann, bob, _ = users
    chat_id = driver.create_chat(*users)
    driver.create_chat(*users)
    token = driver.make_webhook(bob, chat_id)
    seq = driver.send(ann, chat_id)
    for text in TEXTS:
        driver.send(ann, chat_id, text)
        driver.send_as_bot(token, text)
        driver.do(chat.Describe(ann, chat_id, driver.unique(), "topic", text))
        for kind in ("reply", "edit", "react"):
            _send_about(driver, ann, chat_id, kind, seq, text)
        ask_at_each_level(driver, chat_id, users)

    last = driver.send_files(ann, chat_id, driver.upload(ann, chat_id), text="@all")
    driver.take(Event.SNAPSHOT)
    for seq in range(last + 1):
        driver.do(user_views.MoveMarker(bob, chat_id, seq))
        driver.do(user_views.FindOwnChat(bob, chat_id))


def invitations(driver: Driver) -> None:
    """Repeat and replace an invitation, and bring the earlier one back by banning the later sender."""
    ann, bob, cy, dan = driver.register("ann", "bob", "cy", "dan")
    chat_id = driver.create_chat(ann, bob)
    for inviter, guest in ((ann, cy), (ann, cy), (ann, dan), (bob, cy)):
        driver.do(chat.Invite(inviter, chat_id, driver.unique(), guest))
        driver.do(user_views.ListInvitations(cy, EVERYTHING))

    driver.send(ann, chat_id, str(cy))
    driver.finish(chat.Manage(ann, chat_id, driver.unique(), "ban", bob))
    driver.do(user_views.ListInvitations(cy, EVERYTHING))


def replies(driver: Driver) -> None:
    """Reply to the messages of a member and of that member's bot, and erase either side in every way."""
    users = driver.register("ann", "bob")
    ann, bob = users
    for chat_id in (driver.do(chat.OpenDirect(ann, driver.unique(), bob)).chat_id, driver.create_chat(ann, bob)):
        own = driver.send(bob, chat_id, "@all")
        alert = driver.send_as_bot(driver.make_webhook(bob, chat_id), "@all")
        for actor, seq, text in product(users, (own, alert), ("yes", "@bob @all")):
            last = _send_about(driver, actor, chat_id, "reply", seq, text)
        batch: tuple[account.Command, ...] = (
            chat.Send(bob, chat_id, driver.unique(), "tea?"),
            *(chat.SendAbout(ann, chat_id, driver.unique(), "reply", seq, "yes") for seq in (last, last + 1)),
        )
        driver.take(steps.Batch(batch, driver.stamp()))
        ask_at_each_level(driver, chat_id, users)
        answer = driver.send_files(ann, chat_id, driver.upload(ann, chat_id), about=own)

        changes: list[account.Command] = [
            chat.SendAbout(bob, chat_id, driver.unique(), "edit", own, "nobody"),
            *(chat.SendAbout(bob, chat_id, driver.unique(), "delete", seq, "") for seq in (own, alert)),
            chat.SendAbout(ann, chat_id, driver.unique(), "delete", answer, ""),
            *(account.ForgetTexts(user, user, 0) for user in users),
            account.CloseAccount(ann, ann, PASSWORD),
        ]
        for change in changes:
            with driver.trial():
                driver.finish(change)
                for seq in (own, alert):
                    _send_about(driver, ann, chat_id, "reply", seq, "late")
                ask_at_each_level(driver, chat_id, users)

    driver.finish(account.ForgetTexts(bob, bob, 0))
    driver.take(Event.SNAPSHOT)
    ask_at_each_level(driver, chat_id, users)


def memberships(driver: Driver) -> None:
    """Address a user before, during and after each membership, which ends in every way at the level "all"."""
    ann, bob = driver.register("ann", "bob")
    chat_id = driver.create_chat(ann, bob)
    driver.do(user_views.SetNotificationLevel(bob, driver.create_chat(bob), "all"))
    token = driver.make_webhook(bob, chat_id)
    seq = driver.send(bob, chat_id)

    def address() -> None:
        for text in ("tea", "@bob", "@all"):
            driver.send(ann, chat_id, text)
        _send_about(driver, ann, chat_id, "reply", seq, "yes")
        driver.do(InSession(token, chat.SendAsBot(bob, chat_id, driver.unique(), "alert")))
        ask_at_each_level(driver, chat_id, [bob])

    removals = [chat.Manage(ann, chat_id, driver.unique(), kind, bob) for kind in ("remove", "ban")]
    endings: list[account.Request] = [chat.Leave(bob, chat_id, driver.unique()), *removals]
    for ending in endings:
        address()
        driver.do(user_views.SetNotificationLevel(bob, chat_id, "all"))
        driver.finish(ending)
        address()
        driver.do(chat.Join(bob, chat_id, driver.unique()))


def levels(driver: Driver) -> None:
    """Follow each way of setting a level or a mute with each other one."""
    ann, bob = driver.create_users("ann", "bob")
    chat_id = driver.create_chat(ann, bob)
    for text in ("@bob", "tea"):
        driver.send(ann, chat_id, text)

    unmute = user_views.SetMuted(bob, chat_id, False)
    settings: list[account.Command] = [user_views.SetNotificationLevel(bob, chat_id, level) for level in LEVELS]
    for pair in product([*settings, user_views.SetMuted(bob, chat_id, True)], repeat=2):
        for setting in (*pair, unmute):
            driver.do(setting)
            driver.do(user_views.FindOwnChat(bob, chat_id))
        driver.take(Event.COMPARE_STATES)


# --- bots ------------------------------------------------------------------------------------------------------


def _read_everywhere(driver: Driver, reader: int, chat_id: int) -> None:
    kinds = (
        *(chat.ReadMessages, user_views.ReadAround, user_views.ListMentions, user_views.ListOwnTexts),
        *(timeline.ReadTimeline, timeline.FindTimelineItems, user_views.FindOwnChat),
    )
    for query in all_requests(driver, {"actor": [reader], "chat_id": [chat_id]}, kinds):
        driver.do(query)
    driver.do(timeline.ReadTimeline(reader, chat_id, "before", chat.ID_MAX, 2))
    driver.take(steps.CatchUp(reader, position=0, limit=100))


def bot_labels(driver: Driver) -> None:
    """Read the messages of bots wherever they appear, before and after each change that concerns their labels."""
    ann, bob = driver.register("ann", "bob")
    chat_id = driver.create_chat(ann, bob)
    neighbor = driver.create_chat(ann, bob)
    driver.send_as_bot(driver.make_webhook(bob, neighbor, "neighbor"))
    for label in ("CI", "", " \t", " pager "):
        token = driver.make_webhook(ann, chat_id, label)
        seq = driver.send_as_bot(token, "tea @ann @bob")
        _read_everywhere(driver, ann, chat_id)
        _send_about(driver, bob, chat_id, "reply", seq, "tea @ann")
        _read_everywhere(driver, bob, chat_id)

    changes: list[account.Command] = [
        InSession(token, chat.SendAsBot(ann, chat_id, driver.unique(), "")),
        account.EndSession(ann, token),
        chat.SendAbout(ann, chat_id, driver.unique(), "edit", seq, "more tea"),
        chat.SendAbout(ann, chat_id, driver.unique(), "delete", seq, ""),
        account.ForgetTexts(ann, ann, 0),
        account.CloseAccount(ann, ann, PASSWORD),
        account.DeleteChat(bob, chat_id),
    ]
    endings: list[account.Request] = [account.ForgetTexts(ann, ann, 0), account.DeleteChat(ann, chat_id)]
    for step_limit, ending in product((0, 1, 4), endings):
        driver.step_limit = step_limit
        with driver.trial():
            driver.finish(ending)
    for change in changes:
        driver.finish(change)
        for reader in (ann, bob):
            _read_everywhere(driver, reader, chat_id)
        driver.take(steps.Search(bob, "tea", 100))


def bot_retries(driver: Driver) -> None:
    """Retry a bot's text as a plain one and the reverse, as across an upgrade, and under another label."""
    ann, bob = driver.register("ann", "bob")
    chat_id = driver.create_chat(bob, ann)
    tokens = [driver.make_webhook(ann, chat_id, label) for label in ("CI", "pager")]
    kinds: list[type[chat.Send | chat.SendAsBot]] = [chat.Send, chat.SendAsBot]
    senders: list[tuple[int, type[chat.Send | chat.SendAsBot]]] = [
        *product(tokens, kinds),
        (driver.log_in(ann), chat.SendAsBot),
    ]
    for pair in product(senders, repeat=2):
        txn_id = driver.unique()
        for text, (session, kind) in product(("@ann", "other"), pair):
            driver.do(InSession(session, kind(ann, chat_id, txn_id, text)))

    # The reply refers to a message of the same entry.
    alert = InSession(tokens[0], chat.SendAsBot(ann, chat_id, driver.unique(), "@ann"))
    seq = chat.chat_of(driver.state.chat, chat_id).as_of + 1
    answer = chat.SendAbout(bob, chat_id, driver.unique(), "reply", seq, "yes")
    driver.take(steps.Batch((alert, answer, alert), driver.stamp()))
    _read_everywhere(driver, ann, chat_id)

    driver.do(alert.command)
    driver.do(InSession(driver.make_webhook(ann, UNKNOWN_ID), chat.SendAsBot(ann, UNKNOWN_ID, "t", "tea")))


SCENARIOS = (addressed_texts, invitations, replies, memberships, levels, bot_labels, bot_retries)
