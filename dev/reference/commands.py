"""The reference of the command line, from the help of each command."""

import re
from collections.abc import Iterator
from typing import Any

import typer
from typer.core import TyperGroup

from telegraft.dev.reference.markdown import code_block, link_to_heading, table
from telegraft.impl.cli.app import build
from telegraft.impl.cli.help import command_sections, help_page

CODE = re.compile(r"`[^`]*`|(?<![\w-])--?[a-z][a-z-]*|TELEGRAFT_[A-Z_*]+|\*\.\w+")
"""What is code in a help text: a span in backticks, an option, a variable or a file pattern."""


def contexts() -> Iterator[Any]:
    """Yield a context for ``telegraft`` and for each command below it, in the order of the help."""

    def walk(name: str, command: Any, parent: Any) -> Iterator[Any]:
        context = typer.Context(command, parent, name, **command.context_settings)
        yield context
        if isinstance(command, TyperGroup):
            for rows in command_sections(command).values():
                for row in rows:
                    yield from walk(row.term, command.commands[row.term], context)

    return walk("telegraft", typer.main.get_command(build()), None)


def blocks() -> Iterator[str]:
    for context in contexts():
        page = help_page(context)
        level = max(len(context.command_path.split()), 2)
        yield f"{'#' * level} {context.command_path}"
        yield f"`{page.usage}`"
        yield from map(_with_code, page.paragraphs)
        if page.examples:
            yield code_block("sh", "\n".join(page.examples))
        for title, rows in page.sections.items():
            yield table((title, "Description"), [(_term(row.term, context), _with_code(row.meaning)) for row in rows])


def _term(term: str, context: Any) -> str:
    if term in getattr(context.command, "commands", ()):
        return link_to_heading(term, f"{context.command_path} {term}")
    return f"`{term}`"


def _with_code(text: str) -> str:
    return CODE.sub(lambda code: f"`{code[0].strip('`')}`", text)
