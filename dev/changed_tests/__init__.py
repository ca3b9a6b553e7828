"""``make test-changed``: runs the tests that a change can reach. See docs/internals/ci.md."""
