"""Loads the entry point of the ``telegraft`` command."""

from importlib.util import find_spec, module_from_spec


def fresh_main():
    """Return ``main`` from a new copy of its module, whose lazy imports no earlier test has resolved."""
    spec = find_spec("telegraft.impl.__main__")
    module = module_from_spec(spec)
    spec.loader.exec_module(module)
    return module.main
