"""A page on which a specification is explored by hand: choose an action, see the next states, share the path."""
