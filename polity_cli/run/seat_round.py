"""The order in which a run that does not wait tries the seats of its role."""

from polity_cli.client.seats import Seat, Seating, all_held
from polity_cli.client.session import Session
from polity_cli.errors import PolityError
from polity_cli.run.candidacy import HolderInDoubt
from polity_cli.run.openings import is_in_use


class SeatRound:
    """`untried` has the next seat first. A refused seat is not tried again, unless its holder is in doubt."""

    def __init__(self, *, takes_over: bool) -> None:
        self.untried: list[int] = []
        self.has_doubts = False
        self._takes_over = takes_over
        self._refused: set[int] = set()
        self._seats: dict[int, Seat] = {}
        """For each seat the latest holder that was seen, which the final error names."""

    def start(self, session: Session, seating: Seating) -> None:
        """Plan a round: this node's idle seats, vacant seats, seats of runs. Raises if there is no seat."""
        own, vacant, of_runs = [], [], []
        for seat in seating.seats:
            number, role, tenure = seat
            if not tenure.is_vacant or number not in self._seats:
                self._seats[number] = seat
            if number in self._refused:
                continue
            if tenure.is_vacant:
                vacant.append(number)
            elif tenure.holder == session.node:
                if not is_in_use(session, role):
                    own.append(number)
            elif self._takes_over and tenure.is_of_a_run:
                of_runs.append(number)
        self.untried, self.has_doubts = [*own, *vacant, *of_runs], False
        if not self.untried:
            seen = seating._replace(seats=list(self._seats.values()))
            raise all_held(session, seen, takes_over=self._takes_over)

    def move_on(self, why: PolityError) -> None:
        """Leave the current seat, which was refused."""
        number = self.untried.pop(0)
        if isinstance(why, HolderInDoubt):
            self.has_doubts = True
        else:
            self._refused.add(number)
