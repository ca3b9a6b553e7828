"""Shows progress and results in terminals and CI, for every command that gives a verdict."""
