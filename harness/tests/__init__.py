"""Tests of the whole project, in folders by subject, and the helpers that they share."""
