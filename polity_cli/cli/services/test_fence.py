"""Implements `polity service test-fence`, which tests the disk or watchdog fence of this node."""

import os
from typing import NoReturn

import click

from polity_cli.cli.common import terminal
from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import Invocation, open_invocation
from polity_cli.cli.common.options import Command, Location, Options, with_location
from polity_cli.core.wire.fence import Fence
from polity_cli.errors import BadInput, ElectionAborted, Unfit
from polity_cli.services.units.dropins import inspection
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.services.units.setup import disk_fence, fence_check


@click.command(
    "test-fence",
    cls=Command,
    short_help="Test this node's disk fence or watchdog fence.",
    exits=(2, 3, 5, 7, 8, 130),
    meanings={
        3: "this node is not a standby (disk), or is not drained (watchdog)",
        8: "the fence does not work, or cannot be tested",
    },
    example="polity service test-fence",
)
@click.option(
    "--fence",
    type=click.Choice([str(Fence.DISK), str(Fence.WATCHDOG)]),
    help="The fence to test [default: the one that this node uses, otherwise watchdog].",
)
@click.option("--yes", is_flag=True, help="Do not ask for confirmation before resetting the machine.")
@with_location
def try_fence(fence: str | None, yes: bool, location: Location) -> int:
    """Test that fencing works on this node.

    For --fence disk, run this on a standby while another node holds the role. It verifies that the disk
    rejects this node. No data is changed, even if the fence does not work.

    For --fence watchdog, drain the node first. The command arms the watchdog and lets it expire. If the fence
    works, the machine resets within seconds, without a clean shutdown. Otherwise the command disarms the
    watchdog and reports the failure. Run `polity undrain` afterwards.
    """
    with open_invocation("service test-fence", Options(location=location)) as invocation:
        inspection.check_systemd(as_root=True)
        if (fence or _fence_in_use()) == Fence.WATCHDOG:
            _try_watchdog(invocation, is_confirmed=yes)
        invocation.interruption.abort_on_signal()
        seen = disk_fence.prove_refusal(invocation.connect().node)
        return invocation.report(Answer({}, "\n".join(seen)))


def _fence_in_use() -> Fence:
    fences = {service.definition().fence for service in ManagedService.all()}
    if {Fence.DISK, Fence.WATCHDOG} <= fences:
        raise BadInput(
            "this node uses both a disk fence and a watchdog fence",
            hint="choose one with --fence. Testing the disk fence is harmless, but testing the watchdog "
            "resets the machine",
        )
    return Fence.DISK if Fence.DISK in fences else Fence.WATCHDOG


def _try_watchdog(invocation: Invocation, *, is_confirmed: bool) -> NoReturn:
    question = "This resets the machine immediately, without shutting anything down. Continue?"
    terminal.status_line.stop()
    if not (is_confirmed or (os.isatty(0) and click.confirm(question, err=True))):
        raise BadInput(
            "the watchdog was not tested, because the reset was not confirmed",
            hint="if it is safe to reset this machine now, add --yes",
        )
    invocation.restart_clock()
    fence_check.check_node_is_idle(invocation.connect(), invocation.deadline)
    device = fence_check.open_device()
    terminal.say(f"{device.candidate} should reset this machine in {device.timeout_s} s")
    terminal.status_line.stop()
    fence_check.starve(device, invocation.interruption)
    if invocation.interruption.is_set():
        raise ElectionAborted("interrupted; the watchdog is disarmed", may_take_effect=False)
    raise Unfit(
        f"{device.candidate} did not reset the machine within {fence_check.limit_s(device)} s",
        hint="this device cannot be used for fencing. Set watchdog_device in polity.toml to another device, "
        "or add the service with --fence manual",
    )
