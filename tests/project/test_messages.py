"""No code searches or edits polity's own messages and hints, so that rewording one cannot break anything.

A message is recognised by its name. Comparing two whole messages, so as not to repeat one, is allowed.
"""

import ast
import re

import pytest

from tests.support.imports import PACKAGE

MESSAGE = re.compile(
    r"(\w+_)?(hint|advice|why|reason|problem|failure|cause|lack|left|headline|subject|warning|error)"
    r"|library_text|text_of"
)
STRING_METHOD = re.compile(r"replace|(starts|ends)with|remove(pre|suf)fix|r?(partition|split|find|index)")
PATTERN_METHOD = re.compile(r"subn?|search|(full)?match|findall|finditer|split")

EXCEPTIONS = {
    "reads the message of another program or of Python": [
        "core/config/file.py:_read_toml",
        "roles/watch/http_client.py:_reason",
        "doctor/serf_unit.py:serf_failure",
        "core/membership/tag_keeper.py:_apply",
        "serf/tags.py:change_tags",
        "system/shortage.py:shortage",
        "services/units/resources/containers.py:_inspect",
        "core/voter/events.py:take",
        "jobs/results/logs.py:last_lines",
        "core/voter/schema.py:ledger_error",
    ],
    "reads a reason in a role's log, which is a stored format": [
        "cli/roles/log.py:_reason_text",
        "core/operations/user_reasons.py:split_requester",
        "core/consensus/endings.py:ending_of",
        "core/operations/holder_kinds.py:was_moved_on_request",
        "core/operations/holder_kinds.py:was_won_by_failover",
        "services/maintenance/moved_services.py:_was_released_unstarted",
        "roles/run/acquiring/candidacy.py:_was_abandoned",
        "roles/run/pins.py:pin_in",
        "roles/run/reasons.py:cannot_run",
        "roles/run/slots/slot_user.py:split_note",
        "monitoring/status/blocks.py:was_unblocked",
        "monitoring/status/service_hints.py:_may_be_damaged_data",
        "monitoring/status/work_events.py:events_in",
    ],
    "reads a text that another node or an earlier version may have sent": [
        "monitoring/notify/message.py:compose",
        "roles/run/work_lock.py:strays",
        "monitoring/status/setup_problems.py:_supervisor_findings",
        "core/wire/managed_services.py:problems_in",
    ],
    "formats lines, backticks or control characters for output, whatever the wording": [
        "cli/common/answer.py:report",
        "cli/common/hint_location.py:with_same_location",
        "services/units/supervisor/control.py:roll_back",
    ],
    "only has a name like a message": [
        "monitoring/notify/tracker.py:_stays_pending",
        "services/units/dropins/repair.py:_repair",
    ],
}
"""The functions that may look into a text, by the reason."""


def is_message(node, aliases):
    match node:
        case ast.Attribute(attr=name):
            return name == "text" or bool(MESSAGE.fullmatch(name))
        case ast.Name(id=name):
            return name in aliases or bool(MESSAGE.fullmatch(name))
        case ast.Call(func=ast.Name(id="str"), args=[inner]):
            return is_message(inner, aliases)
        case ast.Call(func=ast.Attribute(value=inner, attr="lower" | "strip")) | ast.Call(func=inner):
            return is_message(inner, aliases)
    return False


def examined_by(node):
    """Return the expressions that a node searches or edits."""
    match node:
        case ast.Call(func=ast.Attribute(value=text, attr=method), args=[_, *_] as args):
            texts = [text] if STRING_METHOD.fullmatch(method) else []
            return texts + args if PATTERN_METHOD.fullmatch(method) else texts
        case ast.Compare(ops=[ast.In() | ast.NotIn()], comparators=texts):
            return texts
        case ast.Compare(left=ast.Call() | ast.Attribute(attr="hint") as text, comparators=[other]):
            is_literal = isinstance(other, ast.Constant) and isinstance(other.value, str)
            return [text] if is_literal or (isinstance(other, ast.Name) and other.id.isupper()) else []
    return []


def offenders(source):
    """Yield the names of the functions that search or edit a message."""
    for function in ast.walk(ast.parse(source)):
        if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            nodes = list(ast.walk(function))
            aliases = {
                ast.unparse(node.targets[0])
                for node in nodes
                if isinstance(node, ast.Assign) and is_message(node.value, ())
            }
            if any(is_message(text, aliases) for node in nodes for text in examined_by(node)):
                yield function.name


@pytest.mark.slow
def test_no_code_searches_or_edits_a_message():
    found = {
        f"{path.relative_to(PACKAGE)}:{function}"
        for path in PACKAGE.rglob("*.py")
        for function in offenders(path.read_text())
    }
    allowed = {place for places in EXCEPTIONS.values() for place in places}
    assert found == allowed, "put the fact in an attribute, or the other wording in a Hint"


@pytest.mark.parametrize(
    "code",
    [
        "RECOVERY in error.hint",
        "'quorum' not in str(error).lower()",
        "str(error) == NOBODY_ANSWERED",
        "error.hint.replace('--slot', '--at')",
        "rollback_advice(nodes).partition('. ')",
        "obstacle.text.startswith('cannot')",
        "re.sub('a', 'b', hint)",
        "text = str(error); text.removeprefix('no ')",
    ],
)
def test_the_check_finds_each_kind_of_violation(code):
    assert list(offenders(f"def wrong(): {code}")) == ["wrong"]
