"""Which losses `polity elect --quiet` reports."""

import pytest

from polity_cli.cli.roles.elect import elect
from polity_cli.core.consensus.drain_marks import mark_of
from polity_cli.core.consensus.tenure import PAUSED
from polity_cli.core.transport.sightings import LAST_WIN
from polity_cli.core.wire.report import REPORT
from tests.proofs.simulator.groups import scripted_group as scripted_group

BOTH_WAYS = pytest.mark.parametrize("options", [(), ("--take-over",)], ids=["plain", "take-over"])


@pytest.fixture
def group(scripted_group):
    """n1 holds `report`, and has failed."""
    made = scripted_group(5)
    made.session("n1").elect("report")
    made.kill("n1")
    return made


@pytest.fixture
def lose(group, capfd):
    """Returns a function that loses an election on n2, and returns its output."""

    def run(*options):
        where = "--rpc-addr", "n2:7373", "--state-dir", group.folder
        assert elect.main(["report", "--quiet", *where, *options], standalone_mode=False) == 3
        return "".join(capfd.readouterr())

    return run


@pytest.mark.parametrize("report", [None, {"serf_down_s": 45.0}], ids=["dead", "without-serf"])
def test_a_holder_that_is_gone_is_reported(group, lose, report):
    if report:
        group.down.clear()
        group.answers["n1", REPORT] = report
    output = lose()
    assert "n1 holds report (term 1), and is failed in Serf" in output
    assert "add --take-over" in output


def test_a_holder_that_cannot_be_replaced_is_reported_with_the_cause(group, lose):
    group.session("n3").transfer("report", "n1", anew=True, leased=True)
    assert "polity recall --holder n1 --term 3 report`" in lose("--take-over")


@BOTH_WAYS
@pytest.mark.parametrize("is_drained", [False, True])
@pytest.mark.parametrize(
    "sign",
    [{("n1", REPORT): {"serf_down_s": 20.0}}, {("n3", LAST_WIN): {"age_s": 1.0}}],
    ids=["answers", "won"],
)
def test_a_holder_with_a_sign_of_life_is_not_reported(group, lose, options, sign, is_drained):
    group.answers.update(sign)
    group.down -= {node for node, _ in sign}
    if is_drained:
        group.session("n3").elect(mark_of("n1"), as_node="n1")
    assert lose(*options) == ""


def test_a_holder_that_answers_only_through_serf_is_not_reported(group, lose):
    group.down.clear()
    assert lose("--take-over") == ""


@pytest.mark.parametrize("winner", ["n3", PAUSED])
def test_a_lost_race_is_not_reported(group, lose, winner):
    group.before("transfer", lambda: group.session("n3").transfer("report", winner, anew=True))
    assert lose("--take-over") == ""


def test_a_dead_holder_of_any_seat_is_reported(group, lose):
    group.session("n5").elect("report#2")
    group.status["n5"] = "failed"
    group.down.clear()
    group.answers["n1", REPORT] = {"serf_down_s": 1.0}
    assert "n5 holds report#2, and is failed" in lose("--max", "2")
    group.answers["n5", REPORT] = {"serf_down_s": 1.0}
    assert lose("--max", "2") == ""
