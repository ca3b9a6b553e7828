"""The checks that observe a simulated cluster."""
