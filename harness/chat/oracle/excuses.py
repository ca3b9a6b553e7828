"""Names the replies of a valid history that are right only given something that the history does not record.

Only the replay of the run's log can confirm such a reply, so without that the verdict is unknown. The reply is a
violation if the history rules its excuse out:

* A user count must not be below the history's own count, differ in a retry, or come before the directory opens.
* ``registration-closed`` must not come before the directory opens.
* A retry must not be executed again if the ids and the number of writes show that no day has passed.
* A chat's length must not be told to a non-member once a write that the first release lacks has taken effect.
* No reply may follow an old rule after an earlier reply has needed a newer one.

The directory *opens* at the lookup with ``open_directory``, which every run of real nodes has recorded since 0.3.0.
That lookup rules out the rules of other releases, and the newest that remain count as today's. The rules may become
newer at any point, as in a rolling upgrade, but never older.
"""

import json
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from linearizability.history import History
from linearizability.limits import ticking
from linearizability.message import sentences
from linearizability.saved_runs.run_format import format_of
from linearizability.verdict import Cause, Result, Verdict
from linearizability.wording import EXCUSED, unknown, with_progress
from telegraft.harness.chat.oracle.commands import CLOSED, FIRST_RULES, TODAYS_RULES, is_rejected, is_reuse
from telegraft.harness.chat.oracle.evidence import Evidence, reports_user_count
from telegraft.harness.chat.oracle.history_records import Call, call_order
from telegraft.harness.chat.oracle.requests import Request
from telegraft.harness.chat.oracle.state import State
from telegraft.harness.chat.oracle.step import path_of, specified_reply, successors
from telegraft.harness.chat.oracle.wording import name_call
from telegraft.harness.chat.replay.run_files import LOG_FILE, REQUESTS_FILE
from telegraft.spec import chat as spec

USER_COUNT = "a user count that is right only if clients outside the history created users"
CLOSED_REGISTRATION = "a refusal that is right only if a client outside the history closed registration"
EXPIRED_RESPONSE = "a retry that is right only if its stored response had expired"
TOLD_LENGTH = "a chat's length that was told to a non-member, as only the first release did"
OLD_DELETION = "a moderator's deletion of a message by the owner or another moderator, as releases before 0.3.0 allowed"
KEPT_REACTION = "a refusal to delete a reaction, which is right only in a release before 0.3.0"
OLD_ADMISSION = "a reply about an invitation or a right to join that is right only in a release before 0.3.0"
OLD_RETURN = "a return to a private chat without a new invitation, as releases before 0.11.0 allowed"
OLD_USERNAME = "a username that notifies everyone, as releases before 0.11.0 allowed"
OLD_REMOVAL = "a reply that is right only if a removal withdrew no invitations, as in releases before 0.12.0"

MAX_NAMED_CALLS = 3


def unless_excused(result: Result) -> Result:
    """Return an unknown result instead of a valid one that rests on an excuse which no log has confirmed."""
    if result.verdict is not Verdict.VALID or not result.excuses:
        return result
    why = sentences(EXCUSED, f"Check it beside the {REQUESTS_FILE} and {LOG_FILE} of its run")
    return with_progress(unknown(replace(result.bare(), warnings=result.warnings), why, Cause.EXCUSES))


def is_from_release_without_log(history: History) -> bool:
    """Given a history that announces no log, return whether it is in the folder of a run of an early release."""
    try:
        params = json.loads(Path(history.source).resolve().with_name("params.json").read_bytes())
        return isinstance(params, dict) and "telegraft" in params and format_of(params) == 1
    except OSError, ValueError:
        return False


def warnings_of(excused: Mapping[str, Sequence[Call]]) -> tuple[str, ...]:
    """Return a warning for each excuse that has calls."""
    warnings = []
    for excuse, calls in excused.items():
        if not calls:
            continue

        names = ", ".join(map(name_call, sorted(calls, key=call_order)[:MAX_NAMED_CALLS]))
        if len(calls) > MAX_NAMED_CALLS:
            names += f" and {len(calls) - MAX_NAMED_CALLS:,} more"
        warnings.append(f"excused {excuse} ({names})")
    return tuple(warnings)


def excess_counts(evidence: Evidence) -> list[Call]:
    """Return the calls whose reply counts more users than the history can have created by then."""
    requested_ns: dict[str, int] = {}
    for call in ticking(evidence.calls, evidence.tick):
        if isinstance(call.command, spec.CreateUser) and not call.is_no_op:
            requested_ns.setdefault(call.command.username, call.operation.call)
    times_ns = sorted(requested_ns.values())

    found = []
    for call in ticking(evidence.calls, evidence.tick):
        reply = call.reply
        if reply is None or not call.is_certain or not reports_user_count(call.command, reply):
            continue
        if reply.as_of > bisect_right(times_ns, call.end_ns):
            found.append(call)
    return found


def refused_registrations(evidence: Evidence) -> list[Call]:
    return [call for call in evidence.calls if call.is_certain and is_rejected(call.reply, CLOSED)]


def repeated_executions(order: Sequence[Request]) -> list[Call]:
    """Return the retries whose outcome differs from the one before, not counting a length that may be hidden."""
    outcomes: dict[object, object] = {}
    found = []
    for request in order:
        call = request.call
        if not request.may_expire or call.reply is None or is_reuse(call.reply):
            continue

        outcome = (call.request, call.reply._replace(as_of=0))
        if outcomes.get(call.scope, outcome) != outcome:
            found.append(call)
        outcomes[call.scope] = outcome
    return found


def by_old_rules(order: Sequence[Request], rules: int) -> dict[str, list[Call]]:
    """Return, by excuse, the calls that today's rules do not explain in an order that is valid from ``rules`` on.

    An invitation gets the same reply under all rules, and only a later reply shows the difference. So the order is
    replayed a second time, under today's rules wherever they fit.
    """
    excused = defaultdict(list)
    excused_scopes = set()
    state = State(rules=TODAYS_RULES)
    for request, reached in zip(order, path_of(order, rules), strict=True):
        request.evidence.tick()
        call = request.call
        appends = reached.last_id > state.last_id
        if after := _step_like(state, request, reached):
            state = after
            continue

        is_retry = not call.is_query and call.scope in excused_scopes
        if appends or (request.expected is not None and not is_retry):
            excused[_old_rule(state, request, rules, appends=appends)].append(call)
        if request.transaction:
            excused_scopes.add(call.scope)

        if after := _step_like(replace(state, rules=FIRST_RULES), request, reached):
            state = replace(after, rules=TODAYS_RULES)
        elif appends:
            state = replace(reached, rules=TODAYS_RULES)
    return excused


def _step_like(state: State, request: Request, reached: State) -> State | None:
    return next((after for after in successors(state, request) if after.last_id == reached.last_id), None)


def _old_rule(state: State, request: Request, rules: int, *, appends: bool) -> str:
    if specified_reply(state, request) == request.expected:
        return TOLD_LENGTH
    if isinstance(request.call.command, spec.SendAbout):
        return OLD_DELETION if appends else KEPT_REACTION
    if isinstance(request.call.command, spec.CreateUser):
        return OLD_USERNAME
    if appends and isinstance(request.call.command, spec.Join) and _may_return(state, request.call.command):
        return OLD_RETURN
    return OLD_REMOVAL if rules >= spec.RULES_V7 else OLD_ADMISSION


def _may_return(state: State, join: spec.Join) -> bool:
    """Return whether the rules before ``RULES_V10`` accept a join."""
    effect = state.service.write(join, 0, spec.RULES_V7, None)
    return isinstance(effect.reply, spec.Posted)
