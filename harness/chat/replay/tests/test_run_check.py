"""A log is only a proposal: no change to it, or to the requests, that misstates the run gives the verdict valid."""

import json
from copy import deepcopy

import pytest

from linearizability.command import Arguments, run
from telegraft.harness.chat.replay.recording import Recording
from telegraft.harness.chat.replay.run_files import LOG_FILE, REQUESTS_FILE, RecordWriter
from telegraft.harness.chat.replay.tests.recorded_service import CLAIM, URLS, checked, record
from telegraft.harness.chat.workloads import push
from telegraft.harness.chat.workloads.client_calls import PASSWORD
from telegraft.impl.chat.commands import DECLARATIONS, SCHEMA_VERSION, Describe, UseSession
from telegraft.impl.chat.rules.accounts import USE_STEP_MS
from telegraft.impl.chat.secrets import digest_of
from telegraft.impl.http.header_formats import USER_HEADER, read_token

# The positions of the script's requests and entries.
READ_BEFORE, MUTE, READ_AFTER, READ_AGAIN, UNMUTE, PROFILE, BATCH = range(3, 10)
MUTE_ENTRY, UNMUTE_ENTRY, PROFILE_ENTRY = range(2, 5)


async def script(run):
    ann = run.client.as_user((await run.client.create_user("ann")).user_id)
    chat = (await ann.create_chat("tea")).chat_id
    await ann.chat(chat)
    await ann.set_muted(chat)
    await ann.chat(chat)
    await ann.chat(chat)
    await ann.set_muted(chat, False)
    await ann.set_profile(name="Ann")
    await ann.send_many([(chat, "one"), (chat, "two")])


@pytest.fixture
def folder(tmp_path):
    record(tmp_path, script)
    return tmp_path


def forge(folder, change):
    """Change the entries and the requests as a faulty cluster would: the files stay well-formed."""
    header, *log, _ = map(json.loads, (folder / LOG_FILE).read_bytes().splitlines())
    _, *requests, _ = map(json.loads, (folder / REQUESTS_FILE).read_bytes().splitlines())
    change(log, requests)
    numbered = [entry | {"index": index} for index, entry in enumerate(log, 1)]
    for name, records in ((LOG_FILE, numbered), (REQUESTS_FILE, requests)):
        writer = RecordWriter(folder / name, header["run"])
        for one in records:
            writer.write(one)
        writer.close()


@pytest.mark.long
@pytest.mark.parametrize(("version", "later"), [(1, ["last_activity"]), (2, [])])
def test_fields_of_a_summary_are_required_except_in_files_from_before_them(folder, version, later):
    def drop_fields(_log, requests):
        for number in (READ_BEFORE, READ_AFTER, READ_AGAIN):
            for name in (*later, "notify", "notifications", "last_notification"):
                del requests[number]["response"][name]

    forge(folder, drop_fields)
    assert checked(folder).verdict == "invalid"
    requests = folder / REQUESTS_FILE
    requests.write_bytes(requests.read_bytes().replace(b'"version":4', b'"version":%d' % version))
    assert checked(folder).verdict == "valid"


def fields(entry):
    return entry["commands"][0]["fields"]


def stale_read(log, requests):
    requests[READ_AGAIN]["response"] = requests[READ_BEFORE]["response"]


def stale_read_on_request(log, requests):
    stale_read(log, requests)
    requests[READ_AGAIN]["target"] = requests[READ_AGAIN]["target"].replace("linearizable", "stale")


def stale_read_after_a_read_of_an_unanswered_write(log, requests):
    requests[MUTE]["status"] = 0
    stale_read(log, requests)


def unanswered_write_that_takes_effect_late(log, requests):
    requests[MUTE]["status"] = 0
    requests[READ_AFTER]["response"] = requests[READ_BEFORE]["response"]


def unanswered_write_without_effect(log, requests):
    requests[PROFILE]["status"] = 504
    del log[PROFILE_ENTRY]


def swapped_writes(log, requests):
    log.insert(UNMUTE_ENTRY, log.pop(PROFILE_ENTRY))


def swapped_concurrent_writes(log, requests):
    swapped_writes(log, requests)
    requests[PROFILE]["begin_ns"] = requests[UNMUTE]["begin_ns"]


def unanswered_write_applied_twice(log, requests):
    requests[MUTE]["status"] = 0
    log.append(log[MUTE_ENTRY])


def write_proposed_again_by_a_node(log, requests):
    log.insert(PROFILE_ENTRY, log[PROFILE_ENTRY])


def retry_that_overtakes_the_response_to_its_batch(log, requests):
    retry = deepcopy(requests[BATCH])
    retry["end_ns"] -= 1
    retry["body"]["messages"].pop()
    retry["response"]["outcomes"].pop()
    requests.append(retry)
    log.append(log[-2])


def reversed_batch(log, requests):
    requests[BATCH]["body"]["messages"].reverse()
    requests[BATCH]["response"]["outcomes"].reverse()


def appended(kind, **values):
    return lambda log, _: log.append({"term": 1, "commands": [{"type": kind, "fields": values}]})


@pytest.mark.long
def test_files_that_an_editor_has_saved_again_give_the_same_verdict(folder):
    for name, encoding in ((LOG_FILE, "utf-16"), (REQUESTS_FILE, "utf-8-sig")):
        (folder / name).write_text((folder / name).read_text(), encoding, newline="\r\n")
    assert checked(folder).verdict == "valid"


@pytest.mark.long
@pytest.mark.parametrize(
    "change",
    [
        stale_read_on_request,
        unanswered_write_that_takes_effect_late,
        unanswered_write_without_effect,
        swapped_concurrent_writes,
        write_proposed_again_by_a_node,
        retry_that_overtakes_the_response_to_its_batch,
    ],
)
def test_other_legal_execution_is_valid(folder, change):
    forge(folder, change)
    assert checked(folder).verdict == "valid"


VIOLATIONS = {
    "stale-read": stale_read,
    "stale-read: non-monotonic": stale_read_after_a_read_of_an_unanswered_write,
    "query-response: from the future": lambda _, requests: requests[READ_BEFORE]["response"].update(
        muted=True, notify="none"
    ),
    "write-response": lambda _, requests: requests[BATCH]["response"]["outcomes"][0].update(seq=9),
    "write-response: missing outcome": lambda _, requests: requests[BATCH]["response"]["outcomes"].pop(),
    "write-response: status": lambda _, requests: requests[PROFILE].update(status=403),
    "query-response: status": lambda _, requests: requests[READ_AFTER].update(status=404),
    "batch-order": reversed_batch,
    "order-inverted": swapped_writes,
    "uncommitted-write: dropped": lambda log, _: log.pop(PROFILE_ENTRY),
    "uncommitted-write: shortened log": lambda log, _: log.pop(),
    "uncommitted-write: empty log": lambda log, _: log.clear(),
    "uncommitted-write: one entry for two": lambda _, requests: requests.append(requests[PROFILE]),
    "false-not-done": lambda _, requests: requests[PROFILE].update(status=503),
    "false-not-done: never sent": lambda _, requests: requests[PROFILE].update(status=0, was_sent=False),
    "unrequested-write: altered": lambda log, _: fields(log[PROFILE_ENTRY]).update(name="Eve"),
    "unrequested-write: user": appended("CreateUser", txn_id="t", username="eve"),
    "unrequested-write: use of a session": appended("UseSession", session_id=5),
    "unrequested-write: bootstrap": appended("AskForSessions", claim="c"),
    "unrequested-write: claim": appended("OfferClaim", claim="c", is_requested=True),
    "repeated-write": lambda log, _: log.append(log[MUTE_ENTRY]),
    "repeated-write: unanswered": unanswered_write_applied_twice,
    "invalid-request": lambda _, requests: requests[READ_AFTER].update(headers={"Authorization": "Bearer made-up"}),
}


@pytest.mark.long
@pytest.mark.parametrize("name", VIOLATIONS)
def test_log_that_does_not_explain_the_requests_is_invalid(folder, name):
    forge(folder, VIOLATIONS[name])
    result = checked(folder)
    assert (result.verdict, result.anomaly) == ("invalid", name.partition(":")[0]), result.reason


DAMAGE = {
    "is empty": lambda data: b"",
    "is truncated": lambda data: data[: len(data) // 2],
    "does not end with its digest": lambda data: b"\n".join(data.splitlines()[:-1]),
    "belongs to another run": lambda data: data.replace(b'"run":"', b'"run":"0'),
    "format version 5": lambda data: data.replace(b'"version":4', b'"version":5'),
    "line 2": lambda data: data.replace(b"\n", b"\n\xff", 1),
    "UTF-16": lambda data: data.decode().encode("utf-16")[:-1],
    "was changed after the run": lambda data: data.replace(b'"term":1', b'"term":2').replace(b'"node":1', b'"node":2'),
}


@pytest.mark.long
@pytest.mark.parametrize("name", [LOG_FILE, REQUESTS_FILE])
def test_damaged_or_missing_file_gives_unknown_and_is_named(folder, name):
    intact = (folder / name).read_bytes()
    for cause, damage in DAMAGE.items():
        (folder / name).write_bytes(damage(intact))
        result = checked(folder)
        assert result.verdict == "unknown"
        assert name in result.reason
        assert cause in result.reason
    (folder / name).unlink()
    assert f"{name} cannot be read" in checked(folder).reason


@pytest.mark.long
@pytest.mark.parametrize(
    "change",
    [
        appended("Shout"),
        appended("FindUser", username="ann"),
        appended("CreateUser", txn_id="t", username=5),
        appended("CreateUser"),
        lambda _, requests: requests[MUTE].update(target="/nowhere"),
        lambda _, requests: requests[MUTE].update(response=[]),
        lambda log, requests: (log.clear(), requests.clear()),
    ],
)
def test_malformed_or_empty_records_give_unknown(folder, change):
    forge(folder, change)
    assert checked(folder).verdict == "unknown"


def test_files_saved_with_bom_and_crlf_stay_valid(folder):
    for name in (LOG_FILE, REQUESTS_FILE):
        (folder / name).write_bytes(b"\xef\xbb\xbf" + (folder / name).read_bytes().replace(b"\n", b"\r\n\r\n"))
    assert checked(folder).verdict == "valid"


@pytest.mark.long
@pytest.mark.parametrize(
    ("second_copy", "verdict", "reason"),
    [
        (lambda lines: [lines[2][:9], *lines[1:]], "valid", "follow its rules"),
        (lambda lines: lines[3:], "unknown", "entry 4 in place of entry 3"),
        (lambda lines: [lines[1].replace(b"[2,1,", b"[2,7,"), *lines[2:]], "invalid", "different entries at index 2"),
    ],
    ids=["torn line and overlap", "gap", "divergence"],
)
def test_partial_copies_of_nodes_are_merged(tmp_path, second_copy, verdict, reason):
    async def split_copy(run):
        await script(run)
        first = tmp_path / "nodes" / "1.entries"
        lines = first.read_bytes().split()
        first.write_bytes(b"\n".join(lines[:2]))
        first.with_stem("2").write_bytes(b"\n".join(second_copy(lines)))

    record(tmp_path, split_copy)
    result = checked(tmp_path)
    assert result.verdict == verdict
    assert reason in result.reason


def command_result(history, capsys, **options):
    code = run(Arguments(history, "chat", as_json=True, **options))
    return code, json.loads(capsys.readouterr().out)


@pytest.mark.long
@pytest.mark.parametrize("follow", [False, True])
def test_check_command_repeats_the_verdict(folder, capsys, follow):
    code, printed = command_result(folder / "history.jsonl", capsys, follow=follow)
    assert code == 0
    assert printed["coverage"]["SetMuted"] == {"checked": 2, "rejected": 0, "under_faults": 0}

    forge(folder, stale_read)
    code, printed = command_result(folder / "history.jsonl", capsys, follow=follow, out=folder / "page.html")
    assert (code, printed["class"]) == (1, "stale-read")
    assert printed["evidence"] == checked(folder).evidence
    assert f"{REQUESTS_FILE}:{READ_AGAIN + 2})" in (folder / "page.html").read_text()


def test_history_outside_its_run_folder_is_searched_with_a_warning(folder, capsys):
    (folder / LOG_FILE).unlink()
    (folder / REQUESTS_FILE).unlink()
    assert checked(folder).verdict == "unknown"

    code, printed = command_result((folder / "history.jsonl").rename(folder / "nodes" / "alone.jsonl"), capsys)
    assert code == 0
    assert "coverage" not in printed
    assert "only this history was checked" in printed["warnings"][-1]


def test_run_folder_gets_the_same_check_as_its_history(folder, capsys):
    _, of_file = command_result(folder / "history.jsonl", capsys)
    code, printed = command_result(folder, capsys)
    assert code == 0
    assert (printed["history"], printed["coverage"]) == (of_file["history"], of_file["coverage"])


@pytest.mark.long
@pytest.mark.parametrize(
    ("arrival", "acts_as_client", "verdict"),
    [
        (Recording.note_guest_connection, False, "valid"),
        (Recording.note_guest_connection, True, "valid"),
        (Recording.admit_guests, False, "valid"),
        (Recording.admit_guests, True, "invalid"),
        (lambda _: None, False, "invalid"),
    ],
)
def test_unrequested_writes_are_accepted_only_after_a_guest_has_arrived(tmp_path, arrival, acts_as_client, verdict):
    async def with_guest(run):
        actor = (await run.call("create_user", username="ann", txn_id="a"))["user_id"]
        chat = (await run.call("create_chat", actor=actor, name="tea", txn_id="b"))["chat_id"]
        arrival(run.recording)
        guest = (await run.guest.create_user("guest")).user_id
        await run.guest.as_user(int(actor) if acts_as_client else guest).join(int(chat))
        await run.call("read", actor=actor, chat=chat, after=0, limit=9)

    record(tmp_path, with_guest)
    result = checked(tmp_path)
    assert result.verdict == verdict
    assert ("not checked: 2 writes" in result.reason) == (verdict == "valid")
    assert result.not_checked == (["2 writes of unrecorded clients"] if verdict == "valid" else [])


@pytest.mark.long
def test_guest_does_not_excuse_a_failed_write_that_took_effect(tmp_path):
    async def with_spectator(run):
        run.recording.note_guest_connection()
        ann = run.client.as_user((await run.client.create_user("ann")).user_id)
        await ann.send((await ann.create_chat("tea")).chat_id, "hello")

    record(tmp_path, with_spectator)
    assert checked(tmp_path).verdict == "valid"
    forge(tmp_path, lambda _, requests: requests[-1].update(status=0, response={}, was_sent=False))
    assert checked(tmp_path).anomaly == "false-not-done"


async def guest_in_one_of_two_chats(run):
    actor = (await run.call("create_user", username="ann", txn_id="a"))["user_id"]
    visited = (await run.call("create_chat", actor=actor, name="tea", txn_id="b"))["chat_id"]
    other = (await run.call("create_chat", actor=actor, name="coffee", txn_id="c"))["chat_id"]

    run.recording.admit_guests()
    guest = run.guest.as_user((await run.guest.create_user("guest")).user_id)
    await guest.join(int(visited))
    await guest.open_direct(int(actor))

    await run.call("send", actor=actor, chat=other, text="sent", txn_id="d")
    await run.call("list_chats", actor=actor)
    for chat in (visited, other):
        await run.call("read", actor=actor, chat=chat, after=0, limit=9)


def test_guest_in_one_chat_does_not_hide_a_violation_of_the_history_in_another(tmp_path):
    record(tmp_path, guest_in_one_of_two_chats)
    result = checked(tmp_path)
    assert result.verdict == "valid"
    assert "without 2 chats that guests changed" in result.reason

    # As if the client library had garbled a response, which the requests cannot show.
    history = tmp_path / "history.jsonl"
    history.write_bytes(b'"garbled"'.join(history.read_bytes().rsplit(b'"sent"', 1)))
    assert checked(tmp_path).verdict == "invalid"


def test_guests_message_of_a_kind_that_the_oracle_lacks_is_checked_by_the_log(tmp_path, monkeypatch):
    async def with_new_kind(run):
        actor = (await run.call("create_user", username="ann", txn_id="a"))["user_id"]
        chat = (await run.call("create_chat", actor=actor, name="tea", txn_id="b"))["chat_id"]
        run.recording.admit_guests()
        guest = run.guest.as_user((await run.guest.create_user("guest")).user_id)
        await guest.join(int(chat))
        await run.client.as_user(int(actor)).give_role(int(chat), guest.user_id, "moderator")
        await run.node.execute(Describe(guest.user_id, int(chat), "c", "unheard-of", "milk"), timeout_s=1)
        page = await run.call("read", actor=actor, chat=chat, after=0, limit=9)
        assert page["items"][-1]["kind"] == "unheard-of"

    monkeypatch.setitem(DECLARATIONS[Describe].values["kind"].since, "unheard-of", SCHEMA_VERSION)
    record(tmp_path, with_new_kind)
    result = checked(tmp_path)
    assert result.verdict == "valid", result.reason
    assert "without 1 chat that guests changed" in result.reason

    forge(tmp_path, lambda _, requests: requests[-1]["response"]["items"][-1].update(kind="topic"))
    assert checked(tmp_path).verdict == "invalid"


def test_history_that_guests_may_explain_is_unknown_without_its_log(tmp_path):
    record(tmp_path, guest_in_one_of_two_chats)
    (tmp_path / LOG_FILE).unlink()
    assert checked(tmp_path).verdict == "unknown"


def test_wrong_response_is_not_blamed_on_the_message_of_a_guest(tmp_path):
    record(tmp_path, guest_in_one_of_two_chats)
    forge(tmp_path, lambda _, requests: requests[-1]["response"].update(as_of=9))
    assert checked(tmp_path).anomaly == "query-response"


@pytest.mark.long
@pytest.mark.parametrize("path", ["chats/{chat}", "users/me"])
@pytest.mark.parametrize(
    "change",
    [lambda records: records.append(records[-1]), lambda records: records.append(records.pop(-2)), list.pop],
    ids=["repeated", "swapped", "missing"],
)
def test_export_without_each_message_once_and_in_order_is_invalid(tmp_path, path, change):
    async def with_export(run):
        ann = run.client.as_user((await run.client.create_user("ann")).user_id)
        chat = (await ann.create_chat("tea")).chat_id
        await ann.send_many([(chat, "one"), (chat, "two")])
        url = f"{URLS[1]}/v1/{path.format(chat=chat)}/export"
        await run.service.http.get(url, headers={USER_HEADER: str(ann.user_id)})

    def change_export(log, requests):
        records = requests[-1]["response"]["records"]
        end = records.pop()
        change(records)
        records.append(end | {"records": len(records)})

    record(tmp_path, with_export)
    assert checked(tmp_path).verdict == "valid"
    forge(tmp_path, change_export)
    assert checked(tmp_path).verdict == "invalid"


def test_closed_accounts_outside_the_history_leave_it_valid(tmp_path):
    async def with_closed_account(run):
        other = (await run.client.create_user("other")).user_id
        actor = (await run.call("create_user", username="ann", txn_id="a"))["user_id"]
        await run.client.as_user(other).close_account("")
        assert (await run.call("list_chats", actor=actor))["as_of"] == 1
        await run.call("create_user", username="ann", txn_id="b")
        await run.call("create_user", username="bob", txn_id="c")

    record(tmp_path, with_closed_account)
    whole_run = checked(tmp_path)
    assert (whole_run.verdict, whole_run.warnings) == ("valid", [])

    history = tmp_path / "history.jsonl"
    (tmp_path / "alone").mkdir()
    (tmp_path / "alone" / history.name).write_bytes(history.read_bytes())
    alone = checked(tmp_path / "alone")
    assert alone.verdict == "unknown"
    assert alone.warnings[0].startswith("excused a user count")

    history.write_bytes(history.read_bytes().replace(b'"open_directory":true', b'"open_directory":false'))
    assert checked(tmp_path).verdict == "invalid"


def test_registration_closed_outside_the_history_leaves_it_valid(tmp_path):
    async def with_closed_registration(run):
        administrator = await run.client.log_in("administrator", PASSWORD)
        await run.client.create_user("ann", password=PASSWORD)
        await administrator.set_registration(False)
        run.service.caller_of(0).client = await run.client.log_in("ann", PASSWORD)
        assert (await run.call("create_user", username="bob", txn_id="b"))["reason"] == "registration-closed"

    record(tmp_path, with_closed_registration, needs_login=True)
    assert checked(tmp_path).verdict == "valid"


@pytest.mark.parametrize(("age_ms", "verdict"), [(0, "invalid"), (USE_STEP_MS, "valid")])
def test_node_may_record_the_use_of_an_old_session_without_a_recorded_request(tmp_path, age_ms, verdict):
    async def with_subscriber(run):
        token = await run.client.as_user((await run.client.create_user("ann")).user_id).make_token("subscriber")
        run.node.now_ms += age_ms
        await run.client.create_user("bob")
        await run.node.execute(UseSession(read_token(token)[0]), timeout_s=1)

    record(tmp_path, with_subscriber)
    assert checked(tmp_path).verdict == verdict


def test_run_folder_holds_no_password_hash_token_code_link_or_push_subscription(tmp_path):
    new_password = "what a person might really use"
    subscription = (f"https://{push.HOST}/of-a-browser", "key-of-a-browser", "secret-of-a-browser")
    secrets = [PASSWORD, CLAIM, new_password, "argon2", *subscription]

    async def with_secrets(run):
        session = await run.client.log_in("administrator", PASSWORD)
        await session.subscribe_push(*subscription)
        link = await session.create_join_link()
        await run.client.join_offer(link.url)
        await run.client.register("ann", PASSWORD, join_link=link.url)
        secrets.extend([link.secret, digest_of(link.secret)])

        await session.set_password(PASSWORD, new_password)
        code = (await session.issue_reset_code(session.user_id)).code
        await session.redeem_reset_code("administrator", code, PASSWORD)
        run.recording.admit_guests()
        await run.guest.create_user("guest", password=new_password + "!")
        guest = await run.guest.log_in("guest", new_password + "!")
        secrets.extend(
            [code, read_token(session.token)[1], read_token(guest.token)[1], digest_of(new_password + "!")[:20]]
        )

    record(tmp_path, with_secrets, needs_login=True)
    assert checked(tmp_path).verdict == "valid"
    files = [path for path in tmp_path.rglob("*") if path.is_file()]
    assert {path.name for path in files} == {LOG_FILE, REQUESTS_FILE, "history.jsonl", "params.json"}
    assert not [secret for secret in secrets for path in files if secret in path.read_text()]


@pytest.mark.long
def test_node_that_is_not_a_member_may_refuse_to_describe_the_cluster(folder):
    def ask_waiting_node(_log, requests):
        refusal = {"type": "urn:telegraft:problem:change-refused", "status": 409, "reason": "no-place"}
        requests[READ_AGAIN] |= {"target": "/v1/cluster", "status": 409, "response": refusal}

    forge(folder, ask_waiting_node)
    assert checked(folder).verdict == "valid"
