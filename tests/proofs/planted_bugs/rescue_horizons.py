"""Bugs in the horizon and the floor of a rescue. `model/rescues/cases.py` has the case that finds each."""

from polity_cli.core.consensus import group_rescue, horizon, rescue
from polity_cli.core.consensus.ballot import ZERO
from polity_cli.core.consensus.term_floor import floor_of


def a_group_rescue_creates_no_horizon(patch):
    shipped = rescue.rescue
    patch.setattr(rescue, "rescue", lambda *args, **options: shipped(*args, **options | {"is_group": False}))


def new_voters_get_no_horizon(patch):
    patch.setattr(horizon.NextHorizon, "sent_in", lambda self, voter_list: ZERO)


def the_lowest_horizon_is_passed_on(patch):
    patch.setattr(horizon, "merged", min)


def a_change_raises_the_horizon(patch):
    def sent_in(self, voter_list):
        raised = self.ballot._replace(round=self.ballot.round + 25)
        return raised if voter_list.is_joint else ZERO

    patch.setattr(horizon.NextHorizon, "sent_in", sent_in)


def a_second_rescue_ignores_the_floor(patch):
    patch.setattr(group_rescue, "highest_floor", lambda census: 0)


def the_oldest_survivor_sets_the_floor(patch):
    patch.setattr(group_rescue, "highest_floor", lambda census: min(map(floor_of, census.clusters)))


def a_known_role_jumps_from_below_the_floor(patch):
    def decided(role, register, ballot, claim, floor, jump, shipped=rescue._decided):
        return shipped(role, register, ballot, claim, 0, jump)

    patch.setattr(rescue, "_decided", decided)


def a_permanent_voter_drops_the_floor(patch):
    def without_floor(*args, shipped=rescue.rescue, **options):
        return shipped(*args, **options if options["is_group"] else options | {"floor": 0})

    patch.setattr(rescue, "rescue", without_floor)


def the_first_survivor_has_the_newest_register(patch):
    patch.setattr(rescue, "_merge", lambda role, one, other: one)


def a_rescue_revives_forgotten_roles(patch):
    patch.setattr(rescue, "FORGOTTEN", b"")
