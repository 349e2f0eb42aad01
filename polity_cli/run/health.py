"""Judges a command by the results of its health checks, by Docker's rules. `process/checker.py` runs them."""

from polity_cli.run.job import HealthCheck
from polity_cli.system.clock import boottime_s
from polity_cli.system.log import logger, occurrence


class Health:
    """The health of a command that starts now."""

    def __init__(self, role: str, check: HealthCheck) -> None:
        self._role = role
        self._check = check
        self._starting_until_s = boottime_s() + check.start_period_s
        self._failures = 0
        """How many checks in a row have failed."""
        self._doubts = 0
        """How often such a row has begun."""

    def is_lost_by(self, failure: str) -> bool:
        """Count and log the result of a check, "" for a success. Returns True if the command is unhealthy."""
        if not failure:
            if self._failures:
                logger.info("%s passes its health check again", self._role, extra=occurrence(self._doubts))
            self._failures, self._starting_until_s = 0, 0.0
            return False
        if boottime_s() < self._starting_until_s:
            return False
        self._failures += 1
        if self._failures == 1 < self._check.retries:
            self._doubts += 1
            logger.warning(
                "%s has failed a health check, and is stopped if %d fail in a row: %s",
                self._role,
                self._check.retries,
                failure,
                extra=occurrence(self._doubts),
            )
        return self._failures >= self._check.retries
