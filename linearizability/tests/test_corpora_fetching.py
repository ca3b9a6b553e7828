"""Fetches histories from a local repository that stands in for a published one."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from linearizability.tests import corpora
from linearizability.verdict import ExitCode

pytestmark = pytest.mark.skipif(shutil.which("git") is None, reason="needs git")


@pytest.fixture
def repository(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    folder = tmp_path / "published"
    (folder / "data").mkdir(parents=True)
    (folder / "data" / "one.jsonl").write_text('{"process": 0, "type": "invoke", "f": "read"}\n')

    def git(*arguments: str) -> str:
        command = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com", *arguments]
        return subprocess.check_output(command, cwd=folder, env={"PATH": os.environ["PATH"]}, text=True).strip()

    git("init", "--quiet")
    git("add", ".")
    git("commit", "--quiet", "--message=Add a history")
    source = corpora.Source(folder.as_uri(), git("rev-parse", "HEAD"), ["one.jsonl"], prefix="data/")
    monkeypatch.setattr(corpora, "SOURCES", {"sample": source})
    monkeypatch.setenv("TELEGRAFT_CORPORA", str(tmp_path / "corpora"))
    return folder


@pytest.mark.long
def test_a_missing_history_skips_its_test_until_it_is_fetched(repository: Path) -> None:
    with pytest.raises(pytest.skip.Exception, match=corpora.FETCH_COMMAND):
        corpora.read_or_skip("sample", "one.jsonl")

    assert corpora.main([]) == ExitCode.VALID
    assert corpora.locate("sample", "one.jsonl") is not None
    assert corpora.read_or_skip("sample", "one.jsonl").records == 1

    shutil.rmtree(repository)
    assert corpora.main([]) == ExitCode.VALID, "files that are present need no repository"


@pytest.mark.long
def test_a_failed_fetch_gives_unknown(repository: Path, capsys: pytest.CaptureFixture[str]) -> None:
    shutil.rmtree(repository)
    assert corpora.main(["--test"]) == ExitCode.UNKNOWN
    assert repository.as_uri() in capsys.readouterr().err
