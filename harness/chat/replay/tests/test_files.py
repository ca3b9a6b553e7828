"""A run records files compactly, and its replay finds wrong bytes and wrong access."""

import re
from random import Random

import pytest
import trio

from telegraft.harness.chat.replay.run_files import LOG_FILE, REQUESTS_FILE, unpacked
from telegraft.harness.chat.replay.tests.recorded_service import URLS, checked, record
from telegraft.harness.chat.workloads.files import SMALL_QUOTA, download_all
from telegraft.harness.chat.workloads.scenarios import Scenarios
from telegraft.impl.chat.store import files
from telegraft.model_checks.mutants import injected
from telegraft.model_checks.mutants.node import BUGS
from telegraft.spec.chat.file_types import REASONS

pytestmark = pytest.mark.long


async def play(run):
    run.node.file_quota_bytes = SMALL_QUOTA["file_quota_mib"] * 2**20
    scenarios = Scenarios(run.service, 0, needs_login=False, names=("files", "uploads"))
    await scenarios.set_up()
    with trio.move_on_after(5):  # with a bug, a call may fail forever
        await scenarios.finish()
        await scenarios.read_files(URLS)


def test_scenarios_meet_the_rejections_of_files_and_leave_small_records(tmp_path):
    record(tmp_path, play)
    result = checked(tmp_path)
    assert result.verdict == "valid", result.reason
    assert "kinds of request and 6 files" in result.reason

    requests = (tmp_path / REQUESTS_FILE).read_text(encoding="utf-8")
    assert [reason for reason in REASONS if reason not in requests] == ["too-many-uploads"]
    assert len(requests) + (tmp_path / LOG_FILE).stat().st_size < 64 * 1024


@pytest.mark.parametrize(
    ("bug", "explanation"),
    [("missing-chunk", "SendFiles .* incomplete-file"), ("file-after-removal", "not-a-member.* Leave")],
)
def test_injected_bug_in_files_is_invalid(tmp_path, bug, explanation):
    with injected(BUGS[bug]):
        record(tmp_path, play)
    result = checked(tmp_path)
    assert result.verdict == "invalid"
    assert re.search(explanation, result.reason)


def test_download_with_a_wrong_last_chunk_is_invalid(tmp_path, monkeypatch):
    load = files.load_chunk

    def reversing_third(connection, file_id, number):
        data = load(connection, file_id, number)
        return data[::-1] if number == 2 else data

    monkeypatch.setattr(files, "load_chunk", reversing_third)
    record(tmp_path, play)
    result = checked(tmp_path)
    assert result.verdict == "invalid"
    assert "sha256" in result.reason


def test_file_of_a_guest_is_neither_recorded_nor_blamed(tmp_path):
    async def visit(run):
        owner = run.client.as_user((await run.client.create_user("owner")).user_id)
        chat = (await owner.create_chat("tea")).chat_id
        run.recording.admit_guests()
        guest = run.guest.as_user((await run.guest.create_user("guest")).user_id)
        await guest.join(chat)
        await guest.send(chat, files=[("photo.jpg", Random(0).randbytes(100_000))])
        await download_all(owner, chat)

    record(tmp_path, visit)
    assert checked(tmp_path).verdict == "valid"
    assert (tmp_path / LOG_FILE).stat().st_size < 5000


def test_damaged_record_of_an_upload_is_a_value_error():
    with pytest.raises(ValueError, match="damaged"):
        unpacked("AAAA")
