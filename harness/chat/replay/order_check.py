"""Validates that the order proposed by a log is a linearization of the recorded requests.

Theory of operation
-------------------
The log is not trusted. It supplies an order, and the values that a server may choose: ids, times, salts and secrets.
Every reply comes from ``telegraft.spec.chat``. An order that passes proves the requests linearizable, whatever its
source.

The answered requests are placed in the log in the order in which they ended. A request's *floor* is the highest index
given to any request that had ended when it began.

* A query gets the lowest index from its floor on whose state gives its response.
* A write gets the first command above its floor that it asked for, that gives its response, and that no other request
  has taken. Requests with one transaction id may share a command, since a retry just after it gets the same response.
  A node refuses some writes without proposing them; those are placed like queries.
* Every other command needs a request whose floor is below it, and whose response leaves room for it. If the command
  changed something, that request must have no other effect. Only a command that a guest may have sent needs none.

The lowest index constrains later requests least, so nothing is searched. A read that asks for ``consistency=stale`` has
no floor, and raises none.

This check would reject a cluster that is linearizable only in another order than that of its log.
"""

import math
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import accumulate
from typing import NamedTuple

import httpx2
import msgspec

from linearizability import Operation
from telegraft.harness.chat.replay import api_model
from telegraft.harness.chat.replay.api_model import Json, Question, matches
from telegraft.harness.chat.replay.coverage import Coverage
from telegraft.harness.chat.replay.differences import name_of, outcome_of
from telegraft.harness.chat.replay.guests import Arrivals, Influence, influence_of
from telegraft.harness.chat.replay.ledger import PROPOSED_BY_NODES, Ledger, Outcome, Part, parts_asked_by, set_responses
from telegraft.harness.chat.replay.log_file import EntryRecord, commands_of
from telegraft.harness.chat.replay.request_file import RequestRecord
from telegraft.harness.chat.replay.run_files import LOG_FILE, REQUESTS_FILE, SUMMARY_FIELDS_SINCE, VERSION, UnusableFile
from telegraft.harness.chat.replay.specified_log import CommittedWrite, SpecifiedLog, execute
from telegraft.impl.chat.store.logical_state import NEVER_AN_ID
from telegraft.spec import chat
from telegraft.spec.chat import account_types as account
from telegraft.spec.chat.account_rules.sessions import USE_STEP_MS
from telegraft.spec.chat.file_types import ExpireUploads, PutChunk

FIRST_LINE = 2
"""The line of the first request in its file."""

ANSWERED = ("done", "refused")


@dataclass(eq=False, kw_only=True)
class _Part(Part):
    record: RequestRecord
    line: int
    batch: list[_Part]  # all parts of its request
    write: CommittedWrite | None = None  # the one that its response reports
    has_effect: bool = False  # an effective write has been attributed to it

    def as_operation(self) -> Operation:
        record = self.record
        interval = f"{record.begin_ns / 1e9:.3f}-{record.end_ns / 1e9:.3f} s"
        text = f"{interval}, node {record.node}: {self.describe(self.batch)} ({REQUESTS_FILE}:{self.line})"
        return Operation(self.line, record.node, record.begin_ns, record.end_ns, text)


class _Rise(NamedTuple):
    """A request whose end raised the floor of later requests."""

    time_ns: int
    floor: int
    part: _Part


class Violation(Exception):
    """The log does not explain the requests. ``evidence`` is as in ``linearizability.Result``."""

    def __init__(self, anomaly: str, reason: str, parts: Iterable[_Part] = ()) -> None:
        super().__init__(reason)
        self.anomaly = anomaly
        self.evidence = tuple(part.as_operation() for part in dict.fromkeys(parts))


class OrderCheck:
    """One validation. After ``run``, ``coverage``, ``responses``, ``files`` and ``guest_writes`` give its extent."""

    def __init__(
        self,
        tick: Callable[[], None] = lambda: None,
        faults: Sequence[tuple[int, float]] = (),
        guests: Arrivals | None = None,
    ) -> None:
        """Prepare a check. ``tick`` is called regularly, and may raise an exception to enforce a deadline.

        ``faults`` holds the start and end of each injected fault, in nanoseconds. ``guests`` says from when on, and as
        whom, clients whose requests were not recorded may have written.
        """
        self.coverage = Coverage()
        self.responses = 0
        self.files: set[int] = set()  # the ids of those that were downloaded
        self.guest_writes: list[CommittedWrite] = []
        self._tick = tick
        self._faults = faults
        self._guests = guests or Arrivals()
        self._later_fields: list[str] = []

        self._log = SpecifiedLog()
        self._ledger = Ledger[_Part](self._log)
        self._askers: list[list[_Part]] = []  # by the position of a write
        self._possible_from_ns: list[float] = []  # by index: when all commands up to it had been requested
        self._recorded_users: set[int] = set()
        self._recorded_sessions: set[int] = set()  # those in which recorded clients wrote
        self._guest_files: set[str] = set()  # the ids of those whose bytes are not recorded
        self._looked_up: set[tuple[int, int]] = set()  # session and node
        self._taken: set[int] = set()  # positions of writes
        self._floors: list[_Rise] = []

    def run(self, entries: Sequence[EntryRecord], requests: Sequence[RequestRecord], *, version: int = VERSION) -> None:
        """Check that the order of the log ``entries`` is a linearization of the recorded ``requests``.

        Raises ``Violation`` if it is not, or ``UnusableFile`` if either input is malformed. ``version`` is that of the
        file of requests.
        """
        self._later_fields = [name for name, since in SUMMARY_FIELDS_SINCE.items() if since > version]
        self._replay(entries)

        # Queries are most of the data, so each is decoded only when its turn comes.
        by_line = dict(enumerate(requests, FIRST_LINE))
        writes = {line: self._decode(line, record) for line, record in by_line.items() if record.method != "GET"}
        self._pair(part for parts in writes.values() for part in parts)

        # Each request is constrained by those that ended before it began, so place them in the order of their ends.
        for line in sorted(by_line, key=lambda line: by_line[line].end_ns):
            record = by_line[line]
            for part in writes.get(line) or self._decode(line, record):
                if part.outcome in ANSWERED and self._has_known_body(part):
                    self._place(part)

        # The writes that no response reported must have a cause too.
        for write in self._log.writes:
            self._tick()
            if write.position not in self._taken:
                self._attribute(write)

    def guest_influence(self) -> Influence:
        """Return what guests have changed. After a ``Violation``, it lacks writes that equal a recorded request."""
        return influence_of(self.guest_writes, self._log.states, self._recorded_users)

    # --- preparation -------------------------------------------------------------------------------------------------

    def _replay(self, entries: Sequence[EntryRecord]) -> None:
        """Apply the log entries to the specification, checking that there is exactly one entry for each index."""
        previous: EntryRecord | None = None
        for expected_index, entry in enumerate(entries, 1):
            self._tick()
            if previous is not None and entry.index == previous.index and entry != previous:
                raise Violation("diverged", f"nodes applied different entries at index {entry.index}")
            if entry.index != expected_index:
                raise UnusableFile(f"{LOG_FILE} has entry {entry.index} in place of entry {expected_index}")

            for write in self._log.append(commands_of(entry)):
                self._ledger.add_write(write)
            previous = entry

    def _decode(self, line: int, record: RequestRecord) -> list[_Part]:
        """Parse a recorded request and its response into one part per message of a batch, or else a single part.

        Raises ``UnusableFile``, naming ``line``, if the record is malformed.
        """
        self._tick()
        try:
            request = record.request()
            operation, path = api_model.find_recorded_operation(request.method, request.url.path)
            if operation is None:
                raise ValueError("the API has no such route")
            question = Question(request, operation, path, self._ledger.sessions)
            question.later_fields = self._later_fields

            begin_s = record.begin_ns / 1e9
            outcome: Outcome = "unknown" if record.was_sent else "not done"
            parts: list[_Part] = []
            for commands in parts_asked_by(question):
                parts.append(_Part(question, begin_s, commands, outcome, record=record, line=line, batch=parts))

            if record.status:
                body = msgspec.json.decode(record.response, type=Json)
                _respond(parts, body | {"status": record.status})
        except (*Question.INVALID, httpx2.InvalidURL) as error:
            raise UnusableFile(f"{REQUESTS_FILE}, line {line}: {error}") from None
        return parts

    def _pair(self, parts: Iterable[_Part]) -> None:
        """Match each committed write with the requests that may have caused it.

        Also compute the earliest time at which each log index can have been committed, which is when every write up to
        that index had been requested.
        """
        for part in parts:
            self._ledger.add_request(part)
            if part.commands:
                self._recorded_sessions.add(part.question.session_id)

        requested_ns = [-math.inf] * (self._log.last_index + 1)
        for write in self._log.writes:
            self._tick()
            self._ledger.learn_password(write, partial(_Part.allows, write=write))
            askers = self._ledger.askers(write)
            self._askers.append(askers)

            first_ns = min((part.record.begin_ns for part in askers), default=-math.inf)
            if self._may_be_by_guest(write):
                first_ns = min(first_ns, self._guests.since_ns)  # a guest may have sent the same command earlier
                if not askers or self._guests.may_act_as(getattr(write.command, "actor", 0)):
                    self._ledger.allow_any_password(write)
                if not askers:
                    self._add_guest_write(write)
            requested_ns[write.log_index] = max(requested_ns[write.log_index], first_ns)
            if askers and isinstance(write.reply, chat.UserCreated):
                self._recorded_users.add(write.reply.user_id)
        self._possible_from_ns = list(accumulate(requested_ns, max))

    # --- answered requests -------------------------------------------------------------------------------------------

    def _has_known_body(self, part: _Part) -> bool:
        """Return whether the recording determines the body of a response."""
        if part.record.status == 304:  # not modified
            return False
        question = part.question
        return question.operation.endpoint != "download_file" or question.path["file"] not in self._guest_files

    def _floor_at(self, time_ns: float) -> int:
        """Return the highest index of any request that had ended before this time."""
        rises = bisect_left(self._floors, time_ns, key=lambda rise: rise.time_ns)
        if not rises:
            return 0
        return self._floors[rises - 1].floor

    def _place(self, part: _Part) -> None:
        """Find the lowest log index at which an answered request can have taken effect, or raise ``Violation``.

        Requests that began after this one ended cannot be placed below that index.
        """
        _check_status(part)
        record = part.record

        # The request follows all that ended before it began, and cannot see writes requested after it ended.
        low = self._floor_at(record.begin_ns)
        last_requested = bisect_right(self._possible_from_ns, record.end_ns) - 1
        high = max(last_requested, low)

        try:
            index = self._place_write(part, low, high) if part.commands else self._place_query(part, low, high)
        except Violation:
            # A write that should not be in the log may be the root cause, so report that instead if there is one.
            self._reject_unwanted_writes(high)
            raise
        except Question.INVALID as error:
            if part.outcome == "done":
                reason = f"node {record.node} accepts an invalid or unauthenticated request ({error!r})"
                raise Violation("invalid-request", reason, [part]) from None
            return

        highest_placed = self._floor_at(math.inf)
        if index > highest_placed:
            self._floors.append(_Rise(record.end_ns, index, part))
        self._count(part)

    def _place_query(self, part: _Part, low: int, high: int) -> int:
        """Return the lowest log index from ``low`` to ``high`` whose state gives the response, or raise ``Violation``.

        A query that permits stale results may also match an older state. It gets index 0, so that it does not constrain
        later requests.
        """
        question = part.question
        states = []
        for index in range(low, high + 1):
            states.append(self._log.states[index])
            if self._fits(part, states):
                return 0 if question.may_be_stale else index

        if question.may_be_stale:
            for index in reversed(range(low)):
                if self._fits(part, [self._log.states[index]]):
                    return 0

        anomaly, text, causes = self._ledger.explain_query(part, low, high)
        route = f"{question.operation.method} {question.operation.path}"
        raise Violation(anomaly, f"node {part.record.node} answers {route} with {text}", [*self._causers(causes), part])

    def _fits(self, part: _Part, states: Sequence[account.State]) -> bool:
        """Return whether a query's response is allowed if the query finished in the last of these successive states."""
        self._tick()
        allowed = api_model.responses_at_last(part.question, states, part.response)
        return any(matches(part.response, expected) for expected in allowed)

    def _place_write(self, part: _Part, low: int, high: int) -> int:
        """Return the lowest log index from ``low`` to ``high`` that explains the response to a write request.

        If a committed write explains it, that write is assigned to the request. Raises ``Violation`` if nothing does.
        """
        response = part.response_with_digests()
        requested = sorted(self._ledger.writes_of(part), key=lambda write: write.position)

        # A response never reports a partial step. Only retries with a transaction id may share a committed write.
        final = [write for write in requested if not isinstance(write.reply, account.DoneInPart)]
        available = [write for write in final if part.has_txn_id or write.position not in self._taken]

        # Take the first write that gives the response, lies in the range, and keeps the request's batch in order.
        matching = [
            write for write in available if matches(response, api_model.response_to_write(part.question, write))
        ]
        in_time = [write for write in available if low < write.log_index <= high]
        predecessor = _position_of_predecessor(part)
        write = next((write for write in in_time if write in matching and write.position > predecessor), None)

        # A node may also refuse a request without proposing it, which can give a lower index.
        if part.outcome == "refused":
            end = write.log_index if write else high + 1
            for index in range(low, end):
                if self._ledger.is_early_refusal(part, self._log.states[index]):
                    return index
        if write is None:
            raise self._wrong_write(part, in_time, matching, low, high)

        self._taken.add(write.position)
        part.write = write
        part.has_effect = write.is_effective
        return write.log_index

    def _count(self, part: _Part) -> None:
        """Add a checked response to the coverage counts, including the lookups that authenticated its request."""
        question = part.question
        kinds = {type(part.commands[0])} if part.commands else set(question.evaluated)
        if part.write is not None and isinstance(part.write.command, chat.SendAsBot):
            kinds = {chat.SendAsBot}
        if part.write is not None and question.operation.endpoint in api_model.CHECKED_PASSWORDS:
            kinds.add(account.FindAccount)  # the command names the hash that this query returned
        if question.session_id and (question.session_id, part.record.node) not in self._looked_up:
            self._looked_up.add((question.session_id, part.record.node))
            kinds.add(account.FindSession)  # a node looks a token up once, and then caches it

        self.responses += 1
        if question.operation.endpoint == "download_file" and part.outcome == "done":
            self.files.add(question.file)
        self.coverage.add(kinds, is_rejected=part.outcome == "refused", is_under_fault=self._meets_fault(part.record))

    def _meets_fault(self, record: RequestRecord) -> bool:
        return any(start_ns <= record.end_ns and record.begin_ns <= end_ns for start_ns, end_ns in self._faults)

    # --- writes that no response reports -----------------------------------------------------------------------------

    def _attribute(self, write: CommittedWrite) -> None:
        """Find the cause of a committed write that no response reports, or raise ``Violation``.

        The cause may be an unrecorded user (a guest), a node acting by itself, or a recorded request.
        """
        if self._is_by_node(write):
            self._count_write_of_node(write)
            return

        try:
            self._attribute_to_request(write)
        except Violation:
            if not self._is_open_to_guests(write):
                raise
            if self._askers[write.position]:  # ``_pair`` has added the others
                self._add_guest_write(write)

    def _attribute_to_request(self, write: CommittedWrite) -> None:
        # Some request for this write must have begun before it, and not have been told that it failed.
        in_time = [part for part in self._askers[write.position] if self._precedes(part.record.begin_ns, write)]
        allowing = [part for part in in_time if part.allows(write)]
        if not allowing:
            raise Violation(*self._ledger.explain_unwanted(write, in_time))
        if not write.is_effective:
            return

        # A request may be committed several times, but may take effect only once.
        causes = [part for part in allowing if _may_have_caused(part, write)]
        if not causes:
            raise Violation(
                "repeated-write", f"{write} takes effect more often than clients asked for it", allowing[-2:]
            )

        # A request of unknown outcome can also explain any later write, so it is used last.
        cause = min(causes, key=lambda part: part.write.position if part.write else math.inf)
        cause.has_effect = True

    def _count_write_of_node(self, write: CommittedWrite) -> None:
        """Add a write that a node proposed by itself to the coverage counts."""
        # The write's time is not recorded, so use the time of the first request that saw it.
        first = bisect_left(self._floors, write.log_index, key=lambda rise: rise.floor)
        is_under_fault = first < len(self._floors) and self._meets_fault(self._floors[first].part.record)
        is_rejected = isinstance(write.reply, chat.Rejected)
        self.coverage.add([type(write.command)], is_rejected=is_rejected, is_under_fault=is_under_fault)

    def _precedes(self, time_ns: float, write: CommittedWrite) -> bool:
        """Return whether a write can have been committed after this time."""
        return self._floor_at(time_ns) < write.log_index

    def _is_by_node(self, write: CommittedWrite) -> bool:
        """Return whether a node had a reason to propose this command by itself."""
        command = write.command
        if isinstance(command, account.CorrectClock):  # the nodes' clocks are not recorded
            return True
        if isinstance(command, ExpireUploads):  # it drops only what is due
            return True
        if isinstance(command, account.AskForSessions):  # only a new cluster, which has assigned no id, proposes this
            return not self._log.states[write.log_index - 1].chat.last_id
        if isinstance(command, account.OfferClaim):  # an operator's request is a file, which is not recorded
            before = self._log.states[write.log_index - 1]
            return not command.is_requested or before.needs_sessions or bool(before.claims)
        if not isinstance(command, account.UseSession):
            return False

        if command.session_id == NEVER_AN_ID:  # it only advances log time
            return True

        # Subscriptions use sessions too, but are not recorded. So accept any session old enough to need refreshing.
        session = self._ledger.sessions.get(command.session_id)
        now_ms = self._log.states[write.log_index].chat.time_ms
        return session is not None and now_ms - session.opened_ms > USE_STEP_MS

    # --- guests ------------------------------------------------------------------------------------------------------

    def _may_be_by_guest(self, write: CommittedWrite) -> bool:
        """Return whether a guest had the credentials for a write."""
        command = write.command
        if not self._guests.has_guests or isinstance(command, PROPOSED_BY_NODES):
            return False
        if write.session_id:  # a guest can log in as a user of the run, but does not know the run's tokens
            return write.session_id not in self._recorded_sessions
        if not hasattr(command, "actor"):  # a registration or a login
            return True
        return command.actor not in self._recorded_users or self._guests.may_act_as(command.actor)

    def _is_open_to_guests(self, write: CommittedWrite) -> bool:
        """Return whether a guest had the credentials for a write, and can have arrived before it."""
        # A write that follows a recorded request for it, and has its transaction id, comes from that request.
        askers = self._askers[write.position]
        if any(part.has_txn_id and self._precedes(part.record.begin_ns, write) for part in askers):
            return False
        return self._may_be_by_guest(write) and self._precedes(self._guests.since_ns, write)

    def _add_guest_write(self, write: CommittedWrite) -> None:
        self.guest_writes.append(write)
        if isinstance(write.command, PutChunk):
            self._guest_files.add(str(write.command.file_id))

    # --- explanations ------------------------------------------------------------------------------------------------

    def _reject_unwanted_writes(self, last_index: int) -> None:
        """Raise ``Violation`` for the first write up to ``last_index`` that no request can have caused."""
        for write, askers in zip(self._log.writes, self._askers, strict=True):
            if write.log_index > last_index:
                return
            needs_no_request = isinstance(write.command, PROPOSED_BY_NODES) or self._is_open_to_guests(write)
            if not needs_no_request and all(part.outcome == "not done" for part in askers):
                raise Violation(*self._ledger.explain_unwanted(write, askers))

    def _causers(self, writes: Iterable[CommittedWrite]) -> list[_Part]:
        """Return the requests to show as evidence for these writes.

        For each write, those are the requests whose responses report it, or else the first request that asks for it.
        """
        causers = []
        for write in writes:
            askers = self._askers[write.position]
            reporters = [part for part in askers if part.write is write]
            causers += reporters or askers[:1]
        return causers

    def _wrong_write(
        self, part: _Part, in_time: Sequence[CommittedWrite], matching: Sequence[CommittedWrite], low: int, high: int
    ) -> Violation:
        """Return the violation for a write request whose response no committed write explains.

        Of the writes that the request asks for, ``in_time`` holds those with a log index above ``low`` and up to
        ``high``, and ``matching`` holds those that would give its response.
        """
        response = part.response_with_digests()
        prefix = f"node {part.record.node} answers {name_of(part.commands[0])} with"

        # A write with the right index and response can only have been ruled out by the order of its batch.
        if in_time and in_time[0] in matching:
            return Violation("batch-order", f"{in_time[0]} is committed before an earlier message of its batch", [part])

        # The write was committed at the right time, but the specification gives another response.
        if in_time:
            write = in_time[0]

            def response_in(state: account.State) -> Json:
                _, reply = execute(state, write.session_id, write.command, write.step_limit, write.rules_version)
                return api_model.response_to_write(part.question, write._replace(reply=reply))

            expected = response | api_model.response_to_write(part.question, write)
            text, causes = self._log.explain(response, expected, write.log_index - 1, response_in)
            return Violation("write-response", f"{prefix} {text}", [*self._causers(causes), part])

        # A write outside the range proves a wrong order only if no other request can have caused it.
        exclusive = [write for write in matching if self._askers[write.position] == [part]]
        if exclusive:
            return self._misplaced_write(part, exclusive[0], low, high)
        return Violation("uncommitted-write", f"{prefix} {outcome_of(response)}, but the log lacks that write", [part])

    def _misplaced_write(self, part: _Part, write: CommittedWrite, low: int, high: int) -> Violation:
        """Return the violation for a request whose write is at or before index ``low``, or after ``high``."""
        if write.log_index <= low:
            earlier = next(rise.part for rise in self._floors if rise.floor == low)
            reason = f"{write} was requested after another request had seen entry {low}"
            return Violation("order-inverted", reason, [earlier, part])

        later = self._causers(self._log.writes_at(high + 1)[-1:])
        reason = f"{write} was answered before entry {high + 1} was requested"
        return Violation("order-inverted", reason, [part, *later])


def _respond(parts: Sequence[_Part], response: Json) -> None:
    """Store a response in the parts of its request. Raise ``Violation`` unless a batch has one outcome per message."""
    set_responses(parts, response)
    if parts[0].commands and len(response.get("outcomes", parts)) != len(parts):
        raise Violation("write-response", f"{len(parts)} messages get {len(response['outcomes'])} outcomes", parts[:1])


def _check_status(part: _Part) -> None:
    """Raise ``Violation`` if a response's status and body disagree on whether the request was rejected.

    Clients rely on the status, but the other checks compare only the body with the specification.
    """
    is_problem = bool(part.response.get("type"))
    if is_problem != (part.outcome == "refused"):
        anomaly = "write-response" if part.commands else "query-response"
        body = "a rejection" if is_problem else "a success"
        reason = f"node {part.record.node} answers with status {part.response['status']}, but with the body of {body}"
        raise Violation(anomaly, reason, [part])


def _position_of_predecessor(part: _Part) -> int:
    """Return the position of the last earlier message of a batch to the same chat, or -1."""
    earlier = (other.write for other in part.batch if other.write is not None)
    positions = [write.position for write in earlier if write.command.chat_id == part.commands[0].chat_id]
    return max(positions, default=-1)


def _may_have_caused(part: _Part, write: CommittedWrite) -> bool:
    """Return whether a request may have caused a state-changing write that its response, if any, does not report."""
    if len(part.commands) > 1:  # a private chat or a whole file takes steps, which a transaction id keeps unique
        return True
    if part.has_effect:  # a request takes effect at most once
        return False
    # After a change of leader, a node proposes a write again and reports the second result.
    return part.write is None or write.position < part.write.position
