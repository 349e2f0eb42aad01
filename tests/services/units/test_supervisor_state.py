"""How commands read a supervisor's state from its record."""

import shutil
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.errors import Pinned, SerfError, Unfit
from polity_cli.roles.run.pins import Pin
from polity_cli.services.units.managed_service import ManagedService, SupervisorCommand
from polity_cli.services.units.setup import supervisor_state
from polity_cli.services.units.setup.supervisor_state import SupervisorState, look_at, state_of
from polity_cli.services.units.supervisor import control
from polity_cli.services.units.supervisor.record import Mode, Record
from polity_cli.system import systemd
from polity_cli.system.clock import Deadline
from polity_cli.system.threads import run_in_thread

SERVICE = ManagedService.of("web.service")
LINE = SupervisorCommand(["polity"], ["--role=web"], ["web.service"])
BLOCKED = Record(Mode.BLOCKED, "any words", left="srv.mount is busy")


@pytest.fixture(autouse=True)
def unit(monkeypatch, tmp_path):
    """What systemd shows of the supervisor."""
    shown = {"ActiveState": "active", "SubState": "running", "MainPID": "self"}
    (tmp_path / "web").mkdir()
    monkeypatch.setattr(ManagedService, "runtime_folder", str(tmp_path / "web"))
    monkeypatch.setattr(ManagedService, "command", lambda service: LINE.command)
    monkeypatch.setattr(systemd, "show", lambda names, properties: [shown])
    return shown


def supervisor():
    return control.Control(SERVICE, LINE, "", None)


def listener(name):
    return control._listen(SERVICE, name, 0o600)


def test_any_user_can_read_the_supervisor_state_while_a_request_is_pending():
    end = supervisor()
    end.start(print)
    end.publish(Record(Mode.STOPPING))
    order = run_in_thread(
        "order", lambda: control.order(SERVICE, control.ControlCommand.LET_GO, Deadline(30))
    )
    wait_for(lambda: end.orders.pending, 10, "the order")
    end.publish(BLOCKED)
    assert state_of(SERVICE) == SupervisorState(True, BLOCKED, LINE)
    modes = {path.name: path.stat().st_mode & 0o777 for path in Path(SERVICE.runtime_folder).iterdir()}
    assert modes == {"record": 0o666, "control": 0o600}
    end.orders.finish("not now")
    assert order.result(10) == "not now"


def test_a_later_version_may_add_keys_and_modes():
    assert Record.decode(b'{"mode": "new", "text": "words", "more": 1}') == Record(None, "words")


def test_a_supervisor_that_starts_or_replaces_itself_is_waited_for():
    assert look_at(SERVICE) is None
    listener("record").close()
    assert look_at(SERVICE) is None


def test_a_frozen_supervisor_is_an_error(monkeypatch):
    monkeypatch.setattr(control, "_ANSWER_S", 0.01)
    with listener("record"), listener("control"), pytest.raises(Unfit, match="is not responding"):
        state_of(SERVICE, 0.01)


def test_the_blocked_state_outlives_its_supervisor_until_the_next_one_starts(unit):
    end = supervisor()
    end.publish(BLOCKED)
    end.publish(Record(Mode.ENDED))
    shutil.rmtree(SERVICE.runtime_folder)
    unit.update(ActiveState="failed", ExecMainStatus="8")
    assert state_of(SERVICE) == SupervisorState(False, BLOCKED, LINE)
    supervisor().publish(Record(Mode.STOPPING))
    assert state_of(SERVICE).record == Record(Mode.ENDED)


@pytest.mark.parametrize(
    ("voters", "mode", "is_refused"),
    [
        (Pin("db1"), Mode.RUNNING, True),
        (Pin("db1"), Mode.UNFIT, True),
        (Pin("db1"), Mode.ENDED, True),
        (None, Mode.PINNED, False),
        (SerfError("Serf is down"), Mode.PINNED, True),
        (SerfError("Serf is down"), Mode.RUNNING, False),
    ],
)
def test_a_pin_is_read_from_the_supervisor_state_only_if_the_voters_are_unavailable(
    monkeypatch, voters, mode, is_refused
):
    monkeypatch.setattr(supervisor_state, "_pin_to_this_node", Mock(side_effect=[voters]))
    with pytest.raises(Pinned) if is_refused else nullcontext():
        SupervisorState(mode is not Mode.ENDED, Record(mode), LINE).check_unpinned()
