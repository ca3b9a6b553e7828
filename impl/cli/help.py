"""Builds the help of every command, for the terminal and for ``docs/reference/commands.md``.

A command's docstring is its description. A paragraph that consists of a title with a colon and indented lines is a
section: ``Examples:`` has one command per line, and any other has a term and its meaning, separated by two spaces.

The help is plain text, because importing ``rich`` would double the time that ``--help`` takes.
"""

import inspect
import sys
import textwrap
from collections.abc import Callable, Iterator, Mapping
from typing import Any, ClassVar, NamedTuple

import typer
from typer.core import TyperCommand, TyperGroup

from telegraft.impl.cli.manual import example_advice
from telegraft.impl.runtime.output import ERROR, EXIT_FAILED, print_error

METAVARS = {"int": "N", "float": "NUMBER", "path": "FILE", "file": "FILE", "str": "NAME", "list[str]": "NAME"}
"""The placeholder for the value of an option that declares none, by its type."""

OUTPUT_OPTIONS = "--json --out --no-report --html --plot --save --junit --markdown"

MAX_UNGROUPED_OPTIONS = 6
"""A command with more options lists those for its output separately."""

MAX_TERM_COLUMNS = 24
"""The meaning of a longer term begins on the next line."""

UNNAMED_VALUE = "Invalid value: "
"""What Typer puts before the message of a ``BadParameter`` that names no option."""


class Row(NamedTuple):
    term: str
    meaning: str


class HelpPage(NamedTuple):
    """The help of one command, before it is laid out."""

    usage: str
    paragraphs: list[str]
    sections: dict[str, list[Row]]
    examples: list[str]


class PlainCommand(TyperCommand):
    """A command with plain-text help."""

    sections: ClassVar[Mapping[str, str]] = {}
    """The options under each heading, separated by spaces. A command with many options sets this in a subclass."""

    def format_help(self, ctx: Any, formatter: Any) -> None:
        formatter.write(_as_text(help_page(ctx), formatter.width))

    def collect_usage_pieces(self, ctx: Any) -> list[str]:
        pieces = ["[OPTIONS]"]
        for argument in _parameters(self, "argument"):
            name = _argument_name(argument)
            pieces.append(name if argument.required else f"[{name}]")
        return pieces


class StrictCommand(PlainCommand):
    """A command that refuses a second value for an option that takes one. The parser would keep only the last."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        _, _, given = self.make_parser(ctx).parse_args(list(args))
        for option in _parameters(self, "option"):
            if given.count(option) > 1 and not (option.multiple or option.is_flag):
                ctx.fail(f"{option.opts[0]} takes only one value in this command")
        return super().parse_args(ctx, args)


class TextCommand(StrictCommand):
    """A command that takes free text, which the parser may mistake for an option."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        try:
            return super().parse_args(ctx, args)
        except typer.TyperException as error:
            if hasattr(error, "possibilities"):  # an unknown option; Typer does not export that class
                ctx.fail(f"{error.format_message()}\nIf the text begins with '-', put it last, after '--'.")
            raise


class PlainGroup(TyperGroup):
    """A group of commands with plain-text help."""

    sections: ClassVar[Mapping[str, str]] = {}
    """The commands under each heading, separated by spaces. A group with many commands sets this in a subclass."""

    def format_help(self, ctx: Any, formatter: Any) -> None:
        formatter.write(_as_text(help_page(ctx), formatter.width))

    def invoke(self, ctx: Any) -> None:
        super().invoke(ctx)  # ``main`` must not mistake what a command returns for an exit code

    def main(self, *arguments: Any, standalone_mode: bool = True, **options: Any) -> Any:
        """Run a command line as Typer does, but print a usage error like any other error."""
        options["standalone_mode"] = False
        if not standalone_mode:
            return super().main(*arguments, **options)

        try:
            exit_code = super().main(*arguments, **options)
        except typer.TyperException as error:
            _print_usage_error(error)
            exit_code = error.exit_code
        except typer.Abort:  # Ctrl-C or the end of the input, at a prompt
            exit_code = print_error("aborted", EXIT_FAILED)
        sys.exit(exit_code or 0)


def _print_usage_error(error: typer.TyperException) -> None:
    """Print the command's usage and then the error, which programs that run a command expect on the last line."""
    message = error.format_message()
    if type(error).__name__ == "NoArgsIsHelpError":  # its message is the help; Typer does not export that class
        ERROR.write_line(message)
        return

    if context := getattr(error, "ctx", None):
        ERROR.write_line(f"{context.get_usage()}\nTry '{context.command_path} --help' for help.\n")
    if advice := example_advice(message):
        message = f"{message.removesuffix('.')}. {advice}"
    if message.startswith(UNNAMED_VALUE):
        print_error(message.removeprefix(UNNAMED_VALUE))
    else:
        print_error(message[:1].lower() + message[1:])


class Application(typer.Typer):
    """A Typer application whose commands have plain-text help, and show it for ``-h`` too."""

    def __init__(
        self, *, cls: type[PlainGroup] = PlainGroup, command_class: type[PlainCommand] = PlainCommand, **options: Any
    ) -> None:
        self._command_class = command_class
        settings = {"help_option_names": ["--help", "-h"]}
        super().__init__(cls=cls, context_settings=settings, no_args_is_help=True, add_completion=False, **options)

    def command[F: Callable[..., Any]](self, name: str | None = None, **options: Any) -> Callable[[F], F]:
        options.setdefault("cls", self._command_class)
        return super().command(name, **options)


def help_page(context: Any) -> HelpPage:
    """Return the help of the command that a Typer context belongs to."""
    command = context.command
    usage = " ".join([context.command_path, *command.collect_usage_pieces(context)])
    if isinstance(command, TyperGroup):
        sections = command_sections(command) | {"Options": list(_option_rows(context).values())}
    else:
        sections = _parameter_sections(context)

    paragraphs = []
    examples = []
    for paragraph in inspect.cleandoc(command.help or "").split("\n\n"):
        title, *lines = map(str.strip, paragraph.split("\n"))
        if title == "Examples:":
            examples = lines
        elif title.endswith(":") and lines and all("  " in line for line in lines):
            sections[title.removesuffix(":")] = [Row(*map(str.strip, line.split("  ", 1))) for line in lines]
        else:
            paragraphs.append(" ".join(paragraph.split()))
    return HelpPage(usage, paragraphs, {title: rows for title, rows in sections.items() if rows}, examples)


def command_sections(group: Any) -> dict[str, list[Row]]:
    """Return the name and the first sentence of each command of a group, by heading."""
    rows = {name: Row(name, command.get_short_help_str(sys.maxsize)) for name, command in group.commands.items()}
    sections = {title: _take(rows, names) for title, names in group.sections.items()}
    return sections | {"Other commands" if sections else "Commands": list(rows.values())}


def _parameter_sections(context: Any) -> dict[str, list[Row]]:
    command = context.command
    arguments = [Row(_argument_name(argument), argument.help or "") for argument in _parameters(command, "argument")]
    rows = _option_rows(context)
    has_many_options = len(rows) > MAX_UNGROUPED_OPTIONS

    sections = {title: _take(rows, names) for title, names in command.sections.items()}
    output = _take(rows, OUTPUT_OPTIONS) if has_many_options else []
    sections["Options"] = list(rows.values())
    sections.setdefault("Output", output)  # a command may have placed that section itself
    return {"Arguments": arguments, **sections}


def _take(rows: dict[str, Row], names: str) -> list[Row]:
    """Remove the rows with these names, and return them."""
    return [rows.pop(name) for name in names.split() if name in rows]


def _parameters(command: Any, kind: str) -> list[Any]:
    return [parameter for parameter in command.params if parameter.param_type_name == kind and not parameter.hidden]


def _argument_name(argument: Any) -> str:
    return str(argument.metavar or argument.name.upper())


def _option_rows(context: Any) -> dict[str, Row]:
    """Return the row of each option by its canonical name."""
    rows = {}
    for option in _parameters(context.command, "option"):
        name = option.opts[0]
        term = ", ".join([name, *option.secondary_opts])
        if not option.is_flag:
            kind = option.display_type(context).strip("<>").removesuffix(" range")
            term += f" {option.metavar or METAVARS.get(kind, kind)}"

        meaning = option.help or ""
        if notes := "; ".join(_notes(option)):
            meaning += f" [{notes}]"
        rows[name] = Row(term, meaning)
    return rows


def _notes(option: Any) -> Iterator[str]:
    """Yield what the declaration of an option adds to its description."""
    if option.required:
        yield "required"
    elif default := _default(option):
        yield f"default: {default}"
    if option.min is not None and option.max is not None:
        yield f"{option.min:g} to {option.max:g}"
    if option.envvar:
        yield f"variable: {option.envvar}"


def _default(option: Any) -> str:
    """Return the default of an option as text, or "" if it is not worth showing."""
    if isinstance(option.show_default, str):
        return option.show_default
    if option.secondary_opts:
        return str(option.opts[0] if option.default else option.secondary_opts[0])
    if option.is_flag or option.default is None or not option.show_default:
        return ""
    return str(option.default).removesuffix(".0")


def _as_text(page: HelpPage, width: int) -> str:
    def fill(text: str, first: str) -> str:
        # Option names and values contain hyphens, and must stay on one line.
        wrapper = textwrap.TextWrapper(width, first, " " * len(first), break_on_hyphens=False, break_long_words=False)
        return wrapper.fill(text) or first.rstrip()

    lines = [f"Usage: {page.usage}"]
    for paragraph in page.paragraphs:
        lines += ["", fill(paragraph, "  ")]

    lengths = [len(row.term) for rows in page.sections.values() for row in rows]
    columns = max((length for length in lengths if length <= MAX_TERM_COLUMNS), default=0)
    for title, rows in page.sections.items():
        lines += ["", f"{title}:"]
        for term, meaning in rows:
            if len(term) > columns:
                lines += [f"  {term}", fill(meaning, f"  {'':{columns}}  ")]
            else:
                lines.append(fill(meaning, f"  {term:{columns}}  "))

    if page.examples:
        lines += ["", "Examples:", *(f"  {example}" for example in page.examples)]
    return "\n".join(lines)
