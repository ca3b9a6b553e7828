"""Scenarios for who may register, and for what a user loses by leaving a chat, before and after ``RULES_V10``."""

from collections.abc import Iterator
from functools import partial
from itertools import product

from telegraft.model_checks.conformance.chat_rules.arguments import Values, all_requests
from telegraft.model_checks.conformance.chat_rules.driver import PASSWORD, Driver, Scenario
from telegraft.model_checks.conformance.chat_rules.steps import Event
from telegraft.spec import chat
from telegraft.spec.chat import account_types as account
from telegraft.spec.chat.account_types import InSession

VERSIONS = (chat.RULES_V7, chat.RULES_V10)

OF_NEWCOMERS = (
    chat.CreateUser,
    account.Register,
    account.RegisterByLink,
    account.FindRegistration,
    account.FindJoinLink,
    account.OfferClaim,
    account.ClaimAdministration,
    account.SetAdministrator,
    account.SetRegistration,
)


def scenarios() -> Iterator[Scenario]:
    yield usernames
    for rules_version in VERSIONS:
        yield partial(links_after_departures, rules_version=rules_version)
    for is_mandatory in (False, True):
        yield partial(registration, is_mandatory=is_mandatory)
    for left_under, returned_under in product(VERSIONS, repeat=2):
        yield partial(departures, left_under=left_under, returned_under=returned_under)


def usernames(driver: Driver) -> None:
    driver.do(account.OfferClaim("claim", is_requested=False))
    values: Values = {"username": [*sorted(chat.BROADCAST_NAMES), "all.-", "all_", "allan"], "secret": ["claim"]}
    for rules_version in VERSIONS:
        driver.rules_version = rules_version
        driver.try_each(all_requests(driver, {**values, "password": [PASSWORD]}, OF_NEWCOMERS[:3]))


def registration(driver: Driver, is_mandatory: bool) -> None:
    """Try to get in at each stage of a new cluster, which may have begun with a mandatory login."""
    if is_mandatory:
        driver.do(account.AskForSessions("first"))
    ann, bob = driver.register("ann", "bob")
    as_ann = partial(InSession, driver.log_in(ann))
    as_bob = partial(InSession, driver.log_in(bob))
    by_claim = account.RegisterByLink("t", "cat", PASSWORD, "third")
    stages: list[account.Command] = [
        account.OfferClaim("second", is_requested=False),
        as_bob(chat.CreateChat(bob, "t", "tea")),
        account.OfferClaim("third", is_requested=True),
        by_claim,
        account.OfferClaim("third", is_requested=True),
        by_claim,  # a retry, which uses no claim
        as_ann(account.ClaimAdministration(ann, "third")),
        as_ann(account.SetRegistration(ann, is_open=True)),
        as_ann(account.SetRegistration(ann, is_open=False)),
    ]
    secrets = ["second", "third", ""]
    values: Values = {"username": ["zoe"], "password": [PASSWORD], "secret": secrets, "claim": secrets}
    for stage in stages:
        driver.rules_version = chat.RULES_V10
        driver.do(stage)
        driver.take(Event.SNAPSHOT)
        for rules_version in VERSIONS:
            driver.rules_version = rules_version
            requests = list(all_requests(driver, {**values, "actor": [ann], "user_id": [ann]}, OF_NEWCOMERS))
            driver.try_each([*requests, *map(as_ann, requests)])


def links_after_departures(driver: Driver, rules_version: int) -> None:
    """Look at a join link after each way of losing a member, or an invited user, of an open and of a private chat."""
    ann, bob, cat = driver.register("ann", "bob", "cat")
    endings: list[chat.WriteOnChat] = [
        chat.Leave(bob, 0, ""),
        chat.Manage(ann, 0, "", "remove", cat),
        chat.Manage(ann, 0, "", "remove", bob),
        chat.Manage(ann, 0, "", "ban", bob),
        chat.Manage(ann, 0, "", "ban", cat),
    ]
    writes = []
    for ending, is_private in product(endings, (False, True)):
        chat_id = driver.create_chat(ann, bob)
        driver.do(chat.Invite(ann, chat_id, driver.unique(), cat))
        if is_private:
            driver.do(chat.MakePrivate(ann, chat_id, driver.unique()))
        writes.append(ending._replace(chat_id=chat_id, txn_id=driver.unique()))

    sessions = {bob: driver.log_in(bob), ann: driver.make_administrator(ann)}
    chat_ids = tuple(write.chat_id for write in reversed(writes))
    driver.do(InSession(sessions[ann], account.CreateJoinLink(ann, "secret", "team", chat_ids, chat.RETENTION_MS)))
    driver.rules_version = rules_version
    for write in writes:
        driver.do(InSession(sessions[write.actor], write))
        driver.do(account.FindJoinLink("secret"))
    driver.take(Event.COMPARE_STATES)


def departures(driver: Driver, left_under: int, returned_under: int) -> None:
    """End a membership in every way, and let the user return, first without an invitation and then with one."""
    ann, bob = driver.register("ann", "bob")
    other_chat = driver.create_chat(ann, bob)
    driver.make_webhook(bob, other_chat)
    endings: list[list[chat.WriteOnChat]] = [
        [chat.Leave(bob, 0, "")],
        [chat.Leave(ann, 0, ""), chat.Join(ann, 0, "")],
        [chat.Leave(bob, 0, ""), chat.Invite(ann, 0, "", bob), chat.Decline(bob, 0, "")],
        [chat.Manage(ann, 0, "", "remove", bob)],
        [chat.Manage(ann, 0, "", "ban", bob), chat.Manage(ann, 0, "", "unban", bob)],
    ]
    for ending in endings:
        chat_id = driver.create_chat(ann, bob)
        driver.do(chat.MakePrivate(ann, chat_id, driver.unique()))
        driver.make_webhook(ann, chat_id)
        driver.make_token(bob, only_chat=chat_id)
        for _ in ("the first departure", "the second"):
            driver.make_webhook(bob, chat_id)
            driver.rules_version = left_under
            for write in ending:
                driver.do(write._replace(chat_id=chat_id, txn_id=driver.unique()))
            driver.take(Event.COMPARE_STATES)

            driver.make_webhook(bob, chat_id)
            driver.rules_version = returned_under
            driver.do(chat.Join(bob, chat_id, driver.unique()))
            driver.do(chat.Invite(ann, chat_id, driver.unique(), bob))
            driver.do(chat.Join(bob, chat_id, driver.unique()))
            driver.take(Event.COMPARE_STATES)
