"""Times for JSON, the boot ID, and pauses after failures."""

from __future__ import annotations

import subprocess
import sys
import uuid

from polity_cli.system import clock
from tests.support.commands import environment


def test_times_for_json_are_in_utc_in_any_time_zone():
    program = "from polity_cli.system.clock import utc; print(utc(86_400 + 13 * 3600 + 62))"
    shown = subprocess.check_output([sys.executable, "-c", program], env=environment(TZ="JST-9"), text=True)
    assert shown == "1970-01-02T13:01:02Z\n"


def test_the_boot_id_is_empty_only_for_a_service_that_may_not_read_it(monkeypatch):
    def refuse(*_, **__):
        raise FileNotFoundError

    assert str(uuid.UUID(clock.boot_id())) == clock.boot_id()
    monkeypatch.setattr(clock, "open", refuse, raising=False)
    assert clock.boot_id() == ""


def test_a_pause_doubles_with_each_failure_up_to_its_limit():
    assert [clock.backoff_s(failures, 0.5, 3.0) for failures in (1, 2, 3, 4, 10**6)] == [0.5, 1, 2, 3, 3]
