"""The machines below the supervisors of `ties.py`, and the judge of their members."""
