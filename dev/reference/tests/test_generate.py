"""The generated pages in ``docs/reference``."""

import re
import subprocess
import sys
from pkgutil import resolve_name
from typing import Any, get_args

import pytest
from pydantic import BaseModel

from telegraft.dev.reference.declarations import attributes, function, methods
from telegraft.dev.reference.generate import FOLDER, PAGES, current_text
from telegraft.dev.reference.python import INTERNAL_MEMBERS
from telegraft.harness.systems.service import variables
from telegraft.harness.systems.service.description import MAX_TIER_NODES, REQUESTS, Description
from telegraft.harness.systems.service.http_request import REFUSED_HEADERS
from telegraft.harness.workloads.load_workload import LOAD_TIMEOUT_S
from telegraft.impl.runtime.config import NodeConfig


@pytest.mark.long
def test_generated_pages_match_the_code():
    stale = [page for page in PAGES if (FOLDER / page).read_text(encoding="utf-8") != current_text(page)]
    assert stale == [], "run: make generate"


@pytest.mark.long
def test_the_verdict_page_does_not_depend_on_what_other_tests_have_imported():
    program = "from telegraft.dev.reference.generate import current_text; print(current_text('verdict.md'), end='')"
    generated = subprocess.check_output([sys.executable, "-P", "-c", program], encoding="utf-8")
    assert generated == (FOLDER / "verdict.md").read_text(encoding="utf-8")


@pytest.mark.parametrize("path", INTERNAL_MEMBERS)
def test_members_that_the_reference_leaves_out_exist(path):
    cls = resolve_name(path)
    assert set(INTERNAL_MEMBERS[path].split()) <= {member.name for member in (*attributes(cls), *methods(cls))}


def test_every_node_option_has_a_description():
    described = {attribute.name for attribute in attributes(NodeConfig) if attribute.description}
    assert NodeConfig.model_fields.keys() <= described


def system_file_keys(annotation: Any = Description) -> dict[str, str]:
    """Return the description of each key inside a value of this type."""
    keys = {}
    inner = get_args(annotation)
    if isinstance(annotation, type) and issubclass(annotation, BaseModel):
        keys = {key.name: key.description for key in attributes(annotation) if key.name in annotation.model_fields}
        inner = tuple(field.annotation for field in annotation.model_fields.values())
    for each in inner:
        keys = system_file_keys(each) | keys
    return keys


def test_every_key_and_variable_of_a_system_file_has_a_description_of_up_to_three_sentences():
    named = variables.NODE_VARIABLES | variables.OPERATION_VARIABLES | variables.COMMAND_VARIABLES
    descriptions = [
        *system_file_keys().items(),
        *((f, kind.meaning) for f, kind in REQUESTS.items()),
        *((f"${name}", text) for name, text in named.items()),
    ]
    assert [name for name, text in descriptions if not 1 <= len(re.findall(r"\.(\s|$)", text)) <= 3] == []


@pytest.fixture(scope="module")
def system_file_page():
    return current_text("system_file.md")


def test_page_of_the_system_file_has_a_row_for_every_key_and_variable(system_file_page):
    of_requests = [name for kind in REQUESTS.values() for name in kind.variables]
    names = [*variables.NAMES, variables.STEPS, *variables.OF_LOAD, *variables.OF_CHECK, *of_requests]
    rows = re.findall(r"^\| `(\S+)` \|", system_file_page, re.MULTILINE)
    assert set(rows) == {*system_file_keys(), *REQUESTS, *(f"${name}" for name in names)}


@pytest.mark.parametrize(
    "row",
    [
        "| `port` | integer, at least 1, at most 65535 | required |",
        "| `command` | string or array of strings | none |",
        "| `fault_s` | array of 2 numbers, above 0 | `[2.5, 4.5]` |",
        "| `tier` | table of tables | none |",
        "| `body` | string or table or array | none |",
        "| `restart` | boolean | `false` |",
    ],
)
def test_row_of_a_key_has_its_type_bounds_and_default(row, system_file_page):
    assert row in system_file_page


def test_limits_in_the_descriptions_of_keys_are_those_of_the_code():
    keys = system_file_keys()
    assert f" {MAX_TIER_NODES} nodes" in keys["nodes"]
    assert f" {LOAD_TIMEOUT_S:g}." in keys["operation_timeout_s"]
    assert all(header in keys["headers"].lower() for header in REFUSED_HEADERS)


class Commented:
    first: int  # a description
    # that continues
    # A remark about the following fields.
    second: int


def test_attribute_description_ends_before_a_comment_on_the_following_fields():
    assert [attribute.description for attribute in attributes(Commented)] == ["A description that continues.", ""]


class Constructed:
    declared: int  # in the class

    def __init__(self, size: int, limit: float = 1.0) -> None:
        self.declared = size
        self.limit = limit
        """In the constructor."""


def test_attribute_that_a_constructor_sets_keeps_its_type_and_description_and_has_no_default():
    assert attributes(Constructed) == [
        ("declared", "int", "", "In the class."),
        ("limit", "float", "", "In the constructor."),
    ]


def with_separators(a, b, /, c=1, *, d: bool = False, e=None) -> None: ...
def with_stars(a, /, *rest: int, b, **options: str) -> None: ...


def test_signature_shows_every_kind_of_parameter():
    assert function(with_separators).signature.endswith("(a, b, /, c = 1, *, d: bool = False, e = None) -> None")
    assert function(with_stars).signature.endswith("(a, /, *rest: int, b, **options: str) -> None")
