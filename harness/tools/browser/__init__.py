"""The tests that ``harness.tools.browser_check`` runs: scripted walkthroughs, and seeded random sessions."""
