"""Presents behaviors of a specification, such as counterexamples, as text, HTML pages and replayable files."""
