"""The generated part of each page in ``docs/reference``; see ``harness.tools.api_reference``."""
