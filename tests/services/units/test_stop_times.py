"""What `polity service add` reports about stop timeouts."""

import pytest

from tests.setup.paper_node import paper_node


def test_each_sentence_has_a_line_of_its_own(tmp_path):
    with paper_node(tmp_path) as node:
        node.properties["db.service"] = {"TimeoutStopUSec": "infinity"}
        _, _, stderr = node.polity("service", "add", "db", "--dry-run")
    planned, without_quorum = stderr.splitlines()[-2:]
    assert planned == "in a planned stop, polity waits as long as db.service needs to stop"
    assert without_quorum.startswith("without a quorum, the service has 1 s to stop before it is killed")


@pytest.mark.parametrize(
    ("limit", "options", "expected"),
    [
        ("infinity", ["--fence=manual"], "kills db.service if it has not stopped within 60 s"),
        ("infinity", ["--fence=manual"], "after a failure of another unit, the limit is 10 minutes"),
        ("1h", ["--fence=manual"], "could wait 1h. To limit all stops, add an option such as --stop-timeout"),
        ("1min 30s", ["--fence=manual"], "in a planned stop"),
        ("1h", ["--stop-timeout=300"], "in a planned stop"),
        ("1h", [], "in a planned stop"),
    ],
)
def test_the_wait_after_a_failure_is_shown_only_if_it_can_be_long(tmp_path, limit, options, expected):
    with paper_node(tmp_path) as node:
        node.properties["db.service"] = {"TimeoutStopUSec": limit}
        _, _, stderr = node.polity("service", "add", "db", "--dry-run", *options)
    assert expected in stderr.splitlines()[-2]
