"""Tests of the wheel: its contents, dependencies, version and types."""
