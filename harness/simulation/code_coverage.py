"""Measures which blocks of a node's code a simulation executes, and lists the others.

The modules are instrumented as they are imported, with their line numbers unchanged. Each plan of a campaign runs in a
process of its own, so the marks never need to be cleared.
"""

import ast
import sys
from collections.abc import Sequence, Set
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from pathlib import Path
from types import CodeType, ModuleType
from typing import Any

import msgspec

from telegraft.harness.simulation.code_blocks import blocks_in, preamble_of

PACKAGES = (
    "impl/raft",
    "impl/node",
    "impl/storage",
    "impl/transport",
    "impl/chat",
    "impl/http",
    "impl/api",
    "impl/client",
)
"""The measured code. It includes the few parts that the simulator replaces, such as real threads."""

ROOT = Path(__file__).resolve().parents[2]
PREFIX = "telegraft."
MARKS = "_block_marks"

BYTECODE_SUFFIX = ".marked-1.pyc"
"""Keeps instrumented bytecode apart from the plain one. Increase the number when the instrumentation changes."""

BlockId = tuple[str, int]
"""A file's path below ``ROOT``, and the number of one of its blocks."""

_modules: dict[str, ModuleType] = {}  # the instrumented ones, by path


class Gap(msgspec.Struct, frozen=True):
    """A block that never ran, though the code around it did."""

    path: str
    first_line: int
    last_line: int
    function: str
    is_handler: bool


class CodeCoverage(msgspec.Struct):
    """How much of the code ran. *Handlers* are the blocks of ``except`` clauses."""

    blocks: int = 0
    blocks_reached: int = 0
    handlers: int = 0
    handlers_reached: int = 0
    never_reached: list[Gap] = []

    def describe(self) -> str:
        blocks = f"{self.blocks_reached:,} of {self.blocks:,} blocks"
        return f"{blocks} and {self.handlers_reached:,} of {self.handlers:,} exception handlers reached"


def is_measured(path: str) -> bool:
    """Return whether a file or folder, given by its path below ``ROOT``, is measured."""
    parts = path.split("/")
    return "/".join(parts[:2]) in PACKAGES and "tests" not in parts


def _is_measured_module(name: str) -> bool:
    return name.startswith(PREFIX) and is_measured(name.removeprefix(PREFIX).replace(".", "/"))


def instrument_imports() -> None:
    """Instrument the measured modules in this process. None of them may have been imported yet."""
    imported = [name for name in sys.modules if _is_measured_module(name)]
    if imported:
        raise RuntimeError(f"{imported[0]} was imported before it could be instrumented")
    sys.meta_path.insert(0, _Finder())


def reached_so_far() -> frozenset[BlockId]:
    """Return the blocks that this process has executed since ``instrument_imports``."""
    reached: set[BlockId] = set()
    for path, module in _modules.items():
        reached.update((path, number) for number, mark in enumerate(vars(module)[MARKS]) if mark)
    return frozenset(reached)


def coverage_of(reached: Set[BlockId]) -> CodeCoverage:
    """Compare the executed blocks with all blocks of the measured sources."""
    coverage = CodeCoverage()
    for package in PACKAGES:
        for file in sorted((ROOT / package).rglob("*.py")):
            path = file.relative_to(ROOT).as_posix()
            if is_measured(path):
                _add_file(coverage, path, reached)
    return coverage


def _add_file(coverage: CodeCoverage, path: str, reached: Set[BlockId]) -> None:
    blocks = blocks_in(ast.parse((ROOT / path).read_bytes()))
    executed = [block for number, block in enumerate(blocks) if (path, number) in reached]
    coverage.blocks += len(blocks)
    coverage.blocks_reached += len(executed)
    coverage.handlers += sum(block.is_handler for block in blocks)
    coverage.handlers_reached += sum(block.is_handler for block in executed)

    missed = [block for number, block in enumerate(blocks) if (path, number) not in reached]
    listed_until = 0
    for block in sorted(missed, key=lambda block: block.lines.start):
        lines = block.lines
        if lines.start > listed_until:  # otherwise it is nested in the previous gap
            coverage.never_reached.append(Gap(path, lines[0], lines[-1], block.function, is_handler=block.is_handler))
            listed_until = lines[-1]


def _with_marks(source: bytes) -> ast.Module:
    tree = ast.parse(source)
    blocks = blocks_in(tree)
    for number, block in enumerate(blocks):
        [mark] = ast.parse(f"{MARKS}[{number}] = 1").body
        ast.increment_lineno(mark, block.first.lineno - 1)
        block.body.insert(block.body.index(block.first), mark)

    [definition] = ast.parse(f"{MARKS} = bytearray({len(blocks)})").body
    tree.body.insert(len(preamble_of(tree)), definition)
    return tree


class _Finder:
    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        if not _is_measured_module(name):
            return None
        spec = PathFinder.find_spec(name, path, target)
        if spec is not None and spec.origin is not None:
            spec.loader = _Loader(name, spec.origin)
        return spec


class _Loader(SourceFileLoader):
    def source_to_code(self, data: bytes, path: str, *_: Any) -> CodeType:  # type: ignore[override]
        return compile(_with_marks(data), path, "exec", dont_inherit=True)

    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        _modules[Path(self.path).resolve().relative_to(ROOT).as_posix()] = module

    def get_data(self, path: str) -> bytes:
        return super().get_data(_redirect_bytecode(path))

    def set_data(self, path: str, data: Any, **options: Any) -> None:
        super().set_data(_redirect_bytecode(path), data, **options)


def _redirect_bytecode(path: str) -> str:
    return path.removesuffix(".pyc") + BYTECODE_SUFFIX if path.endswith(".pyc") else path
