"""Joins the web UI's modules into one script, which takes one request and cannot mix the code of two releases.

Each module becomes a function that returns its exports. A module may therefore use only ``import { a, b } from``, and
``export`` before ``const``, ``class`` or ``function``. Imports must not form a cycle.
"""

import re
from collections.abc import Mapping

ENTRY_POINT = "main.js"

MODULES = "telegraftModules"
"""The global variable that holds each module's exports by its file name."""

RELOAD_DELAY_MS = 1000

_IMPORT = re.compile(r'^import (\{[\w\s,]*\}) from "[\w./]*/(\w+\.js)";', re.MULTILINE)
_EXPORT = re.compile(r"^export (?=(?:async )?(?:class|function\*?|const) (\w+))", re.MULTILINE)


def in_import_order(sources: Mapping[str, str], *names: str) -> list[str]:
    """Return these modules and all that they import, in the order in which a browser would run them."""
    ordered: list[str] = []

    def visit(name: str, importers: tuple[str, ...]) -> None:
        if name in importers:
            raise ValueError(f"the imports form a cycle: {' -> '.join((*importers, name))}")
        if name in ordered:
            return
        for _, imported in _IMPORT.findall(sources[name]):
            visit(imported, (*importers, name))
        ordered.append(name)

    for name in names:
        visit(name, ())
    return ordered


def bundle(sources: Mapping[str, str], *names: str) -> str:
    """Return a script that runs these modules and all that they import."""
    parts = [f"globalThis.{MODULES} = {{}};\n"]
    for name in in_import_order(sources, *names):
        source = sources[name]
        body = _IMPORT.sub(rf'const \1 = {MODULES}["\2"];', _EXPORT.sub("", source))
        parts.append(f'{MODULES}["{name}"] = (() => {{\n{body}\nreturn {_exports_of(source)};\n}})();\n')
    return "".join(parts)


def single_module(name: str, source: str) -> str:
    """Return what a module's own URL serves: its exports from the bundle.

    A page without the bundle has its entry point from a node of release 0.6 behind the same proxy. It would run a
    mixture of both releases, so it is reloaded.
    """
    exports = _exports_of(source)
    return (
        f"if (!globalThis.{MODULES}) {{\n"
        f"  setTimeout(() => location.reload(), {RELOAD_DELAY_MS});\n"
        '  throw new Error("The scripts are of two releases. Reloading.");\n'
        "}\n"
        f'export const {exports} = {MODULES}["{name}"];\n'
    )


def _exports_of(source: str) -> str:
    return f"{{ {', '.join(_EXPORT.findall(source))} }}"
