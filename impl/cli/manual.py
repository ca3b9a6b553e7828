"""``telegraft manual``: prints the pages that are installed with the code.

Messages cite a page by this command, not by a path: they are also read on other machines than the one that wrote them.
"""

from pathlib import Path

from impl.runtime.output import print_error, print_result

FOLDER = Path(__file__).parents[2] / "docs"
"""The manual is beside ``impl``, both in a checkout and in the wheel."""

INDEX = "README"


def pages() -> dict[str, Path]:
    """Return the files by name: pages such as ``operations/recovery``, and examples such as ``examples/kv.py``."""
    files = sorted([*FOLDER.rglob("*.md"), *FOLDER.glob("examples/*.*")])
    return {file.relative_to(FOLDER).as_posix().removesuffix(".md"): file for file in files}


def matching_names(reference: str) -> list[str]:
    """Return the names of the pages that a name, a link in a page or a path in the repository can mean."""
    names = list(pages())
    path = reference.partition("#")[0].removesuffix(".md")
    if exact := [name for name in names if f"/{path}".endswith(f"/{name}")]:
        return exact

    # A link within a section has no folder, and a node of an earlier release may cite a page that has moved.
    return [name for name in names if Path(name).name == Path(path).name]


def main(reference: str | None, *, show_path: bool) -> int:
    """Print a page or its path, and return the exit code."""
    names = matching_names(reference or INDEX)
    if not names:
        return print_error(f"the manual has no page {reference!r}; `telegraft manual` lists the pages")
    if len(names) > 1:
        return print_error(f"{reference!r} is ambiguous; expected one of {', '.join(names)}")

    file = pages()[names[0]]
    return print_result(str(file) if show_path else file.read_text(encoding="utf-8").removesuffix("\n"))
