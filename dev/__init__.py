"""The maintainers' tools. They need a checkout, are not installed, and nothing that is installed may import them.

``nightly``
    ``make nightly``, which also runs ``mutation`` and ``api_fuzzing``.
``changed_tests``
    ``make test-changed``, which selects the tests that a change can reach.
``mutation``
    ``make mutation``, which measures how many injected changes the tests detect.
``browser``
    Tests the web UI in Chromium, for ``make test-external``.
``reference``
    ``make generate``, which writes the pages in ``docs/reference``.
``compatibility``
    The records of released formats and data, and the rolling upgrade from the last release.
``api_fuzzing``
    Fuzzes the HTTP API against its OpenAPI description.
``sizes``
    The variable that sets the tests' seeds and bounds.
``seed_search``, ``typed_usage``
    A helper for tests that need a seed with a certain event, and uses of the public API for mypy to check.

``tests`` also covers the Makefile, the workflows and the root ``conftest.py``.
"""

# With the checkout on the import path, the folder's own name would load a second copy of every module.
if __name__ == "dev":
    raise ImportError("write telegraft.dev instead of dev, in imports and after `python -m`")
