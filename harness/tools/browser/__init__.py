"""The tests that ``telegraft.harness.tools.browser_check`` runs: scripted walkthroughs, and seeded random sessions."""
