"""`polity service test-fence`."""

import os

import click

from polity_cli.cli import terminal
from polity_cli.cli.invocation import open_invocation
from polity_cli.cli.options import Command, Location, Options, with_location
from polity_cli.errors import BadInput, ElectionAborted, Unfit
from polity_cli.units.guards import inspection
from polity_cli.units.setup import fence_trial


@click.command(
    "test-fence",
    cls=Command,
    short_help="Reset this drained node by its watchdog device, to see that the fence works.",
    exits=(2, 3, 5, 7, 8, 130),
    meanings={3: "no: the node is not drained", 8: "no usable device, or it has not reset the machine"},
    example="polity service test-fence",
)
@click.option("--yes", is_flag=True, help="Do not ask.")
@with_location
def try_fence(yes: bool, location: Location) -> int:
    """Arm the device that --fence watchdog would use, and stop feeding it. Drain the node first.

    If the fence works, the machine resets within seconds, without a shutdown, and this command never
    returns. Otherwise it disarms the device, and says so. Run `polity undrain` afterwards.
    """
    with open_invocation("service test-fence", Options(location=location)) as invocation:
        inspection.check_systemd(as_root=True)
        question = "This resets the machine at once, with all that runs on it. Go on?"
        if not (yes or (os.isatty(0) and click.confirm(question, err=True))):
            raise BadInput("nothing was tried", hint="if this machine may be reset now, confirm or add --yes")
        invocation.restart_clock()
        fence_trial.check_node_is_spare(invocation.connect(), invocation.deadline)
        device = fence_trial.open_device()
        terminal.say(f"{device.candidate} should reset this machine in {device.timeout_s} s")
        fence_trial.starve(device, invocation.interruption)
        if invocation.interruption.is_set():
            raise ElectionAborted("interrupted; the device is disarmed", may_take_effect=False)
        raise Unfit(
            f"{device.candidate} did not reset the machine within {fence_trial.limit_s(device)} s",
            hint="it is no fence. Choose another device by watchdog_device in polity.toml, or use "
            "--fence manual",
        )
