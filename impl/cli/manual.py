"""``telegraft manual``: prints the pages that are installed with the code.

Messages cite a page by this command, not by a path: they are also read on other machines than the one that wrote them.
"""

import re
from difflib import get_close_matches
from pathlib import Path

from impl.runtime.output import print_error, print_result

FOLDER = Path(__file__).parents[2] / "docs"
"""The manual is beside ``impl``, both in a checkout and in the wheel."""

INDEX = "README"

LINK = re.compile(r"\]\(([\w./-]+)[#)]")


def pages() -> dict[str, Path]:
    """Return the files by name: pages such as ``operations/recovery``, and examples such as ``examples/kv.py``."""
    files = sorted([*FOLDER.rglob("*.md"), *FOLDER.glob("examples/*.*")])
    return {file.relative_to(FOLDER).as_posix().removesuffix(".md"): file for file in files}


def linked_files() -> dict[str, Path]:
    """Return the files outside the manual that it links to, directly or through another page, by the link."""
    files = {}
    for page in (*FOLDER.rglob("*.md"), FOLDER.with_name(f"{INDEX}.md")):
        for link in LINK.findall(page.read_text(encoding="utf-8")):
            file = (page.parent / link).resolve()
            if file.is_file() and not file.is_relative_to(FOLDER.resolve()):
                files[link] = file
    return files


def matching_names(reference: str) -> list[str]:
    """Return the names of the pages that a name, a link in a page or a path in the repository can mean."""
    names = list(pages())
    path = reference.removesuffix(".md")
    if exact := [name for name in names if f"/{path}".endswith(f"/{name}")]:
        return exact

    # A link within a section has no folder, and a node of an earlier release may cite a page that has moved.
    return [name for name in names if Path(name).name == Path(path).name]


def suggestions(reference: str) -> list[str]:
    """Return the pages whose name, section or last part is the most similar to ``reference``."""
    spellings = {name: (name, *name.split("/")) for name in pages()}
    known = [spelling for each in spellings.values() for spelling in each]
    closest = get_close_matches(reference.strip("./").removeprefix(f"{FOLDER.name}/").removesuffix(".md"), known, n=1)
    return [name for name in spellings if closest and closest[0] in spellings[name]]


def main(reference: str | None, *, show_path: bool) -> int:
    """Print a page or its path, and return the exit code."""
    path = (reference or INDEX).partition("#")[0]
    linked = linked_files()
    file = linked.get(path) or linked.get(f"../../{path}")
    if file is None:
        names = matching_names(path)
        if not names:
            similar = suggestions(path)
            advice = f"try {', '.join(similar)}" if similar else "`telegraft manual` lists the pages"
            return print_error(f"the manual has no page {reference!r}; {advice}")
        if len(names) > 1:
            return print_error(f"{reference!r} is ambiguous; expected one of {', '.join(names)}")
        file = pages()[names[0]]

    return print_result(str(file) if show_path else file.read_text(encoding="utf-8").removesuffix("\n"))
