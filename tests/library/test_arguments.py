"""An argument of the wrong type is refused at once, by its name. No test here needs a Serf agent."""

import inspect
from datetime import timedelta
from pathlib import Path
from pkgutil import resolve_name

import pytest

from polity_cli import BadInput, BadType, Polity, SerfClient, SerfUnreachable

METHODS = {
    name: method
    for name, method in inspect.getmembers(Polity, inspect.isroutine)
    if not name.startswith("_") and name != "node"
}
PARAMETERS = [
    (name, parameter.name)
    for name, method in METHODS.items()
    for parameter in inspect.signature(method).parameters.values()
    if parameter.name != "self" and parameter.kind not in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD)
]


@pytest.mark.parametrize(("method", "parameter"), PARAMETERS)
def test_each_parameter_of_each_method_is_checked(method, parameter):
    with Polity() as polity, pytest.raises(BadType, match=rf"^Polity.{method}\(\): {parameter} must be "):
        getattr(polity, method)(**{parameter: object()})


@pytest.mark.parametrize(
    ("call", "words"),
    [
        (lambda it: it.hold(b"job"), "Polity.hold(): role must be a string, not bytes (b'job')"),
        (lambda it: it.hold("job", wait="30"), "wait must be True or False or a number, not str ('30')"),
        (lambda it: it.hold("job", wait=None), "wait must be True, False or a number of seconds, not None"),
        (lambda it: it.hold("job", slot=20261224), "slot must be a string, not int"),
        (lambda it: it.hold("job", kill="false"), "kill must be True or False"),
        (lambda it: it.hold("job", max=2.5), "cannot have 2.5 holders"),
        (lambda it: it.hold("job").on_loss("stop"), "Hold.on_loss(): callback must be a function"),
        (lambda it: it.hold("job").wait(timedelta(1)), "seconds must be a number or None, not timedelta"),
        (lambda it: it.run_recall_election("job", term="3"), "term must be a whole number or None"),
        (lambda it: it.query_log("job", limit=2.5), "limit must be a whole number"),
        (lambda it: it.watch(["a", "b"]), "roles must be a string, not list"),
        (lambda it: Polity("127.0.0.1:7373"), "Polity(): serf must be a SerfClient or None, not str"),
        (lambda it: Polity(quorum_func=3), "quorum_func must be a function or None"),
        (lambda it: Polity(events=[]), "events need the SerfClient"),
        (lambda it: Polity(SerfClient(), rpc_addr="n1:7373"), "has its own address"),
    ],
)
def test_the_error_states_the_expected_type(call, words):
    with Polity() as polity, pytest.raises(BadInput) as caught:
        call(polity)
    assert words in str(caught.value)


def test_a_number_or_none_is_accepted_as_a_truth_value(tmp_path: Path):
    with Polity(state_dir=tmp_path) as polity:
        polity.hold("job", wait=0, lease_s=10.0, take_over=1, kill=None)
        assert isinstance(polity.run_election("job", wait=1, timeout_s=5).exception(20), SerfUnreachable)


def test_the_hint_for_events_without_a_client_names_a_function_that_exists():
    with pytest.raises(BadInput) as refused:
        Polity(events=[])
    assert resolve_name(refused.value.hint.rpartition(" = ")[2].removesuffix("()")) == SerfClient.connect
