"""Scenarios for what ends with a user's sessions, and when a user is put out, before and after ``RULES_V11``."""

from collections.abc import Iterator
from functools import partial
from itertools import product

from telegraft.model_checks.conformance.chat_rules.driver import PASSWORD, Driver, Scenario
from telegraft.model_checks.conformance.chat_rules.steps import Event
from telegraft.spec import chat
from telegraft.spec.chat import account_types as account
from telegraft.spec.chat.account_rules.erasure import WITHDRAWAL_UNITS
from telegraft.spec.chat.account_types import InSession


def scenarios() -> Iterator[Scenario]:
    for scenario, rules_version in product((issued_secrets, putting_out), (chat.RULES_V10, chat.RULES_V11)):
        yield partial(scenario, rules_version=rules_version)


def issued_secrets(driver: Driver, rules_version: int) -> None:
    """End the sessions of an administrator and of a plain user in every way, and try all codes and links."""
    root, issuer, plain, *holders = driver.register("root", "issuer", "plain", "ann", "bob", "cat")
    logins = {user: driver.log_in(user) for user in (root, issuer, plain)}
    as_root = partial(InSession, logins[root])
    as_issuer = partial(InSession, logins[issuer])
    for user in (root, issuer):
        driver.do(as_root(account.SetAdministrator(root, user, True)))

    driver.rules_version = chat.RULES_V6  # which records no issuer
    driver.do(as_root(account.IssueResetCode(root, holders[0], "code")))
    driver.rules_version = rules_version
    for actor, user in ((root, holders[1]), (issuer, holders[2]), (issuer, issuer), (root, plain)):
        driver.do(InSession(logins[actor], account.IssueResetCode(actor, user, "code")))
    for actor in (root, issuer):
        driver.do(InSession(logins[actor], account.CreateJoinLink(actor, f"link{actor}", "", (), chat.RETENTION_MS)))
    driver.do(account.OfferClaim("claim", is_requested=True))

    endings: list[account.Command] = [
        as_issuer(account.SetPassword(issuer, "wrong", "new")),
        as_issuer(account.EndSession(issuer, logins[issuer])),
        account.RedeemResetCode("issuer", "claim", "new"),
    ]
    for user, name in ((issuer, "issuer"), (plain, "plain")):
        endings += [
            InSession(logins[user], account.EndOtherSessions(user)),
            InSession(logins[user], account.SetPassword(user, PASSWORD, "new")),
            as_root(account.ResetPassword(root, user, "new")),
            account.RedeemResetCode(name, "code", "new"),
        ]
    for ending in endings:
        with driver.trial():
            driver.finish(ending)
            driver.do(as_issuer(account.IssueResetCode(issuer, plain, "later")))
            driver.finish(ending)  # a retry
            for name, secret in (("ann", "code"), ("bob", "code"), ("cat", "code"), ("plain", "later")):
                driver.do(account.RedeemResetCode(name, secret, "chosen"))
            driver.do(as_root(account.ListJoinLinks(root)))


def putting_out(driver: Driver, rules_version: int) -> None:
    """Remove, ban and close a user with every kind of past in open and private chats, to all of which a link leads."""
    ann, bob, cat, dan, eve = driver.register("ann", "bob", "cat", "dan", "eve")
    invitations = [chat.Invite(ann, 0, "", dan), *(chat.Invite(bob, 0, "", user) for user in (cat, dan, eve))]
    member: list[chat.WriteOnChat] = [chat.Invite(ann, 0, "", bob), chat.Join(bob, 0, "")]
    leave = chat.Leave(bob, 0, "")
    pasts: list[list[chat.WriteOnChat]] = [
        [],
        member[:1],
        member,
        [*member, leave],
        [*member, chat.Manage(ann, 0, "", "remove", bob)],
        [*member, leave, chat.Manage(ann, 0, "", "uninvite", bob)],
        [*member, *invitations, chat.Invite(ann, 0, "", eve)],
        [*member, *invitations, leave, chat.Manage(ann, 0, "", "uninvite", bob)],
        [*member, leave, member[0]],  # the chat remembers an ``OWN_RIGHT``, which a removal of that id must keep
    ]
    driver.rules_version = rules_version
    chats = []
    for past, is_private in product(pasts, (False, True)):
        chat_id = driver.do(chat.CreateChat(ann, driver.unique(), "tea", private=is_private)).chat_id
        chats.append(chat_id)
        for write in past:
            driver.do(write._replace(chat_id=chat_id, txn_id=driver.unique()))
        driver.make_webhook(bob, chat_id)

    as_bob = partial(InSession, driver.log_in(bob))
    as_ann = partial(InSession, driver.make_administrator(ann))
    driver.do(as_ann(account.CreateJoinLink(ann, "secret", "team", tuple(reversed(chats)), chat.RETENTION_MS)))

    closing = as_ann(account.CloseAccount(ann, bob, ""))
    own_closing = as_bob(account.CloseAccount(bob, bob, PASSWORD))
    endings = [[closing], [own_closing], [own_closing, closing]]
    for kind, user in (("remove", bob), ("ban", bob), ("remove", chat.OWN_RIGHT)):
        endings.append([as_ann(chat.Manage(ann, chat_id, "out", kind, user)) for chat_id in chats])
    for ending, step_limit in product(endings, (0, 2 * WITHDRAWAL_UNITS)):
        driver.step_limit = step_limit
        with driver.trial():
            for command in ending:
                while isinstance(driver.do(command), account.DoneInPart):
                    driver.take(Event.COMPARE_STATES)
