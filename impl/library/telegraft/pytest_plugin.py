"""Loads the checker's pytest plug-in by way of ``telegraft``, whose import makes the bundled checker importable."""

pytest_plugins = ["linearizability.pytest_plugin"]
