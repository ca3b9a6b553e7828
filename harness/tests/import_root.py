"""A pytest plug-in that collects the tests through the links in ``src/telegraft``. ``pyproject.toml`` loads it.

Pytest derives a module's name from its path, so it would import ``impl/raft/tests`` as ``impl.raft.tests``. With this
plug-in, ``pytest impl/raft`` collects ``src/telegraft/impl/raft``, where that module is ``telegraft.impl.raft.tests``.
"""

import os
from pathlib import Path

import pytest


def linked(argument: str, config: pytest.Config) -> str:
    """Return a path or test id with its path spelled through the import root, if that has a link to it."""
    path, separator, test = argument.partition("::")
    absolute = Path(os.path.abspath(config.invocation_params.dir / path))
    if not absolute.is_relative_to(config.rootpath):
        return argument

    inside = absolute.relative_to(config.rootpath)
    import_root = config.rootpath / "src" / "telegraft"
    if not import_root.joinpath(*inside.parts[:1]).is_symlink():
        return argument
    through_link = import_root / inside
    return os.path.relpath(through_link, config.invocation_params.dir) + separator + test


def collected(arguments: list[str], config: pytest.Config) -> list[str]:
    """Return what to collect for these arguments. The root of the checkout stands for ``testpaths``."""
    expanded = []
    for argument in arguments or ["."]:
        if Path(os.path.abspath(config.invocation_params.dir / argument)) == config.rootpath:
            expanded += [str(config.rootpath / folder) for folder in config.getini("testpaths")]
        else:
            expanded.append(argument)
    return [linked(argument, config) for argument in expanded]


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    options = early_config.known_args_namespace
    options.file_or_dir = collected(options.file_or_dir, early_config)


def pytest_configure(config: pytest.Config) -> None:
    if not config.rootpath.samefile(Path(__file__).resolve().parents[2]):
        raise pytest.UsageError(f"this Python imports {__file__}; install this checkout, or put its src on PYTHONPATH")

    config.args = collected(config.args, config)
    config.option.ignore = [linked(path, config) for path in config.option.ignore or ()]
    config.option.ignore_glob = [linked(pattern, config) for pattern in config.option.ignore_glob or ()]


def pytest_pycollect_makemodule(module_path: Path, parent: pytest.Collector) -> pytest.Module:
    """Begin a test's id with the real path of its file."""
    real_path = os.path.relpath(module_path.resolve(), parent.config.rootpath.resolve())
    return pytest.Module.from_parent(parent, path=module_path, nodeid=real_path)
