"""A page of the longest texts is encoded, hashed and sent in steps, and arrives whole."""

import pytest
import trio

from impl.api.schemas import response_builders
from impl.api.tests.subscription_server import subscription_server
from impl.http import connection, etags
from impl.http.limits import TEXT_MAX_CHARACTERS
from impl.http.tests.memory_net import PlainClient, request_bytes
from impl.runtime import steps
from impl.runtime.steps import JOINED_ITEMS, STEP_BYTES, join_in_steps

TEXT = "@bob ".ljust(TEXT_MAX_CHARACTERS, "\a")
MESSAGES = 3 * JOINED_ITEMS


def turns_of(module, monkeypatch, progress=int):
    """Return a list that gets the value of ``progress`` whenever the module lets other tasks run."""
    turns = []
    starts = set()

    async def give_way(began_s):
        starts.add(began_s)
        assert len(starts) == 1, "the pauses of a phase share one time limit"
        turns.append(progress())
        await trio.lowlevel.checkpoint()

    monkeypatch.setattr(module, "give_way", give_way)
    return turns


@pytest.mark.long
@pytest.mark.parametrize("path", ["/v1/chats/{}/messages?after=2&", "/v1/chats/{}/timeline?", "/v1/users/me/mentions?"])
async def test_a_large_page_takes_several_turns_in_each_phase(path, monkeypatch):
    async with subscription_server() as (service, connect):
        for number in range(MESSAGES):
            await service.say(TEXT, txn_id=str(number))
        dated = []
        monkeypatch.setattr(response_builders, "sent_at", lambda *message: dated.append(message) or "")
        for name in ("_message_item", "timeline_item"):  # without their caches
            monkeypatch.setattr(response_builders, name, getattr(response_builders, name).__self__._encode)
        encoding = turns_of(steps, monkeypatch, lambda: len(dated))
        hashing = turns_of(etags, monkeypatch)
        sending = turns_of(connection, monkeypatch)

        target = f"{path.format(service.chat)}limit={MESSAGES}"
        answer = await PlainClient(connect()).ask(request_bytes("GET", target, Telegraft_User=str(service.bob)))

    assert [item["text"] for item in answer.json["items"]] == [TEXT] * MESSAGES
    assert answer.headers["etag"] == etags.etag_of(answer.body).decode()
    assert encoding == [JOINED_ITEMS, 2 * JOINED_ITEMS, MESSAGES]
    assert min(len(hashing), len(sending)) >= len(answer.body) // STEP_BYTES > 1


@pytest.mark.parametrize("count", [0, 1, JOINED_ITEMS, JOINED_ITEMS + 1, 100])
async def test_a_small_list_is_joined_in_one_turn(count, monkeypatch):
    turns = turns_of(steps, monkeypatch)
    items = [b"%d" % number for number in range(count)]
    assert await join_in_steps(b"[", iter(items), b"]") == b"[%b]" % b",".join(items)
    assert not turns
