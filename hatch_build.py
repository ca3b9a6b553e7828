"""Build hook that relocates the top-level packages of the checkout to ``telegraft.*`` in the wheel.

``pyproject.toml`` maps the folders; this hook rewrites the module names in the Python sources to match. It rewrites
``from`` imports, string literals that consist of the name of an existing module (as in ``"harness.cli:register"``),
and the argument of ``-m``. Line numbers stay the same. ``harness/tests/test_distribution.py`` fails on any name that
these rules miss. An editable install is not relocated.
"""

import re
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

PACKAGE = r"(?:harness|impl|model_checks|spec)\b"
IMPORT = re.compile(rf"\bfrom (?={PACKAGE}[\w.]* import )")
RUN_AS_MODULE = re.compile(rf"""(?:-m |"-m",\s+f?")(?={PACKAGE})""")
QUOTED_NAME = re.compile(rf"""(?<=")(?={PACKAGE}\.)([\w.]+)(?=["{{]|:[\w{{])""")
LINK_TO_CHECKER = re.compile(r"\]\((?:\.\./)*(?=linearizability/)")

LABELS = {"spec.atomic_log", "spec.chat.plugin", "spec.chat.subscriptions", "spec.raft.incarnations"}
"""Strings that name a module but are only labels. They must be the same in both layouts."""

INSTALL_ALIASES = (
    "import sys, telegraft.compat; telegraft.compat.install(); "
    # Leave no trace in sys.modules: pytest warns about a plugin's package that was imported before it started.
    'del sys.modules["telegraft"], sys.modules["telegraft.compat"]\n'
)
BUNDLED = "telegraft/_bundled\n"


def relocate(source: str, root: Path) -> str:
    """Return ``source`` with ``telegraft.`` before each name of a module of the checkout at ``root``."""

    def quoted(name: re.Match[str]) -> str:
        path = root.joinpath(*name[0].split("."))
        is_module = path.is_dir() or path.with_suffix(".py").is_file()
        return f"telegraft.{name[0]}" if is_module and name[0] not in LABELS else name[0]

    for pattern in (IMPORT, RUN_AS_MODULE):
        source = pattern.sub(r"\g<0>telegraft.", source)
    return QUOTED_NAME.sub(quoted, source)


class Relocation(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        editable = version == "editable"
        files = {"telegraft.pth": INSTALL_ALIASES if editable else BUNDLED + INSTALL_ALIASES}
        if not editable:
            for name, path in self._sources().items():
                text = path.read_text(encoding="utf-8")
                # The compatibility table holds the names of the checkout.
                files[name] = text if name == "telegraft/compat.py" else relocate(text, Path(self.root))
            files |= self._pages()
        self._folder = tempfile.TemporaryDirectory()
        for number, (name, text) in enumerate(files.items()):
            path = Path(self._folder.name, str(number))
            path.write_text(text, encoding="utf-8")
            build_data["force_include"][str(path)] = name

    def _sources(self) -> dict[str, Path]:
        """Return the Python sources by their path in the wheel, and the files that ``pyproject.toml`` cannot map."""
        included = self.build_config.builder.recurse_included_files()
        sources = {file.distribution_path: Path(file.path) for file in included if file.path.endswith(".py")}
        root = Path(self.root)
        library = {f"telegraft/{path.name}": path for path in root.glob("impl/library/telegraft/*.*")}
        # The manual links to its own copy of the examples. Programs use this one.
        examples = {f"telegraft/examples/{path.name}": path for path in root.glob("docs/examples/*.*")}
        return sources | library | examples

    def _pages(self) -> dict[str, str]:
        """Return the manual and the pages that it links to, by their path in the wheel, with links that work there."""
        root = Path(self.root)
        pages = {}
        top_level = [root / name for name in ("README.md", "CHANGELOG.md", "CONTRIBUTING.md")]
        for path in (*top_level, *sorted(root.glob("docs/**/*.md"))):
            name = f"telegraft/{path.relative_to(root).as_posix()}"
            pages[name] = LINK_TO_CHECKER.sub(r"\g<0>_bundled/", path.read_text(encoding="utf-8"))
        return pages

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        self._folder.cleanup()
