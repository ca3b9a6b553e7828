"""Writes Markdown, and converts the reStructuredText of docstrings to it."""

import re
import textwrap
from collections.abc import Iterable, Sequence
from itertools import pairwise


def table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    return "\n".join([_table_row(header), "|---" * len(header) + "|", *map(_table_row, rows)])


def _table_row(cells: Sequence[str]) -> str:
    escaped = (" ".join(cell.split()).replace("|", "\\|") for cell in cells)
    return f"| {' | '.join(escaped)} |"


def code_block(language: str, text: str) -> str:
    return f"```{language}\n{text}\n```"


def link_to_heading(text: str, heading: str) -> str:
    anchor = re.sub(r"[^\w -]", "", heading).lower().replace(" ", "-")
    return f"[`{text}`](#{anchor})"


def from_docstring(docstring: str) -> str:
    """Convert inline code, indented code, simple tables, and links that begin with ``docs/``."""
    blocks = []
    for paragraph in re.split(r"\n\n(?=\S)|(?<=[.:])\n\n", docstring):  # not at an empty line inside code
        if paragraph.startswith("==="):
            blocks.append(_from_simple_table(paragraph))
        elif paragraph.startswith("    "):
            blocks.append(code_block("python", textwrap.dedent(paragraph)))
        else:
            blocks.append(_from_inline(re.sub("::$", ":", paragraph)))
    return "\n\n".join(blocks)


def _from_inline(text: str) -> str:
    return text.replace("``", "`").replace("](docs/", "](../")


def _from_simple_table(text: str) -> str:
    rule, *lines = text.splitlines()
    starts = [column.start() for column in re.finditer("=+", rule)]
    columns = [slice(start, end) for start, end in pairwise([*starts, None])]
    header, *rows = ([_from_inline(line[column]) for column in columns] for line in lines if line != rule)
    return table(header, rows)
