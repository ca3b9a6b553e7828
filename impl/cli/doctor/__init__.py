"""``telegraft doctor``: inspects a data directory, and says what to do about damage."""
