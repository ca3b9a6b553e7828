"""Writes JUnit XML and Markdown reports for CI, for every command that gives a verdict.

In JUnit, ``invalid`` is a failure and ``unknown`` is an error, never a skipped test: CI systems show skipped tests as
passing. Names and reasons may quote user data, so both formats escape them.
"""

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
lazy from xml.etree import ElementTree

from linearizability.verdict import Verdict

JUNIT_HELP = "Also write the result as JUnit XML."
MARKDOWN_HELP = "Also write the result as Markdown, for a CI job summary."

_UNPRINTABLE = "[\x00-\x08\x0b-\x1f\x7f-\x9f\ud800-\udfff\ufffe\uffff]"
"""Control characters, and the code points that XML 1.0 or UTF-8 cannot represent."""

_MARKDOWN_SYNTAX = r"[\\`*_\[\]<>|&~#$!@:]"


@dataclass(frozen=True, slots=True)
class CheckResult:
    """The result of one check. ``command`` repeats it; ``reason`` is one line, ``details`` any number of lines."""

    name: str
    verdict: Verdict
    seconds: float
    command: str
    reason: str = ""
    details: str = ""
    is_unusable: bool = False  # whether the verdict is unknown because the input was rejected
    classname: str = ""  # tells JUnit cases of one name apart, such as two checks of one file; the default is the title

    @property
    def label(self) -> str:
        return "unusable" if self.is_unusable else str(self.verdict)


def overall_verdict(results: Sequence[CheckResult]) -> Verdict:
    """Return ``invalid`` if any check is, ``valid`` if there are checks and all are valid, else ``unknown``."""
    verdicts = {result.verdict for result in results}
    if Verdict.INVALID in verdicts:
        return Verdict.INVALID
    return Verdict.VALID if verdicts == {Verdict.VALID} else Verdict.UNKNOWN


def junit_report(title: str, results: Sequence[CheckResult], notes: Sequence[str] = ()) -> str:
    """Return JUnit XML with one test case for each check, and the notes as the output of the suite."""
    totals = {
        "name": _printable(title),
        "tests": str(len(results)),
        "failures": str(sum(result.verdict is Verdict.INVALID for result in results)),
        "errors": str(sum(result.verdict is Verdict.UNKNOWN for result in results)),
        "time": f"{sum(result.seconds for result in results):.3f}",
    }
    root = ElementTree.Element("testsuites", totals)
    suite = ElementTree.SubElement(root, "testsuite", totals, skipped="0")
    for result in results:
        classname = _printable(result.classname or title)
        case = ElementTree.SubElement(
            suite, "testcase", classname=classname, name=_printable(result.name), time=f"{result.seconds:.3f}"
        )
        if result.verdict is Verdict.VALID:
            body = ElementTree.SubElement(case, "system-out")
        else:
            tag = "failure" if result.verdict is Verdict.INVALID else "error"
            body = ElementTree.SubElement(case, tag, type=str(result.verdict), message=_printable(result.reason))
        parts = (result.reason, result.details, f"Repeat with: {result.command}")
        body.text = _printable("\n\n".join(part for part in parts if part))
    if notes:
        ElementTree.SubElement(suite, "system-out").text = _printable("\n".join(notes))
    ElementTree.indent(root)
    return f'<?xml version="1.0" encoding="UTF-8"?>\n{ElementTree.tostring(root, encoding="unicode")}\n'


def markdown_report(title: str, results: Sequence[CheckResult], notes: Sequence[str] = ()) -> str:
    """Return a Markdown table of the checks, with details of the only check or of those that are not valid."""
    lines = [f"## {_text(title)}: {overall_verdict(results)}", "", "| check | result | time | command |"]
    lines.append("|---|---|--:|---|")
    for result in results:
        verdict = result.verdict if result.verdict is Verdict.VALID else f"**{result.label}**"
        command = _one_line(result.command).replace("|", "\\|")
        ticks = _fence(command, 1)
        lines.append(f"| {_text(result.name)} | {verdict} | {result.seconds:.1f} s | {ticks} {command} {ticks} |")
    lines += [f"\n{_text(note)}" for note in notes]
    for result in results:
        if result.verdict is not Verdict.VALID or len(results) == 1:
            body = _printable("\n\n".join(part for part in (result.reason, result.details) if part))
            fence = _fence(body, 3)
            lines += ["", f"### {_text(result.name)}: {result.label}", "", f"{fence}text", body, fence]
    return "\n".join(lines) + "\n"


def write_ci_reports(
    title: str, results: Sequence[CheckResult], *, junit: Path | None, markdown: Path | None, notes: Sequence[str] = ()
) -> list[str]:
    """Write the requested reports, creating their folders. Returns an error message for each that failed."""
    errors = []
    for option, path, text in (
        ("--junit", junit, junit_report(title, results, notes)),
        ("--markdown", markdown, markdown_report(title, results, notes)),
    ):
        if path is None:
            continue
        try:
            with suppress(FileExistsError):  # the parent is a file; the write reports that
                path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text, encoding="utf-8")
        except OSError as error:
            errors.append(f"{option} {path} cannot be written: {error.strerror or error}. Choose another path")
    return errors


def _printable(text: str) -> str:
    return re.sub(_UNPRINTABLE, lambda match: match[0].encode("unicode_escape").decode(), text)


def _one_line(text: str) -> str:
    return _printable(text).replace("\n", "\\n")


def _text(text: str) -> str:
    return re.sub(_MARKDOWN_SYNTAX, r"\\\g<0>", _one_line(text))


def _fence(code: str, minimum: int) -> str:
    """Return a run of backticks longer than any in ``code``."""
    return "`" * max([minimum, *(len(run) + 1 for run in re.findall("`+", code))])
