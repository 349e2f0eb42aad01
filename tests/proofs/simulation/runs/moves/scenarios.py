"""The commands that move a service, each with the state in which it finds the cluster.

The service starts on n0, and n1 and n2 stand by. Faults hit each of the three nodes, and so the holder, the
target and the node that runs the command.
"""

from enum import Enum
from typing import NamedTuple

from tests.proofs.simulation.runs.managed.deeds import Deed, Removal
from tests.proofs.simulation.runs.managed_services import Care
from tests.proofs.simulation.runs.plan import Incident, Kind
from tests.proofs.simulator.voter_lists import ROLE

NODES = ("n0", "n1", "n2")


class Restriction(Enum):
    """A reason why a service may stay down. The value is the command that removes it."""

    PIN = f"unpin {ROLE} --timeout=10"
    BLOCK = f"service unblock {ROLE} --yes"
    PAUSE = f"resume {ROLE}"


class Scenario(NamedTuple):
    """An action is a command line for `node`, or an incident for a command that needs a real systemd."""

    action: str | Incident
    before: tuple[str | Incident | float, ...] = ()
    """The preceding actions, and any seconds to wait between them."""
    node: str = "n2"
    exit_code: int = 0
    ends_on: tuple[str, ...] = NODES
    """Where the service may be in the end if there is no fault."""
    fence: str = "watchdog"
    prefer: str = ""
    broken: tuple[str, ...] = ()
    """The service cannot start on these nodes until the command has ended."""
    is_managed: bool = True
    """False for a service under `polity run`."""


TRANSFER = f"transfer {ROLE} --to=n1"
UNTIL_UP = f"{TRANSFER} --until-up --timeout=60"
DRAIN = "drain n0 --timeout=40"
REBALANCE = "rebalance --timeout=40"
PAUSE = f"pause {ROLE} --timeout=30"
RESUME = f"resume {ROLE}"
PIN = f"pin {ROLE} --timeout=20"
PIN_ALL = "pin --all --timeout=20"
PIN_DISK = f"{PIN} --on=n1"
UNPIN = f"unpin {ROLE} --timeout=20"
CRASH = Incident(0.0, "n0", Deed.CRASH, ("db.service",))
STOP = Incident(0.0, "n0", Deed.STOP, ("db.service",))
_HOLDER = ("n0",)
_TARGET = ("n1",)
_STANDBYS = ("n1", "n2")

SCENARIOS = {
    "transfer": Scenario(TRANSFER, ends_on=_TARGET),
    "transfer-force": Scenario(f"{TRANSFER} --force", ends_on=_TARGET),
    "transfer-until-up": Scenario(UNTIL_UP, node="n1", ends_on=_TARGET),
    "transfer-wait-for-jobs": Scenario(f"{TRANSFER} --wait-for-jobs --timeout=40", ends_on=_TARGET),
    "transfer-no-fence": Scenario(f"{TRANSFER} --holder=n0", node="n0", fence="none", ends_on=_TARGET),
    "transfer-manual-fence": Scenario(TRANSFER, fence="manual", ends_on=_TARGET),
    "transfer-paused": Scenario(TRANSFER, before=(PAUSE,), exit_code=3),
    "recall-paused": Scenario(f"recall {ROLE}", before=(PAUSE,), exit_code=3),
    "transfer-to-broken": Scenario(UNTIL_UP, broken=_STANDBYS, exit_code=3, ends_on=_HOLDER),
    "transfer-to-stopped": Scenario(f"transfer {ROLE} --to=n0 --force", before=(STOP,), ends_on=_STANDBYS),
    "transfer-to-drained": Scenario(f"{TRANSFER} --force", before=("drain n1",)),
    "transfer-run": Scenario(TRANSFER, is_managed=False, ends_on=_TARGET),
    "drain": Scenario(DRAIN, node="n0", ends_on=_STANDBYS),
    "drain-force": Scenario(f"{DRAIN} --force", ends_on=_STANDBYS),
    "drain-rolled-back": Scenario(DRAIN, broken=_STANDBYS, exit_code=3, ends_on=_HOLDER),
    "drain-run": Scenario(DRAIN, is_managed=False, ends_on=_STANDBYS),
    "rebalance": Scenario(REBALANCE, before=(TRANSFER,), prefer="n0", ends_on=_HOLDER),
    "recall": Scenario(f"recall {ROLE}"),
    "resign": Scenario(f"resign {ROLE}", node="n0"),
    "pause": Scenario(PAUSE),
    "resume": Scenario(RESUME, before=(PAUSE,)),
    "pin": Scenario(PIN, ends_on=_HOLDER),
    "pin-all": Scenario(PIN_ALL, node="n0", ends_on=_HOLDER),
    "pin-paused": Scenario(PIN_DISK, before=(PAUSE,)),
    "pin-paused-on-target": Scenario(PIN_DISK, before=(PAUSE,), node="n1"),
    "pin-failing": Scenario(PIN_DISK, before=(CRASH,), node="n1", broken=NODES, ends_on=_TARGET),
    "unpin": Scenario(UNPIN, before=(PIN,), ends_on=_HOLDER),
    "unpin-paused": Scenario(UNPIN, before=(PAUSE, PIN_DISK)),
    "unpin-failing": Scenario(UNPIN, before=(CRASH, PIN_DISK), broken=NODES),
    "service-add-restart": Scenario(Incident(0.0, "n0", Care.REFENCE, ("watchdog",)), fence="manual"),
    "service-remove": Scenario(Incident(0.0, "n0", Removal.STEP_DOWN), ends_on=_STANDBYS),
    "systemctl-stop": Scenario(STOP, ends_on=_STANDBYS),
    "supervisor-stop": Scenario(Incident(0.0, "n0", Kind.STOP)),
}
