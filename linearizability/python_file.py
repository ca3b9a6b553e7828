"""Loads a user's Python file: a model of either kind, an adapter, a workload or a simulated service."""

import inspect
import sys
import traceback
from contextlib import suppress
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from types import LazyImportType, ModuleType
from typing import Any


def run_file(file: str | Path, name: str, folder: str | Path | None = None, *, as_script: bool = False) -> ModuleType:
    """Run the file's current text as a new module ``name``. Its exceptions propagate.

    ``folder`` goes last on the import path, so that it hides no installed module. With ``as_script``, it goes first,
    the module has no spec, and its assertions stay even under ``python -O``.
    """
    if folder is not None and str(folder) not in sys.path:
        sys.path.insert(0 if as_script else len(sys.path), str(folder))

    path = Path(file).absolute()
    loader: Any = SourceFileLoader(name, str(path))  # typeshed still demands the removed load_module
    spec = None if as_script else spec_from_file_location(name, path, loader=loader)
    module = module_from_spec(spec) if spec else ModuleType(name)
    if spec is None:
        del module.__spec__  # with None, every traceback through the module would cause a warning
    module.__file__ = str(path)
    module.__package__ = spec.parent if spec else name.rpartition(".")[0]
    sys.modules[name] = module  # dataclasses and pickle look classes up there

    # Given bytes, Python honors a BOM or an encoding declaration. Cached bytecode could miss a quick edit.
    code = compile(path.read_bytes(), path, "exec", dont_inherit=True, optimize=0 if as_script else -1)
    exec(code, vars(module))
    return module


class Neighbors:
    """An import hook that finds the modules beside some files, if nothing else has their name.

    Unlike a folder on the import path, it never finds those files themselves. A redis.py that imports ``redis`` thus
    learns that the library is missing.
    """

    def __init__(self) -> None:
        self._files: list[Path] = []

    def add(self, file: Path) -> None:
        self._files = list(dict.fromkeys([file.resolve(), *self._files]))
        if self not in sys.meta_path:
            sys.meta_path.append(self)

    def find_spec(self, name: str, package_path: object, target: object = None) -> ModuleSpec | None:
        folders = [str(file.parent) for file in self._files if file.parent / f"{name}.py" not in self._files]
        return PathFinder.find_spec(name, folders) if package_path is None else None


def resolve_lazy_imports(namespace: dict[str, Any]) -> None:
    """Load what a module imports lazily. An import that fails stays lazy, since the module may never use it."""
    for name, value in list(namespace.items()):
        if type(value) is LazyImportType:
            with suppress(Exception, SystemExit):
                namespace[name] = value.resolve()

    # ``lazy import package.module`` binds only the package, which loads the module at its first use.
    package = sys.modules.get(str(namespace.get("__name__")))
    prefix = f"{namespace.get('__name__')}."
    for name in sorted(sys.lazy_modules) if "__path__" in namespace else ():
        if name.startswith(prefix):
            with suppress(Exception, SystemExit):
                getattr(package, name.removeprefix(prefix).partition(".")[0])


def subclasses_in(module: ModuleType, base: type) -> list[type[Any]]:
    """Return the subclasses of ``base`` that the module itself defines. Abstract ones count only if all are."""
    classes = [value for value in vars(module).values() if isinstance(value, type) and base in value.__mro__]
    defined = [cls for cls in dict.fromkeys(classes) if cls.__module__ == module.__name__]
    return [cls for cls in defined if not inspect.isabstract(cls)] or defined


def only_subclass(module: ModuleType, base: type, package: str, error: type[Exception]) -> type[Any]:
    """Return the module's only subclass of ``base``, which users import from ``package``. Otherwise raise ``error``."""
    file = Path(inspect.getfile(module)).name
    classes = subclasses_in(module, base)
    if not classes:
        raise error(f"{file} defines no subclass of {package}.{base.__name__}")
    if len(classes) > 1:
        listed = ", ".join(cls.__name__ for cls in classes)
        raise error(
            f"{file} has the {base.__name__.lower()}s {listed}. Select one, as in {file}:{classes[-1].__name__}"
        )
    return classes[0]


def place_of(error: BaseException, file: str | Path) -> str:
    """Return the file's last line that an error passed through, as ", line 7, in step", or ""."""
    frames = [
        frame for frame in traceback.extract_tb(error.__traceback__) if frame.filename == str(Path(file).absolute())
    ]
    return f", line {frames[-1].lineno}, in {frames[-1].name}" if frames else ""
