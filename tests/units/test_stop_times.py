"""What `polity service add` says of the time for a stop."""

from tests.setup.paper_node import paper_node


def test_each_sentence_has_a_line_of_its_own(tmp_path):
    with paper_node(tmp_path) as node:
        node.properties["db.service"] = {"TimeoutStopUSec": "infinity"}
        _, _, stderr = node.polity("service", "add", "db", "--dry-run")
    planned, without_quorum = stderr.splitlines()[-2:]
    assert planned == "in a planned stop, polity waits as long as db.service needs to stop"
    assert without_quorum.startswith("without a quorum, the service has 1 s to stop before it is killed")
