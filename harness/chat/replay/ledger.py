"""Pairs the requests of clients with the committed writes that they ask for.

Apart from the writes of guests, only the entries that nodes add by themselves need no request. They offer a claim,
correct the clock, expire uploads, or keep sessions and log time current. Those of earlier releases also require logins.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Hashable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import chain
from typing import Any, Literal, TypeAlias

from telegraft.harness.chat.replay import api_model
from telegraft.harness.chat.replay.api_model import ANY, Json, Question, ask, matches, problem
from telegraft.harness.chat.replay.differences import contrast, shortened
from telegraft.harness.chat.replay.specified_log import CommittedWrite, SpecifiedLog, indices_before
from telegraft.impl.chat.secrets import digest_of
from telegraft.impl.http import header_formats, problems
from telegraft.spec import chat
from telegraft.spec.chat import account_types as account
from telegraft.spec.chat.account_rules.sessions import password_of
from telegraft.spec.chat.file_types import ExpireUploads

Outcome: TypeAlias = Literal["done", "refused", "not done", "unknown"]

_REFUSALS = (401, 403, 404, 409, 410, 416)
"""The statuses that depend on the replicated state, except for the problems in ``_GUARDS``."""

_GUARDS = (problems.REACHABLE.type, problems.FOREIGN_PAGE.type, problems.CHANGE_REFUSED.type, problems.PUSH_OFF.type)

PROPOSED_BY_NODES = (
    account.UseSession,
    account.CorrectClock,
    account.AskForSessions,
    account.OfferClaim,
    ExpireUploads,
)

_SET_A_PASSWORD = (
    account.Register,
    account.RegisterByLink,
    account.SetPassword,
    account.ResetPassword,
    account.RedeemResetCode,
)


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
        """Return whether the request's outcome is consistent with its having committed ``write``."""
        if self.outcome in ("done", "unknown"):
            return True
        if self.outcome == "not done":
            return False

        # The request was refused. It may still have committed a command that was rejected, a partial step before the
        # refusal, or the first of several commands.
        return isinstance(write.reply, chat.Rejected | account.DoneInPart) or len(self.commands) > 1

    def response_with_digests(self) -> Json:
        """Return the response with each secret in the form that ``api_model.response_to_write`` gives it."""
        response = dict(self.response)
        if "token" in response:
            session_id, secret = header_formats.read_token(response["token"])
            response["token"] = session_id, digest_of(secret)
        if "code" in response:
            response["code"] = digest_of(response["code"])
        if "secret" in response:
            digest = digest_of(response["secret"])
            response["path"] = response.get("path", "").replace(response["secret"], digest)
            response["secret"] = digest
        return response

    def describe(self, batch: Sequence[Part], *, has_ended: bool = True) -> str:
        """Describe the request and its response on one line. ``batch`` has all parts of the request."""
        return f"{self._describe_request(batch)} -> {self._describe_response(has_ended)}"

    def _describe_request(self, batch: Sequence[Part]) -> str:
        """Return the request's method, path and user, with its transaction id and position in ``batch``, if any."""
        request = self.question.request
        text = f"{request.method} {request.url.raw_path.decode()}"

        notes = []
        txn_id = next((command.txn_id for command in self.commands if hasattr(command, "txn_id")), None)
        if isinstance(txn_id, str) and txn_id not in text:
            notes.append(f"transaction {txn_id}")
        if len(batch) > 1:
            notes.append(f"message {batch.index(self) + 1} of {len(batch)}")

        with suppress(*Question.INVALID):
            text += f" as {self.question.actor}"
        if notes:
            text += f" ({', '.join(notes)})"
        return shortened(text)

    def _describe_response(self, has_ended: bool) -> str:
        """Return the response's status and main fields as text, or say that there is no response."""
        body = self.response
        if "status" not in body:
            return "no response" if has_ended else "pending"

        words = [str(body["status"])]
        if body.get("reason"):
            words.append(str(body["reason"]))
        words += [f"{key} {body[key]}" for key in ("seq", "as_of") if key in body]
        if body.get("detail"):
            words.append(f'"{shortened(body["detail"])}"')
        return " ".join(words)


def parts_asked_by(q: Question) -> list[tuple[Any, ...]]:
    """Return the commands that a request may commit: one tuple per message of a batch, or else a single tuple.

    The tuple is empty for a query or an invalid write.
    """
    if q.operation.endpoint not in api_model.WRITES:
        return [()]
    try:
        _ = q.session_id  # raises for an unknown token
        return api_model.commands_of(q) or [()]
    except Question.INVALID:
        return [()]


def set_responses(parts: Sequence[Part], response: Json) -> None:
    """Store the response and outcome in each part of a request. ``response`` is the JSON body plus a "status" key."""
    shares = response.get("outcomes") or [response] * len(parts)
    for part, share in zip(parts, shares, strict=False):
        part.response = share
        part.outcome = _outcome_of(share)


def _outcome_of(response: Json) -> Outcome:
    """Classify a response by what it tells the client about the effect of its request."""
    status = response["status"]
    if status < 400:
        return "done"
    if status in (500, 504):  # after an internal error or a timeout, the write may or may not be committed
        return "unknown"
    if status in _REFUSALS and response.get("type") not in _GUARDS:
        return "refused"
    return "not done"


def _requested_type(command: Any) -> type:
    """Return the type that a command has in ``api_model``.

    A webhook's ``Send`` is committed as ``SendAsBot``.
    """
    return chat.Send if isinstance(command, chat.SendAsBot) else type(command)


def _key(command: Any) -> Hashable:
    """Return the key under which matching requests and writes are indexed. Unrelated commands may share a key."""
    if hasattr(command, "txn_id"):
        return _requested_type(command), command.txn_id
    subject = [getattr(command, name, None) for name in ("actor", "chat_id", "seq", "session_id", "number")]
    return type(command), *subject  # type: ignore[return-value]  # a class is hashable


def _keys_of_requests(write: CommittedWrite) -> tuple[Hashable, Hashable]:
    """Return the index keys of the requests that may have caused a write: with its transaction id, and without one."""
    return _key(write.command), (_requested_type(write.command), ANY)


class Ledger[P: Part]:
    """The requests and the committed writes of one run, and the sessions and passwords that they created."""

    def __init__(self, log: SpecifiedLog) -> None:
        self._log = log
        self._asked: defaultdict[Hashable, list[P]] = defaultdict(list)
        self._committed: defaultdict[Hashable, list[CommittedWrite]] = defaultdict(list)
        self.sessions: dict[int, account.Session] = {}  # including those that have ended
        self._usernames: dict[int, str] = {}
        self._passwords: dict[str, Collection[str]] = {}  # for each hash, the passwords that it may be the hash of

    def add_request(self, part: P) -> None:
        for command in part.commands:
            self._asked[_key(command)].append(part)

    def add_write(self, write: CommittedWrite) -> None:
        """Index a committed write, and remember the session or user that it created."""
        for key in _keys_of_requests(write):
            self._committed[key].append(write)

        if isinstance(write.reply, account.SessionOpened):
            self.sessions |= {session.session_id: session for session in self._log.states[write.log_index].sessions}
        elif isinstance(write.reply, chat.UserCreated):
            self._usernames[write.reply.user_id] = write.command.username

    def learn_password(self, write: CommittedWrite, may_be_cause: Callable[[P], bool]) -> None:
        """If a write stores a password hash, note the passwords of the requests that may have caused it."""
        if isinstance(write.command, _SET_A_PASSWORD) and write.command.password:  # an ended link gets no hash
            questions = [part.question for part in self.askers(write) if may_be_cause(part)]
            passwords = {q.body.get(api_model.NEW_PASSWORDS[q.operation.endpoint]) for q in questions}
            self._passwords.setdefault(write.command.password, passwords)

    def allow_any_password(self, write: CommittedWrite) -> None:
        """If a write stores a password hash, note that its password is not recorded."""
        if isinstance(write.command, _SET_A_PASSWORD) and write.command.password:
            self._passwords[write.command.password] = [ANY]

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
        writes: list[CommittedWrite] = []
        for command in part.commands:
            writes += [write for write in self.writes_like(command) if self._asks_for(part, write)]
        return writes

    def earlier_attempts(self, part: P) -> list[P]:
        """Return the earlier requests with the same transaction id."""
        if not part.has_txn_id:
            return []
        command = part.commands[0]
        # The first field is the actor. A registration has none, and begins with its transaction id.
        same = (other for other in self._asked[_key(command)] if other.commands[0][0] == command[0])
        return [other for other in same if other.begin_s < part.begin_s]

    def _asks_for(self, part: P, write: CommittedWrite) -> bool:
        """Return whether a request may have caused a write.

        It must have begun before the write was proposed, and have the same session, command fields and password.
        """
        question = part.question
        command = write.command
        if part.begin_s > write.proposed_s or question.session_id != write.session_id:
            return False
        if isinstance(command, account.LogIn) and self._usernames.get(command.user_id) != question.body.get("username"):
            return False

        # Only the leader sets ``proposed_id``. Types are compared because named tuples are equal if their fields are.
        unstamped = command._replace(proposed_id=0)
        kind = _requested_type(command)
        if not any(type(requested) is kind and requested == unstamped for requested in part.commands):
            return False
        return self._has_password_for(question, command)

    def _has_password_for(self, q: Question, command: Any) -> bool:
        """Return whether a request has the password of the hash that a command was checked against, if any."""
        key = api_model.CHECKED_PASSWORDS.get(q.operation.endpoint)
        if key is None:
            return True
        hashed = command.before if isinstance(command, account.SetPassword) else command.password
        return not hashed or q.body.get(key, "") in self._passwords.get(hashed, ())

    def is_early_refusal(self, part: P, state: account.State) -> bool:
        """Return whether a node in this state may give a write this response without proposing it."""
        if not part.question.session_id and part.response.get("reason") == "session-needed":
            return state.needs_sessions and not isinstance(part.commands[0], account.OPEN_TO_ALL)
        return any(matches(part.response, refusal) for refusal in self._early_refusals(part.question, state))

    def _early_refusals(self, q: Question, state: account.State) -> Iterator[Json]:
        """Yield the authentication errors with which a node in this state may refuse a write before proposing it."""
        if q.operation.endpoint in api_model.CHECKED_PASSWORDS:
            yield from self._password_refusals(q, state)
        elif q.operation.endpoint == "subscribe_push":  # the caller must be allowed to learn whether push is off
            if refusal := api_model.QUERIES["push_settings"](q, state):
                yield refusal
        elif q.session_id:
            answer = ask(q, state, account.FindJoinLink(""))  # any query shows whether the session has ended
            looks_up_link = q.operation.endpoint == "create_user" and "join_secret" in q.body
            if answer["reason"] == "session-ended" or (looks_up_link and answer["reason"] == "out-of-scope"):
                yield answer

    def _password_refusals(self, q: Question, state: account.State) -> Iterator[Json]:
        """Yield the refusals that a node may give while it looks up an account and verifies its password."""
        is_login = q.operation.endpoint == "log_in"
        lookups: list[Any] = []
        if q.session_id:
            lookups.append(account.FindSession(0))  # any query shows whether the session has ended
        if is_login:
            user_id = next((user.user_id for user in state.chat.users if user.username == q.body["username"]), 0)
        else:
            user_id = q.actor
            lookups += [chat.LookUpUsers(user_id, ()), account.FindAccount(self._usernames.get(user_id, ""))]

        # A user without a password cannot log in, but needs none for anything else.
        hashed = password_of(state, user_id)
        password = q.body.get(api_model.CHECKED_PASSWORDS[q.operation.endpoint], "")
        is_certainly_right = self._passwords.get(hashed) == {password}
        if not is_certainly_right and (hashed or is_login):
            yield problem("wrong-credentials")

        for lookup in lookups:
            answer = ask(q, state, lookup)
            if "type" in answer:  # only an error response has a problem type
                yield answer

    def explain_query(self, part: P, low: int, high: int) -> tuple[str, str, list[CommittedWrite]]:
        """Explain a query response that matches no state from log index ``low`` to ``high``.

        Return the name of the anomaly, a description, and the writes that the response fails to reflect.
        """
        response = part.response
        states = self._log.states
        chat_id = part.question.path.get("chat")
        allowed_in = partial(api_model.responses_to_query, part.question, response=response)
        expected = response | next(allowed_in(states.between(low, high)))

        # A response that matches an older state is a stale read. Any other is simply wrong.
        for index in indices_before(low):
            if any(matches(response, allowed) for allowed in allowed_in([states[index]])):
                causes = self._log.writes_at(index + 1, chat_id)[:1]
                difference, _ = contrast(response, expected)
                return "stale-read", f"{difference}: it misses {causes[0]}, committed before the request", causes

        text, causes = self._log.explain(response, expected, high, lambda state: next(allowed_in([state])), chat_id)
        return "query-response", text, causes

    def explain_unwanted(self, write: CommittedWrite, askers: Sequence[P]) -> tuple[str, str, Sequence[P]]:
        """Explain a committed write that nobody requested, or whose requests (``askers``) were all reported as failed.

        Return the name of the anomaly, a description, and the requests to show as evidence.
        """
        if askers:
            return "false-not-done", f"{write} is committed, but its client was told that it had failed", askers[-2:]

        similar = self._asked.get(_key(write.command), [])
        detail = f"entry {write.log_index} commits {shortened(write.command)}, which no client had asked for"
        if similar and not write.session_id and all(part.question.session_id for part in similar):
            detail = f"{write} is committed without the session in which it was requested, so a logout cannot stop it"
        return "unrequested-write", detail, similar[-1:]
