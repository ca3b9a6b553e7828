"""Records the data of a release in ``harness/tests/released``, where the tests of every later release open it."""
