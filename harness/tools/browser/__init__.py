"""The tests that ``harness.tools.browser_check`` runs: a scripted walkthrough, and seeded random sessions."""
