"""Judges a response by the work that its node did for the request (``request_work``).

- Each 429, 500, 503 and 504 repeats what the node or a quota said, or has a cause in the HTTP layer itself.
- The request is charged its price, to its own client, and counts as in flight while it runs.
- The node is called as the caller and in its session, with the requested consistency and the time that remains.
- A token is trusted no longer than the cache allows, and its use is recorded once an hour.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from itertools import pairwise, takewhile

import httpx2

from harness.chat.replay.api_model import CHECKED_PASSWORDS, NEW_PASSWORDS, WRITES, Json, Question, problem
from harness.simulation.checks import request_costs as costs
from harness.simulation.checks.api_contract import parameter_names
from harness.simulation.checks.quotas import ROUNDING_S, Allowance, QuotaCheck
from harness.simulation.checks.request_work import Admission, Call, Charge, Obstacle, RequestWork, Step
from harness.simulation.cluster.machines import NodeProcess, SimulatedCluster
from harness.simulation.cluster.outcome import Journal
from harness.simulation.faults.service_errors import InjectedBug
from harness.simulation.runtime.network import Socket
from impl.chat import commands
from impl.http.header_formats import USER_HEADER
from impl.http.problems import Problem
from impl.node.service import NotDone, OutcomeUnknown
from impl.runtime.limits import DEFAULT_LIMITS
from spec.chat.sessions import USE_STEP_MS

SUBSCRIPTIONS = ("events", "socket", "sync")
THROTTLED = {*CHECKED_PASSWORDS, *NEW_PASSWORDS, "claim_administration"}
ACCOUNT_BURST = 10
MAX_WAITING_HASHES = 32

ABANDONED_AFTER_S = 0.1
"""A read that has waited this long for its quota is dropped if its client has closed the connection."""


@dataclass
class _Served:
    """A request, its response, and the steps between them."""

    question: Question
    response: httpx2.Response
    body: Json
    sock: Socket  # the node's end
    begin_s: float
    steps: list[Step]

    def __post_init__(self) -> None:
        self.endpoint = self.question.operation.endpoint
        self.admissions = [step for step in self.steps if isinstance(step, Admission)]
        self.is_half_closed = bool(self.question.request.extensions.get("half_closes"))

        authorization = list(takewhile(lambda step: not isinstance(step, Admission), self.steps))
        self.lookups = [step for step in authorization if isinstance(step, Call)]
        self.calls = [step for step in self.steps[len(authorization) :] if isinstance(step, Call)]

        # A failure to record the use of a session is not the outcome of the request.
        decisive = [call for call in self.lookups if not isinstance(call.commands[0], commands.UseSession)]
        self.outcomes = [outcome for call in decisive + self.calls for outcome in call.outcomes]
        self.outcomes += [admission.refusal for admission in self.admissions]

    @property
    def is_abandoned(self) -> bool:
        reads = [admission for admission in self.admissions if not admission.is_write and not admission.refusal]
        return self.is_half_closed and any(read.waited_s >= ABANDONED_AFTER_S for read in reads)

    def charged(self, *, is_write: bool) -> int:
        paid: list[Admission | Charge] = [step for step in self.steps if isinstance(step, Charge)]
        paid += [admission for admission in self.admissions if not admission.refusal]
        return sum(step.units for step in paid if step.is_write == is_write)


class HttpLayerCheck:
    """Observes the quotas and the service of every node, and judges the responses that it is shown."""

    def __init__(self, cluster: SimulatedCluster, journal: Journal) -> None:
        self._cluster = cluster
        self._journal = journal
        self._allowance = Allowance(cluster)
        self._work = RequestWork(cluster)
        self._throttled: Counter[str] = Counter()  # the requests that may have counted as attempts, by node host
        self._keys: dict[str, object] = {}  # of the quota of each client
        self._clients: dict[object, str] = {}
        self._cached_s: dict[object, tuple[float, float]] = {}  # when a token is certainly in a cache
        for is_write in (True, False):
            cluster.on_start.append(partial(self._observe, is_write=is_write))

    def _observe(self, process: NodeProcess, *, is_write: bool) -> None:
        QuotaCheck(self._work, self._journal, process, is_write=is_write)

    def note_request(self, question: Question) -> None:
        if question.operation.endpoint in THROTTLED:
            self._throttled[question.request.url.host] += 1

    def violations(
        self, question: Question, response: httpx2.Response, body: Json, sock: Socket, begin_s: float
    ) -> Iterator[tuple[str, str]]:
        """Yield violated properties, each with a phrase that continues "node 1 ...". ``sock`` is the node's end."""
        served = _Served(question, response, body, sock, begin_s, self._work.take(sock, begin_s))
        for share in body.get("outcomes") or [body]:
            if share["status"] >= 429 and not self._has_cause(served, share):
                yield "http-refusal", f"responds with {share['status']} ({share['detail']}), which has no such cause"
        if served.is_abandoned and response.is_success:
            yield "http-refusal", "serves a read whose client closed the connection during a long wait"

        if served.is_half_closed and any(map(_outlasts_client, served.calls[:-1])):
            yield "service-call", "continues a deletion for a client that has closed the connection"

        if question.operation.admin_only and question.operation.method != "GET" and response.is_success:
            yield from (("service-call", text) for text in _authorization_errors(served))

        yield from (("request-cost", text) for text in self._cost_errors(served))
        if served.calls and not question.request.extensions.get("is_invalid"):
            try:
                session_id = question.session_id
            except Question.INVALID:
                yield "authentication-bypass", "executes a request whose token was never valid"
                return
            yield from (("service-call", text) for text in self._call_errors(served))
            yield from (("service-call", text) for text in self._slice_errors(served))
            yield from (("service-call", text) for text in _step_errors(served))
            if session_id:
                yield from (("token-cache", text) for text in self._token_errors(served))

    # --- refusals ----------------------------------------------------------------------------------------------------

    def _has_cause(self, served: _Served, share: Json) -> bool:
        """Return whether a failure, of a request or of one message of a batch, has a cause and reports it."""
        status = share["status"]
        if status == 429:
            return self._is_rate_limited(served, share)
        if status == 500:
            is_traceable = served.response.headers["X-Request-Id"] in share["detail"]
            return is_traceable and any(isinstance(outcome, InjectedBug) for outcome in served.outcomes)

        operation = served.question.operation
        if operation.admin_only or served.endpoint in ("cluster_health", "readyz"):
            return True  # these do not go through the chat service; see ``operator_responses``
        for outcome in served.outcomes:
            is_same = isinstance(outcome, OutcomeUnknown) and status == 504
            is_same |= isinstance(outcome, NotDone) and (status, share.get("reason")) == (503, outcome.reason)
            if is_same and share["detail"].lower().startswith(outcome.detail.lower()):
                return True

        if status == 504:  # a step has taken effect, and the next one was not done
            has_begun = any(isinstance(reply, commands.DoneInPart | commands.ChatCreated) for reply in served.outcomes)
            has_failed = any(isinstance(outcome, Exception) for outcome in served.outcomes)
            return has_begun and (has_failed or served.is_half_closed)
        if any(isinstance(step, Obstacle) and step.reason == share.get("reason") for step in served.steps):
            return True
        if served.endpoint in SUBSCRIPTIONS:
            return share.get("reason") in ("overloaded", "no-leader", "stopping")  # see ``dispatcher``
        return share.get("reason") == "overloaded" and self._is_overloaded(served)

    def _is_rate_limited(self, served: _Served, share: Json) -> bool:
        if problem("too-many-attempts").items() <= share.items():  # the workload ``logins`` has an exact model
            return self._throttled[served.sock.process.host] > ACCOUNT_BURST

        refused = [admission for admission in served.admissions if isinstance(admission.refusal, Problem)]
        if not refused:
            return False
        kind = problem("too-many-writes" if refused[0].is_write else "too-many-requests")
        is_wait_true = int(served.response.headers["Retry-After"]) == math.ceil(refused[0].retry_after_s)
        return is_wait_true and kind.items() <= share.items()

    def _is_overloaded(self, served: _Served) -> bool:
        """Return whether the HTTP layer has a reason of its own to give up."""
        if served.is_abandoned:
            return True
        if served.endpoint in THROTTLED:
            return self._throttled[served.sock.process.host] > MAX_WAITING_HASHES
        if served.endpoint in ("parse_markdown", "post_to_webhook"):
            return self._cluster.clock.now - served.begin_s >= self._cluster.limits.request_timeout_s
        if served.endpoint == "send_many" and served.calls:
            last = served.calls[-1]
            return self._ends_batch(served, last) and not isinstance(last.outcomes[0], NotDone)
        return False

    def _ends_batch(self, served: _Served, call: Call) -> bool:
        """Return whether the rest of a batch must be refused after this part of it."""
        is_late = call.end_s - served.admissions[-1].time_s > self._allowance.wait_s
        return is_late or any(isinstance(outcome, Exception) for outcome in call.outcomes)

    # --- costs -------------------------------------------------------------------------------------------------------

    def _cost_errors(self, served: _Served) -> Iterator[str]:
        question = served.question
        response = served.response
        price = costs.price_of(question.operation)
        if not price.units:
            if served.admissions or served.charged(is_write=False):
                yield "charges a request that is free"
            return

        if served.admissions and served.admissions[0].timeout_s not in (0.0, self._allowance.wait_s):
            yield f"lets a request wait {served.admissions[0].timeout_s:g} s for its quota"
        timeout_s = self._cluster.limits.request_timeout_s
        if any(not step.is_write and step.timeout_s not in (0.0, timeout_s) for step in served.admissions[1:]):
            yield "does not give a later step of a request a whole timeout to wait for its quota"
        if served.is_abandoned and len(served.admissions) == 1:
            never_taken = max(price.units - self._allowance.read_burst, 0)
            if served.charged(is_write=False) != never_taken:
                yield "does not refund a read that it has dropped"
        if not response.is_success or question.request.extensions.get("is_invalid"):
            return

        if not served.admissions:
            yield "serves a request outside of its client's quota"
            return
        yield from self._client_errors(served)
        if served.endpoint in ("events", "socket"):
            return  # it is still being charged

        size = len(response.content) if "json" in response.headers.get("Content-Type", "") else 0
        writes = costs.write_units(question, served.calls)
        reads = costs.read_units(question, served.calls, size, self._cluster.limits)
        for kind, (least, most) in (("write", writes), ("read", reads)):
            charged = served.charged(is_write=kind == "write")
            if not least <= charged <= most:
                yield f"charges {charged} {kind} units for a request that costs {min(max(charged, least), most):g}"

    def _client_errors(self, served: _Served) -> Iterator[str]:
        """Check that each client has exactly one quota, which it shares with nobody."""
        try:
            client = _client_of(served)
        except Question.INVALID:
            return
        for admission in served.admissions:
            key = self._keys.setdefault(client, admission.client)
            owner = self._clients.setdefault(admission.client, client)
            if key != admission.client:
                yield f"charges {client} to two different quotas"
            if owner != client:
                yield f"charges {client} to the quota of {owner}"

    # --- calls -------------------------------------------------------------------------------------------------------

    def _call_errors(self, served: _Served) -> Iterator[str]:
        question = served.question
        consistency = question.query.get("consistency", "linearizable")
        if consistency == "stale" and question.session_id:
            consistency = "linearizable"
        is_local = served.endpoint in (*SUBSCRIPTIONS, "custom_digests")

        for call in served.calls:
            name = type(call.commands[0]).__name__
            if call.session_id != question.session_id and name != "SearchQuery":  # which follows ``MaySearch``
                yield f"executes {name} outside of the caller's session"
            if _names_user(question) and getattr(call.commands[0], "actor", question.actor) != question.actor:
                yield f"executes {name} as another user than the caller"
            if call.consistency != consistency and not is_local:
                yield f"executes {name} as {call.consistency} instead of {consistency}"
            if call.weight < self._least_weight(served, call):
                yield f"executes {name} with a weight of only {call.weight} in flight"
            if call.weight > max(self._allowance.entry_cost, costs.MAX_SINGLE_WEIGHT):
                yield f"lets {name} keep a weight of {call.weight} in flight, which is more than a log entry may cost"

        for call in served.lookups + served.calls:
            least_s, most_s = self._timeouts_s(served, call)
            if not least_s - ROUNDING_S <= call.timeout_s <= most_s + ROUNDING_S:
                yield f"gives {type(call.commands[0]).__name__} {call.timeout_s:.3f} s, where {most_s:.3f} s remain"

    def _least_weight(self, served: _Served, call: Call) -> int:
        weight = 1
        is_full_page = served.endpoint == "read" and served.question.query.get("limit") == "250"
        is_later_step = any(step.time_s < call.time_s for step in served.admissions[1:] if not step.is_write)
        if (
            is_full_page
            or is_later_step
            or isinstance(call.commands[0], commands.CatchUp)
            or costs.price_of(served.question.operation).is_large
        ):
            weight = costs.LARGE_READ_WEIGHT
        elif isinstance(call.commands[0], commands.Send):
            weight = _cost_of(call)
        return min(weight, self._allowance.entry_cost)

    def _timeouts_s(self, served: _Served, call: Call) -> tuple[float, float]:
        """Return the range of a call's timeout. The wait for the quota counts against it."""
        whole_s = self._cluster.limits.request_timeout_s
        if call in served.lookups:
            return whole_s, whole_s

        first = served.admissions[0]
        remaining_s = whole_s - (call.time_s - first.time_s)
        if len(served.admissions) > 1:
            return remaining_s, whole_s
        if served.endpoint in ("send_many", "post_to_webhook"):  # all of their steps share one deadline
            return remaining_s, remaining_s
        return remaining_s, whole_s - first.waited_s

    def _slice_errors(self, served: _Served) -> Iterator[str]:
        """Check that a batch is split into as few log entries as their limit allows, and stops when it must."""
        if served.endpoint != "send_many":
            return
        limit = self._allowance.entry_cost
        for call in served.calls:
            if len(call.commands) > 1 and _cost_of(call) > limit:
                yield f"puts messages that cost {_cost_of(call)} units into one log entry, whose limit is {limit}"
        for call, following in pairwise(served.calls):
            if _cost_of(call) + costs.message_cost(following.commands[0].text) <= limit:
                yield "splits a batch although the next message fits into the log entry"
            if self._ends_batch(served, call):
                yield "continues a batch after a part of it has failed or taken too long"

        outcomes = served.body.get("outcomes")
        if outcomes and all(outcome["status"] == 503 for outcome in outcomes):
            yield "responds with 200 to a batch of which nothing was done"

    def _token_errors(self, served: _Served) -> Iterator[str]:
        limits = self._cluster.limits
        process = served.sock.process
        session_id = served.question.session_id
        calls = [call for call in served.lookups if getattr(call.commands[0], "session_id", 0) == session_id]
        if not calls:
            looked_up_s = self._work.looked_up_s.get((process, session_id), -math.inf)
            if looked_up_s + limits.token_cache_ttl_s < served.begin_s:
                yield f"trusts a token that it has not looked up for {limits.token_cache_ttl_s:g} s"
            return

        (found,) = calls[0].outcomes
        is_use_due = any(found.time_ms - session.used_ms > USE_STEP_MS for session in found.items)
        self._journal.cover_if("use of a session recorded", is_use_due)
        if is_use_due != (len(calls) > 1):
            yield "must record the use of a session if and only if the last one is more than an hour old"

        key = process, session_id, served.question.request.headers.get("Authorization")
        from_s, until_s = self._cached_s.get(key, (0.0, 0.0))
        has_room = limits.token_cache_size == DEFAULT_LIMITS.token_cache_size
        if has_room and from_s < calls[0].time_s < until_s:
            yield "looks up a token that it should have cached"
        self._cached_s[key] = calls[-1].end_s, calls[-1].end_s + limits.token_cache_ttl_s


def _step_errors(served: _Served) -> Iterator[str]:
    """Check the fields that the ledger leaves open, because it knows neither a node's release nor a write's step."""
    replies = [None, *(reply for call in served.calls for reply in call.outcomes[:1])]
    for call, previous in zip(served.calls, replies, strict=False):
        match call.commands[0]:
            case commands.CreateChat(private=is_private):
                if is_private != WRITES[served.endpoint](served.question).private:
                    yield f"creates a chat as {'private' if is_private else 'open'}, against the request"
            case commands.MakePrivate(chat_id=chat_id) if isinstance(previous, commands.ChatCreated):
                if chat_id != previous.chat_id or previous.as_of > 1:
                    yield "makes a chat private that the request has not created as open"
            case commands.ForgetTexts(after=after):
                reached = previous.next if isinstance(previous, commands.DoneInPart) else 0
                if after != reached:
                    yield f"erases the texts after {after}, although the request has reached {reached}"


def _authorization_errors(served: _Served) -> Iterator[str]:
    """Check a change of the cluster. An old state may not know that only administrators may make it."""
    checks = [call for call in served.lookups if isinstance(call.commands[0], commands.MayOperate)]
    if served.endpoint != "compare_states" and not any(call.consistency == "linearizable" for call in checks):
        yield "changes the cluster without a linearizable check of the caller's right"


def _outlasts_client(call: Call) -> bool:
    """Return whether a call is a partial step that took longer than the end of a connection needs to arrive."""
    is_partial = any(isinstance(reply, commands.DoneInPart) for reply in call.outcomes)
    return is_partial and call.end_s - call.time_s > ABANDONED_AFTER_S


def _cost_of(call: Call) -> int:
    return sum(costs.message_cost(send.text) for send in call.commands)


def _names_user(question: Question) -> bool:
    if question.session_id:
        return True
    return USER_HEADER in question.request.headers and USER_HEADER in parameter_names(question.operation)


def _client_of(served: _Served) -> str:
    """Name the client whose quota a request uses. Raises one of ``Question.INVALID`` if that is not certain."""
    question = served.question
    headers = question.request.headers
    if question.session_id and served.endpoint in costs.REVOCATIONS:
        return f"session {question.session_id}"
    if question.session_id:
        return f"user {question.actor}"
    if _names_user(question):
        return f"user {question.actor} without a token"
    if "X-Forwarded-For" in headers:
        raise ValueError("the address depends on the proxies")
    return f"the address {served.sock.getpeername()[0]}"
