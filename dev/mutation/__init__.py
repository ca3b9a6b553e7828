"""Mutation testing: measures how many small changes to the sources the tests detect."""
