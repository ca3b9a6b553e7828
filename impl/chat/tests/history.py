"""A committed log, with the specification's state and replies at each index."""

from contextlib import closing
from functools import lru_cache
from itertools import count

from telegraft.harness.chat.replay.specified_log import commands_in, execute
from telegraft.impl.chat import commands
from telegraft.impl.chat.commands.batch_entry import BatchEntry, encode_batch
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store.database import IN_MEMORY, Origin
from telegraft.impl.chat.tests.erased_words import marker
from telegraft.impl.chat.tests.logs import exported
from telegraft.impl.raft.messages import Entry
from telegraft.model_checks.conformance.chat_lockstep import stamped, to_impl
from telegraft.model_checks.conformance.chat_rules.driver import PASSWORD
from telegraft.spec import chat
from telegraft.spec.chat import account_types, service

ORIGIN = Origin("ours", 3, 7)

ANN, BOB, CAT = USERS = (1, 2, 3)
TEA, MILK = CHATS = (7, 8)


class History:
    """Its lists are indexed by log index. It begins with three users who are logged in, and two chats."""

    def __init__(self):
        self.entries = [Entry(0, 0, b"")]
        self.states = [service.initial()]
        self.replies = [[]]
        self._term = 1
        self._numbers = count()

        for name in ("ann", "bob", "cat"):
            self.write(account_types.Register(self.unique(), name, PASSWORD))
        for user in USERS:
            self.write(account_types.LogIn(user, PASSWORD, self.unique(), "phone"))
        for name in ("tea", "milk"):
            self.write(chat.CreateChat(ANN, self.unique(), name))
        for chat_id in CHATS:
            for text in ("tea", "tea with milk for @bob", "th\u00e9 or tea"):
                self.post(text, chat_id)
            self.write(chat.Join(BOB, chat_id, self.unique()))
            self.write(chat.SendAbout(BOB, chat_id, self.unique(), "reply", 2, "more tea"))

    @property
    def last_index(self):
        return len(self.entries) - 1

    @property
    def state(self):
        return self.states[-1]

    def term_at(self, index):
        return self.entries[index].term

    def unique(self):
        return f"t{next(self._numbers)}"

    def session_of(self, user):
        return next((session.session_id for session in self.state.sessions if session.user_id == user), 0)

    def in_session(self, request):
        session_id = self.session_of(getattr(request, "actor", 0))
        return account_types.InSession(session_id, request) if session_id else request

    def write(self, request, later_ms=0, step_limit=0, rules_version=chat.RULES_V11):
        """Append a write, and return its specified reply."""
        write = self._translated(stamped(request, self._stamp(later_ms)))
        (reply,) = self._append(commands.encode_command(commands.with_step_limit(write, step_limit, rules_version)))
        return reply

    def write_batch(self, requests):
        self._append(encode_batch(BatchEntry(tuple(map(self._translated, requests)), self._stamp(0))))

    def post(self, text="tea", chat_id=TEA):
        return self.write(chat.Send(ANN, chat_id, self.unique(), text))

    def delete(self, seq):
        self.write(chat.SendAbout(ANN, TEA, self.unique(), "delete", seq, ""))

    def begin_term(self):
        self._term += 1
        self._append(b"")

    def snapshot_at(self, index):
        """Return the blocks that a replica exports which has had no faults."""
        return _snapshot_after(tuple(self.entries[1 : index + 1]))

    def _stamp(self, later_ms):
        return (self.state.chat.stamp_ms + later_ms) << chat.TIME_SHIFT

    def _translated(self, request):
        if isinstance(request, chat.Send):
            request = request._replace(text=f"{request.text} {marker(request.txn_id)}")
        return to_impl(self.in_session(request))

    def _append(self, payload):
        entry = Entry(self.last_index + 1, self._term, payload)
        state = self.state
        replies = []
        for command in commands_in(entry):
            state, reply = execute(state, *command)
            replies.append(reply)

        self.entries.append(entry)
        self.states.append(state)
        self.replies.append(replies)
        return replies


@lru_cache(maxsize=8)
def _snapshot_after(entries):
    with closing(ChatStateMachine.open(IN_MEMORY, ORIGIN)) as machine:
        machine.apply(entries)
        return exported(machine)
