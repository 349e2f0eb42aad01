"""The commands that move work, or hold it back, for planned changes."""
