"""Contains the checks that `polity doctor` runs."""
