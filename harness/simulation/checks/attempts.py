"""Checks every HTTP request of every client against the committed log and the specification.

Retries hide a false "not done", so each *attempt* is judged by itself, as it passes through the client's transport:

- A query returns the specification's answer at an index that was current during the attempt, or for a stale read at one
  that the node had reached.
- A write that is answered is a committed entry with the requested fields and that reply.
- Every committed write was asked for by an attempt that began before its proposal and was not told that it failed.
- The response is as described, does not call a valid request invalid, has true leader headers, and comes in time.

Subscriptions and a user's state machine get only the last of these checks here; operators' requests also that of
their authorization.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import httpx2

from harness.chat.replay import api_model
from harness.chat.replay.api_model import Json, Question, is_specified, matches
from harness.chat.replay.differences import contrast, name_of, outcome_of, shortened
from harness.chat.replay.ledger import PROPOSED_BY_NODES, Ledger, Part, parts_asked_by, set_responses
from harness.chat.replay.specified_log import CommittedWrite
from harness.simulation.checks.api_contract import contract_error
from harness.simulation.checks.committed_log import CommittedLog
from harness.simulation.cluster.http_transport import INTERCEPTOR, Send, uses_socket
from harness.simulation.cluster.machines import NodeProcess, SimulatedCluster
from harness.simulation.cluster.outcome import Event, Journal
from harness.simulation.runtime.network import Socket
from harness.simulation.runtime.scheduler import CURRENT_PROCESS
from impl.api.routing import Operation
from impl.chat import commands
from impl.client import outcomes
from impl.client.client import Client
from impl.client.coalescing import Result
from impl.client.errors import NotDone, RequestInvalid, RequestRejected
from impl.client.requests import Request
from impl.client.retry_loop import SendOutcome
from impl.http import header_formats, problems
from impl.raft import Core
from impl.runtime.limits import DEFAULT_LIMITS
from spec.chat import account_types as account

COVERAGE = (
    *(f"attempt: {outcome}" for outcome in ("done", "refused", "not done", "unknown")),
    "retry answered from a stored response",
    "sends coalesced by the client",
    "messages sent on a WebSocket",
    "write done in several steps",
    "unknown outcome that committed",
    "unknown outcome that did not commit",
)

POLL_S = 0.1
"""How often an open attempt is examined for a response that is overdue."""

_MULTI_STEP = {"create_chat", "search", *api_model.EXPORTS, *api_model.CHECKED_PASSWORDS, *api_model.NEW_PASSWORDS}
"""The endpoints that take several steps, each with its own timeout."""

_DELETIONS = {
    "delete",
    "delete_message",
    "delete_chat",
    "forget_own_messages",
    "forget_messages",
    "close_account",
    "ban",
}
"""The endpoints that do so if a run has a small step limit."""


@dataclass(eq=False)
class _Attempt:
    """One HTTP request."""

    request: httpx2.Request
    question: Question
    client: str
    node_id: int
    begin_s: float
    begin_index: int  # the highest that any node had applied
    process: NodeProcess | None  # of its node, when it began
    node_index: int  # the highest that this process had applied
    begin_leadership: int  # the position in its node's list of terms and leaders
    parts: list[_Part] = field(default_factory=list)
    socket: Socket | None = None
    end_s: float = 0.0


@dataclass(eq=False, kw_only=True)
class _Part(Part):
    attempt: _Attempt

    @property
    def event(self) -> Event:
        attempt = self.attempt
        text = self.describe(attempt.parts, has_ended=bool(attempt.end_s))
        return Event(attempt.begin_s, "client", text, (attempt.node_id,), attempt.client, attempt.end_s)


_ATTEMPT: ContextVar[_Attempt | None] = ContextVar("attempt", default=None)
_CALLS: ContextVar[tuple[list[_Part], ...]] = ContextVar("calls", default=())
"""The attempts so far of each client call that the current task is in."""


def _events(*parts: _Part) -> tuple[Event, ...]:
    return tuple(part.event for part in dict.fromkeys(parts))


class AttemptChecker:
    """Judges the requests that pass through the transports of ``new_transport``."""

    def __init__(self, log: CommittedLog, cluster: SimulatedCluster, journal: Journal) -> None:
        self._log, self._cluster, self._journal = log, cluster, journal
        self._ledger = Ledger[_Part](log)
        self._starts: defaultdict[int, list[tuple[float, NodeProcess, int]]] = defaultdict(list)  # with applied index
        self._leaderships: defaultdict[int, list[tuple[int, int, bool]]] = defaultdict(list)
        """By node, its terms and leaders, and whether it had the leader's URL."""
        log.on_write.append(self._check_committed)
        log.requests_for = lambda writes: _events(
            *(part for write in writes for part in self._ledger.askers(write)[-2:])
        )
        cluster.on_start.append(self._observe)
        cluster.network.on_send.append(self._note_socket)

    def install(self) -> None:
        """Judge the requests of the current task and of all that it starts from now on."""
        INTERCEPTOR.set(self._intercept)

    def _observe(self, process: NodeProcess) -> None:
        raft, leaderships = process.node.raft, self._leaderships[process.node_id]
        configured = {process.node_id, *raft.config.peer_urls}

        def leadership(core: Core) -> tuple[int, int, bool]:
            leaders = (member for member in core.configuration.members if member.node_id == core.leader_id)
            return core.term, core.leader_id, any(one.url or one.node_id in configured for one in leaders)

        def note_leadership(core: Core, *_: object) -> None:
            if not process.has_ended and leaderships[-1] != (now := leadership(core)):
                leaderships.append(now)

        leaderships.append(leadership(raft.driver.core))
        raft.driver.on_step.append(note_leadership)
        self._starts[process.node_id].append((self._cluster.clock.now, process, raft.machine.applied_index))

    def _fail(self, name: str, detail: str, *parts: _Part) -> None:
        """Fail with these requests as evidence, and the attempt before the last one that has its transaction id."""
        earlier = self._ledger.earlier_attempts(parts[-1]) if parts else []
        self._journal.fail(name, detail, _events(*earlier[-1:], *parts))

    def _last_askers(self, writes: Iterable[CommittedWrite]) -> list[_Part]:
        return [part for write in writes for part in self._ledger.askers(write)[-1:]]

    # --- attempts ----------------------------------------------------------------------------------------------------

    async def _intercept(
        self, request: httpx2.Request, operation: Operation, path: dict[str, str], send: Send
    ) -> httpx2.Response:
        """Send a request and judge its response."""
        attempt = self._begin(request, Question(request, operation, path, self._ledger.sessions))
        token = _ATTEMPT.set(attempt)
        found: Json = {}
        try:
            response = await send(request)
            attempt.socket = None
            if "json" in (media_type := response.headers.get("Content-Type", "")):
                try:
                    found = api_model.decode_body(media_type, await response.aread())
                finally:
                    await response.aclose()
        except BaseException as error:
            self._end(attempt, "not done" if isinstance(error, outcomes.NOTHING_SENT) else "unknown")
            raise
        finally:
            _ATTEMPT.reset(token)
        found["status"] = response.status_code
        set_responses(attempt.parts, found)
        self._end(attempt)
        self._check_headers(attempt, response)
        self._check_response(attempt, response, found)
        return response

    def _begin(self, request: httpx2.Request, q: Question) -> _Attempt:
        machine = next(machine for machine in self._cluster.machines.values() if machine.host == request.url.host)
        process = machine.process if machine.process and machine.process.server else None
        attempt = _Attempt(
            request,
            q,
            client=f"client {CURRENT_PROCESS.get().host.rpartition('.')[2]}",
            node_id=machine.node_id,
            begin_s=self._cluster.clock.now,
            begin_index=self._log.last_index,
            process=process,
            node_index=process.node.raft.machine.applied_index if process else 0,
            begin_leadership=len(self._leaderships[machine.node_id]) - (process is not None),
        )
        name = q.operation.endpoint
        attempt.parts = [_Part(q, attempt.begin_s, asked, attempt=attempt) for asked in parts_asked_by(q)]
        for part in attempt.parts:
            self._ledger.add_request(part)
        for call in _CALLS.get():
            call += attempt.parts
        has_steps = name in _DELETIONS and self._cluster.limits.step_units < DEFAULT_LIMITS.step_units
        if (
            is_specified(name)
            and name not in _MULTI_STEP
            and not has_steps
            and "before" not in q.query
            and not uses_socket(request)
        ):
            has_token = "Authorization" in request.headers or q.operation.is_webhook
            steps = 3 if has_token else 1  # the token is looked up, and its use recorded
            self._check_in_time(attempt, steps * self._cluster.limits.request_timeout_s, 0.0)
        return attempt

    def _end(self, attempt: _Attempt, outcome: Any = None) -> None:
        attempt.end_s = self._cluster.clock.now
        for part in attempt.parts:
            part.outcome = outcome or part.outcome
            self._journal.coverage[f"attempt: {part.outcome}"] += 1
            for write in self._ledger.writes_of(part):
                self._check_explained(write)

    def _note_socket(self, sock: Socket, _data: bytes) -> None:
        if (attempt := _ATTEMPT.get()) is not None:
            attempt.socket = sock

    def _check_in_time(self, attempt: _Attempt, limit_s: float, waited_s: float) -> None:
        """Count the time for which the node has had the whole request, has been serving, and has sent nothing."""
        if attempt.end_s:
            return
        ends = [attempt.socket, attempt.socket and attempt.socket.peer]
        is_waiting = all(end and end.fileno() >= 0 and not (end.unread_bytes or end.process.is_paused) for end in ends)
        process = self._cluster.machines[attempt.node_id].process
        waited_s = waited_s + POLL_S if is_waiting and process and process.has_application else 0.0
        if waited_s > limit_s + 3 * POLL_S:
            detail = f"node {attempt.node_id} has not responded after {waited_s:.1f} s; its timeout is {limit_s:g} s"
            self._fail("request-timeout", detail, attempt.parts[0])
        self._cluster.clock.call_later(POLL_S, self._check_in_time, attempt, limit_s, waited_s)

    def _check_headers(self, attempt: _Attempt, response: httpx2.Response) -> None:
        names = (header_formats.NODE_HEADER, header_formats.TERM_HEADER, header_formats.LEADER_ID_HEADER)
        node_id, term, leader_id = (int(response.headers.get(name, 0)) for name in names)
        if not node_id and attempt.parts[0].outcome == "not done":  # the request did not reach the API
            return
        url, leader = response.headers.get(header_formats.LEADER_HEADER), self._cluster.machines.get(leader_id)
        known = self._leaderships[attempt.node_id][attempt.begin_leadership :]
        is_true = (term, leader_id, bool(url)) in known and url in (None, leader and leader.url)
        if node_id != attempt.node_id or not is_true:
            detail = f"node {attempt.node_id} responds as node {node_id} with leader {leader_id} ({url}) in term {term}"
            self._fail(
                "leader-headers",
                f"{detail}, but its (term, leader, has URL) were {known}",
                attempt.parts[0],
            )

    def _check_response(self, attempt: _Attempt, response: httpx2.Response, found: Json) -> None:
        operation, first = attempt.question.operation, attempt.parts[0]
        name, status = operation.endpoint, found["status"]
        declared = {(kind.status, kind.type) for kind in operation.problems if kind is not problems.INTERNAL}
        is_unknown_query = status == 504 and name == "custom_query"
        if is_unknown_query or (status not in (operation.status, 304) and (status, found.get("type")) not in declared):
            detail = f"{name} must not respond with {status} {found.get('type')}: {shortened(found.get('detail'))}"
            self._fail("declared-response", detail, first)
        elif header_formats.NODE_HEADER in response.headers and (error := contract_error(operation, response)):
            self._fail("declared-response", f"the {status} response of {name} {error}", first)
        elif attempt.request.extensions.get("is_invalid"):  # its sender knows which status it must get
            pass
        elif status in (400, 413, 422) and name != "change_cluster":  # an operator may try to demote the only voter
            self._fail("valid-request", f"a valid request is rejected: {shortened(found.get('detail'))}", first)
        elif name == "send_many" and status == 200 and len(found["outcomes"]) != len(attempt.parts):
            self._fail("write-response", f"{len(attempt.parts)} messages get {len(found['outcomes'])} outcomes", first)
        elif self._log.is_specified and operation.admin_only and status in (200, 401, 403):
            self._check_query(first)
        elif self._log.is_specified and is_specified(name) and status != 304:
            positions: dict[int, int] = {}  # of the last message of a batch, by chat
            for part in attempt.parts:
                if part.commands and part.outcome in ("done", "refused"):
                    self._check_write(part, positions)
                elif part.outcome in ("done", "refused"):
                    self._check_query(part)

    def _check_query(self, part: _Part) -> None:
        attempt, found, states = part.attempt, part.response, self._log.states
        q, low, high = attempt.question, attempt.begin_index, self._log.last_index
        try:
            if q.may_be_stale:
                runs = [run[1:] for run in self._starts[attempt.node_id] if run[0] >= attempt.begin_s]
                runs += [(attempt.process, attempt.node_index)] if attempt.process else []
                low = min(index for _, index in runs)
                high = max(process.node.raft.machine.applied_index for process, _ in runs)
            allowed = partial(api_model.responses_to_query, q, found=found)
            if any(matches(found, wanted) for wanted in allowed(states.between(low, high))):
                return
        except Question.INVALID as error:  # as for every write that could not be translated
            if part.outcome == "done":
                self._fail("invalid-request", f"an invalid or unauthenticated request succeeds ({error!r})", part)
            return
        name, text, causes = self._ledger.explain_query(part, low, high)
        self._fail(name, f"node {attempt.node_id} answers with {text}", *self._last_askers(causes), part)

    def _check_write(self, part: _Part, positions: dict[int, int]) -> None:
        attempt = part.attempt
        found = part.response_with_digests()
        writes = self._ledger.writes_of(part)
        chat_id = getattr(part.commands[0], "chat_id", 0)
        steps = [write for write in writes if isinstance(write.reply, account.DoneInPart)]
        writes = [write for write in writes if write not in steps]  # only the last step may be reported
        self._journal.coverage["write done in several steps"] += bool(steps and part.outcome == "done")
        wanted = [api_model.response_to_write(attempt.question, write) for write in writes]
        matching = [write for write, one in zip(writes, wanted, strict=True) if matches(found, one)]
        answers = f"node {attempt.node_id} answers {name_of(part.commands[0])} with"
        if in_order := [write for write in matching if write.position > positions.get(chat_id, -1)]:
            positions[chat_id] = in_order[0].position
            first = self._ledger.writes_like(in_order[0].command)[0]
            is_stored = (
                first is not in_order[0] and first.reply == in_order[0].reply and hasattr(first.command, "txn_id")
            )
            self._journal.coverage["retry answered from a stored response"] += is_stored
        elif self._is_early_refusal(part):
            pass
        elif matching:
            before = self._log.writes[positions[chat_id]]
            detail = f"{matching[0]} is committed before {before}, which precedes it in its batch"
            self._fail("batch-order", detail, *self._last_askers([before]), part)
        elif writes:
            text = contrast(found, found | wanted[-1])[0]
            self._fail("write-response", f"{answers} {text} for entry {writes[-1].log_index}", part)
        else:
            self._fail("uncommitted-write", f"{answers} {outcome_of(found)}, but has not committed that write", part)

    def _is_early_refusal(self, part: _Part) -> bool:
        states = self._log.states.since(part.attempt.begin_index)
        return any(self._ledger.is_early_refusal(part, state) for state in states)

    # --- committed writes --------------------------------------------------------------------------------------------

    def _check_committed(self, write: CommittedWrite) -> None:
        self._ledger.add_write(write)
        self._ledger.learn_password(write, lambda part: part.outcome == "unknown")  # as it is until the response
        self._check_explained(write)

    def _check_explained(self, write: CommittedWrite) -> None:
        if isinstance(write.command, PROPOSED_BY_NODES):
            return
        askers = self._ledger.askers(write)
        if not any(part.allows(write) for part in askers):
            name, detail, parts = self._ledger.explain_unwanted(write, askers)
            self._fail(name, detail, *parts)

    def count_unknown_outcomes(self) -> None:
        """Count the writes with an unknown outcome by whether they were committed. Call it at the end of a run."""
        committed = set(self._last_askers(self._log.writes))
        for part in (part for part in self._ledger.write_requests() if part.outcome == "unknown"):
            self._journal.coverage[
                f"unknown outcome that {'committed' if part in committed else 'did not commit'}"
            ] += 1


class CheckedClient(Client):
    """A client that checks its own conclusions: it may report that a write failed only if every attempt did."""

    def __init__(self, journal: Journal, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._journal = journal
        self._shares: dict[int, list[tuple[list[_Part], int]]] = {}
        """For each request in progress, by its ``id``, the batches that carried it and its position in each."""

    async def _retry(self, request: Request, timeout_s: float, only: str | None) -> tuple[outcomes.Attempt, int, int]:
        def check(result: object) -> None:
            shared = [part for batch, at in self._shares[id(request)] for part in batch[at : at + 1]]
            self._check_conclusion(result, [*parts, *shared] if request.is_write else ())

        self._shares[id(request)] = []
        with _collected_attempts(_CALLS.get()) as parts:
            try:
                result = await super()._retry(request, timeout_s, only)
                check(result[0].value)
            except (NotDone, RequestInvalid) as error:
                check(error)
                raise
            finally:
                del self._shares[id(request)]
        return result

    async def _exchange(self, url: str, requests: Sequence[Request], deadline: float) -> Result:
        if len(requests) == 1:
            return await super()._exchange(url, requests, deadline)
        self._journal.coverage["sends coalesced by the client"] += 1
        with _collected_attempts(()) as parts:  # each part belongs to another call
            for position, request in enumerate(requests):
                self._shares[id(request)].append((parts, position))
            return await super()._exchange(url, requests, deadline)

    async def _send_batch(self, sends: Sequence[commands.Send], request: Request) -> list[SendOutcome]:
        with _collected_attempts(_CALLS.get()) as parts:
            results = await super()._send_batch(sends, request)
        for send, result in _conclusions(sends, results):
            fields = send.chat_id, send.txn_id, send.text
            own = [part for part in parts if part.commands and part.commands[0][1:-1] == fields]
            if isinstance(result, commands.Posted) and not any(part.outcome == "done" for part in own):
                detail = f"the client reports that {send.txn_id} is posted, but no node has responded so"
                self._journal.fail("client-conclusion", detail, _events(*own[-1:], *parts[-1:]))
            self._check_conclusion(result.reply if isinstance(result, RequestRejected) else result, own)
        return results

    def _check_conclusion(self, result: object, parts: Iterable[_Part]) -> None:
        parts = list(parts)
        part = next((part for part in parts if part.outcome in ("done", "unknown")), None)
        has_txn_id = part is None or all(hasattr(command, "txn_id") for command in part.commands)
        # Independent of the client's own rule. A retry without a transaction id is executed again.
        is_inconclusive = isinstance(result, commands.Rejected) and (
            result.reason in api_model.SESSION_REASONS or not has_txn_id
        )
        if part and (isinstance(result, NotDone | RequestInvalid) or is_inconclusive):
            detail = f"the client reports {shortened(repr(result), 60)}, but an attempt may have had an effect"
            self._journal.fail("client-conclusion", detail, _events(part, parts[-1]))


def _conclusions(
    sends: Sequence[commands.Send], results: Sequence[SendOutcome]
) -> list[tuple[commands.Send, SendOutcome]]:
    """Pair a batch's messages with their results. Leave out one that was not done if an identical one has another
    result, because their attempts cannot be told apart."""
    pairs = [*zip(sends, results, strict=True)]
    answered = [send for send, result in pairs if not isinstance(result, NotDone)]
    return [(send, result) for send, result in pairs if not (isinstance(result, NotDone) and send in answered)]


@contextmanager
def _collected_attempts(outer: tuple[list[_Part], ...]) -> Iterator[list[_Part]]:
    parts: list[_Part] = []
    token = _CALLS.set((*outer, parts))
    try:
        yield parts
    finally:
        _CALLS.reset(token)
