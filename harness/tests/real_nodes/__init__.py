"""Tests of clusters of real nodes under operator commands, restarts and damage."""
