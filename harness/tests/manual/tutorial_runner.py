r"""Follows a page of the manual in one bash session, as a reader would.

- In a ``console`` block, a line that starts with ``$`` is a command. A trailing ``\`` or a here-document continues it.
- The lines below a command are its output. ``...`` matches any text, and white space is ignored. If the page shows no
  output, any is accepted. The model checker's progress lines are ignored, because only a slow run prints them.
- A command must exit with 0, unless the next one is ``echo $?``.
- A command that ends with ``&`` runs in the background. The next one starts when the shown output has appeared.
- A block after a paragraph that ends with "as `NAME`:" is saved as that file.

Other blocks, such as the ``sh`` block that installs Telegraft, are not run.
"""

import os
import re
import select
import shlex
import signal
import subprocess
import time
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

TIMEOUT_S = 240.0
SHOW_EXIT_CODE = "echo $?"

DOCS = Path(__file__).resolve().parents[3] / "docs"
FOLDERS = ("faults", "histories", "conformance", "embedding")
GUIDES = [page for folder in FOLDERS for page in (DOCS / folder).glob("*.md")]
PAGES = sorted({*DOCS.glob("*/tutorial.md"), *(page for page in GUIDES if "```console" in page.read_text("utf-8"))})
"""The pages that the tests follow."""

BLOCK = re.compile(r"(?:\bas\s`(?P<file>[\w.-]+)`:\n\n)?^```(?P<language>\w*)\n(?P<text>(?:.*\n)*?)```$", re.MULTILINE)
HERE_DOCUMENT = re.compile(r".*<<'?(\w+)'?.*\n(?:.*\n)*?\1\n")
CONTINUED_LINE = re.compile(r"(?:.*\\\n)*.*\n")
PROGRESS_LINE = re.compile(r"^[\d,]+ distinct states, [\d,]+ in the queue, .*\n", re.MULTILINE)


class File(NamedTuple):
    name: str
    text: str


class Command(NamedTuple):
    line: str
    shown: str


def steps_of(page):
    """Yield the files and commands of a page, in order."""
    for block in BLOCK.finditer(page):
        if block["language"] == "console":
            for entry in re.split(r"^\$ ", block["text"], flags=re.MULTILINE)[1:]:
                typed = HERE_DOCUMENT.match(entry) or CONTINUED_LINE.match(entry)
                yield Command(typed.group().strip(), entry[typed.end() :])
        elif block["file"]:
            yield File(block["file"], block["text"])


def is_run_by_a_page(command):
    """Return whether one of ``PAGES`` runs a command of ``telegraft``, such as "model check"."""
    steps = (step for page in PAGES for step in steps_of(page.read_text("utf-8")))
    return any(f"{step.line} ".startswith(f"telegraft {command} ") for step in steps if isinstance(step, Command))


def matches(shown, printed):
    parts = ["".join(part.split()) for part in shown.split("...")]
    pattern = ".*".join(re.escape(part) for part in parts)
    return re.fullmatch(pattern or ".*", "".join(printed.split())) is not None


class Session:
    """A shell that keeps its variables, its jobs and its last exit code between commands."""

    def __init__(self, bash):
        self.bash = bash
        self.exit_code = 0

    def run(self, command, log):
        redirections = f"< /dev/null > {shlex.quote(str(log))} 2>&1"
        if command.line.endswith("&"):
            log.touch()
            self._execute(f"{command.line.removesuffix('&')} {redirections} &")
            shown = f"{command.shown}..."
            self._wait_for_output(shown, log)
        else:
            self.exit_code = self._execute(f"(exit {self.exit_code}); {{ {command.line}\n}} {redirections}")
            shown = command.shown

        printed = PROGRESS_LINE.sub("", log.read_text("utf-8"))
        assert matches(shown, printed), f"`{command.line}` printed:\n{printed}\nThe page shows:\n{command.shown}"
        assert "Traceback" not in printed, printed

    def _wait_for_output(self, shown, log):
        deadline = time.monotonic() + TIMEOUT_S
        while time.monotonic() < deadline and not matches(shown, log.read_text("utf-8")):
            has_exited = self._execute("kill -0 $! 2> /dev/null") != 0
            if has_exited:
                break
            time.sleep(0.05)
        self.exit_code = 0

    def _execute(self, line):
        print(f"{line}\necho $?", file=self.bash.stdin, flush=True)
        readable, _, _ = select.select([self.bash.stdout], [], [], TIMEOUT_S)
        assert readable, f"timed out: {line}"
        return int(self.bash.stdout.readline())


@contextmanager
def open_session(folder, environment):
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "encoding": "utf-8"}
    with subprocess.Popen(["bash"], cwd=folder, env=environment, start_new_session=True, **pipes) as bash:
        # The shell outlives its jobs, so that waiting for it also waits until a cluster has stopped.
        # The signal can interrupt the first wait.
        print("trap 'wait; wait' EXIT; trap : TERM", file=bash.stdin, flush=True)
        try:
            yield Session(bash)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(bash.pid, signal.SIGTERM)


def follow(page, folder, environment=None):
    """Take the steps of a page in ``folder``. Raises ``AssertionError`` at the first result that differs."""
    steps = list(steps_of(page))
    assert any(isinstance(step, Command) for step in steps), "the page has no commands"

    with open_session(folder, environment) as session:
        for number, (step, next_step) in enumerate(zip(steps, [*steps[1:], None], strict=True)):
            if isinstance(step, File):
                (folder / step.name).write_text(step.text, "utf-8")
                continue

            log = folder / f".step-{number}.log"
            session.run(step, log)
            shows_exit_code = isinstance(next_step, Command) and next_step.line == SHOW_EXIT_CODE
            if not shows_exit_code:
                assert session.exit_code == 0, f"`{step.line}` exited with {session.exit_code}:\n{log.read_text()}"
