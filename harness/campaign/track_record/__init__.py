"""Measures which known bugs of other systems the campaigns find."""
