"""Which voters a hook has seen leave."""

import pytest

from polity_cli.core.voter.departures import Departures
from tests.core.voter.hooks import HookNode, Result


@pytest.mark.slow
def test_the_hook_reports_which_voters_left_and_were_not_seen_since(node: HookNode) -> None:
    def notify(event: str, *names: str, tags: str = "a=b,polity=voter") -> None:
        lines = "".join(f"{name}\t10.0.0.2\t\t{tags}\n" for name in names)
        assert node.run(lines.encode(), SERF_EVENT=f"member-{event}") == Result(0, b"", b""), node.log_text()

    notify("join", "n1")
    notify("leave", "n2", "n3", "../größe 4")
    notify("leave", "n5", tags="")
    notify("join", "n2", tags="")
    notify("failed", "n3")
    notify("reap", "../größe 4")
    names = ("n1", "n2", "n3", "../größe 4", "n5")
    answers = [node.run(name.encode(), SERF_QUERY_NAME="polity/left").out for name in names]
    assert answers == [b"no", b"no", b"no", b"yes", b"no"]


def test_nodes_and_namespaces_that_share_a_folder_keep_their_own_departures(tmp_path):
    places = [("polity", "n1"), ("polity", "n3"), ("lab", "n1")]
    own, *others = (Departures(str(tmp_path), *place) for place in places)
    for _ in range(2):  # Serf may repeat an event
        own.note(
            "member-leave",
            [b"n2\t10.0.0.2\t\tpolity=voter,lab=voter\n", b"n4\t10.0.0.4\t\tmy-polity=voter\n"],
        )
    assert ["n2" in departures for departures in (own, *others)] == [True, False, False]
    assert "n4" not in own
