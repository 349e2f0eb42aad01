"""The commands that say whether the work is being done, and `polity clear`."""
