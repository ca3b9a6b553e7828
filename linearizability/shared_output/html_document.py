"""Building blocks for all HTML pages: the document frame, stylesheets, sections, tables and atomic writing.

A saved page is one self-contained file. Its content security policy allows only its own script, by hash, and no network
access, so even an escaping bug could do no harm. The bytes do not depend on the clock, paths or hash order.
"""

import base64
import hashlib
import os
from collections.abc import Iterable, Sequence
from functools import cache
from importlib.resources import files
from pathlib import Path
from typing import Any, NamedTuple

from linearizability.shared_output.formatting import escaped, prose, script_json

_PACKAGE = __name__.rpartition(".")[0]


@cache
def asset(name: str, package: str | None = None) -> str:
    """Return a file from the ``assets`` folder of ``package``, by default this package."""
    return (files(package or _PACKAGE) / "assets" / name).read_text(encoding="utf-8")


def stylesheet(name: str, package: str | None = None) -> str:
    """Return the colors and base rules of all pages, followed by the rules in the asset ``name``."""
    return asset("base.css") + asset(name, package)


def policy(script: str) -> str:
    """Return the content security policy of a page whose only script is ``script``, which may be empty."""
    digest = base64.b64encode(hashlib.sha256(script.encode()).digest()).decode()
    scripts = f"script-src 'sha256-{digest}'; " if script else ""
    return f"default-src 'none'; style-src 'unsafe-inline'; {scripts}base-uri 'none'; form-action 'none'"


def document(
    title: str,
    brand: str | tuple[str, str],
    main: str,
    *,
    name: str = "",
    footer: str = "",
    style: str = "",
    script: str = "",
    data: Any = None,
    links: str = "",
) -> str:
    """Return a complete HTML document. ``main``, ``footer`` and ``links`` are HTML; other text is escaped.

    The header shows ``brand``, bold up to its first comma, and ``name``. If the bold part is a user's text, give the
    two parts as a pair. A saved page embeds ``style``, ``script`` and the script's JSON input ``data``. A served page
    has ``links`` to them instead, and its server sends the policy.
    """
    bold, rest = brand.partition(", ")[::2] if isinstance(brand, str) else brand
    embedded = f'<meta http-equiv="Content-Security-Policy" content="{policy(script)}">\n<style>\n{style}</style>'
    lines = [
        '<!DOCTYPE html>\n<html lang="en">\n<head>\n<meta charset="utf-8">',
        '<meta name="viewport" content="width=device-width, initial-scale=1">',
        '<meta name="color-scheme" content="light dark">',
        f"<title>{escaped(title)}</title>",
        links or embedded,
        f'</head>\n<body>\n<header class="page-head"><p class="brand">{escaped(bold)} <span>{escaped(rest)}</span></p>',
        name and f'<p class="run-name">{escaped(name)}</p>',
        f"</header>\n<main>\n{main}\n</main>",
        footer and f"<footer><p>{footer} This file is self-contained.</p></footer>",
        "" if data is None else f'<script type="application/json" id="run-data">{script_json(data)}</script>',
        script and f"<script>{script}</script>",
        "</body>\n</html>\n",
    ]
    return "\n".join(filter(None, lines))


def section(element_id: str, heading: str, html: str) -> str:
    return f'<section id="{element_id}"><h2>{escaped(heading)}</h2>{html}</section>'


def note(text: str) -> str:
    return f'<p class="note">{prose(text)}</p>'


def block(text: str) -> str:
    """Escape multi-line text, keeping its line breaks."""
    return "\n".join(escaped(line) for line in text.split("\n"))


def sentence(text: str) -> str:
    """Capitalize ``text`` and add a period unless it already ends a sentence."""
    text = text.strip()
    return text and text[0].upper() + text[1:] + ("" if text.endswith((".", "!", "?", "…")) else ".")


class Html(str):
    """Markup that ``table`` inserts without escaping."""


class Column(NamedTuple):
    """A table column. CSS classes: ``n`` for numbers, ``nowrap``, and ``words`` for long text."""

    heading: str
    css_class: str = ""


def table(columns: Sequence[Column], rows: Iterable[Sequence[str]], css_class: str = "") -> str:
    """Return a table that scrolls horizontally. The first cell of each row is its header."""
    head = "".join(f'<th class="{column.css_class}" scope="col">{escaped(column.heading)}</th>' for column in columns)
    body = ""
    for row in rows:
        first, *others = (cell if isinstance(cell, Html) else escaped(cell) for cell in row)
        cells = (
            f'<td class="{column.css_class}">{cell}</td>' for column, cell in zip(columns[1:], others, strict=True)
        )
        body += f'<tr><th scope="row" class="{columns[0].css_class}">{first}</th>{"".join(cells)}</tr>'
    head = f"<thead><tr>{head}</tr></thead>"
    return f'<div class="scroll"><table class="{css_class}">{head}<tbody>{body}</tbody></table></div>'


def write_atomically(target: Path, text: str) -> None:
    """Write a file atomically. Raises ``OSError``.

    A symbolic link is followed, and a device or pipe is written directly.
    """
    if target.exists() and not target.is_file():
        _write(target, text)
        return
    target = target.resolve()
    unfinished = target.with_name(target.name + ".unfinished")
    try:
        _write(unfinished, text)
        os.replace(unfinished, target)
    except OSError:
        unfinished.unlink(missing_ok=True)
        raise


def _write(target: Path, text: str) -> None:
    target.write_text(text, encoding="utf-8", errors="backslashreplace", newline="\n")
