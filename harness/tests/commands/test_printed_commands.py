"""Commands in messages can be pasted into a shell, whatever characters their paths and URLs contain."""

import ast
import re
import shlex
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from telegraft.impl.chat.out_of_process.proxy import Process
from telegraft.impl.cli.connection_hints import connection_instructions
from telegraft.impl.storage.errors import QuarantineInterrupted

ROOT = Path(__file__).resolve().parents[3]
PACKAGES = ("impl", "harness", "linearizability", "model_checks", "spec", "dev")

COMMAND = re.compile(r"(?:telegraft [a-z]+|python -m|export [A-Z{])[^`;,\n]*")
"""A command in a message, up to the punctuation that ends it."""

UNQUOTED = re.compile(
    r"\{(?![^{}]*(?:quote|shlex\.join)\()[^{}]*(?:path|(?<!pro)file|dir|folder|history|save|database|authority|url)[^{}]*\}"
)
"""A replacement field that is not quoted, and whose name suggests a path or a URL."""


def unquoted_arguments(source):
    """Return the replacement fields that put a path or a URL into a command as it is."""
    found = []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.JoinedStr | ast.TemplateStr):
            parts = (
                part.value if isinstance(part, ast.Constant) else f"{{{ast.unparse(part.value)}}}"
                for part in node.values
            )
            found += [field for command in COMMAND.findall("".join(parts)) for field in UNQUOTED.findall(command)]
    return found


def test_the_search_finds_an_unquoted_path():
    assert unquoted_arguments('f"{file} is bad: `telegraft check {quote(file)} --out {folder}` in {path}"') == [
        "{folder}"
    ]


@pytest.mark.long
def test_no_message_puts_an_unquoted_path_into_a_command():
    files = (
        file
        for package in PACKAGES
        for file in (ROOT / package).rglob("*.py")
        if "tests" not in file.relative_to(ROOT).parts
    )
    sources = {file: source for file in files if COMMAND.search(source := file.read_text(encoding="utf-8"))}
    assert len(sources) > 20
    assert [(file, field) for file, source in sources.items() for field in unquoted_arguments(source)] == []


def test_a_shell_reads_the_path_or_url_as_one_argument(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    folder = Path("Ann's $data dir")
    command = str(QuarantineInterrupted(folder, folder / "damaged-1")).split("`")[1]
    assert shlex.split(command) == ["telegraft", "doctor", str(folder), "--set-aside"]
    with capture_logs() as logged, pytest.raises(FileNotFoundError):
        Process(folder / "chat.db", is_child=False).connect()
    assert shlex.split(logged[0]["do"])[-1] == str(folder)
    assert connection_instructions("http://[::1]:8101").endswith("--cluster 'http://[::1]:8101'")
