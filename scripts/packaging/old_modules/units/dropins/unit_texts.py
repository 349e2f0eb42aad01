"""Running supervisors of earlier releases notice an upgrade by the time at which this file changed."""
