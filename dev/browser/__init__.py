"""The tests that ``telegraft.dev.browser.check`` runs: scripted walkthroughs, and seeded random sessions."""
