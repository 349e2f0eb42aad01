"""Lists the simulations that take only a few seconds, and so run with the quick tests."""

from pathlib import Path

QUICK_SIMULATIONS = {
    Path(__file__).with_name(name)
    for name in ("test_group_start.py", "test_take_over.py", "test_unreadable_ledger.py")
}
