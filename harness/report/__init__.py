"""Shows the result of a run: ``summary`` is its last screen, and ``page`` writes report.html."""
