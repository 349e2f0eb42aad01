"""Determines an operation's result from the role's current tenure, or else the tenure to propose next.

An abandoned attempt may still take effect. So the operation keeps the lowest and the highest term that such
attempts proposed (`pending`), and uses one claim for all attempts, by which it recognises its own success. If
the current term is above the lowest pending term, the operation's tenure may have come and gone, so the
outcome is unknown. The exception is a current tenure of the very next term, because that tenure names the
claim of its predecessor.
"""

from polity_cli.core.consensus import tally
from polity_cli.core.consensus.messages import Register
from polity_cli.core.consensus.names import composed
from polity_cli.core.consensus.operation import OperationPhase, Order, Proposer, Purpose, Verdict
from polity_cli.core.consensus.slot import NO_SLOT
from polity_cli.core.consensus.tally import Chosen
from polity_cli.core.consensus.tenure import Tenure

DONE = {
    Purpose.ELECT: Verdict.WON,
    Purpose.RECALL: Verdict.RECALLED,
    Purpose.TRANSFER: Verdict.TRANSFERRED,
    Purpose.USE: Verdict.USED,
    Purpose.FORGET: Verdict.FORGOTTEN,
}
"""The verdict of each operation that has changed the role."""


def local_vacancy(local: Register | None) -> Chosen | None:
    """Return the vacancy that a candidate can fill according to its node's own ledger, if there is one.

    The vacancy must be accepted at a classic ballot, with nothing newer confirmed.
    """
    if local is None or local.accepted.is_fast or not local.tenure.is_vacant:
        return None
    if local.confirmed_ballot > local.accepted:
        return None
    return Chosen(local.accepted, local.tenure)


def pending_terms(op: Proposer) -> tuple[int, int] | None:
    """Return the lowest and the highest term that this operation proposed and that may still be chosen."""
    terms = list(op.pending or ())
    if op.phase is OperationPhase.ACCEPT:
        terms += [t.term for t in (op.stood, op.proposal) if t is not None and t.claim == op.order.claim]
    elif op.phase is OperationPhase.STAND:
        assert op.stood is not None
        if not tally.is_void(dict(op.states), op.voter_list, op.ballot, op.stood):
            terms.append(op.stood.term)
    return (min(terms), max(terms)) if terms else None


def verdict(op: Proposer, current: Tenure) -> Verdict | None:
    """Return the verdict for the current tenure, or None if the operation must still change it."""
    order = op.order
    if order.purpose is Purpose.QUERY:
        return Verdict.ANSWER
    if order.purpose is Purpose.USE:
        if (current.claim, current.term) != (order.claim, order.term):
            return Verdict.GUARD  # the tenure is over, so it cannot use the slot any more
        if current.slot == order.slot != current.after_slot:
            return Verdict.USED
        return Verdict.TAKEN if current.has_had(order.slot) else None
    if own_tenure(order, current) is not None:
        return DONE[order.purpose]
    pending = None if has_lost_its_term(op, current) else op.pending
    if pending is not None and current.term > pending[0]:
        return Verdict.UNKNOWN
    if order.purpose is Purpose.ELECT:
        if current.holder == order.node:
            return Verdict.HELD
        if not current.is_vacant:
            return Verdict.LOST
        # The vacancy has the lowest pending term. A tenure that was proposed for a higher term may have come
        # before the vacancy.
        if pending is not None and current.term >= pending[0]:
            return Verdict.UNKNOWN
        if current.has_had(order.slot):
            return Verdict.TAKEN
        return None if order.fills_vacancy else Verdict.VACANT
    if order.purpose is Purpose.FORGET:
        if current.is_vacant:
            return Verdict.VACANT if current.is_unused else None
        return Verdict.GUARD
    if current.is_vacant:
        return Verdict.VACANT
    if order.purpose is Purpose.TRANSFER and current.holder == order.to and not order.anew:
        return Verdict.HELD
    if order.keeps_pause and current.stands_for_pause:
        return Verdict.GUARD
    is_holder = order.holder is None or composed(order.holder) == composed(current.holder or "")
    is_unchanged = order.term in (None, current.term) and order.if_slot in (None, current.slot)
    return None if is_holder and is_unchanged else Verdict.GUARD


def own_tenure(order: Order, current: Tenure) -> Tenure | None:
    """Return the tenure that this operation created, if it is `current` or `current` refers to its claim.

    A vacancy names the claim of the previous holder, and a tenure with a holder also names the claim of the
    vacancy that it fills. So a recall still finds its vacancy after the next election, and a transfer still
    finds its holder during the next vacancy and the tenure that fills that vacancy. An election does not
    count a past tenure as won, because that term is over.
    """
    if current.claim == order.claim:
        # The claim of a `polity run` process has only 32 random bits, so a competitor could have the same
        # one.
        return current if current.holder in (None, order.to or order.node) else None
    if not current.is_vacant and current.claim_before == order.claim:
        return current.vacancy_before()
    if order.purpose is Purpose.TRANSFER and current.after.endswith(order.claim):
        # The vacancy has kept the newest slot. It does not tell whether this tenure used that slot, nor the
        # claim of the holder before the transfer.
        vacancy = current if current.is_vacant else current.vacancy_before()
        return Tenure(vacancy.term - 1, order.to, order.claim, order.claim, vacancy.slot, vacancy.slot)
    return None


def has_lost_its_term(op: Proposer, current: Tenure) -> bool:
    """Return whether another operation got the only term that earlier attempts of this election proposed.

    The current tenure shows this by naming another claim as its predecessor. That is certain only if
    `current` is chosen, or will be by the time the operation reports its outcome. The election can then
    continue. A recall cannot continue, because it was not meant for a later holder.
    """
    if (
        op.pending is None
        or op.order.purpose is not Purpose.ELECT
        or current.claim_before in (b"", op.order.claim)
    ):
        return False
    lowest, highest = op.pending
    return lowest == highest == current.term - 1


def applied(order: Order, current: Tenure) -> Tenure:
    """Return the tenure that the operation proposes to follow the current tenure."""
    match order.purpose:
        case Purpose.ELECT:
            slot = NO_SLOT if order.leaves_slot_free else order.slot
            return current.filled_by(order.node, order.claim, slot)
        case Purpose.USE:
            return current._replace(slot=order.slot)
        case Purpose.RECALL:
            return current.emptied(order.claim, released=order.released, spares_slot=order.leaves_slot_free)
        case Purpose.FORGET:
            return current.forgotten(order.claim)
        case _:
            return current.transferred(order.to, order.claim)
