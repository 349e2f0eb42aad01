"""The hierarchy of errors, and their exit codes."""

import pickle
import re

import pytest

from polity_cli import errors

CLASSES = {name: kind for name, kind in vars(errors).items() if isinstance(kind, type)}


def test_the_tree_in_the_docstring_has_each_error_with_its_base_and_its_exit_code():
    listed, branch = {}, []
    for indent, name, code in re.findall(
        r"^    ([│├└─ ]*)([A-Z]\w+) {2,}(\d*)", errors.__doc__, re.MULTILINE
    ):
        branch[len(indent) // 4 :] = [name]
        base = branch[-2] if indent else "Exception"
        listed[name] = base, int(code) if code else listed[base][1]
    assert listed == {name: (kind.__bases__[0].__name__, kind.exit_code) for name, kind in CLASSES.items()}


@pytest.mark.parametrize(
    ("kind", "built_in"),
    [
        (errors.BadInput, ValueError),
        (errors.BadType, TypeError),
        (errors.SerfUnreachable, ConnectionError),
        (errors.SerfTimeout, TimeoutError),
    ],
)
def test_programs_may_catch_the_built_in_error(kind, built_in):
    with pytest.raises(built_in, match=r"^what happened$") as caught:
        raise kind("what happened", hint="what to do")
    assert caught.value.hint == "what to do"


@pytest.mark.parametrize(
    "error",
    [
        errors.LostElection("n2 holds it", holder="n2", term=3, hint="wait"),
        errors.NotStarted("not found", 127),
        errors.SerfTimeout("no answer", hint="look at its log"),
    ],
    ids=repr,
)
def test_an_error_can_be_sent_to_another_process(error):
    received = pickle.loads(pickle.dumps(error))
    assert (type(received), str(received), vars(received)) == (type(error), str(error), vars(error))


@pytest.mark.parametrize(
    "kind", [errors.LostElection, errors.Busy, errors.SlotTaken, errors.Paused, errors.Drained]
)
def test_all_errors_for_a_taken_role_share_a_base_class_and_exit_code(kind):
    assert issubclass(kind, errors.RoleTaken)
    assert kind.exit_code == 3
