"""The process of a tie's own unit, which stands by, holds the role and runs the members."""
