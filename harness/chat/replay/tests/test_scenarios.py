"""The scenarios reach every command and query of the specification, and expose bugs in them."""

import re
from functools import partial
from typing import get_args

import pytest
import trio

from telegraft.harness.chat.checks import coverage_rows
from telegraft.harness.chat.replay import specified_log
from telegraft.harness.chat.replay.coverage import OF_PUSH_SENDER
from telegraft.harness.chat.replay.tests.recorded_service import checked, play_scenarios, record
from telegraft.harness.chat.workloads.api_calls import ALL_CALLS
from telegraft.harness.chat.workloads.client_calls import PASSWORD
from telegraft.harness.chat.workloads.scenarios import SCENARIOS, Scenarios
from telegraft.harness.chat.workloads.sessions import ADMINISTRATOR
from telegraft.impl.api.slack import messages as slack_messages
from telegraft.impl.chat.commands import Done, RevokeJoinLink
from telegraft.impl.chat.rules import accounts, admission, chats, erasure, reset_codes
from telegraft.impl.chat.rules.dispatch import HANDLERS
from telegraft.impl.chat.store.derived_tables import mentions, reactions
from telegraft.model_checks.mutants import injected
from telegraft.model_checks.mutants.node import BUGS
from telegraft.spec.chat import account_types


@pytest.mark.parametrize("name", SCENARIOS)
def test_step_refers_only_to_a_known_call_and_to_one_earlier_message(name):
    posted = []
    for step in SCENARIOS[name]:
        assert step.call in ALL_CALLS, f"add {step.call} to ADDED_CALLS in harness/chat/workloads/api_calls.py"
        assert not step.about or posted.count(step.about) == 1, (
            f"let exactly one earlier step post {step.about!r} in harness/chat/workloads/scenarios.py"
        )
        posted.append(step.posts)


async def play_scenarios_and_back_up(run):
    await play_scenarios(run)
    administrator = await run.client.log_in(ADMINISTRATOR, PASSWORD)
    for scope in ("write", "backup"):
        token = await administrator.make_token("nightly", scope=scope)
        for path in ("/v1/cluster", "/v1/cluster/snapshot"):
            await run.service.http.get(run.service.urls[1] + path, headers={"Authorization": f"Bearer {token}"})


@pytest.mark.long
def test_every_command_and_query_of_the_specification_is_accepted_and_checked(tmp_path):
    record(tmp_path, play_scenarios_and_back_up, needs_login=True)
    result = checked(tmp_path)
    assert result.verdict == "valid", f"{result.reason}: correct the endpoint, or harness/chat/replay/api_model.py"

    assert result.coverage.keys() == {kind.__name__ for kind in get_args(account_types.Request)}
    for kind in OF_PUSH_SENDER:
        del result.coverage[kind.__name__]
    for name, counts in result.coverage.items():
        assert counts["checked"], (
            f"{name} is never checked: it needs a row in harness/chat/workloads/api_calls.py, "
            "and one in harness/chat/replay/api_model.py"
        )
        assert counts["checked"] > counts["rejected"], (
            f"{name} is always rejected: add steps in which it succeeds to harness/chat/workloads/scenarios.py"
        )


@pytest.mark.long
def test_run_without_logins_checks_all_but_the_bootstrap_and_administration(tmp_path):
    record(tmp_path, play_scenarios)
    result = checked(tmp_path)
    coverage = result.coverage
    assert f"{len(coverage) - 15} of the chat's {len(coverage)} kinds of request" in result.reason
    assert all(row.ok for row in coverage_rows(coverage, is_secured=False))
    unmet = [row.advice for row in coverage_rows(coverage, is_secured=True) if not row.ok]
    assert unmet == [
        "never accepted: ClaimAdministration, CreateJoinLink, FindJoinLink, IssueResetCode, "
        "ListJoinLinks, OfferClaim, RedeemResetCode, RegisterByLink, RevokeJoinLink, SetRegistration"
    ]


@pytest.mark.long
def test_command_that_is_rejected_during_the_faults_is_accepted_after_them(tmp_path, monkeypatch):
    async def play(run):
        scenarios = Scenarios(run.service, 0, needs_login=True)
        await scenarios.set_up()
        with monkeypatch.context() as faults, trio.move_on_after(6):
            faults.setitem(ALL_CALLS, "reset_with_code", ALL_CALLS["guess_code"])
            await scenarios.run()
        await scenarios.finish()

    monkeypatch.setattr("telegraft.harness.chat.workloads.scenarios.RANDOM_CALL_SHARE", 0)  # some need subscriptions
    record(tmp_path, play, needs_login=True)
    result = checked(tmp_path)
    assert result.verdict == "valid", result.reason
    counts = result.coverage["RedeemResetCode"]
    assert counts["checked"] > counts["rejected"]


@pytest.mark.long
def test_evicted_states_are_replayed_with_the_same_result(tmp_path, monkeypatch):
    record(tmp_path, play_scenarios)
    monkeypatch.setattr(specified_log, "BLOCK_ENTRIES", 7)
    monkeypatch.setattr(specified_log, "CACHED_BLOCKS", 1)
    assert checked(tmp_path).verdict == "valid"


@pytest.mark.long
@pytest.mark.parametrize(
    ("bug", "explanation"),
    [
        ("ignored-ban", r"but the specification .* Manage\(ban\) admission-3"),
        ("hidden-invitation", "invitations with items.0 = absent.* Invite"),
        ("kept-sessions", "success, but the specification requires the error session-ended.* SetPassword"),
        ("kept-after-erasure", "search with items.0 = {.*}, but the specification has no such item.* ForgetTexts"),
        ("reused-name", "CreateUser .* success, but the specification requires the error username-taken"),
        ("stuck-mute", "muted = True, but the specification requires False.* SetMuted"),
        ("kept-chat", "DeleteChat"),
    ],
)
def test_injected_bug_is_invalid_with_its_cause_and_two_requests(tmp_path, bug, explanation):
    # The scenarios are interleaved, so each additional one changes which request shows a bug first.
    names = [name for name in SCENARIOS if name not in ("files", "uploads", "notifications", "links")]
    if bug == "ignored-ban":
        names = ["admission"]  # others ban too
    if bug == "kept-after-erasure":
        names = ["messages"]  # the others' chats would change the same search
    with injected(BUGS[bug]):
        record(tmp_path, partial(play_scenarios, names=names))
    result = checked(tmp_path)
    assert result.verdict == "invalid"
    assert re.search(explanation, result.reason)
    assert len(result.reason) < 300
    assert len(result.evidence) == 2


@pytest.mark.long
def test_erased_reaction_that_stays_in_the_timeline_is_invalid(tmp_path, monkeypatch):
    monkeypatch.setattr(reactions, "remove", lambda *_: None)
    record(tmp_path, play_scenarios)
    result = checked(tmp_path)
    assert result.verdict == "invalid"
    assert re.search("timeline.*reactions", result.reason)


@pytest.mark.long
def test_write_that_loses_its_session_is_explained_as_such(tmp_path):
    with injected(BUGS["late-log-out"]):
        record(tmp_path, play_scenarios, needs_login=True)
    assert "without the session in which it was requested" in checked(tmp_path).reason


@pytest.mark.long
def test_webhook_that_drops_its_attachments_is_invalid(tmp_path, monkeypatch):
    monkeypatch.setattr(slack_messages, "message_text", lambda payload, _mentions: payload["text"])
    record(tmp_path, play_scenarios)
    assert checked(tmp_path).verdict == "invalid"


@pytest.mark.long
@pytest.mark.parametrize(
    ("module", "rule", "wrong_result", "explanation"),
    [
        (accounts, "_permits_write", True, "out-of-scope"),
        (admission, "sent_invitations", [], "invitations"),
        (erasure, "_put_out", True, "invitations"),
        (chats, "_may_moderate", True, "not-allowed"),
        (reset_codes, "end_for_issuer", None, "wrong-reset-code"),
    ],
)
def test_right_that_is_too_wide_or_outlives_its_grantor_is_invalid(
    tmp_path, monkeypatch, module, rule, wrong_result, explanation
):
    monkeypatch.setattr(module, rule, lambda *_, **__: wrong_result)
    record(tmp_path, play_scenarios, needs_login=True)
    result = checked(tmp_path)
    assert result.verdict == "invalid"
    assert explanation in result.reason


@pytest.mark.long
def test_revoked_link_that_registers_a_user_is_invalid(tmp_path, monkeypatch):
    monkeypatch.setitem(HANDLERS, RevokeJoinLink, lambda *_: Done())
    record(tmp_path, partial(play_scenarios, names=["links"]), needs_login=True)
    result = checked(tmp_path)
    assert result.verdict == "invalid"
    assert "requires the error invalid-join-link after RevokeJoinLink" in result.reason


def without_replies(add):
    return lambda connection, messages: add(connection, [row for row in messages if "reply" not in row])


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "replacement", "explanation"),
    [
        ("add", without_replies(mentions.add), r"notifications = 0, .* 1 after SendAbout\(reply\)"),
        ("BROADCAST_NAMES", frozenset(), "notifications = 1, .* 2 after SendAsBot"),
        ("add_bots", lambda *_: None, "unread = 2, .* 4 after SendAsBot"),
    ],
    ids=["reply", "broadcast", "alert for its creator"],
)
def test_message_that_a_summary_does_not_count_is_invalid(tmp_path, monkeypatch, name, replacement, explanation):
    monkeypatch.setattr(mentions, name, replacement)
    record(tmp_path, partial(play_scenarios, names=["notifications"]))
    result = checked(tmp_path)
    assert result.verdict == "invalid"
    assert re.search(explanation, result.reason)
