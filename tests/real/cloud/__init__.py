"""A random operator that takes a group of `polity agent --vote` nodes through its whole life."""
