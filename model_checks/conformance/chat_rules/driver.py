"""The interface through which scenarios take steps. It stamps their writes as a leader does, and records the trace."""

from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import Any, TypeAlias

from telegraft.model_checks.conformance.chat_lockstep import request_of, stamped
from telegraft.model_checks.conformance.chat_rules import steps
from telegraft.model_checks.conformance.chat_rules.branches import BranchCoverage
from telegraft.model_checks.conformance.chat_rules.executor import Executor
from telegraft.model_checks.conformance.chat_rules.steps import Event, Step
from telegraft.spec import chat
from telegraft.spec.chat.account_types import (
    Command,
    DoneInPart,
    InSession,
    LogIn,
    MakeToken,
    Register,
    Session,
    SetAdministrator,
    State,
    SubscribePush,
)
from telegraft.spec.chat.file_types import BeginUpload, PutChunk, SendFiles
from telegraft.spec.chat.files import CHUNK_BYTES

PASSWORD = "hash"

CONTENTS = b"\xef\xbb\xbf\x00\xff"
"""The bytes of a typical file. They would not survive being treated as text."""

QUOTA_BYTES = 2**30

MAX_REPEATS = 100
"""More steps than any command of a scenario needs."""


class Driver:
    """Runs one scenario. All methods that take steps raise ``Divergence``."""

    def __init__(self, coverage: BranchCoverage, counts: Counter[str]) -> None:
        self.trace: list[Step] = []
        self.step_limit = 0
        self.rules_version = chat.RULES_V11
        self.draw_interruption: Callable[[], Event | None] = lambda: None
        """Returns the event that comes before the next write, if any."""
        self._is_in_trial = False
        self._coverage = coverage
        self._counts = counts
        self._names = 0
        self._open()

    def _open(self) -> None:
        with self._coverage.recording():
            self._executor = Executor()

    def close(self) -> None:
        self._executor.close()

    @property
    def state(self) -> State:
        return self._executor.lockstep.state

    def take(self, step: Step) -> Any:
        """Execute a step, and return the response."""
        self.trace.append(step)
        self._counts.update(_command_names(step))

        # A branch does not count if the specification takes it while a scenario plans, because nothing is compared.
        with self._coverage.recording():
            return self._executor.execute(step)

    def do(self, command: Command) -> Any:
        """Execute a write or a query, and return the response."""
        if "proposed_id" in request_of(command)._fields:
            return self.write(stamped(command, self.stamp()))
        return self.take(steps.Query(command))

    def write(self, *commands: Command) -> Any:
        """Execute writes with the stamps that they have."""
        if not self._is_in_trial and (event := self.draw_interruption()):
            self.take(event)
        return self.take(steps.Write(commands, self.step_limit, self.rules_version))

    def finish(self, command: Command) -> None:
        """Repeat a command until it has done all of its work, comparing the states after each step."""
        for _ in range(MAX_REPEATS):
            reply = self.do(command)
            self.take(Event.COMPARE_STATES)
            if not isinstance(reply, DoneInPart):
                return
        raise RuntimeError(f"{command} is not done after {MAX_REPEATS} steps")

    @contextmanager
    def trial(self) -> Iterator[None]:
        """Compare the states after a block of steps, and undo these. They must not commit."""
        if self.trace[-1:] != [Event.RESTART]:
            self.take(Event.RESTART)
        start = self.state
        length = len(self.trace)

        self._is_in_trial = True
        yield
        self._is_in_trial = False

        self.take(Event.COMPARE_STATES)
        self._executor.rewind(start)
        del self.trace[length:]

    def try_each(self, commands: Iterable[Command]) -> None:
        """Execute each command in the current state. Those without an effect share a trial, which saves most time."""
        start = _without_responses(self.state)
        remaining = deque(commands)
        while remaining:
            with self.trial():
                while remaining and _without_responses(self.state) == start:
                    self.do(remaining.popleft())

    def run_each(self, scenarios: Iterable[Scenario]) -> None:
        """Run scenarios that only write and read, each from the initial state. This saves creating their databases."""
        initial = self._executor.contents()
        for scenario in scenarios:
            scenario(self)
            self.take(Event.COMMIT)
            self.take(Event.COMPARE_STATES)
            self._executor.start_over(initial)
            self.trace.clear()
            self._names = 0

    def stamp(self, later_ms: int = 0) -> int:
        """Return the id that the next write would get. As a stamp, it stays that write's id in a shrunk trace."""
        service = self.state.chat
        return max(service.last_id + 1, (service.stamp_ms + later_ms) << chat.TIME_SHIFT)

    def wait(self, duration_ms: int) -> None:
        """Let log time pass."""
        self.take(steps.WaitUntil(self.state.chat.stamp_ms + duration_ms))

    def unique(self) -> str:
        """Return a new transaction id or secret."""
        self._names += 1
        return f"t{self._names}"

    # --- shorthands for writes that succeed --------------------------------------------------------------------

    def create_users(self, *names: str) -> list[int]:
        return [self.do(chat.CreateUser(self.unique(), name)).user_id for name in names]

    def register(self, *names: str) -> list[int]:
        return [self.do(Register(self.unique(), name, PASSWORD)).user_id for name in names]

    def log_in(self, user: int) -> int:
        return int(self.do(LogIn(user, PASSWORD, self.unique(), "phone")).session_id)

    def make_token(
        self, user: int, *, may_write: bool = True, only_chat: int = 0, lasts_ms: int = 0, scope: str = ""
    ) -> int:
        command = MakeToken(user, self.unique(), "bot", may_write, only_chat, lasts_ms, scope=scope)
        return int(self.do(command).session_id)

    def make_webhook(self, user: int, chat_id: int, label: str = "CI") -> int:
        return int(self.do(MakeToken(user, self.unique(), label, True, chat_id, 0, scope="webhook")).session_id)

    def make_administrator(self, user: int) -> int:
        """Appoint the first administrator, after which callers need sessions. Return one of that user's."""
        self.do(SetAdministrator(user, user, True))
        return self.log_in(user)

    def subscribe(self, session_id: int) -> str:
        """Give a session a push subscription, and return its endpoint."""
        endpoint = self.unique()
        self.do(InSession(session_id, SubscribePush(self._session(session_id).user_id, endpoint, "a", "b", "c")))
        return endpoint

    def create_chat(self, owner: int, *members: int) -> int:
        chat_id: int = self.do(chat.CreateChat(owner, self.unique(), "tea")).chat_id
        for member in members:
            self.do(chat.Join(member, chat_id, self.unique()))
        return chat_id

    def send(self, actor: int, chat_id: int, text: str = "hello") -> int:
        """Send a text, and return its number in the chat."""
        return int(self.do(chat.Send(actor, chat_id, self.unique(), text)).seq)

    def send_as_bot(self, token_id: int, text: str = "alert") -> int:
        """Send a text with a webhook's token, and return its number in the chat."""
        token = self._session(token_id)
        command = chat.SendAsBot(token.user_id, token.only_chat, self.unique(), text)
        return int(self.do(InSession(token_id, command)).seq)

    def begin_upload(self, actor: int, chat_id: int, size: int = len(CONTENTS)) -> int:
        txn_id = self.unique()
        return int(self.do(BeginUpload(actor, chat_id, txn_id, f"{txn_id}.png", size, QUOTA_BYTES)).file_id)

    def upload(self, actor: int, chat_id: int, contents: bytes = CONTENTS) -> int:
        """Upload a whole file, and return its id."""
        file_id = self.begin_upload(actor, chat_id, len(contents))
        for number, offset in enumerate(range(0, len(contents), CHUNK_BYTES)):
            self.do(PutChunk(actor, chat_id, file_id, number, contents[offset : offset + CHUNK_BYTES]))
        return file_id

    def send_files(self, actor: int, chat_id: int, *file_ids: int, text: str = "", about: int = 0) -> int:
        """Send uploads, and return the number of their message in the chat."""
        return int(self.do(SendFiles(actor, chat_id, self.unique(), text, file_ids, about)).seq)

    def share(self, actor: int, chat_id: int) -> int:
        """Upload and send a file, and return its id."""
        file_id = self.upload(actor, chat_id)
        self.send_files(actor, chat_id, file_id)
        return file_id

    def _session(self, session_id: int) -> Session:
        return next(session for session in self.state.sessions if session.session_id == session_id)


Scenario: TypeAlias = Callable[[Driver], None]


def _without_responses(state: State) -> State:
    return state._replace(chat=state.chat._replace(responses=()))


def _command_names(step: Step) -> list[str]:
    if isinstance(step, steps.CatchUp | steps.Search | steps.CallPlugin):
        return [type(step).__name__]
    return [type(request_of(command)).__name__ for command in steps.commands_of(step)]
