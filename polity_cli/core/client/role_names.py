"""Resolves role names by querying the voters (see `resolver.py`), and validates the names of new roles.

An election is never redirected to a role that looks the same, because two nodes that type the same name could
then each win a role: the look-alike may be forgotten between the two elections. Instead, an election that
would create a second role fails with an error that shows the existing one. It is harmless if only some nodes
refuse, because every election that does take place uses exactly the typed name.
"""

from collections.abc import Collection, Iterator
from contextlib import suppress

from polity_cli.core.client import queries
from polity_cli.core.client.broadcast import Broadcaster
from polity_cli.core.client.explain import error_of
from polity_cli.core.client.ledger_reader import LedgerReader
from polity_cli.core.client.records import VoterListRecords
from polity_cli.core.client.resolver import Resolver, current_form
from polity_cli.core.client.run_operation import run_operation
from polity_cli.core.consensus.names import is_quoted, look_alikes, starts_of
from polity_cli.core.consensus.operation import Order, Outcome, Purpose, Verdict
from polity_cli.core.consensus.tenure import Tenure, check_visible
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.transport.port import ANSWER_S
from polity_cli.errors import BadInput, NoQuorum
from polity_cli.system.clock import Deadline
from polity_cli.system.shell import shell_word


class RoleNames:
    """Maps the names that people type to the names that the voters know. `node` is this node's name."""

    def __init__(
        self,
        voters: Broadcaster,
        records: VoterListRecords,
        ledger: LedgerReader,
        node: str,
        spellings: dict[str, str],
    ) -> None:
        self._voters = voters
        self._records = records
        self._ledger = ledger
        self._node = node
        self.spellings = spellings
        """Names as they were typed, and as the voters know them. Sessions may share this dictionary."""
        self._election_forms: dict[str, str] = {}
        """For a name that nodes have held in two forms: the form that is held, and the form for elections."""

    def all(self, deadline: Deadline) -> tuple[str, ...]:
        """Return every role that was ever decided, in byte order."""
        with self._records.tracking(deadline) as voter_list:
            return queries.list_roles(self._voters, voter_list, deadline=deadline)

    def for_elections(self, name: str) -> str:
        """Return the form of `name` that elections use. It differs only if nodes have held two forms."""
        return self._election_forms.get(name, name)

    def name_of(
        self,
        role: str,
        *,
        holder: str | None = None,
        forgets: bool = False,
        deadline: Deadline,
    ) -> str:
        """Return the name under which the voters know a role: `role`, or another form of the same name.

        For `holder` and `forgets` see `current_form`. Raises BadInput for a name with an invisible character,
        unless a node has held a role of that name.
        """
        if role in self.spellings:
            return self.spellings[role]
        resolver = Resolver(
            lambda: self._possible_forms(role, deadline), lambda form: self._tenure_of(form, deadline)
        )
        forms = resolver.held_forms(role)
        if not forms:
            check_visible(role, "role name")
        name = current_form(role, forms, holder=holder, forgets=forgets)
        if len(forms) > 1:
            self._election_forms[name] = next(iter(forms))
        # Do not cache ASCII names, because a long-running process may see any number of them.
        elif not role.isascii():
            self.remember_name(role, name)
        return name

    def remember_name(self, role: str, name: str) -> None:
        """Record the name under which the voters know a role, which saves asking them."""
        self.spellings |= {role: name, name: name}

    def _possible_forms(self, role: str, deadline: Deadline) -> Iterator[str]:
        """Yield names of the voters among which are all irregular forms of `role`."""
        voter_list = self._records.find(deadline)
        if voter_list is None:
            return
        irregular = queries.list_irregular(self._voters, voter_list, deadline=deadline)
        if irregular is not None:
            yield from irregular
            return
        for start in starts_of(role):
            yield from queries.list_roles(self._voters, voter_list, beyond_ascii=start, deadline=deadline)

    def _irregular_names(self, deadline: Deadline) -> Collection[str]:
        """Return the irregular role names and perhaps others, as far as this node can find them quickly."""
        stored = self._ledger.read(lambda ledger: ledger.irregular_roles(), None)
        if stored is not None:
            return stored
        deadline = deadline.within(ANSWER_S)  # with hooks alone, a long list takes many seconds
        with suppress(NoQuorum):
            with self._records.tracking(deadline) as voter_list:
                irregular = queries.list_irregular(self._voters, voter_list, deadline=deadline)
            return self.all(deadline) if irregular is None else sorted(irregular)
        return ()

    def _tenure_of(self, name: str, deadline: Deadline) -> Tenure:
        with self._records.tracking(deadline) as voter_list:
            order = Order(Purpose.QUERY, name, self._node, self._voters.rng.id())
            outcome = run_operation(self._voters, order, voter_list, local=None, deadline=deadline)
            return answered(name, outcome, voter_list)

    def meant_instead(self, role: str, outcome: Outcome, deadline: Deadline) -> str | None:
        """Return the role that a person probably meant, if an operation on `role` found that name unused.

        Programs that know the exact name of their role need not call this.
        """
        found_none = outcome.verdict in (Verdict.ANSWER, Verdict.VACANT)
        if found_none and outcome.tenure is not None and outcome.tenure.is_unused:
            return self._look_alike(role, deadline)
        return None

    def _look_alike(self, role: str, deadline: Deadline) -> str | None:
        resolver = Resolver(
            lambda: self._irregular_names(deadline), lambda name: self._tenure_of(name, deadline)
        )
        return resolver.look_alike(role)

    def check_new(self, role: str, deadline: Deadline) -> None:
        """Raise BadInput if an election would create `role`, although another role is probably meant.

        The voters are asked only if the name is in quotes, or if this node's own ledger has a role that looks
        like it. Otherwise the first election for each role would take longer.
        """
        if self._ledger.read(lambda ledger: not ledger.register(role).tenure.is_unused, False):
            return
        has_look_alike = self._ledger.read(lambda ledger: look_alikes(role, ledger.irregular_roles()), None)
        if not (is_quoted(role) or has_look_alike):
            return
        is_bootstrapped = self._records.find(deadline) is not None
        if is_bootstrapped and not self._tenure_of(role, deadline).is_unused:
            return
        if is_quoted(role):
            raise BadInput(
                f"the name of this new role is in quotes: {role}",
                hint="remove the quotes. Shells strip only straight quotes, and environment files often "
                "strip none",
            )
        other = self._look_alike(role, deadline)
        if other is not None:
            raise BadInput(
                f"no node has held {role} yet, but a role in use looks the same: {shell_word(other)}",
                hint="the existing name contains an invisible character, so copy it from this message into "
                "your command. To switch to the plain name, stop whatever uses the existing role, run "
                f"`polity resign {shell_word(other)}` on its holder, and run `polity forget "
                f"{shell_word(other)}`",
            )


def answered(role: str, outcome: Outcome, voter_list: VoterList) -> Tenure:
    """Return the tenure that a query has found. Raises the error of a query that failed."""
    error = error_of((Purpose.QUERY, role), outcome, voter_list)
    if error is not None or outcome.tenure is None:
        raise error or AssertionError("an answer without a tenure")
    return outcome.tenure
