"""Scenarios for the rights that one user grants: API tokens, reset codes and invitations, and how they end."""

from collections.abc import Iterator
from functools import partial
from itertools import product

from telegraft.model_checks.conformance.chat_rules import steps
from telegraft.model_checks.conformance.chat_rules.arguments import all_requests
from telegraft.model_checks.conformance.chat_rules.driver import PASSWORD, Driver, Scenario
from telegraft.model_checks.conformance.chat_rules.steps import Event
from telegraft.spec import chat
from telegraft.spec.chat import account_types as account
from telegraft.spec.chat.account_rules.erasure import WITHDRAWAL_UNITS
from telegraft.spec.chat.account_types import InSession

VERSIONS = (chat.RULES_V6, chat.RULES_V7)


def scenarios() -> Iterator[Scenario]:
    yield from (narrow_scopes, backup_tokens, moderated_messages, replaced_limit)
    for granted_under, ended_under in product(VERSIONS, repeat=2):
        for scenario in (reset_codes, invitations):
            yield partial(scenario, granted_under=granted_under, ended_under=ended_under)


def narrow_scopes(driver: Driver) -> None:
    """Try every command with the narrow tokens of an administrator who owns one chat and moderates another."""
    ann, bob, cat = driver.register("ann", "bob", "cat")
    owned = driver.create_chat(ann, bob, cat)
    moderated = driver.create_chat(bob, ann, cat)
    chats = [owned, moderated]
    seqs = sorted({driver.send(author, chat_id) for author, chat_id in product((ann, cat), chats)})
    driver.do(chat.Manage(bob, moderated, driver.unique(), "moderator", ann))
    login = driver.make_administrator(ann)
    tokens = []
    for scope, only_chat in product(account.NARROW_SCOPES, (0, owned)):
        make_token = account.MakeToken(ann, driver.unique(), "bot", True, only_chat, 0, scope=scope)
        tokens.append(driver.do(InSession(login, make_token)).session_id)
    driver.take(Event.COMPARE_STATES)
    driver.take(Event.SNAPSHOT)

    values = {"actor": [ann], "user_id": [cat], "chat_id": chats, "seq": seqs, "session_id": [login]}
    for token in tokens:
        driver.try_each(InSession(token, request) for request in all_requests(driver, values))
        for only_chat in (0, owned):
            driver.take(steps.CatchUp(ann, position=0, limit=100, only_chat=only_chat, session_id=token))
        for txn_id in (driver.unique(), ""):
            driver.take(steps.CallPlugin(ann, txn_id, (("increment", "a"),), token))
        for _ in ("before the revocation", "after it"):
            driver.do(InSession(token, chat.Send(ann, owned, driver.unique(), "hello")))
            driver.do(InSession(login, account.EndSession(ann, token)))


def backup_tokens(driver: Driver) -> None:
    """Let each role ask for a backup token. End one issuer's role in every way, and give it back."""
    root, issuer, plain = users = driver.register("root", "issuer", "plain")
    logins = {user: driver.log_in(user) for user in users}
    as_root = partial(InSession, logins[root])
    as_issuer = partial(InSession, logins[issuer])
    for scope in ("", "post"):
        driver.make_token(issuer, scope=scope)

    def ask_for_tokens() -> None:
        for user, login in logins.items():
            make_token = account.MakeToken(user, driver.unique(), "nightly", False, 0, 0, scope="backup")
            for _ in ("the first attempt", "a retry"):
                driver.do(InSession(login, make_token))

    ask_for_tokens()  # while login is not required
    for user in (root, issuer):
        driver.do(as_root(account.SetAdministrator(root, user, True)))
    ask_for_tokens()
    backups = [InSession(session.session_id, account.MayBackUp(session.user_id)) for session in driver.state.sessions]

    endings = [
        as_root(account.SetAdministrator(root, issuer, False)),
        as_issuer(account.SetAdministrator(issuer, issuer, False)),
        as_root(account.CloseAccount(root, issuer, "")),
        as_root(account.SetAdministrator(root, plain, False)),
    ]
    reappointment = as_root(account.SetAdministrator(root, issuer, True))
    for ending, rules_version in product(endings, VERSIONS):
        driver.rules_version = rules_version
        with driver.trial():
            for command in (*backups, ending, *backups, reappointment, *backups):
                driver.finish(command)
    driver.do(endings[0])
    driver.take(Event.SNAPSHOT)


def moderated_messages(driver: Driver) -> None:
    """Let each role delete the messages of each, under both versions of the rules."""
    users = driver.create_users("owner", "moderator", "colleague", "member")
    chat_id = driver.create_chat(*users)
    for user in users[1:3]:
        driver.do(chat.Manage(users[0], chat_id, driver.unique(), "moderator", user))
    seqs = [driver.send(user, chat_id) for user in users]
    for rules_version in VERSIONS:
        driver.rules_version = rules_version
        pairs = product(users, seqs)
        driver.try_each(chat.SendAbout(user, chat_id, driver.unique(), "delete", seq, "") for user, seq in pairs)


def reset_codes(driver: Driver, granted_under: int, ended_under: int) -> None:
    """End an issuer's role in every way, twice, beside another administrator's code. The role is given back."""
    root, issuer, ann, bob, plain = driver.register("root", "issuer", "ann", "bob", "plain")
    as_root = partial(InSession, driver.log_in(root))
    as_issuer = partial(InSession, driver.log_in(issuer))
    for user in (root, issuer):
        driver.do(as_root(account.SetAdministrator(root, user, True)))

    def issue_and_end(ending: account.Command) -> None:
        secret = driver.unique()
        issue = as_issuer(account.IssueResetCode(issuer, ann, secret))
        driver.rules_version = granted_under
        driver.finish(issue)
        driver.do(as_root(account.IssueResetCode(root, bob, secret)))

        driver.rules_version = ended_under
        driver.finish(ending)
        driver.do(as_root(account.SetAdministrator(root, issuer, True)))
        driver.do(issue)  # a late retry
        for name in ("ann", "bob"):
            driver.do(account.RedeemResetCode(name, secret, driver.unique()))

    endings = [
        as_root(account.SetAdministrator(root, issuer, False)),
        as_issuer(account.SetAdministrator(issuer, issuer, False)),
        as_root(account.CloseAccount(root, issuer, "")),
        as_issuer(account.CloseAccount(issuer, issuer, PASSWORD)),
        as_root(account.SetAdministrator(root, plain, False)),
        as_root(account.CloseAccount(root, plain, "")),
    ]
    for ending in endings:
        with driver.trial():
            issue_and_end(ending)
            issue_and_end(ending)
    issue_and_end(endings[0])
    driver.take(Event.SNAPSHOT)


def invitations(driver: Driver, granted_under: int, ended_under: int) -> None:
    """Ban a member whose invitees have every other reason to be admitted, or none, with several step limits."""
    owner, moderator, sender, other, former = driver.create_users("owner", "moderator", "sender", "other", "former")
    only, first, last, unrelated, joined = driver.create_users("only", "first", "last", "unrelated", "joined")
    chats = [driver.create_chat(owner, moderator, sender, other, former) for _ in ("with the ban", "without it")]
    driver.rules_version = granted_under
    for chat_id in chats:
        writes: list[chat.WriteOnChat] = [
            chat.Manage(owner, chat_id, "", "moderator", moderator),
            chat.Leave(owner, chat_id, ""),
            chat.Invite(sender, chat_id, "", owner),
            chat.MakePrivate(moderator, chat_id, ""),
            chat.Leave(former, chat_id, ""),
            *(chat.Invite(inviter, chat_id, "", last) for inviter in (other, moderator)),
            *(chat.Invite(sender, chat_id, "", user) for user in (former, only, only, first, last, joined)),
            *(chat.Invite(other, chat_id, "", user) for user in (first, unrelated, joined)),
            chat.Join(joined, chat_id, ""),
        ]
        for write in writes:
            driver.do(write._replace(txn_id=driver.unique()))
    driver.take(Event.COMPARE_STATES)
    driver.take(Event.SNAPSHOT)

    chat_id = chats[0]
    for step_limit in (0, 2 * WITHDRAWAL_UNITS - 1, 2 * WITHDRAWAL_UNITS, 5 * WITHDRAWAL_UNITS, 1):
        driver.step_limit = step_limit
        with driver.trial():
            driver.rules_version = ended_under
            driver.finish(chat.Manage(moderator, chat_id, driver.unique(), "ban", sender))
            driver.rules_version = chat.RULES_V7
            for kind, user in (("ban", sender), ("unban", sender), ("ban", chat.OWN_RIGHT), ("ban", other)):
                driver.finish(chat.Manage(moderator, chat_id, driver.unique(), kind, user))
            for user in (owner, former, only, first, last, unrelated):
                driver.do(chat.Join(user, chat_id, driver.unique()))

    for user in (owner, last):
        driver.finish(account.CloseAccount(user, user, ""))
    driver.do(chat.Manage(moderator, chat_id, driver.unique(), "ban", sender))  # by the successor, and abandoned
    driver.take(Event.COMPARE_STATES)
    driver.finish(account.DeleteChat(moderator, chat_id))


def replaced_limit(driver: Driver) -> None:
    owner, guest, *inviters = driver.create_users(*(driver.unique() for _ in range(chat.MAX_REPLACED + 4)))
    chat_id = driver.create_chat(owner, *inviters)
    for inviter in inviters:
        driver.finish(chat.Invite(inviter, chat_id, driver.unique(), guest))
    for inviter in reversed(inviters):
        driver.finish(chat.Manage(owner, chat_id, driver.unique(), "ban", inviter))
