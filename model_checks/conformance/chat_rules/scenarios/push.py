"""Scenarios for push subscriptions: how they replace each other, and how they end."""

from itertools import product

from telegraft.model_checks.conformance.chat_rules.arguments import UNKNOWN_ID, Values, all_requests
from telegraft.model_checks.conformance.chat_rules.driver import PASSWORD, Driver
from telegraft.model_checks.conformance.chat_rules.steps import Event
from telegraft.spec import chat
from telegraft.spec.chat import account_types as account
from telegraft.spec.chat.account_rules import sessions
from telegraft.spec.chat.account_types import InSession

LIST_ALL = account.ListPushSubscriptions(chat.Page(0, 100))


def replacements(driver: Driver) -> None:
    """Subscribe again with each field changed or not, from the same session, another one, and another user's."""
    ann, bob = driver.register("ann", "bob")
    logins = [(user, driver.log_in(user)) for user in (ann, ann, bob)]
    command = account.SubscribePush(ann, "endpoint", "key", "secret", "cluster")
    driver.subscribe(logins[2][1])
    driver.do(InSession(logins[1][1], command))
    driver.create_chat(ann)  # so a new subscription has another position

    variants = [
        command,
        command._replace(endpoint="other"),
        command._replace(p256dh="other"),
        command._replace(auth="other"),
        command._replace(server_key="other"),
    ]
    for user, session in logins:
        for variant in variants:  # one per trial, because the next would overwrite a wrong row
            driver.try_each([InSession(session, variant._replace(actor=user))])
        driver.try_each([InSession(session, account.UnsubscribePush(user))])


def commands_of_the_sender(driver: Driver) -> None:
    """Move positions in both directions and drop subscriptions, at a time when a session's use would be recorded."""
    (ann,) = driver.register("ann")
    logins = [driver.log_in(ann) for _ in range(3)]
    endpoints = [driver.subscribe(session) for session in logins[:2]]
    position = driver.state.chat.last_id
    driver.do(account.SetAdministrator(ann, ann, True))
    driver.wait(sessions.USE_STEP_MS + 1)

    for session, distances in product((*logins, UNKNOWN_ID), ((), (-1,), (0,), (1,), (3, 2), (4, 5))):
        driver.do(account.RecordPushes(tuple((session, position + distance) for distance in distances)))
        driver.do(LIST_ALL)
    values: Values = {"session_id": logins, "endpoint": endpoints}
    driver.try_each(all_requests(driver, values, [account.DropPushSubscription]))


def ended_sessions(driver: Driver) -> None:
    """End subscribed sessions with each command that can. ``boundaries`` has those that expire or are displaced."""
    root, ann = driver.register("root", "ann")
    admin, phone, laptop = (driver.log_in(user) for user in (root, ann, ann))
    for session in (admin, phone, laptop):
        driver.subscribe(session)
    driver.do(account.SetAdministrator(root, root, True))
    driver.do(InSession(admin, account.IssueResetCode(root, ann, "code")))
    driver.take(Event.SNAPSHOT)

    endings: list[account.Command] = [
        InSession(admin, account.EndSession(root, phone)),  # another user's session, which stays
        InSession(phone, account.EndSession(ann, phone)),
        InSession(laptop, account.EndOtherSessions(ann)),
        InSession(laptop, account.SetPassword(ann, PASSWORD, "other hash")),
        InSession(admin, account.ResetPassword(root, ann, "other hash")),
        account.RedeemResetCode("ann", "code", "other hash"),
        InSession(laptop, account.CloseAccount(ann, ann, PASSWORD)),
    ]
    for rules_version, ending in product((0, chat.RULES_V11), endings):
        driver.rules_version = rules_version
        with driver.trial():
            driver.do(ending)
            driver.do(account.RecordPushes(((phone, UNKNOWN_ID),)))
            driver.do(LIST_ALL)


SCENARIOS = (replacements, commands_of_the_sender, ended_sessions)
