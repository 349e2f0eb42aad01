"""Keeps the model true: the same scenarios run against it and against real systemd."""
