"""A subclass of ``str`` must carry no data, because every string operation drops it without an error."""

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PACKAGES = ("dev", "harness", "impl", "linearizability", "model_checks", "spec", "src")

SUBCLASS = re.compile(rb"^( *)class (\w+)\((?:[\w.]+, )*str[,)].*\n((?:\1 .*\n|\n)*)", re.MULTILINE)


def classes_with_data(source: bytes) -> list[str]:
    """Only empty slots keep an instance from getting attributes. A ``StrEnum`` does not name ``str`` as its base."""
    found = SUBCLASS.findall(source) if b"str)" in source or b"(str," in source else []
    return [name.decode() for _, name, body in found if b"__slots__ = ()" not in body]


def test_a_subclass_is_found_unless_its_slots_are_empty():
    source = (
        b"class A(str):\n    whole: str\n\nclass B(str):\n    __slots__ = ()\n\nclass C(dict[str, str]):\n    pass\n"
    )
    assert classes_with_data(source) == ["A"]


def test_no_class_in_the_source_is_a_string_with_data():
    files = [
        file
        for package in PACKAGES
        for file in (ROOT / package).rglob("*.py")
        if "tests" not in file.parts[len(ROOT.parts) :]
    ]
    assert len(files) > 1000
    assert [(file, name) for file in files for name in classes_with_data(file.read_bytes())] == []
