"""The tests that ``telegraft.dev.browser_check`` runs: scripted walkthroughs, and seeded random sessions."""
