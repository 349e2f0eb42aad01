"""The files that keep members from starting without their role, and the inspection of a tie."""
