"""Implements the commands that move, pause or pin services and jobs for planned maintenance."""
