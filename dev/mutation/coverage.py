"""Measures which tests execute each block of code, and selects the tests for a mutant.

Each test file runs once on instrumented sources. Every block of a function (its body, each branch and each loop body)
gets a statement that sets a byte, its *mark*, in a memory-mapped file. Threads and child processes set the same bytes,
and no tracing is needed.

The result is cached under a digest of the test file, and stays valid until that file or a source that it executed
changes.
"""

import ast
import hashlib
import json
import os
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import takewhile
from pathlib import Path
from typing import Any

from telegraft.dev.mutation.mutants import Mutant
from telegraft.dev.mutation.project_copy import IMPORT_ROOT, ProjectCopy
from telegraft.harness.simulation.code_blocks import block_at, blocks_in, blocks_of, last_line, preamble_of

CACHE = Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache")) / "telegraft" / "mutation"
FILE_LIMIT_S = 60
"""CPU time limit for one test file. Tests that would start after half of it are neither measured nor used."""

MODULE = "telegraft_marks"
"""The module that instrumented sources import. ``SOURCE`` is its code, and ``FILE`` holds the marks."""

FILE = "telegraft_marks.bytes"
SOURCE = f"""
import mmap, pathlib
with open(pathlib.Path(__file__).with_name("{FILE}"), "r+b") as file:
    marks = mmap.mmap(file.fileno(), 0)
"""


def instrumented(source: bytes, number: int) -> bytes:
    """Return the source with a statement in each code block that sets a coverage flag, numbered from ``number``."""
    lines = source.splitlines(keepends=True)
    tree = ast.parse(source)
    for offset, block in enumerate(blocks_in(tree)):
        line = block.lines.start - 1
        before = lines[line][: block.first.col_offset]
        after = lines[line][block.first.col_offset :]
        separator = b"; " if before.strip() else b"\n" + before
        lines[line] = before + f"_marks[{number + offset}] = 1".encode() + separator + after

    statements = preamble_of(tree)
    at = last_line(statements[-1]) if statements else 0
    lines.insert(at, f"from {MODULE} import marks as _marks\n".encode())
    return b"".join(lines)


def digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()[:32]


class Sources:
    """The source files to instrument, each with its text, digest, code blocks and the numbers of its coverage flags."""

    def __init__(self, root: Path, paths: Iterable[str]) -> None:
        self.texts = {path: (root / path).read_bytes() for path in paths}
        self.digests = {path: digest(text) for path, text in self.texts.items()}
        self.blocks = {path: blocks_of(text) for path, text in self.texts.items()}
        self.numbers: dict[str, range] = {}
        self._by_number: list[tuple[str, int]] = []
        for path, blocks in self.blocks.items():
            self.numbers[path] = range(len(self._by_number), len(self._by_number) + len(blocks))
            self._by_number += [(path, index) for index in range(len(blocks))]

    def mark(self, copy: ProjectCopy) -> None:
        """Replace the sources in a project copy with instrumented ones."""
        copy.write(f"{IMPORT_ROOT}/{MODULE}.py", SOURCE.encode())
        copy.write(f"{IMPORT_ROOT}/{FILE}", bytes(len(self._by_number) + 1))
        for path, text in self.texts.items():
            copy.write(path, instrumented(text, self.numbers[path].start))

    def restore(self, copy: ProjectCopy) -> None:
        """Restore the original sources in a project copy."""
        for path, text in self.texts.items():
            copy.write(path, text)

    def executed(self, numbers: Iterable[int]) -> dict[str, list[int]]:
        """Translate the ``numbers`` of set coverage flags into the indexes of the executed code blocks, by file."""
        by_path: dict[str, list[int]] = defaultdict(list)
        for number in numbers:
            path, index = self._by_number[number]
            by_path[path].append(index)
        return dict(by_path)


@dataclass(slots=True)
class Coverage:
    """The CPU time of each test and the code blocks that it executes."""

    sources: Sources
    seconds: dict[str, float] = field(default_factory=dict)
    blocks: dict[str, set[int]] = field(default_factory=dict)

    async def measure(self, copy: ProjectCopy, test_file: str) -> None:
        """Record the coverage of one test file, from the cache or by running it."""
        stored = CACHE / digest(test_file.encode() + (copy.root / test_file).read_bytes())
        known: dict[str, Any] = json.loads(stored.read_text(encoding="utf-8")) if stored.exists() else {}
        if not known or any(self.sources.digests.get(path) != old for path, old in known["sources"].items()):
            answer = await copy.run_tests({"files": [test_file], "marks": True, "limit_s": FILE_LIMIT_S})
            tests = {
                name: [took, self.sources.executed(marks)] for name, (took, marks) in answer.get("tests", {}).items()
            }
            if not tests:
                return  # the file fails on instrumented sources, or none of its tests is quick
            paths = {path for _, blocks in tests.values() for path in blocks}
            known = {"sources": {path: self.sources.digests[path] for path in sorted(paths)}, "tests": tests}
            stored.parent.mkdir(parents=True, exist_ok=True)
            part = stored.with_suffix(f".{os.getpid()}")
            part.write_text(json.dumps(known), encoding="utf-8")
            part.replace(stored)
        for name, (took, blocks) in known["tests"].items():
            self.seconds[name] = took
            self.blocks[name] = {self.sources.numbers[path][index] for path, found in blocks.items() for index in found}

    def tests_for(self, mutant: Mutant, limit_s: float) -> list[list[str]]:
        """Select tests that execute the mutant and take at most ``limit_s`` in total, grouped by file.

        Tests in the closest folder come first, fastest first. Tests that add coverage are preferred, as similar tests
        miss the same mutants. A module-level mutant counts as executed by every test that uses the module.
        """
        numbers = self.sources.numbers[mutant.path]
        block = block_at(self.sources.blocks[mutant.path], mutant.line)
        executing = numbers if block is None else (numbers[block],)
        names = [name for name, blocks in self.blocks.items() if not blocks.isdisjoint(executing)]
        names.sort(key=lambda name: (folder_distance(name.partition("::")[0], mutant.path), self.seconds[name], name))
        executed: set[int] = set()
        others: list[str] = []
        alike: list[str] = []
        for name in names:
            (alike if self.blocks[name] <= executed else others).append(name)
            executed |= self.blocks[name]
        chosen: dict[str, list[str]] = defaultdict(list)
        for name in (*others, *alike):
            if self.seconds[name] <= limit_s:
                limit_s -= self.seconds[name]
                chosen[name.partition("::")[0]].append(name)
        return list(chosen.values())


def folder_distance(test_file: str, path: str) -> int:
    """Return the number of folders between a test file and a source file. A ``tests`` folder counts as its parent."""
    test = [folder for folder in test_file.split("/")[:-1] if folder != "tests"]
    source = path.split("/")
    common = len(list(takewhile(lambda pair: pair[0] == pair[1], zip(test, source, strict=False))))
    return len(test) + len(source) - 2 * common
