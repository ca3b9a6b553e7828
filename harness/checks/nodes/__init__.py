"""The checks that every run has, whatever it tests: of restarts, of the healing of faults, and of power losses."""
