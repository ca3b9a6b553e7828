"""Each check of a chat run beside that of the history reaches the verdict, and so does a check that did not happen."""

import sqlite3
from functools import reduce
from pathlib import Path
from random import Random
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from telegraft.harness.chat.checks import MIN_DELIVERED, Replicas
from telegraft.harness.chat.clients import setup_file
from telegraft.harness.chat.cluster import Cluster
from telegraft.harness.chat.oracle.commands import COMMANDS
from telegraft.harness.chat.params import ChatParams, PluginParams
from telegraft.harness.chat.plugin_clients import Determinism, Digests
from telegraft.harness.chat.replay.coverage import ADMINISTRATIVE, Coverage
from telegraft.harness.chat.workloads.chat import KINDS
from telegraft.harness.chat.workloads.scenarios import ADMIN
from telegraft.harness.chat.workloads.sessions import Event as SessionEvent
from telegraft.harness.chat.workloads.subscribers import Subscriber, Subscribers
from telegraft.harness.chat.workloads.subscription import Page, Subscription, ignore
from telegraft.harness.report.page import write_report
from telegraft.harness.run.phases import Run
from telegraft.harness.run.tests.conclusion import check_in, codes, concluded, give_cluster, idle_run, unmet
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.impl.chat.commands import Event, Message
from telegraft.impl.cli.doctor.plugin_determinism import Comparison
from telegraft.impl.client.operator import OperatorError


def chat_run(tmp_path, changes=None, *, sessions=True, secured=True, cluster=None):
    """Return a valid run. ``changes`` maps paths of attributes, such as ``users.markers.moves``, to other values."""
    run = idle_run(ChatParams(seed=1, faults=(), sessions=sessions, secured=secured), tmp_path, KINDS)
    if cluster:
        give_cluster(run, cluster)
    users = run.clients.users
    users.markers.moves = 1
    users.sessions.probes = users.deletions.probes = int(sessions)
    users.sessions.without_token = int(secured)
    users.visitors = SimpleNamespace(violation="")
    users.scenarios = SimpleNamespace(files_read={1})
    users.subscribers = SimpleNamespace(
        violation="",
        evidence=[],
        received_by={"events": MIN_DELIVERED},
        sessions_ended=int(sessions),
        unread_chats=set(),
    )
    parts = SimpleNamespace(users=users, requests=run.clients.requests, replicas=check_in(run, Replicas))
    for path, value in (changes or {}).items():
        *owners, name = path.split(".")
        setattr(reduce(getattr, owners, parts), name, value)
    return run


@pytest.mark.parametrize(("sessions", "secured"), [(False, False), (True, False), (True, True)])
def test_a_run_needs_only_the_checks_that_its_options_enable(sessions, secured, tmp_path):
    exit_code, record = concluded(chat_run(tmp_path, sessions=sessions, secured=secured))
    assert (exit_code, record["reason"]) == (0, "all is explained")


@pytest.mark.parametrize(
    ("source", "anomaly"),
    [
        ("users.sessions.accepted_without_token", "authentication-bypass"),
        ("users.deletions.violation", "read-after-deletion"),
        ("users.subscribers.violation", "wrong-delivery"),
        ("users.visitors.violation", "wrong-response"),
        ("replicas._divergence", "diverged-replica"),
        ("replicas._kept_bytes", "kept-bytes"),
    ],
)
def test_a_violation_that_any_check_finds_makes_the_run_invalid(source, anomaly, tmp_path):
    exit_code, record = concluded(chat_run(tmp_path, {source: "it went wrong"}))
    assert (exit_code, record["reason"], record["violations"]) == (1, "it went wrong", {anomaly: 1})
    assert "It went wrong." in evidence_on_page(record)


def evidence_on_page(record):
    return write_report(Path(record["run_dir"])).read_text().partition('id="evidence"')[2].partition("</section>")[0]


async def test_the_page_has_the_evidence_of_each_side_check(tmp_path, autojump_clock):
    log = [Message(1, 10, "create", 2, "t1", "chat"), Message(2, 11, "text", 2, "t2", "hello")]
    subscriber = Subscriber(SimpleNamespace(user_id=2), Random(0), ["a", "b"])
    pages = [("a", "events", log, 11), ("b", "sync", [], 10), ("b", "sync", log[1:], 11)]
    for url, transport, messages, position in pages:
        await trio.sleep(1)
        subscription = Subscription(subscriber.client, transport, url, 0, Random(0), ignore)
        subscriber.subscriptions.append(subscription)
        subscriber._record(subscription, Page(tuple(Event(9, message) for message in messages), position))

    run = chat_run(tmp_path)
    run.clients.users.subscribers = Subscribers([subscriber])
    run.clients.users.subscribers._find_violation({9: log})
    run.clients.users.sessions.events += [SessionEvent("ended", 5, 1, 2, node=1), SessionEvent("used", 5, 3, 4, node=2)]
    _, record = concluded(run)

    assert list(record["violations"]) == ["authentication-bypass", "wrong-delivery"]
    evidence = evidence_on_page(record)
    assert "at 2.000 s, node 1 acknowledged the end of session 5" in evidence
    assert "at 4.000 s, node 2 accepted it" in evidence
    assert "at 1.000 s, subscription 1 (/v1/events through node 1, since 0) brought messages 1, 2 of" in evidence
    assert "subscription 2 (/v1/sync through node 2, since 0) brought no message, back to position 10" in evidence
    assert "at 3.000 s, subscription 3 (/v1/sync through node 2, since 0) brought message 2 of" in evidence


@pytest.mark.parametrize(
    ("source", "value", "event"),
    [
        ("users.markers.moves", 0, "read marker moves"),
        ("users.subscribers.received_by", {"events": MIN_DELIVERED - 1}, "messages delivered to subscribers"),
        ("users.scenarios.files_read", set(), "files read back at the end"),
        ("users.sessions.probes", 0, "attempts to use a revoked session"),
        ("users.subscribers.sessions_ended", 0, "sessions revoked during a subscription"),
        ("users.deletions.probes", 0, "probes for deleted data"),
        ("users.sessions.without_token", 0, "requests without a token"),
    ],
)
def test_a_check_that_saw_too_little_makes_the_run_unknown(source, value, event, tmp_path):
    exit_code, record = concluded(chat_run(tmp_path, {source: value}))
    assert (exit_code, codes(record), unmet(record)) == (3, ["too-few"], [event])


def replayed(**changed):
    """Return the check of a run with a log, in which each request was accepted once and rejected once."""
    rows = {name: {"checked": 2, "rejected": 1, "under_faults": 0} for name in Coverage().counts}
    return HistoryCheck("valid", "all is explained", coverage={n: row | changed.get(n, {}) for n, row in rows.items()})


ALL_CHECKED = "commands and queries checked"
NEVER_ACCEPTED = {"checked": 1}
NEVER_REJECTED = {"rejected": 0}
ADMINISTRATION = ADMINISTRATIVE[0].__name__


@pytest.mark.parametrize(
    ("changed", "secured", "events"),
    [
        ({}, True, []),
        ({}, False, []),
        ({"MoveMarker": NEVER_ACCEPTED}, False, [ALL_CHECKED]),
        ({"Send": NEVER_ACCEPTED}, False, [ALL_CHECKED, "send that succeeded and was not rejected"]),
        ({ADMINISTRATION: NEVER_ACCEPTED}, True, [ALL_CHECKED]),
        ({ADMINISTRATION: NEVER_ACCEPTED}, False, []),
        ({ADMINISTRATION: NEVER_REJECTED}, True, []),
        ({ADMINISTRATION: NEVER_REJECTED}, False, ["administrative commands rejected"]),
    ],
)
def test_the_replay_must_have_checked_every_request_that_the_cluster_accepts(changed, secured, events, tmp_path):
    history_check = replayed(**changed)
    exit_code, record = concluded(chat_run(tmp_path, secured=secured), history_check)
    assert (exit_code, unmet(record)) == (3 if events else 0, events)
    assert record["coverage"] == history_check.coverage


@pytest.mark.parametrize("has_log", [False, True])
def test_without_a_log_each_operation_must_succeed_in_the_history(has_log, tmp_path):
    run = chat_run(tmp_path)
    name = COMMANDS[-1].name
    del run.state.recorder.tallies[name]
    _, record = concluded(run, replayed() if has_log else HistoryCheck("valid", "all is explained"))
    assert unmet(record) == ([] if has_log else [f"{name} that succeeded and was not rejected"])


@pytest.mark.parametrize("has_guests", [False, True])
@pytest.mark.parametrize("liveness", ["", "no write"])
async def test_guests_are_named_but_change_no_verdict(has_guests, liveness, tmp_path):
    recording = SimpleNamespace(has_seen_guests=has_guests)
    run = chat_run(tmp_path, {"requests.recording": recording, "users.subscribers.unread_chats": {7}})
    run.clients.users.workload = Mock()
    run.clients.users.check_recovery = AsyncMock(return_value=liveness)
    await run.clients.final_reads()
    _, record = concluded(run)
    assert codes(record) == (["no-progress"] if liveness else [])
    assert ("a guest may have" in record["liveness"]) == bool(has_guests and liveness)
    assert ("not checked: the deliveries in 1 chat" in record["history_reason"]) == has_guests


async def test_a_log_that_cannot_be_stored_is_a_doubt(tmp_path, monkeypatch):
    def finish():
        raise OSError("disk full")

    monkeypatch.setattr(Run, "_attempt", AsyncMock())
    run = chat_run(tmp_path, {"requests.recording": SimpleNamespace(finish=finish, has_seen_guests=False)})
    run.clients.users.subscribers.write = Mock()
    await run.test_cluster()
    assert codes(concluded(run)[1]) == ["check-incomplete"]


@pytest.mark.parametrize(
    ("outcome", "verdict", "doubts"),
    [("", "valid", []), ("kept", "invalid", []), (sqlite3.OperationalError("locked"), "unknown", ["check-incomplete"])],
)
async def test_the_search_for_deleted_files_reaches_the_verdict(outcome, verdict, doubts, tmp_path, monkeypatch):
    async def search(*arguments):
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    monkeypatch.setattr("telegraft.harness.chat.checks.wait_until_purged", search)
    run = chat_run(tmp_path, {"users.scenarios.cast": {ADMIN: SimpleNamespace(token="", user_id=1)}})
    run.clients.users.service = SimpleNamespace(
        client=lambda lane: SimpleNamespace(in_session=lambda token, user_id: None)
    )
    await check_in(run, Replicas).after_final_reads()
    _, record = concluded(run)
    assert (record["verdict"], codes(record)) == (verdict, doubts)


@pytest.mark.parametrize(("digest", "exit_code", "name"), [("a", 0, ""), ("b", 1, "not-deterministic")])
def test_a_state_machine_whose_replicas_differ_is_invalid(digest, exit_code, name, tmp_path):
    params = PluginParams(seed=1, faults=(), state_machine="kv.py")
    run = idle_run(params, tmp_path, params.kinds)
    digests = check_in(run, Determinism).digests = Digests((1, 2))
    digests.add(1, {7: ("a", "put")})
    digests.add(2, {7: (digest, "put")})
    found, record = concluded(run)
    assert (found, record["class"], record["anomaly"]) == (exit_code, name, name)


def idle_cluster():
    """Return a cluster for final checks that are replaced. Its URL is never called."""
    node = Mock(traced_disk=None, first_commands=[], may_exit=False, crashed="", node_id=1, state="down")
    cluster = Cluster({1: node})
    cluster.client_urls = lambda: {1: "http://127.0.0.1:1"}
    cluster.take_failures = list
    cluster.stop = AsyncMock()
    return cluster


@pytest.mark.parametrize(
    ("failing", "verdict", "doubts"),
    [
        ("", "valid", []),
        ("recovery", "unknown", ["no-progress"]),
        ("comparison", "unknown", ["no-progress"]),
        ("purge", "invalid", []),
        ("divergence", "invalid", []),
    ],
)
async def test_each_final_check_of_the_chat_reaches_the_verdict(failing, verdict, doubts, tmp_path, monkeypatch):
    def outcome(check):
        return "it went wrong" if check == failing else ""

    run = chat_run(tmp_path, sessions=False, secured=False, cluster=idle_cluster())
    users = run.clients.users
    users.set_up = users.add_scenarios = run._work = run._heal = AsyncMock()
    users.subscribe = users.workload = users.service = Mock()
    users.scenarios.cast = {ADMIN: SimpleNamespace(token="", user_id=1)}
    setup_file(run.state.folder).touch()

    users.check_recovery = AsyncMock(return_value=outcome("recovery"))
    run.clients._compare_after_damage = AsyncMock(return_value=outcome("comparison"))
    monkeypatch.setattr("telegraft.harness.chat.checks.wait_until_purged", AsyncMock(return_value=outcome("purge")))
    monkeypatch.setattr("telegraft.harness.chat.checks.unexplained_divergence", lambda nodes: outcome("divergence"))
    await run.use_clients()
    await run._stop()
    run.clients.requests.recording.finish()

    _, record = concluded(run)
    assert (record["verdict"], codes(record)) == (verdict, doubts)


@pytest.mark.parametrize(
    ("progress", "reads", "comparison", "verdict", "doubts"),
    [
        ("", "", Comparison(9), "valid", []),
        ("no write", "", Comparison(9), "unknown", ["no-progress"]),
        ("", "a key is unread", Comparison(9), "unknown", ["no-progress"]),
        ("", "", OperatorError("no answer"), "unknown", ["check-incomplete"]),
        ("", "", Comparison(9, 7, "put", ((1,), (2,))), "invalid", []),
    ],
)
async def test_each_final_check_of_a_state_machine_reaches_the_verdict(
    progress, reads, comparison, verdict, doubts, tmp_path, monkeypatch
):
    workload = AsyncMock(**{"wait_for_progress.return_value": progress, "read_everything.return_value": reads})
    monkeypatch.setattr("telegraft.harness.chat.plugin_clients.KeyedWorkload", lambda *_, **__: workload)
    monkeypatch.setattr("telegraft.harness.chat.plugin_clients.ask", AsyncMock(side_effect=[comparison]))
    params = PluginParams(seed=1, faults=(), state_machine="kv.py")
    run = idle_run(params, tmp_path, params.kinds)
    give_cluster(run, idle_cluster())
    run._work = run._heal = AsyncMock()
    await run.use_clients()

    _, record = concluded(run)
    assert (record["verdict"], codes(record)) == (verdict, doubts)
    assert workload.read_remaining_keys.await_count == bool(progress)  # lost writes are a violation even then
