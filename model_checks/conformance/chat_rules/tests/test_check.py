"""The chat check finds injected differences, shows them briefly, and is not valid if it reached too little.

``telegraft verify`` runs the whole check on the real code.
"""

import inspect
import json
import math
import textwrap
from collections import Counter
from functools import partial

import pytest
from typer.testing import CliRunner

from telegraft.dev.sizes import sampled, sized
from telegraft.impl.chat import commands, text
from telegraft.impl.chat.rules import (
    accounts,
    admission,
    chats,
    context,
    dispatch,
    erasure,
    idempotency,
    plugin,
    steps,
    user_views,
)
from telegraft.impl.chat.rules import join_links as link_rules
from telegraft.impl.chat.rules import push as push_rules
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store import bots, message_details, snapshots
from telegraft.impl.chat.store.cache import TableCache
from telegraft.impl.chat.store.derived_tables import change_runs, mentions
from telegraft.impl.chat.store.timeline_cache import TimelineCache
from telegraft.model_checks.cli import model_app
from telegraft.model_checks.conformance.chat_rules import counterexample
from telegraft.model_checks.conformance.chat_rules.branches import BranchCoverage
from telegraft.model_checks.conformance.chat_rules.check import SIZES, check, first_failure, parts_of, rule_modules
from telegraft.model_checks.conformance.chat_rules.scenarios import (
    boundaries,
    files,
    grants,
    interruptions,
    join_links,
    notifications,
    push,
    roles,
    sequences,
    texts,
    walks,
)
from telegraft.model_checks.mutants.demo_bug_names import IN_FILES
from telegraft.spec import chat


def failure_of(*scenarios):
    return first_failure(scenarios, BranchCoverage([]), Counter())


def scenarios_with_two_moderators():
    """Yield those of the check's own scenarios that can show a bug which needs two moderators."""
    for scenario in roles.role_scenarios(in_every_state=False):
        actions = [action.name for action in scenario.keywords["path"]]
        if actions.count("Promote") >= 2:
            yield scenario


@pytest.fixture
def edit(monkeypatch):
    """Replace a piece of a function's source."""

    def edit(function, old, new):
        source = textwrap.dedent(inspect.getsource(function))
        assert source.count(old) == 1
        names = dict(function.__globals__)
        exec(source.replace(old, new), names)
        monkeypatch.setattr(function, "__code__", names[function.__name__].__code__)

    return edit


@pytest.mark.long
def test_a_moderator_who_may_act_on_a_moderator_is_shown_in_the_fewest_steps(edit):
    edit(
        chats.manage,
        "actor_rank <= user_rank",
        "not actor_rank or user_rank == OWNER or command.actor == command.user_id",
    )
    result = check({"roles": [lambda driver: driver.run_each(scenarios_with_two_moderators())]})
    assert result.verdict == "invalid"
    assert "at step 9," in result.reason  # three users, a chat, two joins, two promotions and the removal
    assert "specification: Rejected(reason='not-allowed'" in result.details
    assert "state machine: Posted(" in result.details


@pytest.mark.long
def test_a_difference_that_depends_on_the_role_of_a_third_user_is_found(edit):
    moderators = "list_roles(state, commands.ListRoles(command.actor, command.chat_id), membership).moderators"
    edit(
        chats.manage, "actor_rank <= user_rank", f"actor_rank <= user_rank or (kind == 'ban' and len({moderators}) > 1)"
    )
    assert failure_of(*scenarios_with_two_moderators()).divergence.found.reason == "not-allowed"


@pytest.mark.long
def test_the_default_states_have_every_combination_of_roles_in_the_model():
    default = {roles.without_names(state) for state, _ in roles.model_states()}
    more = roles.model_states(per_combination=sized(2, math.inf))
    assert default == {roles.without_names(state) for state, _ in more}


@pytest.mark.long
def test_shrinking_removes_a_user_whose_commands_another_can_give(edit):
    def scenario(driver):
        ann, bob, cat = driver.create_users("ann", "bob", "cat")
        chat_id = driver.create_chat(ann, bob, cat)
        driver.do(chat.Manage(ann, chat_id, driver.unique(), "ban", cat))
        seq = driver.send(bob, chat_id)
        for kind in ("delete", "edit"):
            driver.do(chat.SendAbout(bob, chat_id, driver.unique(), kind, seq, ""))

    edit(chats.send_about, '"edit" and target.is_deleted', '"edit" and False')
    shrunk = counterexample.shrink(failure_of(scenario))
    assert len(shrunk.trace) == 5  # a user, a chat, a text, its deletion and the edit


@pytest.mark.long
@sampled("IDLE_MS", "MAX_FILES", "RETENTION_MS")
@pytest.mark.parametrize("error", [-1, 1])
@pytest.mark.parametrize(
    ("module", "limit", "scenario"),
    [
        (accounts, "IDLE_MS", boundaries.idle_timeout),
        (accounts, "LIFETIME_MS", boundaries.session_lifetime),
        (accounts, "USE_STEP_MS", boundaries.recorded_use),
        (accounts, "RESET_CODE_MS", boundaries.reset_code_expiry),
        (accounts, "MAX_SESSIONS", boundaries.session_limit),
        (accounts, "MAX_TOKENS", boundaries.token_limit),
        (admission, "MAX_REPLACED", grants.replaced_limit),
        (commands, "MAX_FILES", boundaries.files_per_command),
        (commands, "MAX_JOIN_LINKS", boundaries.link_limit),
        (commands, "MAX_LINK_CHATS", boundaries.link_arguments),
        (commands, "MAX_LINK_MS", boundaries.link_arguments),
        (commands, "MAX_RECORDED_PUSHES", boundaries.recorded_pushes),
        (commands, "MAX_REMOVALS", boundaries.files_per_command),
        (commands, "MAX_UPLOADS", boundaries.upload_limit),
        (commands, "STALE_UPLOAD_MS", boundaries.upload_limit),
        (commands, "UPLOAD_LIFETIME_MS", boundaries.upload_expiry),
        (dispatch, "LOG_TIME_STEP_MS", boundaries.log_time),
        (idempotency, "RETENTION_MS", boundaries.retention),
        (erasure, "DELETE_LIMIT", boundaries.delete_limit),
        (erasure, "ERASE_SCAN_LIMIT", boundaries.erase_scan_limit),
        (erasure, "PERIOD_SHIFT", boundaries.stored_registrations),
        (steps, "BYTES_PER_UNIT", boundaries.units_of_work),
        (steps, "MAX_MENTIONS", boundaries.units_of_work),
        (user_views, "MENTION_SCAN_LIMIT", boundaries.mention_scan_limit),
        (plugin, "MAX_REPLY_BYTES", sequences.plugin_requests),
        (plugin, "ATTEMPTS", sequences.plugin_requests),
        (text, "MAX_MENTIONS", texts.longest_texts),
        (text, "MAX_KOREAN_STEM", texts.longest_texts),
        # The state machine builds these into its SQL on import, so the specification's are changed.
        (chat.user_views, "UNREAD_WINDOW", boundaries.unread_window),
        (chat.notifications, "MAX_BROADCASTS", boundaries.broadcast_limit),
    ],
)
def test_a_limit_that_is_off_by_one_is_found(module, limit, scenario, error, monkeypatch):
    monkeypatch.setattr(module, limit, getattr(module, limit) + error)
    failure = failure_of(scenario)
    assert failure is not None
    monkeypatch.undo()
    assert counterexample.replay(failure.trace) is None


@pytest.mark.long
@pytest.mark.parametrize(
    ("function", "old", "new", "what"),
    [
        (chats._end_membership, "state.cache.forget_member(chat_id, user_id)", "pass", "announced as left"),
        (admission.add_invitation, "announce(state, [user_id])", "pass", "their invitations changed"),
        (erasure.delete_chat, "steps.record_erasure(state, progress)", "pass", "last erasure"),
        (dispatch.execute, "type(request) in REGISTRATIONS:", "False:", "count of rejections"),
        (idempotency.body_of, "getattr(command, field)", "[getattr(command, field)]", "state of responses"),
        (commands.with_step_limit, "step_limit, max(in_force))", "step_limit)", "invitations"),
    ],
)
def test_a_difference_that_no_response_shows_is_found(edit, function, old, new, what):
    edit(function, old, new)
    assert what in failure_of(sequences.departures, sequences.retries).divergence.what


@pytest.mark.long
def test_a_row_that_earlier_releases_would_ignore_is_found(edit):
    def ban(driver):
        driver.rules_version = chat.RULES_V7  # the later rules raise the version with their first entry
        ann, bob = driver.create_users("ann", "bob")
        driver.do(chat.Manage(ann, driver.create_chat(ann), "t", "ban", bob))

    edit(admission.ban, "update_user_version(state.database.conn)", "pass")
    assert "version of the database" in failure_of(ban).divergence.what


@pytest.mark.parametrize(
    ("traits", "scenario"),
    [
        ({"rules": ()}, sequences.succession),
        ({"rules": (commands.RULES_V6,)}, grants.replaced_limit),
        ({"rules_by_kind": {}}, grants.replaced_limit),
    ],
)
def test_command_that_lacks_its_rules_version_is_found(monkeypatch, traits, scenario):
    for command, declared in commands.DECLARATIONS.items():
        monkeypatch.setitem(commands.DECLARATIONS, command, declared._replace(**traits))
    assert failure_of(scenario) is not None


@pytest.mark.long
def test_a_closed_account_that_stays_cached_in_its_newest_direct_chat_is_found(edit):
    edit(erasure.delete_user, "state.cache.forget_user(user_id)", "pass")
    assert failure_of(boundaries.many_direct_chats).divergence.wanted.reason == "unknown-user"


@pytest.mark.long
@pytest.mark.parametrize(
    ("function", "old", "new"),
    [
        (accounts.correct_clock, "state.cache.flush_readable()", "pass"),
        (context.membership_of, "len(state.cache.buffered_after(chat_id, stored))", "0"),
        (change_runs.add, "first_seqs.pop((chat_id, seq - 1), seq)", "first_seqs.pop((chat_id, seq - 2), seq)"),
        (dispatch.needs_flush, "type(request) not in WITHOUT_MESSAGES", "False"),
    ],
)
def test_rule_that_overlooks_other_writes_of_its_entry_is_found(edit, function, old, new):
    assert failure_of(sequences.mixed_entries) is None
    edit(function, old, new)
    assert failure_of(sequences.mixed_entries) is not None


@pytest.mark.long
@pytest.mark.parametrize(
    ("function", "removed"),
    [
        (TimelineCache.follow, "chat.shared.pop(target, None)"),
        (TimelineCache.follow, "chat.by_reader.pop(target, None)"),
        (TimelineCache.follow, "chat.newest.append(seq)"),
        (TimelineCache.add, "item.quote is not None"),
        (TimelineCache.add, "item.reactions"),
        (TableCache.forget_pages, "self.timelines.chats.clear()"),
        (TableCache.forget_pages, "self._paged.clear()"),
        (user_views.set_profile, "state.cache.users.pop(command.actor, None)"),
        (erasure.delete_user, "state.cache.users.pop(user_id, None)"),
        (accounts.load_auth_mode, "state.cache.users.clear()"),
    ],
)
def test_cached_result_that_outlives_a_change_is_found(edit, function, removed):
    assert failure_of(sequences.stale_results) is None
    edit(function, removed, "None")
    assert failure_of(sequences.stale_results) is not None


@pytest.mark.long
@pytest.mark.parametrize(
    ("function", "old", "new", "scenario"),
    [
        (mentions.add, 'kind == "reply"', "False", notifications.replies),
        (message_details._with, "bot=label", "bot=''", notifications.bot_labels),
        (bots.erase_labels, "REPLACE INTO", "INSERT OR IGNORE INTO", notifications.bot_labels),
        (push_rules.subscribe, "!= target", "!= ()", push.replacements),
        (push_rules.drop, "AND endpoint", "OR endpoint", push.commands_of_the_sender),
        (link_rules._unexpired, "ends_ms > ?", "ends_ms >= ?", boundaries.link_expiry),
        (link_rules.use, "chats.settle_succession(state, chat.chat_id)", "pass", join_links.changed_chats),
        (accounts._end_issued, "join_links WHERE issuer", "join_links WHERE link_id", join_links.ended_links),
        (accounts.demote, "? AND +session_id", "? OR +session_id", grants.backup_tokens),
    ],
)
def test_bug_in_notifications_push_or_grants_is_found(edit, function, old, new, scenario):
    assert failure_of(scenario) is None
    edit(function, old, new)
    assert failure_of(scenario) is not None


@pytest.mark.long
def test_snapshot_that_is_not_installed_in_the_file_is_found(edit):
    scenario = partial(interruptions.walk_on_file, seed="0")
    assert failure_of(scenario) is None
    edit(ChatStateMachine.install, "place_database(disk or RealDisk(), prepared.path, self.path)", "pass")
    assert failure_of(scenario) is not None


@pytest.mark.long
def test_an_import_that_leaves_its_rows_open_to_earlier_releases_is_found(monkeypatch):
    monkeypatch.setattr(snapshots, "update_user_version", lambda connection: None)
    scenario = partial(interruptions.interrupted, scenario=lambda driver: driver.register("ann"), seed="")
    assert "imported database" in failure_of(scenario).divergence.what


@pytest.mark.long
def test_difference_after_another_scenario_in_the_same_database_replays_alone(edit):
    edit(chats.create_chat, "ChatCreated(new_id, as_of=1)", "ChatCreated(new_id, as_of=0)")
    scenarios = [lambda driver: driver.register("ann", "bob"), sequences.mentions]
    failure = failure_of(lambda driver: driver.run_each(scenarios))
    assert failure.trace == failure_of(sequences.mentions).trace


def test_a_deleted_chat_whose_messages_stay_cached_is_found(edit):
    edit(steps.record_erasure, "state.cache.forget_pages()", "pass")
    assert "still cached" in failure_of(boundaries.deleting_in_steps).divergence.what


@pytest.mark.long
@pytest.mark.parametrize("scenario", [boundaries.extreme_ids, boundaries.extreme_guests, boundaries.empty_texts])
def test_both_sides_agree_on_arguments_that_the_api_never_sends(scenario):
    assert failure_of(scenario) is None


@pytest.mark.long
def test_a_crash_of_the_state_machine_is_invalid_and_shrunk(edit):
    edit(chats.join, "if membership.is_member:", "if False:")
    failure = counterexample.shrink(failure_of(*(partial(walks.walk, seed=seed) for seed in "123")))
    assert len(failure.trace) <= 5
    assert "specification: Unchanged(" in failure.text()
    assert "state machine: raises IntegrityError" in failure.text()


@pytest.mark.long
def test_a_state_machine_that_cannot_start_is_invalid(monkeypatch):
    monkeypatch.setattr(ChatStateMachine, "open", lambda path: 1 / 0)
    result = check({"some": [sequences.mentions]})
    assert result.verdict == "invalid"
    assert "state machine: raises ZeroDivisionError" in result.details


def test_a_crash_of_the_specification_is_not_blamed_on_the_state_machine(edit):
    edit(chat.send, "command.text", "1 / 0")
    with pytest.raises(ZeroDivisionError):
        failure_of(sequences.mentions)


@pytest.mark.long
def test_a_check_that_misses_branches_is_unknown_and_names_them():
    result = check({"some": [sequences.mentions]})
    assert result.verdict == "unknown"
    assert "in join: `command.actor in chat.banned` is never true" in result.details
    assert "in join: `command.actor in chat.banned` is never false" not in result.details
    assert "LogIn is never executed" in result.details
    assert 0 < result.branches_taken < result.branches


def test_a_command_that_only_one_side_has_makes_the_check_unknown(monkeypatch):
    monkeypatch.setitem(check.__globals__, "MISMATCHES", ("add Example",))
    result = check({})
    assert (result.verdict, result.details) == ("unknown", "add Example")


@pytest.mark.long
def test_every_branch_is_taken_without_the_random_walks():
    """The small size runs one part, and asks only for the branches of its module."""
    parts = parts_of(SIZES["ci"]._replace(walks=0))
    result = check({name: parts[name] for name in sized(["notifications"], list(parts))})
    assert result.verdict == sized("unknown", "valid")
    assert chat.notifications.__name__ not in result.details


@pytest.mark.long
def test_the_command_prints_a_difference_as_json_and_exits_with_1(edit):
    edit(chats.create_chat, "ChatCreated(new_id, as_of=1)", "ChatCreated(new_id, as_of=0)")
    done = CliRunner().invoke(model_app, ["chat", "--json", "--no-shrink"])
    result = json.loads(done.stdout)
    assert (done.exit_code, result["verdict"]) == (1, "invalid")
    assert "state machine: ChatCreated(chat_id=5, as_of=0)" in result["details"]


@pytest.mark.long
@sampled("kept-bytes")
@pytest.mark.parametrize("bug", IN_FILES)
def test_the_command_finds_an_injected_bug_in_files(bug):
    evidence = {
        "missing-chunk": "specification: Rejected(reason='incomplete-file'",
        "file-after-removal": "specification: Rejected(reason='not-a-member'",
        "kept-bytes": "the chunks that remain in the database",
    }
    done = CliRunner().invoke(model_app, ["chat", "--bug", bug, "--no-shrink"])
    assert done.exit_code == 1
    assert evidence[bug] in done.stdout


@pytest.mark.long
def test_a_purge_that_never_ends_is_found(monkeypatch):
    monkeypatch.setattr(ChatStateMachine, "purge_files", lambda self: False)
    assert "purge is still needed" in failure_of(files.buffered_messages).divergence.what


def test_rules_in_subfolders_of_the_specification_are_measured():
    measured = {module.__name__.removeprefix("telegraft.spec.chat.") for module in rule_modules()}
    assert {"chats", "account_rules.sessions", "texts.search"} <= measured


def test_an_unknown_bug_is_a_usage_error():
    assert CliRunner().invoke(model_app, ["chat", "--bug", "other"]).exit_code == 2


def test_an_unknown_size_is_a_usage_error():
    assert CliRunner().invoke(model_app, ["chat", "--size", "huge"]).exit_code == 2
