"""Public is what the user docs show: their Python names and JSON keys exist, and go only with a changelog entry.

``test_docs.py`` checks their commands, options and metrics.

The names come from the pages themselves, because a recorded list would freeze internals that no user needs.
"""

import ast
import inspect
import re
from functools import cache
from importlib.util import find_spec
from itertools import dropwhile
from pathlib import Path
from pkgutil import resolve_name

import pytest
from hatchling.builders.wheel import WheelBuilder

from telegraft.dev.compatibility.tests.last_release import LAST_RELEASE, unpack_or_skip
from telegraft.dev.reference import declarations, python
from telegraft.dev.reference.generate import FOLDER, MARKER
from telegraft.harness.tests.command_lines import commands_in, mistake_in
from telegraft.harness.tests.installation import ROOT

pytestmark = pytest.mark.long

USER_DOCS = ("README.md", "linearizability/README.md", "docs")
LEFT_OUT = ("docs/internals/", "docs/reference/compatibility.md")  # the latter also names what is gone

PACKAGE = "(?:telegraft|linearizability)"
IMPORT = re.compile(rf"\bfrom ({PACKAGE}[\w.]*) import \(?\s*(\w+(?:,\s+\w+)*)")
DOTTED_NAME = re.compile(rf"(?<![\w/.-]){PACKAGE}(?:\.\w+)+|(?<=python -m )\w+(?:\.\w+)+")
MEMBER = re.compile(r"`([A-Z][a-z]\w*|client|context|node|result|site)\.(?!log\b|toml\b)(\w+)[`(\[]")
"""As in ``Site.bind``, or with an instance that is named for its class. ``node.toml`` is a file."""

NOT_PYTHON = {"telegraft.bearer", "telegraft.default.svc", "telegraft.systems"}
"""A WebSocket protocol, a host, and a group of entry points."""

ABOUT_A_RESULT = re.compile(r"`--json`|`verdict\.json`|the object has")

CHECK = "linearizability.command.summary linearizability.command.one_history linearizability.command.outcome"
RUN = "telegraft.harness.verdict.result_keys"
SIMULATE = "telegraft.harness.campaign.campaign_verdict telegraft.harness.simulation.campaign.campaign:Summary"
WRITERS = {
    "docs/chat/python_client.md": "telegraft.impl.cli.messaging.send",
    "docs/conformance/models.md": "telegraft.model_checks.cli.check:to_json",
    "docs/conformance/program_logs.md": "telegraft.model_checks.conformance.program_logs.report",
    "docs/conformance/trace_validation.md": "telegraft.model_checks.conformance.traces.validation:Result",
    "docs/faults/families.md": RUN,
    "docs/faults/simulation.md": SIMULATE,
    "docs/histories/checking.md": CHECK,
    "docs/histories/reports.md": f"{CHECK} {RUN}",
    "docs/histories/transactions.md": CHECK,
    "docs/reference/verdict.md": RUN,
}
"""For each page that names JSON keys, the modules, functions or classes that write its results."""


def hand_written(root):
    """Return the text of each user's page and example, without what is generated."""
    texts = {}
    for file in (file for path in USER_DOCS for file in (root / path, *(root / path).rglob("*"))):
        name = file.relative_to(root).as_posix()
        if file.suffix in (".md", ".py", ".toml", ".sh") and not name.startswith(LEFT_OUT):
            texts[name] = file.read_text("utf-8").partition(MARKER)[0]
    return texts


PAGES = hand_written(ROOT)


def python_names(text):
    imported = {f"{module}.{name.strip()}" for module, names in IMPORT.findall(text) for name in names.split(",")}
    return (imported | set(DOTTED_NAME.findall(text))) - NOT_PYTHON


def members(text):
    return {f"{owner[0].upper()}{owner[1:]}.{name}" for owner, name in MEMBER.findall(text)}


@cache
def file_of(name):
    """Return the file of a module or of an attribute's module, or None if the name does not resolve."""
    try:
        if module := find_spec(name):  # a program may need an extra, so it is not imported
            return Path(module.origin).resolve()
    except ImportError, AttributeError:
        pass
    try:
        resolve_name(name)
    except ImportError, AttributeError:
        return None
    return file_of(name.rpartition(".")[0])


@cache
def public_members():
    """Return each member that the reference shows, as in ``Site.bind``."""
    return {
        f"{cls.__name__}.{member.name}"
        for cls in python.classes()
        for member in (*declarations.attributes(cls), *declarations.methods(cls))
        if python.is_public(cls, member.name)
    }


def about_results(paragraph):
    """Return a table or a column of keys, or the rest of a paragraph from its first sentence about a result."""
    header, *rows = paragraph.split("\n")
    if header == "| key | meaning |":
        return paragraph
    if header.endswith("| in `--json` |"):
        return " ".join(row.split("|")[-2] for row in rows)
    if header.startswith("|"):
        return ""
    sentences = re.split(r"(?<=\.)\s", paragraph)
    return " ".join(dropwhile(lambda sentence: not ABOUT_A_RESULT.search(sentence), sentences))


def json_keys(text):
    prose = " ".join(map(about_results, text.split("\n\n")))
    return {*re.findall(r"`([a-z_]+)`", prose), *re.findall(r'\bresult\["(\w+)"\]', text)}


@cache
def written_keys(writer):
    """Return the strings that a writer uses as keys of dictionaries, and the fields of its classes."""
    keys = set()
    for node in ast.walk(ast.parse(inspect.getsource(resolve_name(writer)))):
        match node:
            case ast.Dict():
                keys.update(key.value for key in node.keys if isinstance(key, ast.Constant))
            case ast.Subscript(slice=ast.Constant(value=key), ctx=ast.Store()):
                keys.add(key)
            case ast.ClassDef():
                keys.update(field.target.id for field in node.body if isinstance(field, ast.AnnAssign))
    return keys


def missing(text, writers):
    """Return the Python names, members and JSON keys that a text shows and the code lacks."""
    names = {name for name in python_names(text) if not file_of(name)}
    keys = json_keys(text).difference(*map(written_keys, writers.split()))
    return names | keys | (members(text) - public_members())


def test_python_names_and_json_keys_in_the_user_docs_exist():
    found = {page: names for page, text in PAGES.items() if (names := missing(text, WRITERS.get(page, "")))}
    assert found == {}, "correct the page, or enter the code that writes a key in WRITERS"
    assert [page for page in WRITERS if not json_keys(PAGES[page])] == []


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("from telegraft.embedded import (\n    Node,\n    open_nod,\n)", "telegraft.embedded.open_nod"),
        ("Call `linearizability.formats.raed(path)`.", "linearizability.formats.raed"),
        ("python -m harness.systems.expected_verdicts", "harness.systems.expected_verdicts"),
        ("`site.bind_host` and `site.bind_hots`", "Site.bind_hots"),
        ("`Site.disk_control` is internal.", "Site.disk_control"),
        ("The command is `send`. With `--json`, it prints `seq`.\nIt adds `sqe`.", "sqe"),
        ("| key | meaning |\n|---|---|\n| `seq`, `sqe` | its place |", "sqe"),
        ("| command | in `--json` |\n|---|---|\n| `send` | `sqe` |", "sqe"),
    ],
)
def test_a_name_that_the_code_lacks_is_found(text, name):
    assert missing(text, "telegraft.impl.cli.messaging.send") == {name}


def test_python_names_are_in_the_wheel_unless_their_paragraph_asks_for_a_checkout():
    installed = {Path(file.path).resolve() for file in WheelBuilder(str(ROOT)).recurse_included_files()}
    paragraphs = [each for text in PAGES.values() for each in text.split("\n\n") if "checkout" not in each]
    names = {name for paragraph in paragraphs for name in python_names(paragraph)}
    assert len(names) > 40
    assert {name for name in names if file_of(name) not in installed} == set()


def test_the_generated_reference_names_no_internal_module_or_member():
    generated = "".join(page.read_text("utf-8").partition(MARKER)[2] for page in FOLDER.glob("*.md"))
    shown = python_names("\n".join(PAGES.values())) | {*python.HARNESS, *python.CHECKER, *python.EMBEDDED}
    assert python_names(generated) - shown == set()
    assert members(generated) - public_members() == set()


def test_the_changelog_names_what_the_last_release_showed_and_is_gone(tmp_path):
    gone = set()
    for text in hand_written(unpack_or_skip(tmp_path, *USER_DOCS)).values():
        gone |= missing(text, " ".join(WRITERS.values()))
        gone |= {mistake.split()[-1] for mistake in map(mistake_in, commands_in(text)) if mistake}

    changes, _, _ = (ROOT / "CHANGELOG.md").read_text("utf-8").partition(f"\n## {LAST_RELEASE.version}\n")
    code = " ".join(re.findall(r"`([^`]+)`", changes))
    assert gone - set(re.findall(r"[\w.-]+", code)) == set(), "restore it, or give it an upgrade step in CHANGELOG.md"
