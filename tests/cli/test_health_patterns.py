"""A health check that searches command lines may find polity's own."""

import pytest

from polity_cli.cli.runs.options import health_of


@pytest.mark.parametrize(
    ("check", "warns"),
    [
        ("pgrep -f haproxy", True),
        ("/usr/bin/pgrep -u www --full 'nginx: master' >/dev/null 2>&1", True),
        ("test -e /x && pkill -0 -f proxy", True),
        ("ps aux | grep -q haproxy", True),
        ("pgrep -f '[h]aproxy'", False),
        ("pgrep -f ^haproxy", False),
        ("pgrep -xf haproxy", False),
        ("pgrep haproxy && curl -f localhost", False),
        ("ps aux | grep haproxy | grep -v grep", False),
        ("pgrep -f 'un(closed", False),
    ],
)
def test_a_health_check_that_matches_its_own_command_line_is_reported(check, warns, capsys):
    assert health_of(check, 1, 1, 1, 0).command == check
    assert ("pgrep -x" in capsys.readouterr().err) == warns
