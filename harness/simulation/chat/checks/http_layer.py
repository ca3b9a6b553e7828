"""Checks a response against the calls that its node made for the request (``request_work``).

- Each 429, 500, 503 and 504 has a cause.
- The node is called as the caller and in its session, with the requested consistency. A download or an export
  confirms the leader at its start, and never again.
- A token is trusted no longer than the cache allows, and its use is recorded once an hour.
"""

import math
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import httpx2

from telegraft.harness.chat.replay.api_model import CHECKED_PASSWORDS, NEW_PASSWORDS, WRITES, Json, Question
from telegraft.harness.simulation.chat.checks.api_contract import parameter_names
from telegraft.harness.simulation.chat.checks.request_work import Call, RequestWork
from telegraft.harness.simulation.chat.faults.service_errors import InjectedBug
from telegraft.harness.simulation.chat.machines import ChatCluster, ChatProcess
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.runtime.network import Socket
from telegraft.impl.api.auth.passwords import MAX_WAITING
from telegraft.impl.api.quotas import LONG_WAIT_S
from telegraft.impl.chat import commands
from telegraft.impl.chat.search_index import SearchQuery
from telegraft.impl.cli.node.node_process import NodeServer
from telegraft.impl.http import problems
from telegraft.impl.http.header_formats import REQUEST_ID_HEADER, USER_HEADER
from telegraft.impl.http.limits import LOGIN_LIMIT_PER_ACCOUNT
from telegraft.impl.node import reasons
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.spec.chat.account_rules.sessions import USE_STEP_MS

COVERAGE = ("quota: read was refused", "quota: write was refused")

SUBSCRIPTIONS = ("events", "socket", "sync")
CONFIRMED_BY = {"download_file": commands.Chunk, "export_chat": commands.OwnChat, "export_account": commands.Users}
"""The reply after which a long response goes on from the node's own state."""
THROTTLED = {*CHECKED_PASSWORDS, *NEW_PASSWORDS, "claim_administration", "join_offer"}
LOOKUPS = (commands.FindSession, commands.UseSession, commands.MayOperate, commands.MayBackUp)
"""The commands with which a node finds out who the caller is."""


@dataclass(kw_only=True)
class _Served:
    """A request, its response, and the calls between them."""

    question: Question
    response: httpx2.Response
    process: ChatProcess
    begin_s: float
    work: list[Call]

    def __post_init__(self) -> None:
        self.endpoint = self.question.operation.endpoint
        self.lookups = [call for call in self.work if isinstance(call.command, LOOKUPS)]
        self.calls = [call for call in self.work if call.command is not None and call not in self.lookups]

    @property
    def server(self) -> NodeServer:
        assert self.process.server is not None
        return self.process.server

    def outcomes(self, *kinds: type) -> list[Any]:
        """Return the replies and errors of these types. Recording the use of a session decides no request."""
        decisive = [call for call in self.work if not isinstance(call.command, commands.UseSession)]
        return [outcome for call in decisive for outcome in call.outcomes if isinstance(outcome, kinds)]


class HttpLayerCheck:
    """Observes the service of every node, and checks the responses that it is shown."""

    def __init__(self, cluster: ChatCluster, journal: Journal) -> None:
        self._cluster = cluster
        self._journal = journal
        self._work = RequestWork(cluster, journal)
        self._throttled: Counter[str] = Counter()  # the requests that may have counted as attempts, by node host
        self._write_units: Counter[str] = Counter()  # more than all writes so far can have cost, by node host

    def note_request(self, question: Question) -> None:
        operation = question.operation
        host = question.request.url.host
        if operation.endpoint in THROTTLED:
            self._throttled[host] += 1
        if operation.cost.is_write:
            self._write_units[host] += operation.cost.units + len(question.request.content)

    def violations(
        self, question: Question, response: httpx2.Response, body: Json, sock: Socket, begin_s: float
    ) -> Iterator[tuple[str, str]]:
        """Yield violated properties, each with a phrase that continues "node 1 ...". ``sock`` is the node's end."""
        assert isinstance(sock.process, ChatProcess)
        work = self._work.take(sock, begin_s)
        served = _Served(question=question, response=response, process=sock.process, begin_s=begin_s, work=work)
        for share in body.get("outcomes") or [body]:
            if share["status"] >= 429 and not self._has_cause(served, share):
                yield "http-refusal", f"responds with {share['status']} ({share['detail']}), which has no such cause"

        if question.operation.admin_only and question.operation.method != "GET" and response.is_success:
            yield from (("service-call", text) for text in _authorization_errors(served))
        if not served.calls or question.request.extensions.get("is_invalid"):
            return

        try:
            session_id = question.session_id
        except Question.INVALID:
            yield "authentication-bypass", "executes a request whose token was never valid"
            return
        yield from (("service-call", text) for text in (*self._call_errors(served), *_step_errors(served)))
        if session_id:
            yield from (("token-cache", text) for text in self._token_errors(served))

    def _has_cause(self, served: _Served, share: Json) -> bool:
        """Return whether a failure, of a request or of one message of a batch, has a cause and reports it."""
        status = share["status"]
        if status == 429:
            return self._may_be_rate_limited(served, share["type"])
        if status == 500:
            is_traceable = served.response.headers[REQUEST_ID_HEADER] in share["detail"]
            return is_traceable and bool(served.outcomes(InjectedBug))
        if served.question.operation.admin_only or served.endpoint in ("cluster_health", "readyz"):
            return True  # these do not go through the chat service; see ``operator_responses``
        is_run = served.endpoint == "put_chunk" and len(served.question.request.content) > commands.CHUNK_BYTES
        if status == 504 and is_run:  # its other chunks may have been stored
            return bool(served.outcomes(OutcomeUnknown, NotDone)) or self._may_be_overloaded(served)
        if status == 504:  # also if only the first steps of a write have taken effect
            return bool(
                served.outcomes(OutcomeUnknown, commands.DoneInPart, commands.ChatCreated, commands.UploadBegun)
            )

        reason = share.get("reason")
        if any(error.reason == reason for error in served.outcomes(NotDone)):
            return True
        if served.endpoint in SUBSCRIPTIONS:
            return reason in (reasons.OVERLOADED, reasons.NO_LEADER, "stopping")  # see ``subscriptions``
        return reason == reasons.OVERLOADED and self._may_be_overloaded(served)

    def _may_be_rate_limited(self, served: _Served, problem_type: str) -> bool:
        host = served.process.host
        if problem_type == problems.TOO_MANY_ATTEMPTS.type:
            burst, _ = LOGIN_LIMIT_PER_ACCOUNT
            return self._throttled[host] > burst

        is_write = problem_type == problems.TOO_MANY_WRITES.type
        self._journal.coverage[f"quota: {'write' if is_write else 'read'} was refused"] += 1
        if is_write and self._write_units[host] <= served.server.quotas.writes.rate.burst:
            return False
        return served.server.node.config.user_writes_per_s != 0

    def _may_be_overloaded(self, served: _Served) -> bool:
        """Return whether the HTTP layer can have a reason of its own to give up."""
        taken_s = self._cluster.clock.now - served.begin_s
        is_abandoned = served.question.request.extensions.get("half_closes") and taken_s >= LONG_WAIT_S
        if is_abandoned or taken_s >= served.server.quotas.wait_s:
            return True
        if served.endpoint in THROTTLED:
            return self._throttled[served.process.host] > MAX_WAITING
        return served.endpoint == "send_many" and bool(served.outcomes(OutcomeUnknown))

    def _call_errors(self, served: _Served) -> Iterator[str]:
        question = served.question
        consistency = question.query.get("consistency", "linearizable")
        if consistency == "stale" and question.session_id:
            consistency = "linearizable"
        is_local = served.endpoint in (*SUBSCRIPTIONS, "custom_digests")

        for call in served.calls:
            name = type(call.command).__name__
            is_authorized_before = isinstance(call.command, SearchQuery)  # by ``MaySearch``
            if call.session_id != question.session_id and not is_authorized_before:
                yield f"executes {name} outside of the caller's session"
            if _names_user(question) and getattr(call.command, "actor", question.actor) != question.actor:
                yield f"executes {name} as another user than the caller"
            if call.consistency != consistency and not is_local:
                yield f"executes {name} as {call.consistency} instead of {consistency}"
            if any(type(outcome) is CONFIRMED_BY.get(served.endpoint) for outcome in call.outcomes):
                consistency = "stale"

        timeout_s = self._cluster.limits.request_timeout_s
        for call in served.lookups + served.calls:
            remaining_s = served.begin_s + timeout_s - call.time_s
            if not remaining_s <= call.timeout_s <= timeout_s:
                yield f"gives {type(call.command).__name__} {call.timeout_s:.3f} s, where {remaining_s:.3f} s remain"

    def _token_errors(self, served: _Served) -> Iterator[str]:
        session_id = served.question.session_id
        calls = [call for call in served.lookups if getattr(call.command, "session_id", 0) == session_id]
        if not calls:
            ttl_s = self._cluster.limits.token_cache_ttl_s
            if self._work.looked_up_s.get((served.process, session_id), -math.inf) + ttl_s < served.begin_s:
                yield f"trusts a token that it has not looked up for {ttl_s:g} s"
            return

        (found,) = calls[0].outcomes
        is_use_due = any(found.time_ms - session.used_ms > USE_STEP_MS for session in found.items)
        self._journal.cover_if("use of a session recorded", is_use_due)
        if is_use_due != any(isinstance(call.command, commands.UseSession) for call in calls):
            yield "must record the use of a session if and only if the last one is more than an hour old"


def _step_errors(served: _Served) -> Iterator[str]:
    """Check the fields that the ledger leaves open, because it does not know a write's step."""
    replies = [None, *(reply for call in served.calls for reply in call.outcomes[:1])]
    for call, previous in zip(served.calls, replies, strict=False):
        match call.command:
            case commands.CreateChat(private=is_private):
                if is_private != WRITES[served.endpoint](served.question).private:
                    yield f"creates a chat as {'private' if is_private else 'open'}, against the request"
            case commands.MakePrivate(chat_id=chat_id) if isinstance(previous, commands.ChatCreated):
                if chat_id != previous.chat_id or previous.as_of > 1:
                    yield "makes a chat private that the request has not created as open"
            case commands.Send() if served.question.operation.is_webhook:
                yield "posts a webhook's text as its creator's own"
            case commands.ForgetTexts(after=after):
                reached = previous.next if isinstance(previous, commands.DoneInPart) else 0
                if after != reached:
                    yield f"erases the texts after {after}, although the request has reached {reached}"


def _authorization_errors(served: _Served) -> Iterator[str]:
    """Check a change of the cluster. An old state may not know that only administrators may make it."""
    checks = [call for call in served.lookups if isinstance(call.command, commands.MayOperate)]
    if served.endpoint != "compare_states" and not any(call.consistency == "linearizable" for call in checks):
        yield "changes the cluster without a linearizable check of the caller's right"


def _names_user(question: Question) -> bool:
    if question.session_id:
        return True
    return USER_HEADER in question.request.headers and USER_HEADER in parameter_names(question.operation)
