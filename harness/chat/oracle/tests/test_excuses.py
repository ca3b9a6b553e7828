"""A reply is excused only where the history leaves room for it, and then the verdict names it."""

import json
import random
from collections import Counter
from dataclasses import replace

import pytest

from linearizability import UNKNOWN, Operation, Outcome, check
from linearizability.history import History
from telegraft.dev.sizes import sized
from telegraft.harness.chat.oracle import chat_model, excuses
from telegraft.harness.chat.oracle.commands import MANAGE, RULES_VERSIONS
from telegraft.harness.chat.oracle.decision import refute_relaxed
from telegraft.harness.chat.oracle.evidence import Evidence
from telegraft.harness.chat.oracle.history_records import OPEN_DIRECTORY, Decoder, reply_record
from telegraft.harness.chat.oracle.tests.chat_brute_force import is_linearizable
from telegraft.harness.chat.oracle.tests.chat_histories import PRIVATE, changed, perturbed, request_record, simulate
from telegraft.harness.chat.oracle.tests.chat_script import judged
from telegraft.harness.chat.replay.guests import Influence, uninfluenced
from telegraft.spec import chat as spec
from telegraft.spec.chat import without_accounts

# Markers in a script: the release that answers from there on, or the opening of the directory.
FIRST, V0, V6, V7, V10, V11, OPEN = "0.1.0", *RULES_VERSIONS, "open"

ANN, BEN, CY, TEA = 1, 2, 3, 4
OPENING = (
    *(spec.CreateUser("", name) for name in ("ann", "ben", "cy")),
    spec.CreateChat(ANN, "", "tea"),
    spec.Join(BEN, TEA, ""),
    spec.Send(ANN, TEA, "", "hi"),
)

REACT = spec.SendAbout(ANN, TEA, "", "react", 3, "+1")
PROMOTE = spec.Manage(ANN, TEA, "", "moderator", BEN)
PEEK = spec.ReadMessages(CY, TEA, 0, 10)
DELETE = spec.SendAbout(BEN, TEA, "", "delete", 3, "")
UNREACT = spec.SendAbout(ANN, TEA, "", "delete", 4, "")
CLOSE = spec.MakePrivate(ANN, TEA, "")
INVITE = spec.Invite(BEN, TEA, "", CY)
UNINVITE = spec.Manage(ANN, TEA, "", "uninvite", CY)
REMOVE = spec.Manage(ANN, TEA, "", "remove", CY)
BAN = spec.Manage(ANN, TEA, "", "ban", BEN)
PUT_OUT = spec.Manage(ANN, TEA, "", "remove", BEN)
JOIN = spec.Join(CY, TEA, "")
FIND = spec.FindUser("ann")
LIST = spec.ListChats(ANN)


def played(*script, opening=True):
    state = spec.initial()
    release = V7
    operations = []
    for item in (*OPENING, *script):
        if item in (FIRST, *RULES_VERSIONS):
            release = item
            continue

        at = len(operations)
        command = FIND if item == OPEN else item
        if isinstance(command, spec.Write) and not command.txn_id:
            command = command._replace(txn_id=f"t{at}")
        state, reply = without_accounts.apply(state, command, V0 if release == FIRST else release)
        if release != FIRST:
            reply = spec.visible_reply(state, command, reply)

        name, request = request_record(command)
        if item == OPEN:
            request[OPEN_DIRECTORY] = opening
        operations.append(Operation(at, at, 10 * at, 10 * at + 5, (name, request), reply_record(reply)))
    return operations


def excused(operations, **options):
    result = judged(operations, **options)
    assert result.verdict == "valid", result.reason
    return [text.removeprefix("excused ") for text in result.warnings if text in result.excuses]


@pytest.mark.parametrize("excuse", [excuses.USER_COUNT, excuses.CLOSED_REGISTRATION, excuses.EXPIRED_RESPONSE])
def test_a_file_is_not_valid_by_an_excuse_that_nothing_confirms(excuse):
    operations = played(PEEK)
    warnings = excuses.warnings_of({excuse: [Decoder().call(operations[-1])]})
    result = replace(judged(operations), warnings=warnings, excuses=warnings)
    assert excuses.unless_excused(result).verdict == "unknown"
    assert excuses.unless_excused(replace(result, warnings=(), excuses=())).verdict == "valid"
    assert excuses.unless_excused(replace(result, verdict="invalid")).verdict == "invalid"


@pytest.mark.parametrize(
    ("params", "verdict"),
    [
        (None, "unknown"),
        ({}, "unknown"),
        ({"telegraft": "0.11.0", "format": 2}, "unknown"),
        ({"telegraft": "0.2.0"}, "valid"),
    ],
)
def test_an_excuse_is_unknown_outside_the_run_folder_of_an_early_release(tmp_path, params, verdict):
    operations = played(V6, PROMOTE, DELETE)
    result = check(chat_model(), operations)
    assert result.verdict == "unknown"
    assert excuses.OLD_DELETION in result.reason
    assert check(chat_model(), operations, fast=False).verdict == "unknown"

    if params is not None:
        (tmp_path / "params.json").write_text(json.dumps(params))
    history = History(str(tmp_path / "history.jsonl"), tuple(operations))
    assert chat_model().check_recording(history, result, 60).verdict == verdict


def assert_invalid(operations):
    for fast in (True, False):
        assert judged(operations, fast=fast).verdict == "invalid"


@pytest.mark.parametrize(
    ("release", "commands", "excuse"),
    [
        (FIRST, [PEEK], excuses.TOLD_LENGTH),
        (FIRST, [spec.Leave(CY, TEA, "")], excuses.TOLD_LENGTH),
        (V6, [PROMOTE, DELETE], excuses.OLD_DELETION),
        (V0, [REACT, UNREACT], excuses.KEPT_REACTION),
        (V0, [INVITE, UNINVITE], excuses.OLD_ADMISSION),
        (V0, [INVITE, CLOSE, JOIN], excuses.OLD_ADMISSION),
        (V0, [CLOSE, INVITE, REMOVE], excuses.OLD_ADMISSION),
        (V6, [CLOSE, INVITE, BAN, JOIN], excuses.OLD_ADMISSION),
    ],
)
def test_an_old_reply_is_named_unless_the_history_rules_it_out(release, commands, excuse):
    old = played(release, *commands)
    assert excused(old) == [f"{excuse} ({old[-1].input[0]} #{old[-1].index})"]
    assert excused(old, fast=False) == excused(old)
    assert excused(played(*commands)) == excused(played(*commands), fast=False) == []

    assert_invalid(played(release, *commands, OPEN))
    assert_invalid(played(REACT, PROMOTE, DELETE, release, *commands))  # only today's rules refuse that deletion


@pytest.mark.parametrize(
    ("commands", "excuse"),
    [
        ([CLOSE, spec.Leave(BEN, TEA, ""), spec.Join(BEN, TEA, "")], excuses.OLD_RETURN),
        ([spec.CreateUser("", "all")], excuses.OLD_USERNAME),
    ],
)
def test_a_reply_of_the_last_release_is_named_unless_the_opening_has_todays_rules(commands, excuse):
    old = played(OPEN, *commands)
    assert excused(old) == excused(old, fast=False) == [f"{excuse} ({old[-1].input[0]} #{old[-1].index})"]
    assert_invalid(played(OPEN, *commands, opening=spec.RULES_V10))


@pytest.mark.parametrize("departure", [[], [spec.Leave(BEN, TEA, "")]])
def test_a_removal_is_judged_by_the_rules_that_the_opening_declares(departure):
    commands = [OPEN, CLOSE, INVITE, *departure, PUT_OUT, JOIN]
    for opening, right, wrong in ((True, V7, V11), (V10, V10, V11), (V11, V11, V10)):
        assert excused(played(right, *commands, opening=opening)) == []
        assert_invalid(played(wrong, *commands, opening=opening))


def test_an_invitation_that_outlives_a_removal_is_named_until_an_upgrade_has_shown():
    old = played(V10, CLOSE, INVITE, PUT_OUT, JOIN)
    assert excused(old) == excused(old, fast=False) == [f"{excuses.OLD_REMOVAL} (join #9)"]
    assert excused(played(V11, CLOSE, INVITE, PUT_OUT, JOIN)) == []

    again = [INVITE._replace(actor=ANN, user_id=BEN), spec.Join(BEN, TEA, ""), INVITE, PUT_OUT, JOIN]
    assert_invalid(played(V11, CLOSE, INVITE, PUT_OUT, JOIN, V10, *again))


@pytest.mark.parametrize("newer", [REACT, BAN, spec.Decline(CY, TEA, "")])
def test_no_node_tells_a_length_once_the_cluster_is_upgraded(newer):
    assert len(excused(played(V0, PEEK, FIRST, PEEK, V6, newer, PEEK))) == 1
    result = judged(played(V6, newer, FIRST, PEEK))
    assert (result.verdict, result.core_is_minimal) == ("invalid", True)
    assert "tells a non-member the length" in result.reason


def test_each_kind_is_named_across_two_upgrades():
    assert excused(played(FIRST, PEEK, V0, REACT, PROMOTE, INVITE, V6, DELETE, UNREACT, V7, DELETE, UNINVITE)) == [
        f"{excuses.TOLD_LENGTH} (read #6)",
        f"{excuses.OLD_DELETION} (send_about #10)",
        f"{excuses.OLD_ADMISSION} (manage #13)",
    ]


def test_an_upgrade_may_come_before_the_reply_that_shows_it():
    assert excused(played(FIRST, PEEK, V7, INVITE, UNINVITE)) == [f"{excuses.TOLD_LENGTH} (read #6)"]


@pytest.mark.parametrize("release", [V0, V7])
def test_the_search_remembers_under_which_rules_an_invitation_was_sent(release):
    history = played(release, INVITE, V7, PROMOTE, DELETE, UNINVITE)
    assert judged(history, fast=False).verdict == "valid"


def test_a_refusal_under_new_rules_does_not_rule_out_a_concurrent_old_reply():
    *before, peek, refusal = played(FIRST, PEEK, V6, spec.Decline(CY, TEA, ""))
    assert len(excused([*before, replace(refusal, call=peek.call - 1), peek])) == 1


def test_a_lost_call_is_named_if_a_read_shows_its_old_effect():
    *before, deletion, read = played(V6, PROMOTE, DELETE, spec.ReadMessages(ANN, TEA, 0, 10))
    lost = replace(deletion, ret=None, output=UNKNOWN, outcome=Outcome.UNKNOWN)
    assert excused([*before, lost, read]) == [f"{excuses.OLD_DELETION} (send_about #7)"]
    assert excused([*before, lost]) == []


@pytest.mark.parametrize("command", [FIND, LIST, spec.CreateUser("", "dan"), spec.CreateUser("", "ann")])
def test_a_user_count_may_only_be_higher_and_only_after_the_directory_opened(command):
    def miscounted(operations, at, error):
        operations[at] = changed(operations[at], as_of=operations[at].output["as_of"] + error)
        return operations

    assert excused(played(OPEN, command)) == []
    name, _ = request_record(command)
    assert excused(miscounted(played(OPEN, command), -1, 1)) == [f"{excuses.USER_COUNT} ({name} #7)"]
    assert_invalid(miscounted(played(OPEN, command), -1, -1))
    assert_invalid(miscounted(played(command), -1, 1))

    early = miscounted(played(command, OPEN), -2, 1)
    assert_invalid(early)
    assert len(excused(uninfluenced(early, Influence(names={"guest"})))) == 1


def test_a_count_that_falls_during_a_creation_is_named():
    *before, first, second, creation = played(OPEN, LIST, LIST, spec.CreateUser("", "dan"))
    (warning,) = excused([*before, replace(creation, call=first.call - 1), changed(first, as_of=4), second])
    assert warning.startswith(excuses.USER_COUNT)


def test_the_directory_stays_open_if_a_guest_closes_the_user_of_that_lookup():
    first, ben, cy, *_, opening = played(OPEN)
    assert len(excused(uninfluenced([first, ben, cy, opening], Influence(names={"ann"}, closed={str(ANN)})))) == 1


def test_a_retry_repeats_its_user_count():
    *before, retry = played(OPEN, *[spec.CreateUser("same", "dan")] * 2)
    assert_invalid([*before, changed(retry, as_of=5)])


def test_closed_registration_is_named_and_has_no_count():
    *before, opening, taken = played(OPEN, spec.CreateUser("", "ann"))
    refusal = changed(taken, reason="registration-closed", as_of=0)
    assert excused([*before, opening, refusal]) == [f"{excuses.CLOSED_REGISTRATION} (create_user #7)"]
    assert_invalid([*before, opening, changed(refusal, as_of=3)])
    assert_invalid([*before, refusal, replace(opening, call=200, ret=201)])


def test_the_search_stops_at_the_cap_on_configurations_and_a_sweep_needs_none():
    needs_search = played(FIRST, PEEK, V7, INVITE, *[spec.Send(ANN, TEA, "", "more")] * 20, UNINVITE)
    assert judged(needs_search).verdict == "valid"
    result = judged(needs_search, max_configurations=10)
    assert result.verdict == "unknown"
    assert "the cap of 10 configurations" in result.reason
    assert judged(played(INVITE, UNINVITE), max_configurations=1).verdict == "valid"


@pytest.mark.parametrize(
    ("ending", "false_reply"),
    [
        ([DELETE], spec.Rejected("not-a-member", 0)),
        ([INVITE, JOIN], spec.Rejected("not-invited", 0)),
        ([spec.Decline(ANN, TEA, ""), V0, INVITE, REMOVE], None),
        ([PROMOTE, DELETE, V6, INVITE, BAN, JOIN], None),
    ],
)
def test_a_violation_after_many_invitations_is_found_without_trying_each_upgrade(ending, false_reply):
    *before, last = played(CLOSE, *[INVITE._replace(user_id=100 + n) for n in range(40)], *ending)
    if false_reply:
        last = replace(last, output=reply_record(false_reply))
    result = judged([*before, last], max_configurations=20)
    assert result.verdict == "invalid"
    assert last.index in [op.index for op in result.core]


@pytest.mark.long
def test_the_relaxation_refutes_no_correct_history():
    old = [PEEK, DELETE, PROMOTE, CLOSE, INVITE, INVITE._replace(actor=ANN), UNINVITE, REMOVE, JOIN]
    new = [*old, BAN, BAN, spec.Decline(CY, TEA, ""), spec.Leave(CY, TEA, "")]
    newest = [INVITE, INVITE._replace(user_id=100), PUT_OUT, JOIN, UNINVITE, spec.Leave(BEN, TEA, "")]
    for seed in range(sized(40, 150)):
        rng = random.Random(seed)
        script = [V0, *rng.choices(old, k=4), V6, *rng.choices(new, k=5), V7, *rng.choices(new, k=5)]
        history = played(*script, rng.choice([V10, V11]), *rng.choices(newest, k=5))
        history = [replace(op, call=max(0, op.call - rng.randrange(40))) for op in history]
        history.sort(key=lambda op: op.call)
        assert refute_relaxed(Evidence(history, lambda: None)) is None, seed


ADMISSIONS = (("make_private", 1), ("invite", 4), ("manage", 5), ("join", 2), ("send_about", 2), ("read", 1))
UPGRADING = replace(PRIVATE, operations=8, unknown=0.15, rules=V0, upgrade=0.08, weights=ADMISSIONS, manage=MANAGE)


@pytest.mark.long
def test_histories_with_upgrades_get_the_verdict_of_the_brute_force():
    verdicts = Counter()
    for seed in range(40):
        history = simulate(seed, UPGRADING)
        assert judged(history).verdict == "valid", seed
        history = perturbed(history, random.Random(seed), replies=seed % 2, times=2)
        verdict = judged(history).verdict.value
        assert verdict == ("valid" if is_linearizable(history) else "invalid"), seed
        verdicts[verdict] += 1
    assert min(verdicts["valid"], verdicts["invalid"]) >= 5
