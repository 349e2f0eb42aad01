"""Serves a program that imported `polity_cli` before an upgrade, and first uses these names after it."""

from polity_cli.monitoring.status.work import Level as Level
from polity_cli.monitoring.status.work import Maintenance as Maintenance
from polity_cli.monitoring.status.work import Problem as Problem
from polity_cli.monitoring.status.work import ScheduledJob as ScheduledJob
from polity_cli.monitoring.status.work import Service as Service
from polity_cli.monitoring.status.work import Work as Work
