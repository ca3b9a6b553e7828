"""Scenarios for join links: to which chats they admit, how they end, and how their registrations are retried."""

from functools import partial
from itertools import product

from telegraft.model_checks.conformance.chat_rules import steps
from telegraft.model_checks.conformance.chat_rules.arguments import UNKNOWN_ID, Values, all_requests
from telegraft.model_checks.conformance.chat_rules.driver import PASSWORD, Driver
from telegraft.model_checks.conformance.chat_rules.steps import Event
from telegraft.spec import chat
from telegraft.spec.chat import account_types as account
from telegraft.spec.chat import user_views
from telegraft.spec.chat.account_types import InSession

LASTS_MS = 2 * chat.RETENTION_MS


def use_link(driver: Driver, secret: str) -> None:
    """Look at a link and register with it. A newcomer then reads, leaves and rejoins the chats."""
    driver.do(account.FindJoinLink(secret))
    reply = driver.do(account.RegisterByLink("t", driver.unique(), PASSWORD, secret))
    driver.take(Event.COMPARE_STATES)
    if not isinstance(reply, chat.UserCreated):
        return

    user = reply.user_id
    session = driver.log_in(user)
    driver.take(steps.CatchUp(user, position=0, limit=100, session_id=session))
    joined = driver.do(InSession(session, user_views.ListOwnChats(user, chat.Page(0, 100))))
    for summary in joined.items:
        driver.do(InSession(session, chat.Leave(user, summary.chat_id, driver.unique())))
        driver.do(InSession(session, chat.Join(user, summary.chat_id, driver.unique())))


def linked_chats(driver: Driver) -> None:
    """Name every pair of kinds of chats, for the order of the rejections."""
    ann, bob = driver.register("ann", "bob")
    direct = [driver.do(chat.OpenDirect(bob, driver.unique(), other)).chat_id for other in (ann, bob)]
    chats = [driver.create_chat(ann), driver.create_chat(bob, ann), driver.create_chat(bob), *direct, UNKNOWN_ID]
    session = driver.make_administrator(ann)
    driver.do(InSession(session, account.CreateJoinLink(ann, "stored", "team", (), LASTS_MS)))

    values: Values = {
        "actor": [ann],
        "secret": ["new", "stored"],
        "chat_ids": list(product(chats, repeat=2)),
        "CreateJoinLink.lasts_ms": [0, 1],
    }
    driver.try_each(InSession(session, request) for request in all_requests(driver, values, [account.CreateJoinLink]))
    use_link(driver, "stored")


def changed_chats(driver: Driver) -> None:
    """Use a link after each change to one of its chats, or to the issuer's place in it."""
    bob, cat, ann = driver.register("bob", "cat", "ann")
    tea, private, large, _unlinked = (driver.create_chat(bob, ann, cat) for _ in range(4))
    orphaned = driver.create_chat(cat, ann)
    driver.do(chat.Leave(cat, orphaned, driver.unique()))
    driver.send(bob, tea, "@all")
    for chat_id, step_limit in ((private, 0), (large, 1)):
        driver.step_limit = step_limit  # a chat with more members than this stores its guests differently
        driver.finish(chat.MakePrivate(bob, chat_id, driver.unique()))
    driver.finish(account.CloseAccount(cat, cat, PASSWORD))

    as_ann = partial(InSession, driver.make_administrator(ann))
    as_bob = partial(InSession, driver.log_in(bob))
    driver.do(as_ann(account.SetRegistration(ann, False)))
    driver.do(as_ann(account.CreateJoinLink(ann, "secret", "team", (private, tea, orphaned, large), LASTS_MS)))
    newcomer = driver.stamp() + 1  # the id after that of the next message
    for chat_id in (tea, private):
        changes = [
            as_ann(chat.Leave(ann, chat_id, "t")),
            as_bob(chat.Manage(bob, chat_id, "t", "ban", ann)),
            as_bob(chat.Describe(bob, chat_id, "t", "name", "coffee")),
            as_bob(chat.Manage(bob, chat_id, "t", "ban", newcomer)),
            as_bob(chat.Invite(bob, chat_id, "t", newcomer)),
            as_bob(account.DeleteChat(bob, chat_id)),  # its first step
        ]
        for change in changes:
            with driver.trial():
                driver.do(change)
                use_link(driver, "secret")

    driver.finish(as_bob(account.DeleteChat(bob, tea)))
    driver.do(as_bob(chat.Send(bob, private, driver.unique(), "still buffered")))
    driver.write(*(account.RegisterByLink("t", name, PASSWORD, "secret") for name in ("dan", "eve")))
    driver.do(as_ann(account.ListJoinLinks(ann)))


def ended_links(driver: Driver) -> None:
    """End a link in every way but expiry, beside another administrator's. The issuer's role is given back."""
    root, issuer = driver.register("root", "issuer")
    chat_id = driver.create_chat(root, issuer)
    as_root = partial(InSession, driver.make_administrator(root))
    as_issuer = partial(InSession, driver.log_in(issuer))
    promotion = as_root(account.SetAdministrator(root, issuer, True))
    driver.do(promotion)
    creation = as_issuer(account.CreateJoinLink(issuer, "secret", "team", (chat_id,), LASTS_MS))
    link_id = driver.do(creation).link_id
    driver.do(as_root(account.CreateJoinLink(root, "other", "guests", (), LASTS_MS)))
    driver.take(Event.SNAPSHOT)

    endings = [
        as_root(account.RevokeJoinLink(root, link_id)),
        as_root(account.SetAdministrator(root, issuer, False)),
        as_root(account.CloseAccount(root, issuer, "")),
        as_issuer(account.CloseAccount(issuer, issuer, PASSWORD)),
        as_issuer(account.SetPassword(issuer, PASSWORD, "other hash")),  # which ends no link
    ]
    for rules_version, ending in product((0, chat.RULES_V11), endings):
        driver.rules_version = rules_version
        with driver.trial():
            for command in (ending, promotion, creation):  # the last is a late retry
                driver.do(command)
                use_link(driver, "secret")
            use_link(driver, "other")
            driver.do(as_root(account.ListJoinLinks(root)))


def link_retries(driver: Driver) -> None:
    """Retry each kind of registration as each other one, with a free and a taken name, also after a revocation."""
    (ann,) = driver.register("ann")
    chat_id = driver.create_chat(ann)
    as_ann = partial(InSession, driver.make_administrator(ann))
    link_id = driver.do(as_ann(account.CreateJoinLink(ann, "secret", "team", (chat_id,), LASTS_MS))).link_id
    revocation = as_ann(account.RevokeJoinLink(ann, link_id))

    for is_open, name in product((True, False), ("ann", "zoe")):
        driver.do(as_ann(account.SetRegistration(ann, is_open)))
        attempts: list[account.Command] = [
            account.RegisterByLink("t", name, "first hash", "secret"),
            account.RegisterByLink("t", name, "second hash", "wrong"),
            account.Register("t", name, "third hash"),
        ]
        for first in attempts:
            with driver.trial():
                for command in (first, *attempts, revocation, *attempts):
                    driver.do(command)

    for command in (attempts[0], revocation):
        driver.do(command)
    for wait_ms in (chat.RETENTION_MS, 1):
        driver.wait(wait_ms)
        driver.do(attempts[0])


SCENARIOS = (linked_chats, changed_chats, ended_links, link_retries)
