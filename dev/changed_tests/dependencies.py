"""A graph of the checkout's files, which tells the tests that depend on a file.

grimp finds the import statements, also the lazy ones. The other edges are guessed from names, and err on the
side of running a test. For example, a test that contains ``"kv.py"`` depends on every data file of that name.

A ``conftest.py``, or a module that it imports, reaches the tests below it. A package's asset reaches the tests of any
module in that package, and data in a ``tests`` folder reaches the tests in that folder. A file outside the packages
reaches the tests that name it or a folder above it.
"""

import re
import tomllib
from collections import defaultdict
from collections.abc import Iterable, Iterator
from pathlib import Path, PurePosixPath

import grimp

SETTINGS = ("pyproject.toml", "constraints.txt")
"""Every test depends on these."""

IMPORT_ROOT = "src"

DISPATCHERS = ("impl/cli/app.py", "src/telegraft/__init__.py")
"""These name most of the project, but load only what a caller asks for. Nearly every module imports one of them in the
end, so following their names from there would select two thirds of the tests for any change."""

COMMAND = "telegraft.impl"
"""Runs any command after ``-m``. Following that name would select most tests for any change, too."""

MODULE_NAME = re.compile(r"""["'](\w+(?:\.\w+)+)(?=["':])""")
"""As in ``import_module("telegraft.impl.cli.app")`` and ``"models.kv:Map"``."""

COMPUTED_NAME = re.compile(r"""f["'](\w+(?:\.\w+)*)\.\{""")
"""As in ``f"formats.{name}"``, which can be any module of that package."""

IMPORT = re.compile(r"\bfrom ([\w.]+) import (\([^)]*|.*)|\bimport ([\w.]+)")
LAZY_IMPORT = re.compile(r"^lazy (?:from [\w.]+ import \([^)]*\)|.*)", re.MULTILINE)
PATH = re.compile(r"""["']([\w./-]+)["'*]""")


class Dependencies:
    """The graph of the ``files`` below ``root``, and of the ``deleted`` ones, to which others may still refer."""

    def __init__(self, root: Path, files: frozenset[str], deleted: frozenset[str]) -> None:
        settings = tomllib.loads((root / "pyproject.toml").read_text("utf-8"))["tool"]
        self._files = files | deleted
        self._deleted = deleted
        self._sources = {file: (root / file).read_text("utf-8", "replace") for file in files if file.endswith(".py")}
        self._users: dict[str, set[str]] = defaultdict(set)

        self._modules = _modules(root, self._files)
        self._names = {file: name for name, file in self._modules.items()}

        folders = settings["pytest"]["ini_options"]["testpaths"]
        self.tests = [
            file
            for folder in folders
            for file in sorted(self._sources)
            if file.startswith(f"{folder}/") and PurePosixPath(file).match("test_*.py")
        ]
        """All test files, in the order in which pytest collects their packages."""

        self._add_imports()
        self._add_named_modules()
        self._add_enclosing_files()
        self._add_package_data()
        self._add_paths()

    def tests_reaching(self, files: Iterable[str]) -> list[str]:
        """Return the test files that are among ``files``, or that depend on one of them through any chain."""
        reached = set(files)
        pending = list(reached)
        while pending:
            users = self._users[pending.pop()] - reached
            reached |= users
            pending += users
        return [test for test in self.tests if test in reached]

    def _add(self, user: str, files: Iterable[str]) -> None:
        for file in files:
            self._users[file].add(user)

    def _add_imports(self) -> None:
        packages = [name for name, file in self._modules.items() if "." not in name and file in self._sources]
        graph = grimp.build_graph(*packages, cache_dir=None)
        parsed = graph.modules & self._modules.keys()
        for name in parsed:
            imported = graph.find_modules_directly_imported_by(name) & parsed
            self._add(self._modules[name], (self._modules[each] for each in imported))

        # grimp reads no file outside the packages, and drops the import of a module that no longer exists.
        for file, source in self._sources.items():
            if self._names.get(file) not in parsed:
                self._add(file, self._imported_by(source))
            elif self._deleted:
                self._add(file, self._deleted.intersection(self._imported_by(source)))

    def _imported_by(self, source: str) -> Iterator[str]:
        for package, members, module in IMPORT.findall(source):
            for name in (module or package, *(f"{package}.{member}" for member in re.findall(r"\w+", members))):
                yield from self._defining(name)

    def _defining(self, name: str) -> list[str]:
        """Return the file of the module that ``name`` is or belongs to, if there is one."""
        while name and name not in self._modules:
            name = name.rpartition(".")[0]
        return [self._modules[name]] if name else []

    def _add_named_modules(self) -> None:
        for file in self._sources.keys() - DISPATCHERS:
            self._add(file, self._named_by(file))
        for file in DISPATCHERS:
            if file in self._sources:
                self._pass_to_callers(file)

    def _named_by(self, file: str) -> Iterator[str]:
        """Yield the files of the modules that a file names in its strings."""
        own_name = self._names.get(file, "")
        top = own_name.partition(".")[0]  # the checker names its modules relative to this
        own_package = own_name if file.endswith("/__init__.py") else own_name.rpartition(".")[0]
        source = self._sources[file].replace("{__package__}", own_package)

        for name in set(MODULE_NAME.findall(source)) - {COMMAND}:
            yield from self._defining(name)
            yield from (self._modules[each] for each in (f"{top}.{name}", f"{name}.__main__") if each in self._modules)

        for package in COMPUTED_NAME.findall(source):
            # In f"linearizability.{name}", a caller gives the whole rest of the name, and gets the edge.
            packages = {f"{top}.{package}", package} - {top}
            yield from (each for name, each in self._modules.items() if name.rpartition(".")[0] in packages)

    def _pass_to_callers(self, dispatcher: str) -> None:
        """Let the tests, tools and examples that import a dispatcher depend on what it may load, in its place."""
        callers = {file for file in self._users[dispatcher] if _is_for_development(file) or file not in self._names}
        lazy_imports = "\n".join(LAZY_IMPORT.findall(self._sources[dispatcher]))
        for file in (*self._named_by(dispatcher), *self._imported_by(lazy_imports)):
            self._users[file].discard(dispatcher)
            self._users[file] |= callers

    def _add_enclosing_files(self) -> None:
        """Python runs the ``__init__.py`` of every folder above a module, and pytest each ``conftest.py`` too."""
        for file in self._files:
            if file.endswith(".py"):
                self._add(file, self._above(file, "__init__.py"))
        for test in self.tests:
            self._add(test, [*self._above(test, "conftest.py"), *SETTINGS])

    def _above(self, file: str, name: str) -> list[str]:
        """Return the files of this name in the folders that contain ``file``, the nearest first."""
        candidates = (str(folder / name) for folder in PurePosixPath(file).parents)
        return [candidate for candidate in candidates if candidate in self._files]

    def _add_package_data(self) -> None:
        """A package uses the other files in its folder, such as assets. In ``tests``, only the test files do."""
        for file in self._files - self._names.keys():
            packages = self._above(file, "__init__.py")
            if not packages or file.endswith(".md"):
                continue
            folder = packages[0].removesuffix("__init__.py")
            if "tests" in folder.split("/"):
                self._users[file].update(test for test in self.tests if test.startswith(folder))
            else:
                self._users[file].add(packages[0])

    def _add_paths(self) -> None:
        """A module uses the files beside it that it names. Tests and tools also use those that they name elsewhere.

        Other code would select too much: ``telegraft manual`` names ``docs``, and most commands' tests import it.
        """
        readers = defaultdict(set)
        for file, source in self._sources.items():
            folder = file.rpartition("/")[0]
            for path in PATH.findall(source.replace('" / "', "/")):
                readers[f"{folder}/{path}".rstrip("/")].add(file)
                if _is_for_development(file):
                    readers[path.rstrip("/")].add(file)

        for file in self._files:
            path = PurePosixPath(file)
            spellings = [file, *(str(folder) for folder in path.parents[:-1] if not self._is_package(folder))]
            if path.suffix and (file not in self._names or "tests" in path.parts) and not path.name.startswith("_"):
                spellings.append(path.name)
            for spelling in spellings:
                self._users[file] |= readers[spelling]

    def _is_package(self, folder: PurePosixPath) -> bool:
        return f"{folder}/__init__.py" in self._files


def _is_for_development(file: str) -> bool:
    return not {"tests", "dev"}.isdisjoint(file.split("/"))


def _modules(root: Path, files: frozenset[str]) -> dict[str, str]:
    """Return the real files of the packages in the import root, by the names of their modules."""
    import_root = root / IMPORT_ROOT
    places = {f"{IMPORT_ROOT}/": ""}  # by real folder, its path in the import root
    for link in sorted(import_root.rglob("*")):
        if link.is_symlink() and (link / "__init__.py").exists():
            target = link.resolve().relative_to(root.resolve())
            places[f"{target.as_posix()}/"] = f"{link.relative_to(import_root).as_posix()}/"

    modules = {}
    for folder, place in places.items():
        for file in sorted(files):
            if file.startswith(folder) and file.endswith(".py"):
                path = place + file.removeprefix(folder).removesuffix(".py")
                modules[path.replace("/", ".").removesuffix(".__init__")] = file
    return modules
