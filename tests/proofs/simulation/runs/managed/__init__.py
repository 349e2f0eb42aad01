"""The machines below the supervisors of `managed_services.py`, and the judge of their members."""
