"""Bugs in what a tenure remembers, such as slots, and in transfers."""

import pytest

from polity_cli.core.consensus import verdicts
from polity_cli.core.consensus.operation import OperationPhase, Order, Proposer, Purpose, Verdict
from polity_cli.core.consensus.tenure import Tenure
from tests.proofs.model.operations.small_cases import (
    GUARDED_TRANSFER,
    NEXT_SLOT,
    OLDER_SLOT,
    OVERTAKEN_RECALL,
    OVERTAKEN_TRANSFER,
    SLOT_AND_RECALL,
    SLOT_UNKNOWN_TO_ONE,
    TRANSFER,
    TRANSFER_AFTER_SLOT,
    USE_AND_RECALL,
)
from tests.proofs.planted_bugs.checks import ModelCheck, RandomSchedules
from tests.proofs.planted_bugs.registry import bug

Patch = pytest.MonkeyPatch


@bug(ModelCheck(OVERTAKEN_RECALL, "S3"))
def a_vacancy_has_no_claim(patch: Patch) -> None:
    """A recall does not recognise the vacancy that it made."""
    patch.setattr(Tenure, "emptied", lambda self, claim, **_: Tenure(self.term + 1, None, b"", self.claim))


@bug(ModelCheck(OVERTAKEN_TRANSFER, "S3"))
def a_transfer_takes_any_later_term_for_its_own(patch: Patch) -> None:
    shipped = verdicts.own_tenure

    def own_tenure(order: Order, current: Tenure) -> Tenure | None:
        if order.purpose is Purpose.TRANSFER and current.term >= 3:
            return Tenure(3, order.to, order.claim)
        return shipped(order, current)

    patch.setattr(verdicts, "own_tenure", own_tenure)


@bug(ModelCheck(SLOT_AND_RECALL, "S6"), RandomSchedules("5"))
def a_vacancy_forgets_the_slot(patch: Patch) -> None:
    patch.setattr(Tenure, "emptied", lambda self, claim, **_: Tenure(self.term + 1, None, claim, self.claim))


@bug(ModelCheck(NEXT_SLOT, "S6"), RandomSchedules("5"))
def votes_forget_the_slot_of_the_vacancy(patch: Patch) -> None:
    shipped = Tenure.filled_by

    def filled_by(self: Tenure, node: str, claim: bytes, slot: str = "") -> Tenure:
        return shipped(self, node, claim, slot)._replace(after_slot="")

    patch.setattr(Tenure, "filled_by", filled_by)


@bug(ModelCheck(SLOT_UNKNOWN_TO_ONE, "S3"), RandomSchedules("4"))
def slots_are_not_compared(patch: Patch) -> None:
    patch.setattr(Tenure, "has_had", lambda self, slot: False)


@bug(ModelCheck(OLDER_SLOT, "S6"), RandomSchedules("4"))
def only_the_newest_slot_counts_as_taken(patch: Patch) -> None:
    patch.setattr(Tenure, "has_had", lambda self, slot: slot != "" and slot == self.slot)


@bug(ModelCheck(GUARDED_TRANSFER, "S3"), RandomSchedules("3"))
def a_transfer_ignores_its_guards(patch: Patch) -> None:
    shipped = verdicts.verdict

    def evaluate(c: Proposer, current: Tenure) -> Verdict | None:
        verdict = shipped(c, current)
        is_transfer = c.order.purpose is Purpose.TRANSFER
        return None if is_transfer and verdict is Verdict.GUARD else verdict

    patch.setattr(verdicts, "verdict", evaluate)


@bug(ModelCheck(TRANSFER, "S2"), RandomSchedules("3"))
def a_transfer_makes_the_next_term(patch: Patch) -> None:
    def transferred(self: Tenure, node: str, claim: bytes) -> Tenure:
        return Tenure(self.term + 1, node, claim, self.claim + self.after[:8], self.slot, self.slot)

    patch.setattr(Tenure, "transferred", transferred)


@bug(ModelCheck(TRANSFER, "S2"))
def a_transfer_does_not_name_the_tenure_before(patch: Patch) -> None:
    shipped = Tenure.transferred

    def transferred(self: Tenure, node: str, claim: bytes) -> Tenure:
        return shipped(self, node, claim)._replace(after=claim)

    patch.setattr(Tenure, "transferred", transferred)


@bug(ModelCheck(TRANSFER_AFTER_SLOT, "S6"))
def a_transfer_forgets_the_slot(patch: Patch) -> None:
    shipped = Tenure.transferred

    def transferred(self: Tenure, node: str, claim: bytes) -> Tenure:
        return shipped(self, node, claim)._replace(slot="", after_slot="")

    patch.setattr(Tenure, "transferred", transferred)


@bug(ModelCheck(USE_AND_RECALL, "S"))
def a_slot_is_used_in_whatever_tenure_there_is(patch: Patch) -> None:
    shipped = verdicts.verdict

    def evaluate(c: Proposer, current: Tenure) -> Verdict | None:
        verdict = shipped(c, current)
        return None if c.order.purpose is Purpose.USE and verdict is Verdict.GUARD else verdict

    patch.setattr(verdicts, "verdict", evaluate)


@bug(ModelCheck(USE_AND_RECALL, "S3"))
def a_slot_counts_as_used_when_the_role_is_still_held(patch: Patch) -> None:
    shipped = verdicts.verdict

    def evaluate(c: Proposer, current: Tenure) -> Verdict | None:
        verdict = shipped(c, current)
        has_recovered = c.order.purpose is Purpose.USE and c.phase is OperationPhase.PREPARE
        return Verdict.USED if has_recovered and verdict is None else verdict

    patch.setattr(verdicts, "verdict", evaluate)
