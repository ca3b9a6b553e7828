"""Checks the histories of a command line in turn, writes the CI reports, and decides the exit code."""

import os
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import replace
from pathlib import Path

from linearizability import models
from linearizability.command.arguments import STANDARD_INPUT, Arguments
from linearizability.command.heap import Heap, OwnedHeap
from linearizability.command.inputs import Input
from linearizability.command.one_history import check_history
from linearizability.command.outcome import Outcome, crash_of, crashed, input_error
from linearizability.command.printing import print_count, print_in_full, print_line, print_stderr
from linearizability.command.usage import require_consistent
from linearizability.history import CheckError
from linearizability.shared_output import progress
from linearizability.shared_output.ci_report import CheckResult, write_ci_reports
from linearizability.shared_output.streams import OutputLost, displayed, error_line
from linearizability.values.packed_sets import packing_sets
from linearizability.verdict import ExitCode

WORST_FIRST = (ExitCode.INVALID, ExitCode.USAGE, ExitCode.UNKNOWN, ExitCode.VALID)
"""A violation stands whatever happened to the other histories."""


def run(arguments: Arguments, *, owns_process: bool = False) -> ExitCode:
    """Check the histories, print the results, and return the exit code.

    Set ``owns_process`` only if the process exits next: it changes the garbage collector's settings, and leaks memory.
    """
    try:
        require_consistent(arguments)
    except CheckError as error:
        return print_in_full(input_error(error, arguments.histories[0]), arguments).code

    heap = OwnedHeap(has_user_model=_has_user_model(arguments)) if owns_process else Heap()
    try:
        return _Runner(arguments, heap).run()
    except BaseException as error:  # Python's own exit code, 1, would mean invalid
        print_stderr(crash_of(error).message)
        return ExitCode.UNKNOWN
    finally:
        heap.abandon()


def _has_user_model(arguments: Arguments) -> bool:
    return arguments.model not in ("", *models.BUILT_IN, *models.OTHER_GUARANTEES)


class _Runner:
    """One run of the command. Of a finished history, it keeps only the exit code and the entry for the CI reports."""

    def __init__(self, arguments: Arguments, heap: Heap) -> None:
        self._arguments = arguments
        self._histories = arguments.histories
        self._heap = heap
        self._started_s = time.monotonic()
        self._finished: list[tuple[ExitCode, CheckResult | None]] = []
        self._write_errors: list[str] = []

    def run(self) -> ExitCode:
        arguments = self._arguments
        try:
            self._check_all()
        except BaseException as error:
            crash = crash_of(error)
            for history in self._histories[len(self._finished) :]:
                self._finish(history, crashed(history, crash), 0.0)

        codes = [code for code, _ in self._finished]
        if arguments.more_histories:
            with self._noting_lost_output():
                print_count(codes, arguments)
        if results := [result for _, result in self._finished if result is not None]:
            self._write_errors += write_ci_reports(
                arguments.program, results, junit=arguments.junit, markdown=arguments.markdown
            )

        for message in self._write_errors:
            print_stderr(error_line(message))
        return ExitCode.USAGE if self._write_errors else min(codes, key=WORST_FIRST.index)

    def _check_all(self) -> None:
        for history in self._histories:
            if self._write_errors and not self._arguments.has_ci_report:  # nobody would see the other results
                return
            if self._finished:
                self._heap.release()

            started_s = time.monotonic()
            with self._showing_progress():
                outcome = self._check(history)
            self._finish(history, outcome, time.monotonic() - started_s)
            if outcome.is_interrupted:
                raise KeyboardInterrupt

    def _check(self, history: Path) -> Outcome:
        arguments = self._arguments
        needs_reason = not arguments.more_histories or arguments.explain or arguments.as_json or arguments.has_ci_report
        try:
            with nullcontext() if _has_user_model(arguments) else packing_sets():
                return check_history(replace(arguments, history=history), self._heap, is_brief=not needs_reason)
        except BaseException as error:  # also a model that calls sys.exit
            return crashed(history, crash_of(error))

    def _finish(self, history: Path, outcome: Outcome, seconds: float) -> None:
        """Print and record an outcome."""
        arguments = self._arguments
        if arguments.more_histories:
            with self._noting_lost_output():
                print_line(history, outcome, arguments)
        else:
            outcome = print_in_full(outcome, arguments)

        result = None
        if arguments.has_ci_report:
            command = f"{outcome.command or Input(replace(arguments, history=history)).command} --explain"
            is_unusable = "error" in outcome.fields
            reason = displayed(outcome.reason)
            details = displayed(outcome.details)
            result = CheckResult(
                str(history), outcome.verdict, seconds, command, reason, details, is_unusable, classname=command
            )
        self._finished.append((outcome.code, result))

    def _showing_progress(self) -> AbstractContextManager[None]:
        done = len(self._finished)
        is_typed = self._histories[done] == STANDARD_INPUT and os.isatty(0)
        if is_typed or self._arguments.follow:  # both write to the terminal meanwhile
            return nullcontext()
        prefix = f"file {done + 1} of {len(self._histories)}: " if self._arguments.more_histories else ""
        return progress.shown(prefix, self._started_s)

    @contextmanager
    def _noting_lost_output(self) -> Iterator[None]:
        try:
            yield
        except OutputLost as lost:
            self._write_errors.append(f"the verdicts cannot be written to standard output: {lost}")
