"""The parts behind `Polity` (`api.py`)."""
