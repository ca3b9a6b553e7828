"""``telegraft verify`` and ``make nightly``: run the project's checks as commands and collect their verdicts."""
