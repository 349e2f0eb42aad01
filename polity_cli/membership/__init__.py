"""Manages the voter list (the `electorate`): bootstrapping, adding and removing voters, and recovery."""
