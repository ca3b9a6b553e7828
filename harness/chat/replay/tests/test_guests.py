"""No guest makes a correct service invalid, and none hides a violation that it cannot have caused."""

import json
import shutil
from random import Random

import pytest

from linearizability.command import Arguments
from linearizability.command import run as run_command
from telegraft.harness.chat.replay.run_files import CONNECTION_MARK, INFLUENCE_MARK
from telegraft.harness.chat.replay.tests.recorded_service import checked, record
from telegraft.harness.chat.workloads.client_calls import PASSWORD
from telegraft.harness.chat.workloads.files import NAME, download_all
from telegraft.impl.client.errors import RequestRejected


class Scene:
    """Ann owns the chat that guests visit, and Bob another one. Both write and read before and after the visit."""

    def __init__(self, run):
        self.run = run

    async def set_up(self):
        call = self.run.call
        self.ann = (await call("create_user", username="ann", txn_id="a"))["user_id"]
        self.bob = (await call("create_user", username="bob", txn_id="b"))["user_id"]
        self.visited = (await call("create_chat", actor=self.ann, name="tea", txn_id="c"))["chat_id"]
        self.other = (await call("create_chat", actor=self.bob, name="coffee", txn_id="d"))["chat_id"]
        await call("send", actor=self.ann, chat=self.visited, text="early", txn_id="e")
        await call("read", actor=self.ann, chat=self.visited, after=0, limit=9)

        self.run.recording.note_guest_connection()
        guest = self.run.guest
        self.chat = int(self.visited)
        self.guest = guest.as_user((await guest.create_user("maria")).user_id)
        self.as_ann = guest.as_user(int(self.ann))

    async def go_on(self):
        call = self.run.call
        await call("create_user", username="eve", txn_id="next")
        await call("find_user", username="eve")
        await call("find_user", username="ann")
        await call("create_chat", actor=self.ann, name="milk", txn_id="next")
        await call("open_direct", actor=self.bob, user_id=self.ann, txn_id="direct")
        for actor, chat, text in ((self.ann, self.visited, "late"), (self.bob, self.other, "elsewhere")):
            await call("send", actor=actor, chat=chat, text=text, txn_id="next")
            await call("list_chats", actor=actor)
            await call("read", actor=actor, chat=chat, after=0, limit=99)
            members = await call("list_members", actor=actor, chat=chat)
            await call("look_up_users", actor=actor, user_ids=[*members.get("user_ids", []), self.ann])


async def joins(scene):
    await scene.guest.join(scene.chat)


async def talks_and_leaves(scene):
    await joins(scene)
    sent = await scene.guest.send(scene.chat, "\N{TEACUP WITHOUT HANDLE}\N{BELL}\N{BELL}\N{BELL}" * 1000)
    await scene.guest.react(scene.chat, sent.seq, "\N{BELL}")
    await scene.guest.invite(scene.chat, int(scene.bob))
    await scene.guest.leave(scene.chat)


async def opens_a_direct_chat_and_closes_its_account(scene):
    await joins(scene)
    await scene.guest.open_direct(int(scene.bob))
    await scene.guest.close_account("")


async def takes_a_name(scene):
    await scene.guest.create_user("eve")


async def registers_exactly_as_the_run_will(scene):
    await scene.guest.create_user("eve", txn_id="next")


async def uploads_under_the_name_of_the_runs_files(scene):
    await joins(scene)
    await scene.guest.send(scene.chat, files=[(NAME, Random(0).randbytes(5000))])
    assert await download_all(scene.run.client.as_user(int(scene.ann)), scene.chat)


async def sends_exactly_what_ann_will(scene):
    await scene.as_ann.send(scene.chat, "late", txn_id="next")
    await scene.run.call("read", actor=scene.ann, chat=scene.visited, after=0, limit=9)


async def uses_up_anns_transaction_ids(scene):
    await scene.as_ann.open_direct(int(scene.bob), txn_id="next")
    with pytest.raises(RequestRejected):
        await scene.as_ann.react(scene.chat, 99, "\N{BELL}", txn_id="next")


async def moves_anns_marker_before_her(scene):
    await scene.as_ann.mark_read(scene.chat, 2)
    ann = scene.run.client.as_user(int(scene.ann))
    await ann.chat(scene.chat)
    await ann.mark_read(scene.chat, 2)


async def logs_in_as_ann(scene):
    await scene.as_ann.set_password("", PASSWORD)
    await scene.run.client.log_in("ann", PASSWORD)
    session = await scene.guest.log_in("ann", PASSWORD)
    await session.send(scene.chat, "hello")


async def erases_anns_texts(scene):
    await scene.as_ann.forget_messages()


async def deletes_anns_chat(scene):
    await scene.as_ann.delete_chat(scene.chat)


async def closes_anns_account(scene):
    await scene.as_ann.close_account("")


VISITS = [
    joins,
    talks_and_leaves,
    opens_a_direct_chat_and_closes_its_account,
    takes_a_name,
    registers_exactly_as_the_run_will,
    uploads_under_the_name_of_the_runs_files,
    sends_exactly_what_ann_will,
    uses_up_anns_transaction_ids,
    moves_anns_marker_before_her,
    logs_in_as_ann,
    erases_anns_texts,
    deletes_anns_chat,
    closes_anns_account,
]


def recorded(tmp_path, visit):
    """Return the folder of a run with this visit, and a folder with only a copy of its history."""

    async def script(run):
        scene = Scene(run)
        await scene.set_up()
        await visit(scene)
        await scene.go_on()

    folder = tmp_path / "run"
    alone = tmp_path / "alone"
    folder.mkdir()
    alone.mkdir()
    record(folder, script)
    shutil.copy(folder / "history.jsonl", alone)
    return folder, alone


def garble(folder, text):
    """Change the reply to the first read that shows this text."""
    history = folder / "history.jsonl"
    lines = history.read_text().splitlines(keepends=True)
    number = next(n for n, line in enumerate(lines) if '"f":"read"' in line and f'"{text}"' in line)
    lines[number] = lines[number].replace(f'"{text}"', '"garbled"')
    history.write_text("".join(lines))


@pytest.mark.long
@pytest.mark.parametrize("visit", VISITS)
def test_guest_is_not_blamed_on_the_service_and_hides_no_violation_elsewhere(tmp_path, visit):
    folder, alone = recorded(tmp_path, visit)
    assert "of unrecorded clients" in checked(folder).reason

    for place in (folder, alone):
        result = checked(place)
        assert result.verdict == "valid", result.reason

        garble(place, "elsewhere")
        result = checked(place)
        assert (result.verdict, sum(result.violations.values())) == ("invalid", 1), result.reason


@pytest.mark.long
def test_guest_who_makes_logins_required_leaves_a_history_that_can_be_checked(tmp_path):
    async def becomes_administrator(scene):
        await scene.guest.set_password("", PASSWORD)
        await scene.guest.set_administrator(scene.guest.user_id)

    for place in recorded(tmp_path, becomes_administrator):
        result = checked(place)
        assert result.verdict == "valid", result.reason


@pytest.mark.long
def test_violation_in_a_visited_chat_is_found_if_it_precedes_the_guests(tmp_path):
    for place in recorded(tmp_path, joins):
        assert "without 1 chat that guests changed, or lookups of their 1 user" in checked(place).reason
        garble(place, "early")
        assert checked(place).verdict == "invalid"


@pytest.mark.long
def test_copied_history_that_does_not_say_what_guests_changed_is_unknown(tmp_path):
    _, alone = recorded(tmp_path, joins)
    history = alone / "history.jsonl"
    history.write_text(history.read_text().replace(INFLUENCE_MARK, "lost"))

    result = checked(alone)
    assert result.verdict == "unknown"
    assert "guests connected during the run" in result.reason


@pytest.mark.long
@pytest.mark.parametrize(("named", "verdict"), [("ann", "invalid"), ("bob", "valid")])
def test_run_of_an_earlier_release_excuses_only_the_users_that_it_names(tmp_path, named, verdict):
    ids = {}

    async def joins_as_bob(scene):
        ids.update(ann=scene.ann, bob=scene.bob)
        await scene.guest.as_user(int(scene.bob)).join(scene.chat)

    folder, _ = recorded(tmp_path, joins_as_bob)
    history = folder / "history.jsonl"
    records = [json.loads(line) for line in history.read_text().splitlines()]
    next(one for one in records if one["f"] == CONNECTION_MARK).update(f="guests", value={"user": ids[named]})
    history.write_text("".join(f"{json.dumps(one)}\n" for one in records))
    assert checked(folder).verdict == verdict


@pytest.mark.long
def test_following_an_unfinished_run_does_not_blame_a_guest_on_the_service(tmp_path, capsys):
    _, alone = recorded(tmp_path, joins)
    history = alone / "history.jsonl"
    history.write_text("".join(history.read_text().splitlines(keepends=True)[:-2]))

    assert run_command(Arguments(history, "chat", as_json=True, follow=True)) == 3
    assert "without --follow" in json.loads(capsys.readouterr().out)["reason"]


@pytest.mark.long
def test_copied_history_of_a_run_with_a_bulk_writer_keeps_its_violation(tmp_path):
    async def script(run):
        ann = (await run.call("create_user", username="ann", txn_id="a"))["user_id"]
        bulk = (await run.call("create_chat", actor=ann, name="filling", txn_id="b"))["chat_id"]
        run.recording.admit_guests()
        run.recording.unread_chats = {int(bulk)}

        chat = (await run.call("create_chat", actor=ann, name="tea", txn_id="c"))["chat_id"]
        await run.call("send", actor=ann, chat=chat, text="elsewhere", txn_id="d")
        await run.call("read", actor=ann, chat=chat, after=0, limit=9)

    folder = tmp_path / "run"
    alone = tmp_path / "alone"
    folder.mkdir()
    alone.mkdir()
    record(folder, script)
    (alone / "history.jsonl").write_bytes((folder / "history.jsonl").read_bytes())

    assert checked(alone).verdict == "valid"
    garble(alone, "elsewhere")
    assert checked(alone).verdict == "invalid"
