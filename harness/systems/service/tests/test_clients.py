"""Neither kind of client turns a doubtful response into a certain one, or gives a reply to the wrong request."""

import os
from contextlib import closing

import pytest
import trio
import trio.testing

from telegraft.harness.systems.http_response import Response
from telegraft.harness.systems.service.client_program import ClientProgram, ProgramSettings
from telegraft.harness.systems.service.description import HttpOperation
from telegraft.harness.systems.service.http_client import interpret
from telegraft.harness.systems.service.replies import typed_reply
from telegraft.harness.systems.system import NotDone, UnknownOutcome
from telegraft.harness.workloads.adapter_error import AdapterError


@pytest.mark.parametrize(
    ("f", "settings", "status", "body", "expected"),
    [
        ("read", {}, 200, "7\n", 7),
        ("read", {}, 200, "7x", "7x"),
        ("read", {}, 200, "", UnknownOutcome),
        ("read", {}, 404, "", UnknownOutcome),
        ("read", {"null": [404]}, 404, "", None),
        ("get", {"null": [404]}, 404, "", ""),
        ("read", {"reply": "a.0"}, 200, '{"a": ["7"]}', 7),
        ("read", {"reply": "a.0"}, 200, '{"error": "no leader"}', UnknownOutcome),
        ("write", {}, 201, "", None),
        ("write", {}, 307, "", UnknownOutcome),
        ("write", {}, 200, "false", UnknownOutcome),
        ("write", {"false": [503]}, 503, "", NotDone),
        ("write", {"reply": "status", "equals": "ok"}, 200, '{"status": "timeout"}', UnknownOutcome),
        ("write", {"reply": "ok"}, 200, '{"ok": 0}', UnknownOutcome),
        ("leader", {}, 200, "follower", AdapterError),
        ("cas", {}, 200, '{"succeeded": false}', AdapterError),
        ("cas", {"false": [412]}, 200, "done", True),
        ("cas", {}, 200, "false", False),
        ("cas", {"false": [412]}, 412, "", False),
        ("cas", {"reply": "n"}, 200, '{"n": 0}', AdapterError),
        ("leader", {"reply": "role", "equals": "leader"}, 200, '{"role": "follower"}', False),
    ],
)
def test_meaning_of_a_response(f, settings, status, body, expected):
    response = Response(status, body.encode(), has_length=False)
    try:
        found = typed_reply("register", f, interpret(f, HttpOperation(request="GET /", **settings), response))
    except (NotDone, UnknownOutcome, AdapterError) as error:
        found = type(error)
    assert repr(found) == repr(expected)


@pytest.mark.parametrize(
    ("body", "quoted"),
    [
        ("no\n  leader", "no leader"),
        ('<!DOCTYPE HTML>\n<html lang="en"><head><title>Bad Gateway</title></head></html>', "Bad Gateway"),
        ("<html><title>Error</title><style>p { margin: 0 }</style><p>it is locked</p></html>", "Error it is locked"),
        ("<html><title> </title>1 < 2<script>" + "x" * 3000, "1 < 2"),
        ("<html></html>", "<html></html>"),
        ("\x1b[2Jdown", r"\x1b[2Jdown"),
    ],
)
@pytest.mark.parametrize(
    ("status", "settings", "start"),
    [
        (502, {}, "status 502"),
        (200, {"equals": "ok"}, "the response is"),
        (200, {"reply": "a"}, "the response has no `a`:"),
    ],
)
def test_an_error_quotes_the_text_of_its_body(body, quoted, status, settings, start):
    response = Response(status, body.encode(), has_length=False)
    with pytest.raises(UnknownOutcome) as error:
        interpret("write", HttpOperation(request="PUT /", **settings), response)
    assert str(error.value) == f"{start} {quoted}"


def program(folder, script, limit_s=60, **more):
    helpers = """ok() { echo '{"type": "ok", "value": '"$1}"; }; """
    settings = ProgramSettings(["sh", "-c", helpers + script], folder, os.environ, folder / "log", limit_s, limit_s)
    return closing(ClientProgram(settings._replace(**more), "node1"))


async def ask(client):
    await client.prepare()
    return await client.ask("read", "k", None)


async def abandon_request(client):
    await client.prepare()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(client.ask, "read", "k", None)
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()


@pytest.mark.long
async def test_program_outlives_its_errors(tmp_path):
    script = """read r; echo '{"type": "fail"}'; read r; echo '{"type": "oops"}'; read r; echo hi >&2; ok "$r" """
    with program(tmp_path, script) as client:
        for error in (NotDone, UnknownOutcome):
            with pytest.raises(error):
                await ask(client)
        assert await ask(client) == {"f": "read", "key": "k", "value": None}
    assert (tmp_path / "log").read_text() == "hi\n"


@pytest.mark.long
async def test_exit_of_a_program_quotes_only_an_error_since_its_start(tmp_path):
    for script, ending in (("echo 'KeyError: 1' >&2", "log, which has: KeyError: 1"), ("echo bye >&2", "log")):
        with program(tmp_path, script) as client, pytest.raises(UnknownOutcome) as error:
            await ask(client)
        assert str(error.value).endswith(ending)


@pytest.mark.long
async def test_program_that_reopens_standard_error_keeps_the_log(tmp_path):
    with program(tmp_path, "echo a >&2; echo b > /dev/stderr; read r; ok 1") as client:
        assert await ask(client) == 1
    assert (tmp_path / "log").read_text() == "a\nb\n"


@pytest.mark.long
@pytest.mark.parametrize(("limit_s", "expected"), [(60, 2), (0, 1)])
async def test_late_answer_is_discarded_and_a_silent_program_is_replaced(tmp_path, limit_s, expected):
    with program(tmp_path, "read r; until [ -e go ]; do sleep 0.01; done; ok 1; read r; ok 2", limit_s) as client:
        await abandon_request(client)
        (tmp_path / "go").touch()
        assert await ask(client) == expected


@pytest.mark.long
async def test_program_that_exits_leaves_an_unknown_outcome_and_is_started_again(tmp_path):
    with program(tmp_path, "read r; mkdir once && exit; ok 1") as client:
        with pytest.raises(UnknownOutcome, match="exited"):
            await ask(client)
        assert await ask(client) == 1


@pytest.mark.long
async def test_stray_output_ends_the_run(tmp_path):
    with program(tmp_path, "echo connected; cat") as client, pytest.raises(AdapterError, match="'connected'"):
        await ask(client)

    with program(tmp_path, 'read r; echo "$(ok 1; ok 2)"; cat') as client:
        assert await ask(client) == 1
        with pytest.raises(AdapterError, match="without a request"):
            await ask(client)


@pytest.mark.long
@pytest.mark.parametrize(
    ("f", "output", "expected"),
    [
        ("read", "ok 1; ok 2", """'{"type": "ok", "value": 2}'"""),
        ("read", "ok 1", ""),
        ("read", "ok 1; echo connected", ""),  # that cannot be taken for an answer
        ("healthy", "ok 1; ok 2", ""),  # the history has no answer of this program
    ],
)
async def test_answer_that_is_left_over_at_the_end_is_noted(tmp_path, f, output, expected):
    with program(tmp_path, f'read r; echo "$({output})"; cat') as client:
        await client.prepare()
        await client.ask(f, None, None)
    assert client.extra_answer == expected


@pytest.mark.long
async def test_late_answer_at_the_end_is_not_an_extra_one(tmp_path):
    with program(tmp_path, "read r; until [ -e go ]; do sleep 0.01; done; ok 1; touch done; cat") as client:
        await abandon_request(client)
        (tmp_path / "go").touch()
        while not (tmp_path / "done").exists():
            await trio.sleep(0.01)
    assert client.extra_answer == ""


@pytest.mark.long
@pytest.mark.parametrize("script", ["read r; cat; ok 1", """read r; printf '{"type": "ok"}'; cat"""])
async def test_program_that_answers_only_at_the_end_of_its_input_is_told_to_flush(tmp_path, script, monkeypatch):
    monkeypatch.setattr("telegraft.harness.systems.service.client_program.FLUSH_S", 60)
    with program(tmp_path, script, limit_s=0) as client:
        await abandon_request(client)
        with pytest.raises(AdapterError, match="flush its output"):
            await client.prepare()


@pytest.mark.long
@pytest.mark.parametrize(("answer", "may_buffer"), [("ok 1", False), ("""echo '{"type": "info"}'""", True)])
async def test_program_that_hangs_until_its_input_ends_is_only_replaced(tmp_path, answer, may_buffer):
    script = f"read r; if [ -e again ]; then ok 2; else touch began; cat; {answer}; fi"
    with program(tmp_path, script, 0, may_buffer=lambda: may_buffer) as client:
        await abandon_request(client)
        while not (tmp_path / "began").exists():
            await trio.sleep(0.01)
        (tmp_path / "again").touch()
        assert await ask(client) == 2
