"""Defines the options of the ``check`` command."""

import shlex
from dataclasses import dataclass
from pathlib import Path
from typing import Literal, NamedTuple

from linearizability import formats, models
from linearizability.shared_output.ci_report import JUNIT_HELP, MARKDOWN_HELP
lazy from linearizability.models.reply_modes import MEANINGS, ReplyMeaning
lazy from linearizability.models.transactions.levels import KNOWN_LEVELS, LevelName

# A field would load the lazy name itself.
type Replies = ReplyMeaning | Literal[""]
type Level = LevelName | Literal[""]

DEADLINE_S = 60.0
"""The default deadline: enough for any history that can be decided in practice."""

STANDARD_INPUT = Path("/dev/stdin")

DESCRIPTION = (
    "Check a recorded history for linearizability, sequential consistency, an isolation level or eventual "
    "consistency.\n\n"
    "Exit code: 0 valid, 1 invalid, 2 unusable input, 3 unknown. "
    "Several histories get one line or JSON object each, and the first code that any has, in the order 1, 2, 3, 0."
)
HISTORY_HELP = "History files, or folders of Jepsen, Maelstrom or Telegraft runs; - reads standard input."


class Option(NamedTuple):
    """A command-line option, from which both parsers are built. It sets the ``field`` of ``Arguments``."""

    flag: str
    field: str
    type: type
    metavar: str | None
    help_template: str

    @property
    def help(self) -> str:
        return self.help_template.format(levels=KNOWN_LEVELS, meanings=", ".join(MEANINGS))


_MODELS = ", ".join([*models.BUILT_IN, *models.OTHER_GUARANTEES])
_FORMATS = ", ".join(formats.FORMATS)
_MODEL_HELP = (
    f"The model, chosen by default if it is evident: {_MODELS}, one from a plug-in, FILE.py, or FILE.py:CLASS."
)
_LEVEL_HELP = (
    "The isolation level of transactions: {levels} (the default). "
    "For reads and writes of registers: sequential, which checks sequential consistency."
)
_AVAILABILITY_HELP = "Require successful operations: some (one of each type), also a share from 0 to 1, total, or none."

OPTIONS = (
    Option("--model", "model", str, "NAME", _MODEL_HELP),
    Option("--level", "level", str, "LEVEL", _LEVEL_HELP),
    Option("--format", "format", str, "NAME", f"The file format, detected by default: {_FORMATS}."),
    Option("--partition", "partition", str, "KEY", "Check each KEY separately: a field name, or a position from 0."),
    Option("--deadline", "deadline_s", float, "SECONDS", "Give up on a history after this time, as unknown."),
    Option("--html", "out", Path, "FILE", "Also write an HTML report."),
    Option("--json", "as_json", bool, None, "Print the result as one JSON object on stdout."),
    Option("--explain", "explain", bool, None, "Also draw the operations that contradict each other."),
    Option("--follow", "follow", bool, None, "Check a growing file until a violation, the end-of-run mark or Ctrl-C."),
    Option("--initial", "initial", str, "JSON", "The initial value of the object, as JSON: 0, '\"a\"', '[1, 2]'."),
    Option("--replies", "replies", str, "MEANING", "Check replies to updates with this meaning: {meanings}."),
    Option("--availability", "availability", str, "SHARE", _AVAILABILITY_HELP),
    Option("--junit", "junit", Path, "FILE", JUNIT_HELP),
    Option("--markdown", "markdown", Path, "FILE", MARKDOWN_HELP),
)


@dataclass(frozen=True, slots=True)
class Arguments:
    """The parsed command line; see ``OPTIONS``. An empty string or None means that the option was not given.
    ``program`` is the name of the command as it is printed in reports."""

    history: Path
    model: str = ""
    format: formats.FormatName | Literal[""] = ""
    partition: str = ""
    deadline_s: float | None = None
    out: Path | None = None
    as_json: bool = False
    explain: bool = False
    follow: bool = False
    program: str = "telegraft check"
    initial: str = ""
    replies: Replies = ""
    junit: Path | None = None
    markdown: Path | None = None
    level: Level = ""
    availability: str = ""
    more_histories: tuple[Path, ...] = ()

    @property
    def histories(self) -> list[Path]:
        return [STANDARD_INPUT if str(path) == "-" else path for path in (self.history, *self.more_histories)]

    @property
    def limit_s(self) -> float:
        """The deadline that was given, or else the default."""
        return DEADLINE_S if self.deadline_s is None else self.deadline_s

    @property
    def has_ci_report(self) -> bool:
        return self.junit is not None or self.markdown is not None


def format_options(arguments: Arguments, *names: str) -> str:
    """Format the named options for a shell, each with a leading space. Options not given are skipped."""
    return "".join(f" --{name} {shlex.quote(value)}" for name in names if (value := getattr(arguments, name)))
