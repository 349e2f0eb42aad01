"""What a list of all roles shows of the role: the voters' own lists, page by page, merged as shipped."""

from collections.abc import Mapping
from itertools import product

from polity_cli.core.consensus import listing
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.ballot import ZERO
from polity_cli.core.consensus.tenure import VOTER_LIST, Tenure
from polity_cli.core.consensus.voter_list import VoterList
from tests.proofs.model.reconfiguration.voters import Voter, Voters
from tests.proofs.model.ways import Ways
from tests.proofs.simulator.faults import Route
from tests.proofs.simulator.voter_lists import POLITY, ROLE

_ATTEMPT = b"a list.."


class Lists:
    def __init__(self, voters: Voters, ways: Ways) -> None:
        self._voters, self._ways = voters, ways
        self._replies: dict[object, m.Reply | None] = {}
        self._shown: dict[object, set[Tenure | None]] = {}

    def shown(self, record: VoterList, quorum: Mapping[bytes, Voter]) -> set[Tenure | None]:
        """All that a list may show, by whichever way each voter answers; None if it lacks the role.

        A list that leaves the role open shows nothing.
        """
        key = (record.epoch, *((voter, it.stored, it.voter_list) for voter, it in quorum.items()))
        known = self._shown.get(key)
        if known is None:
            known = self._shown[key] = set()
            read = m.Read(_ATTEMPT, POLITY, record.epoch, VOTER_LIST)
            plain = [
                v for v, it in quorum.items() if self._ask(it, read, self._ways[0]).confirmed_ballot == ZERO
            ]
            for routes in product(self._ways, repeat=len(quorum)):
                page = self._page_of_the_role(record, quorum, routes, plain)
                if ROLE not in page.unsettled:
                    known.add(page.tenures.get(ROLE))
        return known

    def _page_of_the_role(
        self, record: VoterList, quorum: Mapping[bytes, Voter], routes: Ways, without_horizon: list[bytes]
    ) -> listing.Listing:
        after = ""
        while True:
            query = m.ListRegisters(_ATTEMPT, POLITY, record.epoch, after)
            answers = [
                self._ask(it, query, route)._replace(voter=voter)
                for (voter, it), route in zip(quorum.items(), routes, strict=True)
            ]
            page = listing.read(answers, record, without_horizon)
            assert page is not None
            if page.cut is None or page.cut >= ROLE:
                return page
            after = page.cut

    def _ask(self, voter: Voter, query: m.Query, route: Route) -> m.Reply:
        key = (voter.epoch, voter.stored, voter.voter_list, type(query), query, route)
        if key not in self._replies:
            self._replies[key] = self._voters.answer(voter, query, route)
        reply = self._replies[key]
        assert reply is not None
        return reply
