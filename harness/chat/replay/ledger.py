"""Pairs the requests of clients with the committed writes that they ask for."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import chain
from typing import Any, Generic, Literal, TypeAlias, TypeVar

from harness.chat.replay import api_model
from harness.chat.replay.api_model import ANY, Json, Question, ask, matches, problem
from harness.chat.replay.differences import contrast, shortened
from harness.chat.replay.specified_log import CommittedWrite, SpecifiedLog, indices_before
from impl.chat.secrets import digest_of
from impl.http import header_formats, problems
from spec import chat
from spec.chat import account_types as account
from spec.chat.sessions import password_of

Outcome: TypeAlias = Literal["done", "refused", "not done", "unknown"]

_REFUSALS = (401, 403, 404, 409)
"""The statuses that depend on the replicated state, except for the problems in ``_GUARDS``."""

_GUARDS = (problems.REACHABLE.type, problems.FOREIGN_PAGE.type)

PROPOSED_BY_NODES = (account.UseSession, account.CorrectClock, account.AskForSessions, account.OfferClaim)

_SET_A_PASSWORD = (account.Register, account.SetPassword, account.ResetPassword, account.RedeemResetCode)


@dataclass(eq=False)
class Part:
    """One message of a batch, or the whole of any other HTTP request."""

    question: Question
    begin_s: float
    commands: tuple[Any, ...] = ()
    outcome: Outcome = "unknown"
    response: Json = field(default_factory=dict)  # the body and "status"

    @property
    def has_txn_id(self) -> bool:
        """Whether the client chose a transaction id."""
        return bool(self.commands) and getattr(self.commands[0], "txn_id", ANY) is not ANY

    def allows(self, write: CommittedWrite) -> bool:
        """Return whether what the client was told, if anything, leaves room for this committed write."""
        if self.outcome in ("done", "unknown"):
            return True
        if self.outcome == "not done":
            return False
        return isinstance(write.reply, chat.Rejected | account.DoneInPart) or len(self.commands) > 1

    def response_with_digests(self) -> Json:
        """Return the response with each secret in the form that ``api_model.response_to_write`` gives it."""
        found = dict(self.response)
        if "token" in found:
            session_id, secret = header_formats.read_token(found["token"])
            found["token"] = session_id, digest_of(secret)
        if "code" in found:
            found["code"] = digest_of(found["code"])
        return found

    def describe(self, batch: Sequence[Part], *, has_ended: bool = True) -> str:
        """Describe the request and its response on one line. ``batch`` has all parts of the request."""
        request = self.question.request
        asked = f"{request.method} {request.url.raw_path.decode()}"
        txn_id = next((command.txn_id for command in self.commands if hasattr(command, "txn_id")), None)
        notes = [f"transaction {txn_id}"] if isinstance(txn_id, str) and txn_id not in asked else []
        if len(batch) > 1:
            notes.append(f"message {batch.index(self) + 1} of {len(batch)}")
        with suppress(*Question.INVALID):
            asked += f" as {self.question.actor}"
        if notes:
            asked += f" ({', '.join(notes)})"

        body = self.response
        result = [str(body.get("status", "no response" if has_ended else "pending")), str(body.get("reason") or "")]
        result += [f"{key} {body[key]}" for key in ("seq", "as_of") if key in body]
        return f"{shortened(asked)} -> {' '.join(filter(None, result))}"


P = TypeVar("P", bound=Part)


def parts_asked_by(q: Question) -> list[tuple[Any, ...]]:
    """Return the commands of each part of a request. A query or an invalid write has one part without any."""
    with suppress(*Question.INVALID):
        if q.operation.endpoint in api_model.WRITES and q.session_id >= 0:  # an unknown token raises
            return api_model.commands_of(q) or [()]
    return [()]


def set_responses(parts: Sequence[Part], found: Json) -> None:
    """Give each part of a request its share of the response, which is the body and "status"."""
    for part, response in zip(parts, found.get("outcomes") or [found] * len(parts), strict=False):
        part.response = response
        part.outcome = _outcome_of(response)


def _outcome_of(response: Json) -> Outcome:
    status = response["status"]
    if status < 400:
        return "done"
    if status in (500, 504):
        return "unknown"
    if status in _REFUSALS and response.get("type") not in _GUARDS:
        return "refused"
    return "not done"


def _key(command: Any) -> Hashable:
    """Return fields that a request shares with its writes, and with few others."""
    if hasattr(command, "txn_id"):
        return type(command), command.txn_id
    return type(command), *(getattr(command, name, None) for name in ("actor", "chat_id", "seq", "session_id"))


def _keys_of_requests(write: CommittedWrite) -> tuple[Hashable, Hashable]:
    """The second key is that of requests which leave the transaction id to the server."""
    return _key(write.command), (type(write.command), ANY)


class Ledger(Generic[P]):
    """The requests and the committed writes of one run, and the sessions and passwords that they created."""

    def __init__(self, log: SpecifiedLog) -> None:
        self._log = log
        self._asked: defaultdict[Hashable, list[P]] = defaultdict(list)
        self._committed: defaultdict[Hashable, list[CommittedWrite]] = defaultdict(list)
        self.sessions: dict[int, account.Session] = {}  # including those that have ended
        self._usernames: dict[int, str] = {}
        self._passwords: dict[str, set[str]] = {}  # for each hash, the passwords that it may be the hash of

    def add_request(self, part: P) -> None:
        for command in part.commands:
            self._asked[_key(command)].append(part)

    def add_write(self, write: CommittedWrite) -> None:
        for key in _keys_of_requests(write):
            self._committed[key].append(write)
        if isinstance(write.reply, account.SessionOpened):
            self.sessions |= {session.session_id: session for session in self._log.states[write.log_index].sessions}
        elif isinstance(write.reply, chat.UserCreated):
            self._usernames[write.reply.user_id] = write.command.username

    def learn_password(self, write: CommittedWrite, may_be_cause: Callable[[P], bool]) -> None:
        """If a write stores a password hash, note the passwords of the requests that may have caused it."""
        if isinstance(write.command, _SET_A_PASSWORD):
            questions = [part.question for part in self.askers(write) if may_be_cause(part)]
            given = {q.body.get(api_model.NEW_PASSWORDS[q.operation.endpoint]) for q in questions}
            self._passwords.setdefault(write.command.password, given)

    def write_requests(self) -> Iterator[P]:
        return chain.from_iterable(self._asked.values())

    def writes_like(self, command: Any) -> Sequence[CommittedWrite]:
        """Return the writes of a command's type that have its transaction id or, without one, its subject."""
        return self._committed[_key(command)]

    def askers(self, write: CommittedWrite) -> list[P]:
        """Return the requests that ask for a write."""
        similar = (part for key in _keys_of_requests(write) for part in self._asked.get(key, ()))
        return [part for part in similar if self._asks_for(part, write)]

    def writes_of(self, part: P) -> list[CommittedWrite]:
        """Return the writes that a request asks for."""
        return [one for asked in part.commands for one in self.writes_like(asked) if self._asks_for(part, one)]

    def earlier_attempts(self, part: P) -> list[P]:
        """Return the earlier requests with the same transaction id."""
        if not part.has_txn_id:
            return []
        command = part.commands[0]
        same = (other for other in self._asked[_key(command)] if other.commands[0][0] == command[0])
        return [other for other in same if other.begin_s < part.begin_s]

    def _asks_for(self, part: P, write: CommittedWrite) -> bool:
        """Return whether a request has the fields, session and password of a write, and began before its proposal."""
        q = part.question
        command = write.command
        if part.begin_s > write.proposed_s or q.session_id != write.session_id:
            return False
        if isinstance(command, account.LogIn) and self._usernames.get(command.user_id) != q.body.get("username"):
            return False
        unstamped = command._replace(proposed_id=0)
        if not any(type(asked) is type(command) and asked == unstamped for asked in part.commands):
            return False
        key = api_model.CHECKED_PASSWORDS.get(q.operation.endpoint)
        hashed = key and (command.before if isinstance(command, account.SetPassword) else command.password)
        return not hashed or q.body.get(key, "") in self._passwords.get(hashed, ())

    def is_early_refusal(self, part: P, state: account.State) -> bool:
        """Return whether a node in this state may give a write this response without proposing it."""
        return any(matches(part.response, refusal) for refusal in self._early_refusals(part.question, state))

    def _early_refusals(self, q: Question, state: account.State) -> Iterator[Json]:
        name = q.operation.endpoint
        checks: list[Any] = [account.FindSession(0)] if q.session_id else []
        if name not in api_model.CHECKED_PASSWORDS:
            answers = (ask(q, state, check) for check in checks)
            yield from (answer for answer in answers if answer.get("reason") == "session-ended")
            return

        if name == "log_in":
            user_id = next((user.user_id for user in state.chat.users if user.username == q.body["username"]), 0)
        else:
            user_id = q.actor
            checks += [chat.LookUpUsers(user_id, ()), account.FindAccount(self._usernames.get(user_id, ""))]
        hashed = password_of(state, user_id)
        given = q.body.get(api_model.CHECKED_PASSWORDS[name], "")
        if self._passwords.get(hashed) != {given} and (hashed or name == "log_in"):
            yield problem("wrong-credentials")
        answers = (ask(q, state, check) for check in checks)
        yield from (answer for answer in answers if "type" in answer)

    def explain_query(self, part: P, low: int, high: int) -> tuple[str, str, list[CommittedWrite]]:
        """Return the class, description and causes of a response that fits no index from ``low`` to ``high``."""
        found = part.response
        states = self._log.states
        chat_id = part.question.path.get("chat")
        allowed = partial(api_model.responses_to_query, part.question, found=found)
        wanted = found | next(allowed(states.between(low, high)))

        for index in indices_before(low):
            if any(matches(found, one) for one in allowed([states[index]])):
                causes = self._log.writes_at(index + 1, chat_id)[:1]
                text = f"{contrast(found, wanted)[0]}: it misses {causes[0]}, committed before the request"
                return "stale-read", text, causes
        return "query-response", *self._log.explain(found, wanted, high, lambda one: next(allowed([one])), chat_id)

    def explain_unwanted(self, write: CommittedWrite, askers: Sequence[P]) -> tuple[str, str, Sequence[P]]:
        """Return the class, description and evidence of a write that none of its ``askers`` allows."""
        if askers:
            return "false-not-done", f"{write} is committed, but its client was told that it had failed", askers[-2:]
        similar = self._asked.get(_key(write.command), [])
        detail = f"entry {write.log_index} commits {shortened(write.command)}, which no client had asked for"
        if similar and not write.session_id and all(part.question.session_id for part in similar):
            detail = f"{write} is committed without the session in which it was requested, so a logout cannot stop it"
        return "unrequested-write", detail, similar[-1:]
