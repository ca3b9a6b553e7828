"""Development tools that run in a checkout: API fuzzing, the browser check, and generators of checked-in files."""
