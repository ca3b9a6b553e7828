"""An exact, near-linear linearizability check for append-only logs.

Once each message has a position, the state that an operation saw is one integer: the length of the log. The check then
only has to place instants on a line. ``operations`` turns operations into ``claims``; ``solver`` decides them, using
``content_conflicts`` and ``write_time_bounds``; ``check`` replays the resulting order; ``diagnosis`` and
``contradictions`` explain a violation. ``online`` checks a running log, ``sparse`` handles gaps in positions, and
``multi_log`` joins several logs. ``membership`` decides the log of a group, using ``lost_writes``. ``length_monitor``
notices a log that shrinks. The models that use all this are in ``models.log``. The tests compare it with brute force
and with the general search.
"""
