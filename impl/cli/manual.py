"""``telegraft manual``: prints and searches the pages that are installed with the code.

Messages cite a page by this command, not by a path: they are also read on other machines than the one that wrote them.
"""

import re
from collections import Counter
from difflib import get_close_matches
from pathlib import Path

from telegraft.impl.runtime.output import print_error, print_result

FOLDER = Path(__file__).resolve().parents[2] / "docs"
"""The manual is beside ``impl``, both in a checkout and in the wheel."""

INDEX = "README"

LINK = re.compile(r"\]\(([\w./-]+)[#)]")

EXAMPLE = re.compile(r"\bdocs/(examples/[\w/]+\.\w+)")


def pages() -> dict[str, Path]:
    """Return the files by name: pages such as ``operations/recovery``, and examples such as ``examples/kv.py``."""
    examples = [file for file in FOLDER.glob("examples/**/*.*") if file.is_file() and file.suffix != ".pyc"]
    files = sorted([*FOLDER.rglob("*.md"), *examples])
    return {file.relative_to(FOLDER).as_posix().removesuffix(".md"): file for file in files}


def linked_files() -> dict[str, Path]:
    """Return the files outside the manual that it links to, directly or through another page, by the link."""
    linking = (*FOLDER.rglob("*.md"), FOLDER.with_name(f"{INDEX}.md"))
    links = [(page.parent, link) for page in linking for link in LINK.findall(page.read_text(encoding="utf-8"))]
    manual = FOLDER.resolve()

    files = {}
    for folder, link in dict.fromkeys(links):
        file = (folder / link).resolve()
        if not file.is_relative_to(manual) and file.is_file():
            files[link] = file
    return files


def matching_names(reference: str) -> list[str]:
    """Return the names of the pages that a name, a link in a page or a path in the repository can mean."""
    names = list(pages())
    path = reference.removesuffix(".md")
    if exact := [name for name in names if f"/{path}".endswith(f"/{name}")]:
        return exact
    if is_section(reference):
        return []

    return [name for name in names if Path(name).name == path]  # a link within a section has no folder


def suggestions(reference: str) -> list[str]:
    """Return the pages whose name, section or last part is the most similar to ``reference``."""
    spellings = {name: (name, name.rpartition("/")[0], *name.split("/")) for name in pages()}
    known = [spelling for each in spellings.values() for spelling in each if spelling]
    closest = get_close_matches(_bare_name(reference), known, n=1, cutoff=0.7)
    return [name for name in spellings if closest and closest[0] in spellings[name]]


def example_advice(error: str) -> str:
    """If an error names an example by its path in a checkout, and this is no checkout, say where that file is."""
    match = EXAMPLE.search(error)
    if match is None or Path(match[0]).exists() or match[1] not in pages():
        return ""
    return f'Outside a checkout, write "$(telegraft manual {match[1]} --path)" instead'


def is_section(reference: str) -> bool:
    """Return whether this names a folder of the manual, as ``operations`` and ``docs/examples/`` do."""
    return any(name.startswith(f"{_bare_name(reference)}/") for name in pages())


def _bare_name(reference: str) -> str:
    return reference.strip("./").removeprefix(f"{FOLDER.name}/").removesuffix(".md")


def search(text: str) -> dict[str, int]:
    """Return how often each page contains the text, whatever its case and line breaks, with the highest count first."""
    wanted = _normalized(text)
    if not wanted:
        return {}

    counts = {name: _normalized(file.read_text("utf-8", "replace")).count(wanted) for name, file in pages().items()}
    return dict(Counter({name: count for name, count in counts.items() if count}).most_common())


def _normalized(text: str) -> str:
    return " ".join(text.casefold().split())


def _print_alternatives(reference: str, *, show_path: bool) -> int:
    """Answer a reference that names no page: with the pages that contain it, or else with similar names."""
    missing = f"the manual has no page {reference!r}"
    found = {} if is_section(reference) else search(reference)
    similar = suggestions(reference.partition("#")[0])
    if not found:
        advice = f"try {', '.join(similar)}" if similar else "`telegraft manual` lists the pages"
        return print_error(f"{missing}; {advice}")

    # A script would take the list for a path.
    if show_path:
        return print_error(f"{missing}; these contain that text: {', '.join(found)}")

    width = max(map(len, found))
    rows = [f"  {name:{width}}  {count} {'match' if count == 1 else 'matches'}" for name, count in found.items()]
    heading = f"No page is named {reference!r}. These contain that text:"
    best = next((name for name in similar if name in found), next(iter(found)))
    return print_result("\n".join([heading, *rows, f"Read one with: telegraft manual {best}"]))


def main(reference: str | None, *, show_path: bool) -> int:
    """Print a page, its path or the pages that contain a word, and return the exit code."""
    path = (reference or INDEX).partition("#")[0]
    linked = linked_files()
    file = linked.get(path) or linked.get(f"../../{path}")
    if file is None:
        names = matching_names(path)
        if not names:
            return _print_alternatives(reference or INDEX, show_path=show_path)
        if len(names) > 1:
            return print_error(f"{reference!r} is ambiguous; expected one of {', '.join(names)}")
        file = pages()[names[0]]

    return print_result(str(file) if show_path else file.read_text(encoding="utf-8").removesuffix("\n"))
