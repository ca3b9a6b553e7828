"""Messages cite the manual as `telegraft manual PAGE`, which works without a checkout."""

import ast
import os
import re
from functools import cache
from pathlib import Path

import pytest
import yaml

from telegraft.dev.reference.commands import contexts
from telegraft.impl.cli.manual import pages

ROOT = Path(__file__).resolve().parents[3]
PACKAGES = ("spec", "impl", "model_checks", "linearizability", "harness")
NOT_INSTALLED = {"tests", "__pycache__"}

PATH_IN_CHECKOUT = re.compile(r"(?<![\w/])docs/[\w/.]*|\w+/\w+\.md\b|\b(?:README|CONTRIBUTING)\.md")
CITATION = re.compile(r"`telegraft\s+manual\s+([^`\s]+)")


def strings_in(source):
    """Return the string literals of a module, without its docstrings."""
    nodes = list(ast.walk(ast.parse(source)))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    return "\n".join(str(node.value) for node in nodes if isinstance(node, ast.Constant) and node not in docstrings)


def product_files():
    for package in PACKAGES:
        for folder, subfolders, names in os.walk(ROOT / package):
            subfolders[:] = set(subfolders) - NOT_INSTALLED
            yield from (Path(folder, name) for name in names if name != "pyproject.toml")


@cache
def messages():
    """Return the texts that users read and that may cite the manual, by their origin."""
    texts = {context.command_path: context.command.help for context in contexts()}
    alerts = "deploy/prometheus/alerts.yml"
    texts[alerts] = str(yaml.safe_load((ROOT / alerts).read_text("utf-8")))
    texts |= {name: file.read_text("utf-8") for name, file in pages().items() if name.startswith("examples/")}

    for file in product_files():
        text = file.read_text("utf-8", "replace")
        if any(word in text for word in ("docs/", ".md", "manual")):  # parsing every file would take seconds
            name = file.relative_to(ROOT).as_posix()
            has_public_docstrings = name.startswith(("src/", "impl/api/endpoints/"))  # in help() and OpenAPI
            texts[name] = strings_in(text) if file.suffix == ".py" and not has_public_docstrings else text
    return texts


def found(pattern):
    return [(origin, match) for origin, text in sorted(messages().items()) for match in pattern.findall(text)]


@pytest.mark.parametrize("source", ['f("see docs/" "x")', 'f(f"{a} (chat/text.md)")', 'f(b"see README.md")'])
def test_path_in_a_message_is_detected(source):
    assert PATH_IN_CHECKOUT.search(strings_in(source))


def test_no_message_cites_a_path_in_the_checkout():
    assert found(PATH_IN_CHECKOUT) == [], "write `telegraft manual SECTION/PAGE`"


def test_every_cited_page_exists():
    citations = found(CITATION)
    known = pages()
    assert len(citations) > 20
    assert [(origin, page) for origin, page in citations if page not in known] == []


def test_messages_of_the_checker_cite_no_page():
    """Its own distribution has no manual. Its README says where to get one."""
    origins = {origin for origin, _ in found(CITATION) if origin.startswith("linearizability/")}
    assert origins == {"linearizability/README.md"}
