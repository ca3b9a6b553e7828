"""What users rely on in join links, push subscriptions and notifications holds throughout random programs.

A promise compares what users were told by earlier responses with the responses that they get now. It reads no state and
uses no rule, so it judges the specification and the state machine separately, and finds a mistake that both share.
"""

from collections import Counter
from itertools import count, product
from random import Random

import pytest

from telegraft.impl.chat import commands
from telegraft.impl.chat.tests.empty_machine import empty_machine
from telegraft.impl.raft.messages import Entry
from telegraft.model_checks.conformance.chat_lockstep import request_of, stamped, to_impl, to_spec
from telegraft.model_checks.mutants import Bug, injected, wrap
from telegraft.spec import chat
from telegraft.spec.chat import account_types as account
from telegraft.spec.chat import notifications, service, user_views
from telegraft.spec.chat.account_rules import administrators, join_links, push, sessions

pytestmark = pytest.mark.long

NAMES = ("root", "ann", "bob")
USERS = ROOT, ANN, BOB = (1, 2, 3)
PASSWORD = "hash"
EVERYTHING = chat.Page(0, 1000)


class Specification:
    def __init__(self):
        self.state = service.initial()

    def execute(self, command):
        self.state, reply = service.apply(self.state, command)
        return reply


class StateMachine:
    def __init__(self):
        self.machine = empty_machine()

    def execute(self, command):
        request = to_impl(command)
        if not commands.is_write(request):
            return to_spec(self.machine.query(request))
        payload = commands.encode_command(commands.with_step_limit(request, 0, commands.RULES_V11))
        (reply,) = self.machine.apply([Entry(self.machine.applied_index + 1, 1, payload)], commit=False)
        return to_spec(reply)


class Observer:
    """Runs commands, and remembers what was acknowledged."""

    def __init__(self, side):
        self.side = side
        self.now_ms = 0
        self.names = map("t{}".format, count())
        self.logins = {}  # the newest session, by user
        self.links = {}  # the command, by link id
        self.ends_ms = {}  # by link id
        self.endpoints = {}  # the session that subscribed last
        self.reached = Counter()

        for name in NAMES:
            self.do(account.Register("t", name, PASSWORD))
        self.chats = [self.do(chat.CreateChat(ROOT, next(self.names), "tea")).chat_id for _ in range(2)]
        for user, chat_id in product(USERS, self.chats):
            self.do(chat.Join(user, chat_id, "join"))
        self.do(chat.MakePrivate(ROOT, self.chats[0], "private"))
        self.chats.append(self.do(chat.OpenDirect(ANN, "direct", BOB)).chat_id)
        for user in (ROOT, ANN):
            self.do(account.SetAdministrator(ROOT, user, True))
        self.do(account.SetRegistration(ROOT, False))

    def do(self, command):
        """Execute a command. One with an actor is sent in that user's session, after a login if necessary."""
        request = request_of(command)
        if hasattr(command, "actor"):
            if not self.is_open(self.logins.get(command.actor, 0)):
                self.do(account.LogIn(command.actor, PASSWORD, next(self.names), ""))
            command = account.InSession(self.logins[command.actor], command)
        if hasattr(request, "proposed_id"):
            command = stamped(command, self.now_ms << chat.TIME_SHIFT)

        reply = self.side.execute(command)
        if not isinstance(reply, chat.Rejected):
            self.remember(request, reply)
        return reply

    def remember(self, request, reply):
        match request:
            case account.LogIn():
                self.logins[request.user_id] = reply.session_id
            case account.SubscribePush():
                self.endpoints[request.endpoint] = self.logins[request.actor]
            case account.CreateJoinLink():
                self.links[reply.link_id] = request
                self.ends_ms[reply.link_id] = self.now_ms + request.lasts_ms
            case account.RevokeJoinLink():
                self.ends_ms[request.link_id] = 0
            case account.SetAdministrator(is_one=False) | account.ResetPassword():
                self.end_links_of(request.user_id)
            case account.EndOtherSessions():
                self.end_links_of(request.actor)
            case chat.Manage(kind="remove") if isinstance(reply, chat.Posted) and request.chat_id == self.chats[0]:
                for link_id, link in self.links.items():
                    self.links[link_id] = link._replace(chat_ids=tuple({*link.chat_ids} - {request.chat_id}))

    def end_links_of(self, issuer):
        self.ends_ms |= {link_id: 0 for link_id, link in self.links.items() if link.actor == issuer}

    def is_open(self, session_id):
        return bool(self.do(account.FindSession(session_id)).items)

    def chats_of(self, user):
        return {each.chat_id: each for each in self.do(user_views.ListOwnChats(user, EVERYTHING)).items}

    def register(self, link):
        return self.do(account.RegisterByLink("t", next(self.names), PASSWORD, link.secret))

    def notified(self, user, chat_id):
        """Return how many messages notify a member, and the number of the newest."""
        summary = self.do(user_views.FindOwnChat(user, chat_id))
        return summary.notifications, summary.last_notification.seq if summary.last_notification else 0


# --- the promises, each for one user ---------------------------------------------------------------------------


def ended_link_registers_nobody(observer, user):
    for link_id, link in observer.links.items():
        if link.actor == user and observer.ends_ms[link_id] <= observer.now_ms:
            wrong = chat.Rejected("invalid-join-link", 0)
            assert observer.register(link) == observer.do(account.FindJoinLink(link.secret)) == wrong
            observer.reached["expired link" if observer.ends_ms[link_id] else "withdrawn link"] += 1


def link_admits_only_to_its_chats(observer, user):
    for link_id, link in observer.links.items():
        if link.actor == user and observer.now_ms < observer.ends_ms[link_id]:
            offered = {each.chat_id for each in observer.do(account.FindJoinLink(link.secret)).chats}
            newcomer = observer.register(link).user_id
            assert observer.chats_of(newcomer).keys() == offered == observer.chats_of(user).keys() & link.chat_ids

            private = observer.chats[0]
            is_admitted = not isinstance(observer.do(chat.Join(newcomer, private, "t")), chat.Rejected)
            assert is_admitted == (private in offered)
            observer.reached["all chats" if offered == {*link.chat_ids} else "fewer chats"] += 1


def no_subscription_outlives_its_session(observer, _user):
    for subscription in observer.do(account.ListPushSubscriptions(EVERYTHING)).items:
        assert observer.is_open(subscription.session_id)
        assert observer.endpoints[subscription.endpoint] == subscription.session_id
        observer.reached["subscription"] += 1
    if not all(map(observer.is_open, observer.endpoints.values())):
        observer.reached["ended session"] += 1


def higher_level_never_notifies_less(observer, user):
    for chat_id, summary in observer.chats_of(user).items():
        results = []
        for level in ("none", "addressed", "all"):
            observer.do(user_views.SetNotificationLevel(user, chat_id, level))
            results.append(observer.notified(user, chat_id))
        observer.do(user_views.SetNotificationLevel(user, chat_id, summary.notify))

        counts, newest = zip(*results, strict=True)
        assert 0 == counts[0] <= counts[1] <= counts[2] <= summary.unread
        assert 0 == newest[0] <= newest[1] <= newest[2]
        if len(set(counts)) == len(counts):
            observer.reached["three different counts"] += 1


def own_messages_never_notify(observer, user):
    text = f"@all @{NAMES[user - 1]}"
    for chat_id in observer.chats_of(user):
        before = observer.notified(user, chat_id)
        seq = observer.do(chat.Send(user, chat_id, next(observer.names), text)).seq
        observer.do(chat.SendAbout(user, chat_id, next(observer.names), "reply", seq, text))
        assert observer.notified(user, chat_id) == before


def alert_notifies_the_creator_of_its_webhook(observer, user):
    for chat_id, summary in observer.chats_of(user).items():
        token = observer.do(account.MakeToken(user, next(observer.names), "CI", True, chat_id, 0, scope="webhook"))
        alert = chat.SendAsBot(user, chat_id, next(observer.names), "@channel")
        seq = observer.do(account.InSession(token.session_id, alert)).seq
        observer.do(account.EndSession(user, token.session_id))
        assert observer.notified(user, chat_id) == ((0, 0) if summary.muted else (summary.notifications + 1, seq))


PROMISES = (
    ended_link_registers_nobody,
    link_admits_only_to_its_chats,
    no_subscription_outlives_its_session,
    higher_level_never_notifies_less,
    own_messages_never_notify,
    alert_notifies_the_creator_of_its_webhook,
)


def random_command(observer, random):
    user = random.choice(USERS)
    chat_id = random.choice(observer.chats)
    name = next(observer.names)
    text = random.choice(("tea", "tea", "@ann", "@bob", "@here"))
    seq = observer.do(user_views.FindOwnChat(user, chat_id)).as_of - random.randrange(4)
    linked = tuple(random.sample(observer.chats[:2], random.randint(0, 2)))

    weighted = [
        (chat.Send(user, chat_id, name, text), 6),
        (chat.SendAbout(user, chat_id, name, random.choice(chat.ABOUT), seq, text), 6),
        (chat.Leave(user, chat_id, name), 3),
        (chat.Join(user, chat_id, name), 3),
        (chat.Manage(ROOT, chat_id, name, "remove", user), 1),
        (user_views.MoveMarker(user, chat_id, seq), 2),
        (user_views.SetNotificationLevel(user, chat_id, random.choice(notifications.LEVELS)), 3),
        (account.CreateJoinLink(user, name, "", linked, random.choice((1, 10, 100))), 6),
        (account.RevokeJoinLink(user, max(observer.links, default=0)), 1),
        (account.SetAdministrator(ROOT, ANN, random.random() < 0.6), 6),
        (account.SubscribePush(user, random.choice(("phone", "laptop")), "a", "b", "c"), 4),
        (account.LogIn(user, PASSWORD, name, ""), 1),
        (account.EndSession(user, observer.logins[user]), 1),
        (account.EndOtherSessions(user), 1),
        (account.ResetPassword(ROOT, user, PASSWORD), 1),
    ]
    return random.choices(*zip(*weighted, strict=True))[0]


def run_programs(side, *promises):
    reached = Counter()
    for seed in range(5):
        random = Random(seed)
        observer = Observer(side())
        for _ in range(120):
            observer.now_ms += 1
            observer.do(random_command(observer, random))
            # Checking a promise sends commands too, so one at a time leaves most of the program random.
            promise = random.choice(PROMISES)
            user = random.choice(USERS)
            if promise in promises:
                promise(observer, user)
        reached += observer.reached
    return reached


@pytest.mark.parametrize("side", [Specification, StateMachine])
def test_promises_hold_in_programs_that_reach_every_situation(side):
    links = {"expired link", "withdrawn link", "all chats", "fewer chats"}
    assert run_programs(side, *PROMISES).keys() == {*links, "subscription", "ended session", "three different counts"}


def with_links_kept(demote, state, user):
    return demote(state, user)._replace(join_links=state.join_links)


def all_named_chats(_, state, link):
    return [chat.chat_of(state.chat, chat_id) for chat_id in link.chat_ids]


@pytest.mark.parametrize(
    ("promise", "module", "function", "wrong"),
    [
        (ended_link_registers_nobody, join_links, "unexpired", lambda _, state: state.join_links),
        (ended_link_registers_nobody, join_links, "revoke", lambda _, state, command: (state, account.Done())),
        (ended_link_registers_nobody, administrators, "demote", with_links_kept),
        (ended_link_registers_nobody, sessions, "without_issued", lambda _, state, user: state),
        (link_admits_only_to_its_chats, join_links, "chats_of", all_named_chats),
        (no_subscription_outlives_its_session, push, "without_ended", lambda _, state: state),
        (higher_level_never_notifies_less, notifications, "unread_messages", lambda unread, *about: unread(*about)[1:]),
        (own_messages_never_notify, notifications, "is_own", lambda *_: False),
        (alert_notifies_the_creator_of_its_webhook, chat.chats, "bot_of", lambda *_: ""),
    ],
)
def test_promise_fails_without_its_rule(promise, module, function, wrong):
    with injected(Bug(function, "", (wrap(module, function, wrong),))), pytest.raises(AssertionError):
        run_programs(Specification, promise)
