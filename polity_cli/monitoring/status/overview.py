"""Condenses the problems for `polity status` and the status page, which have room for only a few.

JSON, the metrics and the notifications keep one problem for each role.
"""

from collections import defaultdict
from collections.abc import Callable, Hashable, Sequence

from polity_cli.monitoring.status.kinds import ProblemKind
from polity_cli.monitoring.status.work import Level, Problem, Work, few

MAX_ENTRIES = 8
"""How many entries fit on one screen. `FIRST_PROBLEMS` in page.js has the same value."""
_MIN_MERGED = 3
"""Fewer similar problems keep their own entries, each with the exact command to run."""


def overview(work: Work) -> list[Problem]:
    """Return the problems in the order in which to read them, with similar ones merged into one entry."""
    entries = _merged(work.problems, lambda problem: problem.down_holder, _entry_for_node)
    if len(entries) > MAX_ENTRIES:
        entries = _merged(entries, _kind_of_role_warning, _entry_for_kind)
    if work.down_nodes or len(entries) > MAX_ENTRIES:
        # Whoever repairs the errors must know first that stopping another voter would stop everything.
        entries.sort(key=lambda problem: problem.kind != ProblemKind.NO_SPARE)
    return entries


def _merged(
    problems: Sequence[Problem],
    key_of: Callable[[Problem], Hashable],
    merge: Callable[[Sequence[Problem]], Problem],
) -> list[Problem]:
    """Replace each large group of problems with one entry, in the place of its first. None is no group."""
    groups = defaultdict(list)
    for problem in problems:
        groups[key_of(problem)].append(problem)
    entries = []
    for problem in problems:
        key = key_of(problem)
        if key is None or len(groups[key]) < _MIN_MERGED:
            entries.append(problem)
        elif problem is groups[key][0]:
            entries.append(merge(groups[key]))
    return entries


def _kind_of_role_warning(problem: Problem) -> Hashable:
    if problem.level is Level.ERROR or problem.role is None or problem.down_holder:
        return None
    return problem.kind, problem.node


def _entry_for_node(problems: Sequence[Problem]) -> Problem:
    node = problems[0].down_holder
    text = f"{node} is down, but still holds {few(_roles_of(problems))}"
    if errors := [problem for problem in problems if problem.level is Level.ERROR]:
        text += f"; not running: {few(_roles_of(errors))}"
    hint = "`polity status --all` shows the next step for each role"
    return problems[0]._replace(role=None, text=text, hint=hint, node=node)


def _entry_for_kind(problems: Sequence[Problem]) -> Problem:
    first, *others = problems
    return first._replace(text=f"{first.text}; similar warnings for {few(_roles_of(others))}")


def _roles_of(problems: Sequence[Problem]) -> list[str]:
    return list(dict.fromkeys(problem.role for problem in problems if problem.role))
