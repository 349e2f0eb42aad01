"""The fences, through their interface."""

from unittest.mock import Mock

import pytest

from polity_cli.core.wire.fence import Fence
from polity_cli.errors import Unfit
from polity_cli.roles.run.spec import Bounds
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.dropins import layout
from polity_cli.services.units.fences.interface import FenceTiming
from polity_cli.services.units.fences.registry import fence_of, fences_of
from polity_cli.services.units.fences.watchdog import UNIT, Watchdog, WatchdogFence
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.system.unit_files import apply
from tests.setup.paper_node import paper_node

SERVICE = ManagedService.of("web")
ROLE = Bounds.of_lease(10)


def test_each_name_has_a_fence_and_only_the_manual_one_waits_for_an_operator():
    fences = fences_of(SERVICE)
    assert [name for name in Fence if not fences[name].lapses] == [Fence.MANUAL]


def test_an_unknown_fence_is_not_treated_as_none():
    assert Definition("web", ()).fence_kind is Fence.NONE
    with pytest.raises(Unfit, match="does not support"):
        fence_of(SERVICE, Definition("web", (), fence="moat"))


def test_a_watchdog_claim_expires_early_enough_to_reset_before_the_lock_expires():
    watchdog = Mock(Watchdog, claim=None)
    fence = WatchdogFence(watchdog)
    assert fence.armed_timeout_s() == 0
    lock = fence.lock_bounds(ROLE, 5)
    fence.arm(FenceTiming(100, lock, 5))
    (watchdog.claim,) = watchdog.arm.call_args.args
    assert 100 + lock.grace_s <= watchdog.claim.until_s < 100 + lock.lease_s - 2 * 5
    assert fence.armed_timeout_s() == 5


def test_the_watchdog_is_not_armed_by_a_stop_if_it_was_never_claimed():
    watchdog = Mock(Watchdog)
    fence = WatchdogFence(watchdog)
    fence.extend(FenceTiming(100, ROLE, 0))
    assert (fence.lock_bounds(ROLE, 0), watchdog.mock_calls) == (ROLE, [])


def test_removing_the_last_service_removes_the_unit_of_its_fence(tmp_path):
    with paper_node(tmp_path) as node:
        for name in ("web", "db"):
            node.add("service", "add", name, "--fence=watchdog")
        assert f"Wants={UNIT}\nAfter={UNIT}\n" in (node.folder / SERVICE.supervisor).read_text()
        apply(layout.plan(SERVICE, {}))
        assert (node.folder / UNIT).exists()
        apply(layout.plan(ManagedService.of("db"), {}))
        assert not (node.folder / UNIT).exists()
