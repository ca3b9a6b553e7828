"""A program written against an earlier release keeps working: nothing of the public surface goes."""

import re

import pytest

from harness.tools.public_surface import LIST, MODULES, PACKAGES, broken, load, merged, surface
from telegraft.compat import released_name


def test_public_surface_matches_the_recorded_list():
    now = surface()
    assert broken(load(), now) == []
    assert merged(load(), now) == load(), f"{LIST.name} lacks what is new: run make generate"


@pytest.mark.parametrize(
    ("now", "words"),
    [
        ({}, "f was removed"),
        ({"f": ["!a"]}, "f: b was removed"),
        ({"f": ["!a", "!b"]}, "f: b is now required"),
        ({"f": ["!a", "*b"]}, "f: b is now keyword-only"),
        ({"f": ["!a", "b", "!c"]}, "f: c is new and required"),
        ({"f": ["b", "!a"]}, "f: the order of the arguments changed"),
        ({"f": ["!a", "c", "b"]}, "f: the order of the arguments changed"),
    ],
)
def test_incompatible_change_is_reported(now: dict[str, list[str]], words: str):
    released = {"python f": ["!a", "b"]}
    found = broken(released, {f"python {name}": parts for name, parts in now.items()})
    assert found == [f"python {words}"]


def test_additions_break_nothing():
    assert broken({"python f": ["!a", "*b"]}, {"python f": ["a", "b", "c", "*d"], "python g": ["!x"]}) == []


def test_every_name_that_the_docs_import_is_listed():
    root = LIST.parents[2]
    pages = [root / "README.md", root / "linearizability" / "README.md", *(root / "docs").rglob("*")]
    pages += (root / "harness").rglob("template.txt")
    text = "\n".join(page.read_text(encoding="utf-8") for page in pages if page.suffix in (".md", ".py", ".txt"))
    imports = re.findall(rf"\bfrom ((?:{'|'.join(PACKAGES)})[\w.]*) import (\w+(?:, \w+)*)", text)
    names = {f"{released_name(module)}.{name}" for module, imported in imports for name in imported.split(", ")}
    listed = (
        {thing.removeprefix("python ") for thing in load()}
        | set(map(released_name, MODULES))
        | {"linearizability.UNKNOWN"}
    )
    assert len(names) > 15
    assert names - listed - {"linearizability.UNKNOWN"} == set()
    assert {module.partition(".")[0] for module, _ in imports} == {"telegraft", "linearizability"}
