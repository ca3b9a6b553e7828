"""The script that starts a node on a crash image."""

import os
import subprocess

import pytest

from telegraft.harness.crash_images.reproduction.start_script import SCRIPT, Launch


@pytest.mark.long
@pytest.mark.parametrize("has_moved", [False, True])
def test_each_start_has_the_image_and_all_commands(tmp_path, has_moved):
    folder = tmp_path / "it's 1"
    (folder / "data").mkdir(parents=True)
    (folder / "data/log").write_text("saved ")
    directory = tmp_path / "pruned nodes/1"
    server = 'until [ -e helped ]; do sleep 0.01; done; cat "$0"; echo more >> log'
    commands = [["sh", "-c", server, f"{directory}/log"], ["touch", "helped"]]
    Launch(directory, commands).write(folder)
    if has_moved:
        folder = folder.rename(tmp_path / "download")

    for _ in range(2):
        assert subprocess.check_output(["sh", folder / SCRIPT], timeout=60) == b"saved "
    assert directory.exists() != has_moved


@pytest.mark.long
@pytest.mark.parametrize(("is_in_script", "output"), [(False, b"saved"), (True, b"")])
def test_path_of_the_folder_is_never_executed(tmp_path, is_in_script, output):
    directory = tmp_path / "node"
    (tmp_path / "1/data").mkdir(parents=True)
    (tmp_path / "1/data/log").write_text("saved")
    command = ["sh", "-c", f"cat {directory}/log"] if is_in_script else ["cat", f"{directory}/log"]
    Launch(directory, [command]).write(tmp_path / "1")
    assert subprocess.check_output(["sh", tmp_path / "1" / SCRIPT], timeout=60) == b"saved"

    folder = (tmp_path / "1").rename(tmp_path / "$(touch executed) `touch executed` it's")
    done = subprocess.run(["sh", folder / SCRIPT], capture_output=True, timeout=60, cwd=tmp_path, check=False)
    assert (done.stdout, done.returncode) == (output, int(is_in_script))
    assert not list(tmp_path.rglob("executed"))


@pytest.mark.long
def test_second_start_leaves_the_files_of_a_running_node(tmp_path):
    (tmp_path / "data").mkdir()
    Launch(tmp_path / "node", [["sh", "-c", "touch $$; echo $$; cat"]]).write(tmp_path)
    command = ["sh", tmp_path / SCRIPT]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as first:
        file = tmp_path / "node" / first.stdout.readline().strip()
        second = subprocess.run(command, input=b"", capture_output=True, check=False)
    assert file.is_file()
    assert b"Stop it first" in second.stderr


@pytest.mark.long
@pytest.mark.parametrize("command", [["serve"], ["sh", "-c", "true;serve"]])
def test_path_has_only_the_folders_of_the_programs(tmp_path, monkeypatch, command):
    for folder, name, text in [("tools", "serve", "interpret"), ("runtime", "interpret", "echo up")]:
        program = tmp_path / folder / name
        program.parent.mkdir()
        program.write_text(f"#!/bin/sh\n{text}\n")
        program.chmod(0o755)
    (tmp_path / "data").mkdir()
    monkeypatch.setenv("PATH", f"/private:{tmp_path}/tools:{tmp_path}/runtime:{os.defpath}")
    Launch(tmp_path / "node", [command]).write(tmp_path)
    assert "/private" not in (tmp_path / SCRIPT).read_text()
    assert subprocess.check_output(["sh", tmp_path / SCRIPT], env={"PATH": os.defpath}, timeout=60) == b"up\n"
