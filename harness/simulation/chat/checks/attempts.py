"""Checks every HTTP request of every client against the committed log and the specification.

Retries hide a false "not done", so each *attempt* is judged by itself, as it passes through the client's transport:

- A query returns the specification's answer at an index that was current during the attempt, or for a stale read at one
  that the node had reached.
- A write that is answered is a committed entry with the requested fields and that reply.
- Every committed write was asked for by an attempt that began before its proposal and was not told that it failed.
- The response is as described, does not call a valid request invalid, has true leader headers, and comes in time.
  Its refusals have causes (``http_layer``).

Subscriptions and a user's state machine get only the last of these checks here; operators' requests also that of
their authorization.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import httpx2

from telegraft.harness.chat.replay import api_model
from telegraft.harness.chat.replay.api_model import Json, Question, is_specified, matches
from telegraft.harness.chat.replay.differences import contrast, name_of, outcome_of, shortened
from telegraft.harness.chat.replay.ledger import PROPOSED_BY_NODES, Ledger, Part, parts_asked_by, set_responses
from telegraft.harness.chat.replay.specified_log import CommittedWrite
from telegraft.harness.simulation.chat.checks.api_contract import contract_errors
from telegraft.harness.simulation.chat.checks.committed_log import CommittedLog
from telegraft.harness.simulation.chat.checks.http_layer import HttpLayerCheck
from telegraft.harness.simulation.chat.checks.node_probes import is_probe
from telegraft.harness.simulation.chat.http_transport import INTERCEPTOR, Send, uses_socket
from telegraft.harness.simulation.chat.machines import ChatCluster, ChatProcess
from telegraft.harness.simulation.cluster.outcome import Event, Journal
from telegraft.harness.simulation.runtime.network import Socket
from telegraft.harness.simulation.runtime.scheduler import CURRENT_PROCESS
from telegraft.impl.api.routing import Operation
from telegraft.impl.client.attempts import outcomes
from telegraft.impl.http import header_formats, problems
from telegraft.impl.raft import Core
from telegraft.impl.runtime.limits import DEFAULT_LIMITS
from telegraft.spec.chat import account_types as account
from telegraft.spec.chat.account_rules.sessions import open_session

COVERAGE = (
    *(f"attempt: {outcome}" for outcome in ("done", "refused", "not done", "unknown")),
    "retry answered from a stored response",
    "messages sent on a WebSocket",
    "write done in several steps",
    "unknown outcome that committed",
    "unknown outcome that did not commit",
)

POLL_S = 0.1
"""How often an open attempt is examined for a response that is overdue."""

_MULTI_STEP = {
    "create_chat",
    "search",
    "subscribe_push",
    "upload_file",
    "download_file",
    *api_model.EXPORTS,
    *api_model.CHECKED_PASSWORDS,
    *api_model.NEW_PASSWORDS,
}
"""The endpoints that take several steps, each with its own timeout."""

_DELETIONS = {
    "delete_message",
    "delete_chat",
    "forget_own_messages",
    "forget_messages",
    "close_account",
    "ban",
}
"""The endpoints that take several steps only if a run has a small step limit."""


class _Leadership(NamedTuple):
    """What a node knows of the leader, and reports in its response headers."""

    term: int
    leader_id: int
    has_url: bool


class _Start(NamedTuple):
    """The moment from which a node's process could serve a request."""

    time_s: float
    process: ChatProcess
    applied_index: int


@dataclass(eq=False)
class _Attempt:
    """One HTTP request."""

    request: httpx2.Request
    question: Question
    client: str
    node_id: int
    begin_s: float
    begin_index: int  # the highest that any node had applied
    begin_leadership: int  # the position in its node's list of terms and leaders
    running: _Start | None = None  # its node's process, if one was running when it began
    parts: list[AttemptPart] = field(default_factory=list)
    socket: Socket | None = None
    end_s: float = 0.0


@dataclass(eq=False, kw_only=True)
class AttemptPart(Part):
    """One operation of an HTTP request. A batch has a part per message; any other request has a single part."""

    attempt: _Attempt

    @property
    def event(self) -> Event:
        attempt = self.attempt
        text = self.describe(attempt.parts, has_ended=bool(attempt.end_s))
        return Event(attempt.begin_s, "client", text, (attempt.node_id,), attempt.client, attempt.end_s)


_ATTEMPT: ContextVar[_Attempt | None] = ContextVar("attempt", default=None)
ON_ATTEMPT: ContextVar[Callable[[list[AttemptPart]], None] | None] = ContextVar("on attempt", default=None)
"""Is given the parts of each request that the current task begins."""


def _events(*parts: AttemptPart) -> tuple[Event, ...]:
    return tuple(part.event for part in dict.fromkeys(parts))


def _is_quiet(sock: Socket | None) -> bool:
    """Return whether a socket is open, its process runs, and its peer has read all that it sent."""
    if sock is None or sock.fileno() < 0:
        return False
    return not sock.unread_bytes and not sock.process.is_paused


def _is_declared(operation: Operation, status: int, problem_type: str | None) -> bool:
    """Return whether the API's description allows this response."""
    if status == 504 and operation.endpoint == "custom_query":
        return False  # a query has no effect that could be unknown
    if status in (operation.status, 304) or (status == 206 and operation.has_ranges):
        return True
    declared = {(kind.status, kind.type) for kind in operation.problems}
    return (status, problem_type) in declared


class AttemptChecker:
    """Judges the requests that pass through the transports of ``new_transport``."""

    def __init__(self, log: CommittedLog, cluster: ChatCluster, journal: Journal) -> None:
        self._log = log
        self._cluster = cluster
        self._journal = journal
        self._ledger = Ledger[AttemptPart](log)
        self._http_layer = HttpLayerCheck(cluster, journal)
        self._bodies: dict[str, Json] = {}  # by ETag
        self._request_ids: set[str] = set()
        self.revoked_transactions: set[str] = set()
        """The ids of the writes whose session had ended by the end of one of their attempts."""
        self._starts: defaultdict[int, list[_Start]] = defaultdict(list)  # by node
        self._leaderships: defaultdict[int, list[_Leadership]] = defaultdict(list)  # by node

        journal.observe(log.on_write, self._check_committed)
        log.requests_for = self._requests_for
        journal.observe(cluster.on_start, self._observe)
        journal.observe(cluster.network.on_send, self._note_socket)

    def install(self) -> None:
        """Judge the requests of the current task and of all that it starts from now on."""
        INTERCEPTOR.set(self._intercept)

    def _observe(self, process: ChatProcess) -> None:
        """Record that a node has started, and from now on each change of its term or leader."""
        raft = process.node.raft
        leaderships = self._leaderships[process.node_id]
        configured = {process.node_id, *raft.config.peer_urls}

        def leadership(core: Core) -> _Leadership:
            leader = core.configuration.member(core.leader_id)
            has_url = leader is not None and (bool(leader.url) or leader.node_id in configured)
            return _Leadership(core.term, core.leader_id, has_url)

        def note_leadership(core: Core, *_: object) -> None:
            current = leadership(core)
            if not process.has_ended and current != leaderships[-1]:
                leaderships.append(current)

        leaderships.append(leadership(raft.driver.core))
        self._journal.observe(raft.driver.on_step, note_leadership)
        self._starts[process.node_id].append(_Start(self._cluster.clock.now, process, raft.machine.applied_index))

    def _requests_for(self, writes: Sequence[CommittedWrite]) -> tuple[Event, ...]:
        """Return the last two requests for each write, as evidence."""
        parts = []
        for write in writes:
            parts += self._ledger.askers(write)[-2:]
        return _events(*parts)

    def _fail(self, name: str, detail: str, *parts: AttemptPart) -> None:
        """Fail the run with ``parts`` as evidence. If the last part is a retry, include its previous attempt."""
        earlier = self._ledger.earlier_attempts(parts[-1]) if parts else []
        self._journal.fail(name, detail, _events(*earlier[-1:], *parts))

    def _latest_requests(self, writes: Iterable[CommittedWrite]) -> list[AttemptPart]:
        return [part for write in writes for part in self._ledger.askers(write)[-1:]]

    # --- attempts ----------------------------------------------------------------------------------------------------

    async def _intercept(
        self, request: httpx2.Request, operation: Operation, path: dict[str, str], send: Send
    ) -> httpx2.Response:
        """Send an HTTP request, record its outcome, and check its response before returning it."""
        attempt = self._begin(request, Question(request, operation, path, self._ledger.sessions))
        token = _ATTEMPT.set(attempt)
        body: Json = {}
        try:
            response = await send(request)
            sock = attempt.socket
            attempt.socket = None
            media_type = response.headers.get("Content-Type", "")
            if "json" in media_type or operation.endpoint == "download_file":
                try:
                    body = api_model.decode_body(media_type, await response.aread())
                finally:
                    await response.aclose()
        except BaseException as error:
            self._end(attempt, "not done" if isinstance(error, outcomes.NOTHING_SENT) else "unknown")
            raise
        finally:
            _ATTEMPT.reset(token)

        self._journal.guarded(self._check_answered)(attempt, response, body, sock)
        return response

    def _check_answered(self, attempt: _Attempt, response: httpx2.Response, body: Json, sock: Socket | None) -> None:
        body["status"] = response.status_code
        set_responses(attempt.parts, body)
        self._end(attempt)
        self._check_headers(attempt, response)
        self._check_response(attempt, response, body)
        if sock and sock.peer and header_formats.NODE_HEADER in response.headers and not uses_socket(attempt.request):
            for name, text in self._http_layer.violations(attempt.question, response, body, sock.peer, attempt.begin_s):
                self._fail(name, f"node {attempt.node_id} {text}", attempt.parts[0])

    def _begin(self, request: httpx2.Request, question: Question) -> _Attempt:
        """Record a request that is about to be sent, with the current state of its node, and return that record."""
        machine = next(machine for machine in self._cluster.machines.values() if machine.host == request.url.host)
        attempt = _Attempt(
            request,
            question,
            client=f"client {CURRENT_PROCESS.get().host.rpartition('.')[2]}",
            node_id=machine.node_id,
            begin_s=self._cluster.clock.now,
            begin_index=self._log.last_index,
            begin_leadership=len(self._leaderships[machine.node_id]),
        )
        if machine.process and machine.process.server:
            applied_index = machine.process.node.raft.machine.applied_index
            attempt.running = _Start(attempt.begin_s, machine.process, applied_index)
            attempt.begin_leadership -= 1  # the node's latest term and leader are still current

        for requested in parts_asked_by(question):
            part = AttemptPart(question, attempt.begin_s, requested, attempt=attempt)
            attempt.parts.append(part)
            self._ledger.add_request(part)
        self._http_layer.note_request(question)
        if observe := ON_ATTEMPT.get():
            observe(attempt.parts)

        if self._has_fixed_timeout(request, question):
            has_token = "Authorization" in request.headers or question.operation.is_webhook
            # A token adds two steps, each with its own timeout: looking it up, and recording its use.
            steps = 3 if has_token else 1
            self._check_in_time(attempt, steps * self._cluster.limits.request_timeout_s, waited_s=0.0)
        return attempt

    def _has_fixed_timeout(self, request: httpx2.Request, question: Question) -> bool:
        """Return whether a node serves the request in a known number of steps, each of which has its own timeout."""
        endpoint = question.operation.endpoint
        if not is_specified(endpoint) or endpoint in _MULTI_STEP or request.extensions.get("is_invalid"):
            return False
        if endpoint in _DELETIONS and self._cluster.limits.step_units < DEFAULT_LIMITS.step_units:
            return False

        may_read_twice = "before" in question.query  # a first read may be needed to find the end of the chat
        return not may_read_twice and not uses_socket(request)

    def _end(self, attempt: _Attempt, outcome: Any = None) -> None:
        """Record the end of an attempt, and check that its outcome agrees with the writes committed so far.

        ``outcome`` is given only if there was no response to take it from.
        """
        attempt.end_s = self._cluster.clock.now
        for part in attempt.parts:
            part.outcome = outcome or part.outcome
            self._journal.coverage[f"attempt: {part.outcome}"] += 1
            for write in self._ledger.writes_of(part):
                self._check_was_requested(write)

            session_id = part.has_txn_id and part.question.session_id
            if session_id and open_session(self._log.states[-1], session_id) is None:
                self.revoked_transactions.add(part.commands[0].txn_id)

    def _note_socket(self, sock: Socket, _data: bytes) -> None:
        if (attempt := _ATTEMPT.get()) is not None:
            attempt.socket = sock

    def _check_in_time(self, attempt: _Attempt, limit_s: float, waited_s: float) -> None:
        """Poll an attempt until it ends, and fail if its node is silent for longer than ``limit_s``.

        ``waited_s`` is the time for which the node has had the whole request, has been serving, and has sent nothing.
        """
        if attempt.end_s:
            return

        sock = attempt.socket
        process = self._cluster.machines[attempt.node_id].process
        is_connection_idle = sock is not None and _is_quiet(sock) and _is_quiet(sock.peer)
        if is_connection_idle and process and process.is_serving:
            waited_s += POLL_S
        else:
            waited_s = 0.0

        if waited_s > limit_s + 3 * POLL_S:  # with a margin, because polling measures the wait only roughly
            detail = f"node {attempt.node_id} has not responded after {waited_s:.1f} s; its timeout is {limit_s:g} s"
            self._fail("request-timeout", detail, attempt.parts[0])
        self._cluster.clock.call_later(POLL_S, self._journal.guarded(self._check_in_time), attempt, limit_s, waited_s)

    def _check_headers(self, attempt: _Attempt, response: httpx2.Response) -> None:
        """Check that a response's headers name the right node, and a term and leader that the node really had."""
        node_id = int(response.headers.get(header_formats.NODE_HEADER, 0))
        term = int(response.headers.get(header_formats.TERM_HEADER, 0))
        leader_id = int(response.headers.get(header_formats.LEADER_ID_HEADER, 0))
        url = response.headers.get(header_formats.LEADER_HEADER)
        if not node_id and attempt.parts[0].outcome == "not done":  # the request did not reach the API
            return

        leader = self._cluster.machines.get(leader_id)
        is_url_right = url is None or (leader is not None and url == leader.url)
        known = self._leaderships[attempt.node_id][attempt.begin_leadership :]
        claimed = _Leadership(term, leader_id, has_url=bool(url))
        if node_id == attempt.node_id and is_url_right and claimed in known:
            return

        claim = f"node {attempt.node_id} responds as node {node_id} with leader {leader_id} ({url}) in term {term}"
        truth = f"its (term, leader, has URL) were {[tuple(leadership) for leadership in known]}"
        self._fail("leader-headers", f"{claim}, but {truth}", attempt.parts[0])

    def _check_response(self, attempt: _Attempt, response: httpx2.Response, body: Json) -> None:
        """Check a response against the OpenAPI description, and then against the chat specification."""
        operation = attempt.question.operation
        name = operation.endpoint
        status = body["status"]
        first = attempt.parts[0]

        if not _is_declared(operation, status, body.get("type")):
            detail = f"{name} must not respond with {status} {body.get('type')}: {shortened(body.get('detail'))}"
            self._fail("declared-response", detail, first)
            return

        has_reached_api = header_formats.NODE_HEADER in response.headers
        if status == 500 and not has_reached_api:
            self._fail("declared-response", f"{name} fails outside of the API", first)
        if has_reached_api and (error := next(self._response_errors(attempt, response, body), "")):
            self._fail("declared-response", f"the {status} response of {name} {error}", first)
            return
        if attempt.request.extensions.get("is_invalid"):
            return  # the request is invalid on purpose, and the client that sent it checks the status

        is_rejected_as_invalid = status in (400, 412, 413, 422, 426) or body.get("type") == problems.FOREIGN_PAGE.type
        may_be_invalid = name == "change_cluster"  # an operator may try to demote the only voter
        if is_rejected_as_invalid and not may_be_invalid:
            self._fail("valid-request", f"a valid request is rejected: {shortened(body.get('detail'))}", first)
        elif name == "send_many" and status == 200 and len(body["outcomes"]) != len(attempt.parts):
            self._fail("write-response", f"{len(attempt.parts)} messages get {len(body['outcomes'])} outcomes", first)
        elif self._log.is_specified:
            self._check_against_specification(attempt, status)

    def _response_errors(self, attempt: _Attempt, response: httpx2.Response, body: Json) -> Iterator[str]:
        """Yield what is wrong with a response, by itself and beside earlier ones. Give a 304 the body of its tag."""
        request = attempt.request
        yield from contract_errors(attempt.question.operation, request, response)

        request_id = response.headers[header_formats.REQUEST_ID_HEADER]
        if request_id in self._request_ids and header_formats.REQUEST_ID_HEADER not in request.headers:
            yield "has the id of another request"
        self._request_ids.add(request_id)

        tag = response.headers.get("ETag")
        known = request.headers.get("If-None-Match", "")
        is_known = request.method == "GET" and (known == "*" or (tag is not None and tag in known))
        if response.status_code in (200, 304) and is_known != (response.status_code == 304):
            yield f"has the ETag {tag} for If-None-Match {known!r}"
        if tag and response.status_code == 200 and self._bodies.setdefault(tag, body) != body:
            yield f"has the ETag {tag} of a different body"
        if tag in self._bodies and response.status_code == 304:
            attempt.parts[0].response = self._bodies[tag] | {"status": 304}

    def _check_against_specification(self, attempt: _Attempt, status: int) -> None:
        """Check each write or query of a request that got a definite answer against the chat specification."""
        operation = attempt.question.operation
        if operation.admin_only and status in (200, 401, 403):
            self._check_query(attempt.parts[0])  # the specification says only who may use an admin endpoint
            return
        lacks_body = attempt.parts[0].response == {"status": 304}
        if not is_specified(operation.endpoint) or lacks_body:
            return

        last_positions: dict[int, int] = {}  # chat id -> commit position of the batch's latest message in that chat
        for part in attempt.parts:
            if part.outcome not in ("done", "refused"):
                continue
            if part.commands:
                self._check_write(part, last_positions)
            else:
                self._check_query(part)

    def _readable_indexes(self, attempt: _Attempt) -> tuple[int, int]:
        """Return the lowest and highest log index whose state a query may have read."""
        if not attempt.question.may_be_stale:
            return attempt.begin_index, self._log.last_index

        # A restart during the attempt can take the node back to an earlier state.
        starts = [start for start in self._starts[attempt.node_id] if start.time_s >= attempt.begin_s]
        if attempt.running is not None:
            starts.append(attempt.running)
        low = min(start.applied_index for start in starts)
        high = max(start.process.node.raft.machine.applied_index for start in starts)
        return low, high

    def _check_query(self, part: AttemptPart) -> None:
        """Check that the response is what the specification returns in one of the states that the query could read."""
        attempt = part.attempt
        try:
            low, high = self._readable_indexes(attempt)
            states = self._log.states.between(low, high)
            allowed = api_model.responses_to_query(attempt.question, states, part.response)
            if any(matches(part.response, expected) for expected in allowed):
                return
        except Question.INVALID as error:  # the request cannot be translated for the specification
            if part.outcome == "done":
                self._fail("invalid-request", f"an invalid or unauthenticated request succeeds ({error!r})", part)
            return

        name, text, causes = self._ledger.explain_query(part, low, high)
        self._fail(name, f"node {attempt.node_id} answers with {text}", *self._latest_requests(causes), part)

    def _check_write(self, part: AttemptPart, last_positions: dict[int, int]) -> None:
        """Check that a response is the reply to a committed write, and that a batch is committed in order.

        ``last_positions`` maps each chat id to the position, among all committed writes, of the batch's previous write
        to that chat. It is updated in place.
        """
        question = part.attempt.question
        actual = part.response_with_digests()
        chat_id = getattr(part.commands[0], "chat_id", 0)

        # A large write commits in several steps. The client must get the reply to the final step.
        steps = self._ledger.writes_of(part)
        writes = [write for write in steps if not isinstance(write.reply, account.DoneInPart)]
        self._journal.cover_if("write done in several steps", len(writes) < len(steps) and part.outcome == "done")

        matching = [write for write in writes if matches(actual, api_model.response_to_write(question, write))]
        for write in matching:
            if write.position > last_positions.get(chat_id, -1):
                last_positions[chat_id] = write.position
                self._journal.cover_if("retry answered from a stored response", self._has_stored_response(write))
                return
        if self._is_early_refusal(part):
            return

        # No committed write justifies the response. Report the most specific cause.
        answers = f"node {part.attempt.node_id} answers {name_of(part.commands[0])} with"
        if matching:
            before = self._log.writes[last_positions[chat_id]]
            detail = f"{matching[0]} is committed before {before}, which precedes it in its batch"
            self._fail("batch-order", detail, *self._latest_requests([before]), part)
        elif writes:
            expected = api_model.response_to_write(question, writes[-1])
            difference, _ = contrast(actual, actual | expected)
            self._fail("write-response", f"{answers} {difference} for entry {writes[-1].log_index}", part)
        else:
            self._fail("uncommitted-write", f"{answers} {outcome_of(actual)}, but has not committed that write", part)

    def _has_stored_response(self, write: CommittedWrite) -> bool:
        """Return whether a write repeats an earlier one with its transaction id, and got the same reply."""
        first = self._ledger.writes_like(write.command)[0]
        return first is not write and first.reply == write.reply and hasattr(first.command, "txn_id")

    def _is_early_refusal(self, part: AttemptPart) -> bool:
        """Return whether a node could rightly refuse this write without proposing it, as for a wrong password."""
        states = self._log.states.since(part.attempt.begin_index)
        return any(self._ledger.is_early_refusal(part, state) for state in states)

    # --- committed writes --------------------------------------------------------------------------------------------

    def _check_committed(self, write: CommittedWrite) -> None:
        self._ledger.add_write(write)
        # The request that caused the write has no response yet, so its outcome is still "unknown".
        self._ledger.learn_password(write, lambda part: part.outcome == "unknown")
        self._check_was_requested(write)

    def _check_was_requested(self, write: CommittedWrite) -> None:
        """Check that a client asked for a committed write, and has not been told that it failed."""
        if isinstance(write.command, PROPOSED_BY_NODES) or is_probe(write.command):
            return
        askers = self._ledger.askers(write)
        if not any(part.allows(write) for part in askers):
            name, detail, parts = self._ledger.explain_unwanted(write, askers)
            self._fail(name, detail, *parts)

    def count_unknown_outcomes(self) -> None:
        """Count the writes with an unknown outcome by whether they were committed. Call it at the end of a run."""
        committed = set(self._latest_requests(self._log.writes))
        for part in self._ledger.write_requests():
            if part.outcome != "unknown":
                continue
            if part in committed:
                self._journal.coverage["unknown outcome that committed"] += 1
            else:
                self._journal.coverage["unknown outcome that did not commit"] += 1
