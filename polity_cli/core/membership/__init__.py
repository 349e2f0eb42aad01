"""Manages the voter list: bootstrapping, adding and removing voters, and rescues."""
