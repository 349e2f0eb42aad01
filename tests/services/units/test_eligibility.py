"""The eligibility check of a standby."""

import errno
from unittest.mock import Mock

from polity_cli.services.units.supervisor.eligibility import EligibilityChecker


def test_a_netlink_error_makes_a_standby_ineligible_only_while_it_lasts():
    node = Mock()
    node.fence.timeout_s.return_value = 0
    node.group.addresses.check_interfaces.side_effect = [OSError(errno.ENOBUFS, "No buffer space"), None]
    fitness = EligibilityChecker(node, Mock(eligibility_problem=lambda: None))
    assert "No buffer space" in fitness.check(is_adopting=False).why
    assert fitness.check(is_adopting=False) is None
