"""Building blocks for all HTML pages: the document frame, stylesheets, sections, tables and atomic writing.

A saved page is one self-contained file. Its content security policy allows only its own script, by hash, and no network
access, so even an escaping bug could do no harm. The bytes do not depend on the clock, paths or hash order.
"""

import base64
import hashlib
import json
import os
import string
from collections.abc import Iterable, Sequence
from functools import cache
from importlib.resources import files
from pathlib import Path
from string.templatelib import Template
from typing import NamedTuple

from linearizability.shared_output.markup import EMPTY, NEWLINE, Html, Markup, html, prose

_PACKAGE = __name__.rpartition(".")[0]


@cache
def asset(name: str, package: str | None = None) -> str:
    """Return a file from the ``assets`` folder of ``package``, by default this package."""
    return (files(package or _PACKAGE) / "assets" / name).read_text(encoding="utf-8")


def filled(name: str, package: str | None, /, **values: object) -> Html:
    """Return the HTML asset ``name``, with a value in place of each ``$key``, escaped as by ``html``."""
    sources = {key: html(t"{value}").source for key, value in values.items()}
    return Html(string.Template(asset(name, package)).substitute(sources))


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
    main: Html,
    *,
    name: str = "",
    footer: str | Html = "",
    style: str = "",
    script: str = "",
    data: object = None,
    links: Html = EMPTY,
) -> str:
    """Return a complete HTML document.

    The header shows ``brand``, bold up to its first comma, and ``name``. If the bold part is a user's text, give the
    two parts as a pair. A saved page embeds ``style``, ``script`` and the script's JSON input ``data``. A served page
    has ``links`` to them instead, and its server sends the policy.
    """
    bold, rest = brand.partition(", ")[::2] if isinstance(brand, str) else brand
    # A policy has no double quotes, and browsers decode no entities in a style or a script.
    meta = t'<meta http-equiv="Content-Security-Policy" content="{Html(policy(script))}">'
    lines: list[Html | Template | None] = [
        t'<!DOCTYPE html>\n<html lang="en">\n<head>\n<meta charset="utf-8">',
        t'<meta name="viewport" content="width=device-width, initial-scale=1">',
        t'<meta name="color-scheme" content="light dark">',
        t"<title>{title}</title>",
        links or t"{meta}\n<style>\n{Html(style)}</style>",
        t'</head>\n<body>\n<header class="page-head"><p class="brand">{bold} <span>{rest}</span></p>',
        t'<p class="run-name">{name}</p>' if name else None,
        t"</header>\n<main>\n{main}\n</main>",
        t"<footer><p>{footer} This file is self-contained.</p></footer>" if footer else None,
        None if data is None else t'<script type="application/json" id="run-data">{script_json(data)}</script>',
        t"<script>{Html(script)}</script>" if script else None,
        t"</body>\n</html>\n",
    ]
    return NEWLINE.join(filter(None, lines)).source


def script_json(value: object) -> Html:
    """Encode compact ASCII JSON without ``<``, ``>`` or ``&``, for use in a script element."""
    text = json.dumps(value, ensure_ascii=True, separators=(",", ":"), allow_nan=False)
    return Html(text.replace("<", "\\u003c").replace(">", "\\u003e").replace("&", "\\u0026"))


def section(element_id: str, heading: str, *content: Markup) -> Html:
    """Return a section with its heading, or nothing if there is no content."""
    body = html(*content)
    return body and html(t'<section id="{element_id}"><h2>{heading}</h2>{body}</section>')


def note(text: str) -> Html:
    return html(t'<p class="note">{prose(text)}</p>')


def sentence(text: str) -> str:
    """Capitalize ``text`` and add a period unless it already ends a sentence."""
    text = text.strip()
    return text and text[0].upper() + text[1:] + ("" if text.endswith((".", "!", "?", "…")) else ".")


class Column(NamedTuple):
    """A table column. CSS classes: ``n`` for numbers, ``nowrap``, and ``words`` for long text."""

    heading: str
    css_class: str = ""


def table(columns: Sequence[Column], rows: Iterable[Sequence[str | Html]], css_class: str = "") -> Html:
    """Return a table that scrolls horizontally. The first cell of each row is its header."""
    heads = (t'<th class="{column.css_class}" scope="col">{column.heading}</th>' for column in columns)
    body = []
    for first, *others in rows:
        cells = [
            t'<td class="{column.css_class}">{cell}</td>' for column, cell in zip(columns[1:], others, strict=True)
        ]
        body.append(t'<tr><th scope="row" class="{columns[0].css_class}">{first}</th>{cells}</tr>')
    head = t"<thead><tr>{heads}</tr></thead>"
    return html(t'<div class="scroll"><table class="{css_class}">{head}<tbody>{body}</tbody></table></div>')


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
