"""An alarm wakes its thread at the time of its latest setting."""

from concurrent.futures import wait
from contextlib import closing

import pytest

from polity_cli.system.clock import boottime_s
from polity_cli.system.threads import run_in_thread
from polity_cli.system.timers import Alarm


@pytest.fixture
def alarm():
    with closing(Alarm()) as made:
        yield made


@pytest.mark.parametrize("after_s", [-1.0, 0.05])
def test_an_alarm_never_fires_early(alarm, after_s):
    alarm.set(at_s := boottime_s() + after_s)
    alarm.wait()
    assert boottime_s() >= at_s


def test_setting_an_alarm_again_clears_it_and_reschedules_the_waiting_thread(alarm):
    alarm.set(boottime_s())
    alarm.wait()
    alarm.set(boottime_s() + 1000)
    ringing = run_in_thread("alarm", alarm.wait)
    assert not wait([ringing], 0.05).done
    alarm.set(boottime_s())
    ringing.result(20)
