"""The commands of `polity`, one file for each, in a folder for each subject."""
