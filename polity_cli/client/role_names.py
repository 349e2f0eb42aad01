"""Finds the role that a name means, in whatever form people type it.

For letters such as `é` see `consensus/names.py`. Earlier versions also stored names with invisible
characters, as pasted from a web page. What people see and type reaches such a role too, unless a role is in
use under the typed name itself. That holds for queries, recalls and the like.

An election is never moved to the role that looks alike: two nodes that type the same name could then each win
a role. For nodes of earlier versions stand for the typed name as it is, and the other role may be forgotten
between the two elections. Instead, an election that would create a second role fails, and the error names the
first one. It does no harm if some nodes refuse it and others do not: each election that takes place is for
exactly the typed name.
"""

from collections.abc import Callable, Collection
from contextlib import suppress
from typing import TypeVar

from polity_cli.client.broadcast import deadline_of, left
from polity_cli.client.explain import error_of, shell_word
from polity_cli.client.local import current_form, only_look_alike
from polity_cli.client.node import DEFAULT_TIMEOUT_S, LocalNode
from polity_cli.consensus.electorate import Electorate
from polity_cli.consensus.names import (
    composed,
    forms_of,
    invisible_in,
    is_quoted,
    known_as,
    look_alikes,
    starts_of,
)
from polity_cli.consensus.operation import Order, Outcome, Purpose, Verdict
from polity_cli.consensus.tenure import Tenure, check_role, check_visible
from polity_cli.errors import BadInput, LedgerError, NoQuorum

T = TypeVar("T")


_LIST_S = 2.0
"""How long a user who cannot read the ledger waits for the names of all roles."""


class RoleNames(LocalNode):
    """A node that knows the names of the polity's roles."""

    def roles(self, *, timeout_s: float = DEFAULT_TIMEOUT_S) -> tuple[str, ...]:
        """Return every role that was ever decided, in byte order."""
        return self._query(
            lambda electorate, left_s: self.operations.list_roles(electorate, timeout_s=left_s), timeout_s
        )

    def tenure_of(self, name: str, *, timeout_s: float = DEFAULT_TIMEOUT_S, retry: bool = False) -> Tenure:
        """Return the tenure of a role that the voters have listed under exactly this name.

        Raises the errors of a query.
        """
        order = Order(Purpose.QUERY, name, self.node, self.operations.rng.id(), retry=retry)
        return self._query(
            lambda electorate, left_s: answered(
                name, self.operations.run(order, electorate, local=None, timeout_s=left_s), electorate
            ),
            timeout_s,
        )

    def name_of(
        self,
        role: str,
        *,
        holder: str | None = None,
        forgets: bool = False,
        timeout_s: float = DEFAULT_TIMEOUT_S,
    ) -> str:
        """Return the name under which the voters know a role: `role`, or another form of the same name.

        For `holder` and `forgets` see `current_form`. Raises BadInput for a name with an invisible character,
        unless a node has held a role of that name.
        """
        check_role(role)
        if role.isascii():
            return role
        if role in self._names:
            return self._names[role]
        tenures = self._forms(role, deadline_of(timeout_s))
        name = current_form(tenures, holder=holder, forgets=forgets)
        if name is None:
            name = composed(check_visible(role, "role name"))
        if len(tenures) < 2:
            self.remember_name(role, name)
        else:
            self._elected[name] = next(iter(tenures))
        return name

    def remember_name(self, role: str, name: str) -> None:
        """Note under which name the voters know a role, so that they are not asked."""
        self._names |= {role: name, name: name}

    def _forms(self, role: str, deadline: float) -> dict[str, Tenure]:
        """Return the forms of the role's name that nodes have held; the first one is for elections."""
        electorate = self._known_electorate(left(deadline))
        if electorate is None:
            return {}
        found: list[str] = []
        for start in starts_of(role):
            found += self.operations.list_roles(electorate, beyond_ascii=start, timeout_s=left(deadline))
        forms = forms_of(role, found)
        if forms == [composed(role)] and invisible_in(role) is None:
            return {}  # there is no other name to choose from
        tenures = {form: self.tenure_of(form, timeout_s=left(deadline)) for form in forms}
        # A name that was only asked for does not count: other voters may not know it.
        return {form: tenure for form, tenure in tenures.items() if tenure.term}

    def _node_named(self, name: str) -> str:
        """Return a node's name as Serf has it, although it was typed in another form or case."""
        if name == self.node:
            return name
        names = [node.name for node in self.members()]
        known = known_as(name, names)
        return known if known in names else check_visible(name, "node name")

    def on_meant_role(
        self, role: str, operation: Callable[[str], Outcome], *, timeout_s: float = DEFAULT_TIMEOUT_S
    ) -> tuple[str, Outcome]:
        """Run an operation on a role that a person has named; return the role's own name and the outcome.

        If no role is in use under that name, this runs the operation on the one that looks like it. So
        programs that know the name of their role do without this.
        """
        deadline = deadline_of(timeout_s)
        outcome = operation(role)
        found_none = outcome.verdict in (Verdict.ANSWER, Verdict.VACANT)
        if found_none and outcome.tenure is not None and outcome.tenure.is_unused:
            other = self._look_alike(role, deadline)
            if other is not None:
                return other, operation(other)
        return role, outcome

    def _look_alike(self, role: str, deadline: float) -> str | None:
        """Return the role in use that looks like `role`, as far as this node can find it quickly.

        Raises BadInput if there are several.
        """
        if invisible_in(role) is not None:
            return None  # a name with such a character was copied from a list of the roles
        known: Collection[str] = ()
        if self.ledger is not None:
            known = self.ledger.roles_beyond_ascii()
        else:
            with suppress(NoQuorum):  # with hooks alone, a long list takes many seconds
                known = self.roles(timeout_s=min(_LIST_S, left(deadline)))
        return only_look_alike(role, known, lambda name: self.tenure_of(name, timeout_s=left(deadline)))

    def _check_new(self, role: str, deadline: float) -> None:
        """Raise BadInput if an election for `role` would create it, but another role is probably meant.

        The voters are asked only if the name is in quotes, or if this node's own ledger has a role that looks
        like it. Otherwise the first election for each role would take longer.
        """
        ledger = self.ledger
        if ledger is not None and not ledger.register(role).tenure.is_unused:
            return
        has_twin = ledger is not None and bool(look_alikes(role, ledger.roles_beyond_ascii()))
        if not (is_quoted(role) or has_twin):
            return
        is_founded = self._known_electorate(left(deadline)) is not None
        if is_founded and not self.tenure_of(role, timeout_s=left(deadline)).is_unused:
            return
        if is_quoted(role):
            raise BadInput(
                f"the name of this new role is in quotes: {role}",
                hint="leave them out. Shells remove only straight quotes, and files of variables often none",
            )
        other = self._look_alike(role, deadline)
        if other is not None:
            raise BadInput(
                f"no node has held {role} yet, but a role in use looks the same: {shell_word(other)}",
                hint="its name has an invisible character: copy it from here. To use the plain name from now "
                f"on, empty that role first, and run `polity forget {shell_word(other)}`",
            )

    def note_on_case(self, role: str, won: Tenure) -> str:
        """Return a note if this tenure made a new role, and the name of another one differs only in case.

        Such a name is valid, so an election does not fail for it.
        """
        if self.ledger is None or won.term != 1:
            return ""
        name = composed(role)
        with suppress(LedgerError):  # the role is won all the same
            for other in map(composed, self.ledger.roles(limit=-1)):
                if other != name and other.lower() == name.lower():
                    return f"{role} is a new role beside {other}, because case matters in names"
        return ""

    def _query(self, ask: Callable[[Electorate, float], T], timeout_s: float) -> T:
        """Call `ask` with the electorate and the time left. Adopts a newer electorate that it meets."""
        deadline = deadline_of(timeout_s)
        electorate = self.electorate(timeout_s=timeout_s)
        answer = ask(electorate, left(deadline))
        self._adopt_newer(electorate)
        return answer


def answered(role: str, outcome: Outcome, electorate: Electorate) -> Tenure:
    """Return the tenure that a query has found. Raises the error of a query that failed."""
    error = error_of((Purpose.QUERY, role), outcome, electorate)
    if error is not None or outcome.tenure is None:
        raise error or AssertionError("an answer without a tenure")
    return outcome.tenure
