"""What a run can find, and how that becomes its verdict. ``result_of`` in ``decide`` makes the decision."""
