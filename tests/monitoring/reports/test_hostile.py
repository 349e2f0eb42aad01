"""Malformed, huge and late reports harm neither the agent nor the client."""

import json
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from polity_cli.cli.monitoring.status_text import screen
from polity_cli.core.operations import reports
from polity_cli.core.transport.questions import decode, encode
from polity_cli.core.wire.report import MOST_WORK, NodeReport, Origin, Phase, WorkReport
from polity_cli.monitoring.reports.store import ReportStore
from polity_cli.monitoring.status.status import StatusView
from polity_cli.system.clock import Deadline
from tests.monitoring.status.facts import NOW, evaluate, held, job, service
from tests.proofs.simulator.source import replace_source

_WORDS = [
    *Phase,
    *Origin,
    "UTC",
    "../../etc/passwd",
    "Europe",
    "* * * * *",
    "0 0 31 2 *",
    "\x1b[2J\n",
    "\0",
    "x" * 999,
]
_TEXT = st.sampled_from([*map(str, _WORDS)]) | st.text(max_size=8)
_NUMBER = st.integers(-(2**63), 2**64 - 1) | st.floats() | st.sampled_from([NOW, 0, 1, 700, 1.9e11])
_VALUE = (
    _TEXT
    | _NUMBER
    | st.none()
    | st.booleans()
    | st.binary(max_size=3)
    | st.lists(_TEXT | _NUMBER, max_size=3)
)


def maps(record, **known):
    optional = {
        key: _VALUE | {str: _TEXT, tuple: st.lists(_TEXT, max_size=2)}.get(type(default), _NUMBER)
        for key, default in {**record._field_defaults, "of a later version": ""}.items()
        if key not in known
    }
    return st.fixed_dictionaries(known, optional=optional)


WORK = maps(
    WorkReport,
    role=st.sampled_from(["web", "backup", "new\x1b"]),
    kind=st.sampled_from(["service", "job", "?"]),
)
REPORT = maps(NodeReport, work=st.lists(WORK | st.none(), max_size=3))


@pytest.mark.slow
@given(st.dictionaries(st.sampled_from(["db1", "db2", "db3"]), REPORT, min_size=1))
def test_arbitrary_reports_are_evaluated_and_shown_as_text(answers):
    found = {node: NodeReport.of(decode(encode(answer))) for node, answer in answers.items()}
    work = evaluate([service(held("db1")), job()], reports.cluster_time(found, found), reports=found)
    json.dumps(work.data(), allow_nan=False)
    assert work.services[0].holders == ["db1"], "no report decides who holds a role"
    text = "".join(screen(StatusView({"electorate": None}, b"", work), shows_all=True))
    assert not set(text) & set("\x1b\n\0")


@pytest.mark.slow
@given(WORK, st.fixed_dictionaries({}, optional=dict.fromkeys(("roles", "role", "fresh_s"), _VALUE)))
def test_the_report_store_survives_arbitrary_runs_and_requests(told, question):
    report_store = ReportStore()
    with report_store.connection() as send_report:
        send_report(told, lambda reply: None)
        assert all(
            decode(encode(topic.answer(question))) is not None for topic in report_store.topics.values()
        )


@given(st.binary(max_size=40))
def test_arbitrary_bytes_decode_to_a_map_or_nothing(data):
    assert isinstance(decode(data), dict | None)


@given(st.integers(1, 100_000), st.integers(1, 1000))
def test_a_huge_report_is_truncated(length, count):
    work = {"role": "x" * length, "members": ["y" * length] * count}
    found = NodeReport.of({"work": [work, *[{}] * MOST_WORK, work], "write_error": "z" * length})
    assert len(found.work) == 1
    assert len(encode(found.data())) < 30_000


@given(st.lists(st.tuples(st.floats(0, 1.9), st.booleans()), min_size=3, max_size=3))
def test_late_reports_respect_the_timeout_and_are_not_mistaken_for_clock_skew(nodes):
    now = [0.0]

    def ask_agents(asked, topic, body, deadline):
        began_s = now[0]
        for (delay_s, is_stale), node in sorted((nodes[int(node)], node) for node in asked):
            now[0] = min(began_s + delay_s, deadline.at_s)
            if deadline.left_s():
                yield node, {"clock_at": NOW + now[0], "is_stale": is_stale}

    def wait(seconds):
        now[0] += seconds

    session = SimpleNamespace(ask_agents=ask_agents, stop=SimpleNamespace(wait=wait))
    with pytest.MonkeyPatch.context() as patch:
        replace_source(patch, monotonic=lambda: now[0])
        found = reports.read_reports(session, "012", deadline=Deadline(3))
    assert now[0] <= 3.001
    assert [*found] == [str(number) for number, (_, is_stale) in enumerate(nodes) if not is_stale]
    assert all(abs(it.clock_at - NOW - now[0]) < 0.01 for it in found.values())
