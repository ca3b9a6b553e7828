"""What a run can find, and how that becomes its verdict. Start at ``decide``."""
