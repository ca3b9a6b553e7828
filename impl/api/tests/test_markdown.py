"""``POST /v1/markdown``: its limits, its cost and its thread."""

import json
import threading

import pytest
import trio

from telegraft.impl.api.app import create_app
from telegraft.impl.api.endpoints.markdown import MarkdownTrees
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.api.tests.fake_service import FakeService
from telegraft.impl.api.tests.limited_api import limited
from telegraft.impl.chat import markdown
from telegraft.impl.http import limits
from telegraft.impl.node.environment import Environment

LONG_URL = "http://a/" + "\u8336" * 1000


async def post(app, *texts, user="7"):
    return await call(app, "POST", "/v1/markdown", json.dumps({"texts": texts}).encode(), user=user)


async def test_each_text_gets_its_tree_from_a_worker_thread(monkeypatch):
    threads, parse = set(), markdown.parse
    monkeypatch.setattr(markdown, "parse", lambda text: threads.add(threading.current_thread()) or parse(text))
    answer = await post(create_app(FakeService()), "*a*", "")
    emphasis = {"tag": "em", "children": ["a"]}
    assert answer.json == {"items": [[{"tag": "p", "children": [emphasis]}], [{"tag": "p", "children": [""]}]]}
    MarkdownTrees.model_validate_json(answer.body)
    assert threads
    assert threading.current_thread() not in threads


async def test_each_text_gets_its_mentions_and_broadcasts():
    answer = await post(create_app(FakeService()), "@Ann and @here", "`@all`")
    assert answer.json["mentions"] == [
        {"names": ["ann", "here"], "broadcasts": ["here"]},
        {"names": [], "broadcasts": []},
    ]
    MarkdownTrees.model_validate_json(answer.body)


async def test_attributes_of_elements_are_sent_under_their_names():
    answer = await post(create_app(FakeService()), "0. <http://a>", "```py\na\n```")
    (numbered,), (code,) = answer.json["items"]
    link = numbered["children"][0]["children"][0]["children"][0]
    assert (numbered["start"], link["href"], code["language"]) == (0, "http://a", "py")


@pytest.mark.parametrize(
    "texts", [[], ["a"] * (limits.MARKDOWN_MAX_TEXTS + 1), ["a" * (limits.TEXT_MAX_CHARACTERS + 1)]]
)
async def test_a_request_past_a_limit_is_refused(texts):
    assert (await post(create_app(FakeService()), *texts)).status == 422


async def test_costly_texts_use_up_only_their_callers_quota():
    app = create_app(FakeService(), quotas=limited(0, 0.0, reads=(1000, 100.0)))
    assert [(await post(app, text)).status for text in ("a" * 4000, "*_" * 2000, "a")] == [200, 200, 429]
    assert (await post(app, "a", user="8")).status == 200


async def test_a_request_does_not_wait_forever_for_the_thread(autojump_clock):
    async def hang(*_):
        await trio.sleep_forever()

    busy = Environment(thread_pool=lambda _: hang)
    assert (await post(create_app(FakeService(), environment=busy), "*a*")).status == 503


@pytest.mark.parametrize(
    ("texts", "turns"),
    [(["**tea** at `five`"] * 60, 1), (["*_" * 2000] * 3, 3), ([f"[a]({LONG_URL})", f"<{LONG_URL}>", "a"], 3)],
)
async def test_requests_take_turns_on_the_thread_by_their_work(texts, turns):
    calls = []

    async def run(function, *arguments):
        calls.append(function)
        return function(*arguments)

    answer = await post(create_app(FakeService(), environment=Environment(thread_pool=lambda _: run)), *texts)
    assert (len(answer.json["items"]), len(calls)) == (len(texts), turns)
