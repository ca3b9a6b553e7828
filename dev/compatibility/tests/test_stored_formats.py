"""Every change to what is stored gets a new format number and a new version."""

import shutil
import struct
from pathlib import Path

import msgspec
import pytest

from telegraft.dev.compatibility import stored_formats
from telegraft.dev.compatibility.released_data import embedded, runs
from telegraft.dev.compatibility.stored_formats import ROOT, current, problems, recorded
from telegraft.harness.tests.released_folders import FOLDER
from telegraft.impl.chat.store import epochs
from telegraft.impl.runtime.formats import FORMAT
from telegraft.impl.storage import codec


@pytest.fixture(scope="module")
def now():
    return current()


def test_code_stores_the_newest_recorded_format(now):
    found = "\n".join(problems(now, recorded()))
    assert not found, found


def test_each_format_is_documented_with_its_version(now):
    page = (ROOT / "docs" / "reference" / "compatibility.md").read_text(encoding="utf-8")
    for release in (*recorded(), now):
        assert f"| {release.format} | {release.version} |" in page, "docs/reference/compatibility.md: add a row"


def test_released_version_gets_no_other_format(now):
    formats = {release.format for release in stored_formats.released_commits() if release.version == now.version}
    assert formats <= {now.format}, f"{now.version} is released: raise the version in pyproject.toml"


def test_last_release_is_the_newest_version_with_a_commit_even_if_it_keeps_the_format(monkeypatch, tmp_path):
    rows = [("0.9.0", "0123abcd"), ("0.10.0", "4567abcd"), ("0.11.0", "")]
    table = tmp_path / "compatibility.md"
    table.write_text("".join(f"| {FORMAT} | {version} | {commit} | nothing |\n" for version, commit in rows))
    monkeypatch.setattr(stored_formats, "TABLE", table)

    assert stored_formats.released_commits()[-1] == (FORMAT, "0.10.0", "4567abcd")
    assert stored_formats.last_released() == FORMAT


def test_each_released_format_has_recorded_data():
    for number in range(1, stored_formats.last_released() + 1):
        names = ["group.tar.xz", "chat.backup", "expected.json"]
        if number >= embedded.FIRST_FORMAT:
            names.append("embedded.tar.xz")
        missing = [name for name in names if not (FOLDER / f"format_{number}" / name).is_file()]
        assert not missing, (
            f"harness/tests/released/format_{number} is incomplete. Install that release with the extra push "
            f"in old/, and run python -m telegraft.dev.compatibility.released_data "
            f"--format {number} --python old/bin/python. "
            f"If format {number} is unreleased, extend it instead of adding another"
        )


def test_each_release_has_recorded_runs_even_if_it_keeps_the_format():
    releases = [release for release in stored_formats.released_commits() if release.format >= runs.FIRST_FORMAT]
    assert releases[0].version == "0.7.0"
    for number, version, _ in releases:
        assert (FOLDER / f"format_{number}" / runs.archive_name(version)).is_file(), (
            f"harness/tests/released has no run folders of {version}. Install that release in old/, "
            f"and run python -m telegraft.dev.compatibility.released_data "
            f"--format {number} --python old/bin/python"
        )


def test_changed_record_layout_number_and_table_are_each_reported(monkeypatch, tmp_path):
    longer = msgspec.defstruct("Record", [("colour", int, 0)], bases=(codec.Record,), module=codec.__name__)
    monkeypatch.setattr(codec, "Record", longer)
    monkeypatch.setattr(codec, "_CRC", struct.Struct(">Q"))
    monkeypatch.setattr(codec, "FORMAT_VERSION", 99)
    source = tmp_path / "epochs.py"
    source.write_text(Path(epochs.__file__).read_text().replace("first_id INTEGER", "first_id TEXT"))
    monkeypatch.setattr(epochs, "__file__", str(source))

    (problem,) = problems(current(), recorded())
    for change in ("colour: int = 0", "struct >Q", "FORMAT_VERSION = 99", "first_id TEXT"):
        assert change in problem


@pytest.mark.parametrize(
    ("raised", "remedy"), [({"format": 99}, "pyproject.toml"), ({"version": "99.0.0"}, "raise FORMAT")]
)
def test_new_format_needs_both_a_number_and_a_version(raised, remedy):
    releases = recorded()
    new = releases[-1]._replace(**raised)
    (problem,) = problems(new, [*releases, new])
    assert remedy in problem

    complete = new._replace(format=99, version="99.0.0")
    assert not list(problems(complete, [*releases, complete]))


def test_generator_rewrites_a_format_only_until_it_is_released(monkeypatch, tmp_path):
    *earlier, newest = recorded()
    changed = newest._replace(lines=newest.lines | {"EXAMPLE = 1"})
    table = tmp_path / "compatibility.md"
    monkeypatch.setattr(stored_formats, "FOLDER", shutil.copytree(stored_formats.FOLDER, tmp_path / "formats"))
    monkeypatch.setattr(stored_formats, "TABLE", table)
    monkeypatch.setattr(stored_formats, "current", lambda: changed)

    table.write_text(f"| {newest.format} | {newest.version} | 0123abcd | something |")
    with pytest.raises(SystemExit, match="raise FORMAT"):
        stored_formats.main()
    assert recorded() == [*earlier, newest]

    table.write_text(f"| {newest.format} | {newest.version} | | something |")
    stored_formats.main()
    assert recorded() == [*earlier, changed]


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("tag=3", "tag=999"),
        ("array=True", "array=False"),
        ("actor: int, chat_id: int", "chat_id: int, actor: int"),
        ("txn_id: str, ", ""),
        ("txn_id: str", "txn_id: bytes"),
        ("= 0", "= 1"),
        (")", ", color: int)"),
    ],
)
def test_next_format_cannot_change_how_a_released_record_is_read(old, new):
    line = "Join(actor: int, chat_id: int, txn_id: str, proposed_id: int = 0) tag=3 array=True"
    released = stored_formats.Release(1, "0.1.0", frozenset({line}))
    changed = stored_formats.Release(2, "0.2.0", frozenset({line.replace(old, new)}))
    (problem,) = problems(changed, [released, changed])
    assert line in problem

    wider = line.replace("str", "NoneType | str").replace(")", ", color: int = 0)")
    extended = changed._replace(lines=frozenset({wider}))
    assert not list(problems(extended, [released, extended]))
