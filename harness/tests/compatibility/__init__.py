"""Tests that the public names and the data in ``../released`` of earlier releases keep working."""
