"""Porcupine on recorded histories: a checkout that the user names, built with Go and timed from inside.

Theory of operation
-------------------
Porcupine is a library for Go. The measurement uses its own models and its own readers of its test data, which are in
its tests. So its Go files are copied into a temporary folder, a test of ours (``TIMING``) is put beside them, all is
compiled once, and the program is run as often as wanted. It reads each history and collects garbage before the clock
starts: only the check is timed, ``CheckEvents``.

Nothing of Porcupine is part of this project, and the checkout is not changed. ``MISSING`` says where to get it.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from impl.runtime.shutdown import ending_with_this_process

MISSING = """To compare with Porcupine, give a checkout of it:
  git clone https://github.com/anishathalye/porcupine
  telegraft bench check --porcupine porcupine
Go must be on the PATH (Debian: apt install golang)."""

BUILD_S = 600.0
RUN_S = 1_800.0
"""Far longer than any of its own tests takes: after this it is stuck."""

TIMING = """package porcupine

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"
)

// One line of the file of tasks: kind, a tab, and the path of a history. One line of the file of answers: the verdict
// and the nanoseconds that it took.
func TestTelegraftTiming(t *testing.T) {
	tasks, err := os.ReadFile(os.Getenv("TELEGRAFT_TASKS"))
	if err != nil {
		t.Skip("no tasks")
	}
	file, err := os.Create(os.Getenv("TELEGRAFT_ANSWERS"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	answers := bufio.NewWriter(file)
	defer answers.Flush()
	for _, task := range strings.Split(strings.TrimSpace(string(tasks)), "\\n") {
		kind, path, _ := strings.Cut(task, "\\t")
		var model Model
		var events []Event
		switch kind {
		case "cas-register":
			model, events = etcdModel, parseJepsenLog(path)
		case "kv":
			model, events = kvModel, parseKvLog(path)
		case "kv-whole":
			model, events = kvNoPartitionModel, parseKvLog(path)
		default:
			t.Fatal("unknown kind " + kind)
		}
		runtime.GC()
		began := time.Now()
		ok := CheckEvents(model, events)
		took := time.Since(began)
		line, _ := json.Marshal(map[string]interface{}{"valid": ok, "ns": took.Nanoseconds()})
		fmt.Fprintln(answers, string(line))
	}
}
"""


class PorcupineFailed(RuntimeError):
    """There is no Go, the folder is not Porcupine, or it did not do what it was asked; the message says which."""


class Timed(NamedTuple):
    valid: bool
    seconds: float


class Task(NamedTuple):
    model: str  # "cas-register", "kv" or "kv-whole": which of Porcupine's models, and which of ours
    path: Path


class Porcupine:
    """Porcupine compiled in ``folder``. Raises ``PorcupineFailed``."""

    def __init__(self, checkout: Path, folder: Path) -> None:
        self._folder = folder
        self._program = folder / "porcupine.test"
        go = shutil.which("go")
        if go is None:
            raise PorcupineFailed(f"there is no go on the PATH.\n{MISSING}")
        if not (checkout / "go.mod").is_file() or not (checkout / "porcupine_test.go").is_file():
            raise PorcupineFailed(f"{checkout} has no go.mod and porcupine_test.go.\n{MISSING}")
        source = folder / "porcupine"
        shutil.copytree(checkout, source, ignore=shutil.ignore_patterns(".git", "test_data"))
        (source / "telegraft_timing_test.go").write_text(TIMING, encoding="utf-8")
        command = [go, "test", "-c", "-vet=off", "-o", str(self._program), "."]
        self._run(command, source, {"GOFLAGS": "-mod=mod", "GOPROXY": "off"}, BUILD_S)

    def timed(self, tasks: Sequence[Task]) -> list[Timed]:
        """Each task once. Raises ``PorcupineFailed``."""
        asked, told = self._folder / "tasks", self._folder / "answers"
        asked.write_text("".join(f"{task.model}\t{task.path.resolve()}\n" for task in tasks), encoding="utf-8")
        told.unlink(missing_ok=True)
        command = [str(self._program), "-test.run", "^TestTelegraftTiming$", "-test.timeout", f"{RUN_S:.0f}s"]
        self._run(command, self._folder, {"TELEGRAFT_TASKS": str(asked), "TELEGRAFT_ANSWERS": str(told)}, RUN_S)
        answers = [json.loads(line) for line in told.read_text(encoding="utf-8").splitlines()]
        if len(answers) != len(tasks):
            raise PorcupineFailed(f"Porcupine answered {len(answers)} of {len(tasks)} tasks")
        return [Timed(bool(answer["valid"]), answer["ns"] / 1e9) for answer in answers]

    def _run(self, command: list[str], folder: Path, environment: dict[str, str], timeout_s: float) -> None:
        try:
            done = subprocess.run(
                command,
                cwd=folder,
                env={**os.environ, **environment},
                capture_output=True,
                text=True,
                timeout=timeout_s,
                check=False,
                preexec_fn=ending_with_this_process(),
            )
        except subprocess.TimeoutExpired:
            raise PorcupineFailed(f"{Path(command[0]).name} did not end within {timeout_s:g} s") from None
        except OSError as error:
            raise PorcupineFailed(f"{command[0]} cannot be run: {error}") from None
        if done.returncode != 0:
            last = (done.stdout + done.stderr).strip().splitlines()[-5:]
            raise PorcupineFailed(f"{Path(command[0]).name} ended with {done.returncode}: {' | '.join(last)}")
