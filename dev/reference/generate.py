"""Generates the pages in ``docs/reference`` from the code: ``make generate``.

Each page begins with an introduction that is edited by hand. Everything after ``MARKER`` is replaced.
"""

import sys
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path

from telegraft.dev.reference import commands, configuration, metrics, python, routes, system_file, verdict

FOLDER = Path(__file__).resolve().parents[2] / "docs" / "reference"

MARKER = "<!-- The rest of this page is generated from the code by: make generate -->"

PAGES: dict[str, Callable[[], Iterable[str]]] = {
    "commands.md": commands.blocks,
    "configuration.md": configuration.blocks,
    "metrics.md": metrics.blocks,
    "routes.md": routes.blocks,
    "system_file.md": system_file.blocks,
    "verdict.md": verdict.blocks,
    "python_client.md": python.client_blocks,
    "python_harness.md": partial(python.blocks, python.HARNESS),
    "python_checker.md": partial(python.blocks, python.CHECKER),
    "python_embedded.md": partial(python.blocks, python.EMBEDDED),
}
"""For each page, the function that yields its Markdown blocks: headings, paragraphs and tables."""


def current_text(page: str) -> str:
    """Return what the page should contain."""
    introduction, marker, _ = (FOLDER / page).read_text(encoding="utf-8").partition(MARKER)
    if not marker:
        raise ValueError(f"{page} lacks the line after its introduction: {MARKER}")
    return introduction + "\n\n".join([MARKER, *filter(None, PAGES[page]())]) + "\n"


def main() -> int:
    for page in PAGES:
        (FOLDER / page).write_text(current_text(page), encoding="utf-8")
    return 0


if __name__ == "__main__":
    sys.exit(main())
