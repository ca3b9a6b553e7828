"""``telegraft send``: its input, its output and its exit codes."""

import json
import subprocess
import sys
from contextlib import contextmanager
from itertools import takewhile

import pytest
from typer.testing import CliRunner

from telegraft import SyncClient, Unsendable
from telegraft.dev.sizes import sampled
from telegraft.impl.cli.app import app
from telegraft.impl.cli.messaging.send import decode_text
from telegraft.impl.client.tests.addresses import refusing_address
from telegraft.impl.client.tests.threaded import raw_server, threaded_nodes
from telegraft.impl.http.header_formats import token_of

TEXT = "  Zürich \N{GRINNING FACE}\n\nsecond line"
UNKNOWN_TOKEN = token_of(3, "a" * 43)


def send(url, *arguments, token=None, stdin=None):
    cluster = ["--cluster", url] if url else []
    environment = {"TELEGRAFT_TOKEN": token, "TELEGRAFT_URL": None}
    return CliRunner().invoke(app, ["send", *cluster, *map(str, arguments)], stdin, environment, catch_exceptions=False)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be", "utf-32-le"])
def test_saved_file_gives_the_same_text(encoding):
    for newline in ("\n", "\r\n", "\r", "\r\r\n"):
        assert decode_text(f"\ufeff{TEXT}\n\n".replace("\n", newline).encode(encoding)) == TEXT


UNUSABLE = {
    "not valid UTF-8 at byte 2": "Zürich".encode("latin-1"),
    "truncated": "ü".encode()[:1],
    "UTF-16 without": b".\0./a.txt\0./bcd\0",  # from find -print0
    "binary": b"\x7fELF\0\0",
    "empty": b"\xef\xbb\xbf \r\n",
    "longer than 4,000": b"x" * 4001,
}


@pytest.mark.parametrize("cause", UNUSABLE)
def test_unusable_input_names_its_cause(cause):
    with pytest.raises(Unsendable, match=cause):
        decode_text(UNUSABLE[cause])


def test_argument_and_standard_input_are_posted_once_per_transaction_id():
    with threaded_nodes() as nodes, SyncClient(nodes.urls, user_id=nodes.service.ann) as ann:
        (url,) = nodes.urls
        token = ann.make_token("ci", scope="write") + "\r\n"
        assert send(url, nodes.chat, TEXT, "--user", "ann").stdout == "3\n"
        for _ in range(2):
            result = send(url, nodes.chat, "--txn-id", "build-7", "--json", token=token, stdin="passed\n")
            assert result.exit_code == 0
            assert json.loads(result.stdout).items() >= {"outcome": "ok", "seq": 4, "txn_id": "build-7"}.items()
        assert nodes.texts() == [TEXT, "passed"]


def test_failure_has_its_exit_code_and_posts_nothing():
    with threaded_nodes() as nodes, refusing_address() as down:
        (url,) = nodes.urls
        message = nodes.chat, "hello"
        results = {
            (1, "unknown-chat"): send(url, 5, "hello", "--user", "ann"),
            (1, "valid token"): send(url, *message, token=UNKNOWN_TOKEN),
            (1, "TELEGRAFT_TOKEN"): send(url, *message, token="nonsense"),
            (1, down): send(f"http://{down}", *message, "--deadline", 0.05, token=UNKNOWN_TOKEN),
            (2, "set TELEGRAFT_TOKEN"): send(url, *message),
            (2, "TELEGRAFT_TOKEN was read from a UTF-16"): send(url, *message, token=f"\udcff\udcfe{UNKNOWN_TOKEN}"),
            (2, "TELEGRAFT_TOKEN contains"): send(url, *message, token="two\nlines"),
            (2, "after '--'"): send(url, nodes.chat, "- item", "--user", "ann"),
            (2, "not a chat link"): send(url, "tea", "hello", "--user", "ann"),
            (2, "only one"): send(url, *message, "--user", "ann", token=UNKNOWN_TOKEN),
            (2, "no user"): send(url, *message, "--user", "nobody"),
            (2, "transaction id"): send(url, *message, "--user", "ann", "--txn-id", ""),
            (2, "not a node URL"): send("node", *message, "--user", "ann"),
            (2, "positive"): send(url, *message, "--user", "ann", "--deadline", "nan"),
        }
        for (code, cause), result in results.items():
            assert (result.exit_code, result.stdout) == (code, ""), cause
            assert cause in result.stderr
        assert nodes.texts() == []


def test_unknown_outcome_prints_the_transaction_id_that_was_sent():
    requests = []

    def hang_up(connection, request):
        requests.append(request.decode())
        connection.close()

    with raw_server(hang_up) as url:
        result = send(url, 9, "hello", "--deadline", 0.3, "--json", token=UNKNOWN_TOKEN)
    txn_id = json.loads(result.stdout)["txn_id"]
    assert result.exit_code == 3
    assert f"--txn-id {txn_id}" in result.stderr
    assert requests[0].startswith(f"PUT /v1/chats/9/messages/{txn_id} ")


def test_link_names_the_chat_and_the_node_unless_a_cluster_is_given():
    with threaded_nodes() as nodes, refusing_address() as down:
        (url,) = nodes.urls
        send(None, f"{url}/#{nodes.chat}", "--user", "ann", "--", "- one")
        send(url, f"http://{down}/#{nodes.chat}", "--user", "ann", "two")
        assert nodes.texts() == ["- one", "two"]


def test_unusable_input_is_reported_as_json():
    with refusing_address() as down:
        result = send(f"http://{down}", 9, "--json", token=UNKNOWN_TOKEN, stdin="x" * 4001)
    report = json.loads(result.stdout)
    assert (result.exit_code, report["outcome"]) == (2, "fail")
    assert "longer than" in report["error"]


@contextmanager
def sending(url, *arguments):
    command = [
        sys.executable,
        "-P",
        "-m",
        "telegraft.impl",
        "send",
        "--cluster",
        url,
        "--user",
        "ann",
        *map(str, arguments),
    ]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        yield process


@pytest.mark.long
@sampled("larger")
@pytest.mark.parametrize(
    ("arguments", "cause"),
    [
        ("--file - --name log", "larger than"),
        ("", "longer than"),
        ("--file missing --file /dev/stdin", "cannot attach"),
        ("--file -", "--name"),
        ("--file - --nmae log", "--nmae"),
        ("--deadline soon", "valid number"),
    ],
)
def test_failure_is_reported_at_once_and_lets_the_producer_finish(arguments, cause):
    log = b"line\n" * 3_000_000
    with threaded_nodes() as nodes, sending(*nodes.urls, nodes.chat, *arguments.split()) as process:
        process.stdin.write(log)
        report = takewhile(lambda line: b"discarding" not in line, process.stderr)
        assert any(cause.encode() in line for line in report)
        process.stdin.write(log)
        process.stdin.close()
        assert process.wait() == 2


@pytest.mark.parametrize(("arguments", "expected"), [(["hello"], []), (["--file", "a"], ["a"]), (["-"], ["-"])])
def test_standard_input_is_left_to_a_surrounding_loop_unless_it_is_an_input(arguments, expected):
    inputs = []
    assert CliRunner().invoke(app, ["send", "no chat", *arguments], obj=inputs).exit_code == 2
    assert inputs == expected
