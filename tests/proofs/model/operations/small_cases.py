"""Small cases in which a planted bug shows after a few steps; many begin in the middle of an operation."""

from tests.proofs.model.operations.cases import CI, Case, Fate, Past, elect, query, recall, transfer

_WON = Past(elect("P", 2), ((0, 1, 2),))
_RECALLED = Past(recall("S"), ((0, 1),))
_STANDING = Past(elect("P", 2), ((0, 1),), Fate.STAYS)
_E, _Q, _R = elect("E", 0), query("Q"), recall("R")

_FOR_1 = Past(elect("P", 2, slot="1"), ((0, 1, 2),))
_FOR_2 = Past(elect("P", 2, slot="2"), ((0, 1, 2),))

SLOT_UNKNOWN_TO_ONE = Case(
    "an election for a slot that is taken, unknown to one voter",
    3,
    (elect("E", 0, slot="1"),),
    (_FOR_1, _RECALLED),
)
SLOT_AND_RECALL = Case(
    "an election for a taken slot, and a recall", 3, (elect("E", 0, slot="1"), _R), (_FOR_1,)
)
OLDER_SLOT = SLOT_UNKNOWN_TO_ONE._replace(name="an election for an older slot", past=(_FOR_2, _RECALLED))
NEXT_SLOT = Case("an election for the next slot", 3, (elect("E", 0, slot="2"),), (_FOR_1, _RECALLED))
TRANSFER = Case("a transfer", 3, (transfer("T", 0),), (_WON,))
GUARDED_TRANSFER = Case("a transfer in another term", 3, (transfer("T", 0, term=3),), (_WON,))
TRANSFER_AFTER_SLOT = Case("a transfer of a role that is held for a slot", 3, (transfer("T", 0),), (_FOR_1,))
TWO_ELECTIONS = Case("two elections", 3, (elect("E0", 0), elect("E1", 1)))
TWO_ELECTIONS_OF_FOUR = TWO_ELECTIONS._replace(name="two elections among four", n=4)
ONE_ELECTION = Case("one election", 3, (_E,))
ELECTION_AND_RECALL = Case("an election and a recall", 3, (_E, _R))
MISSED_RECALL = Case("an election where one voter missed the recall", 3, (_E,), (_WON, _RECALLED))
QUERY_AFTER_MISSED_RECALL = Case("a query where one voter missed the recall", 3, (_Q,), (_WON, _RECALLED))
ONE_EMPTY_VOTER = Case(
    "an election where one voter knows nothing", 3, (_E,), (Past(elect("P", 2), ((0, 1),)), _RECALLED)
)
FIVE_VOTERS = Case(
    "five voters, one stale and one that knows nothing", 5, (_E,), (_WON, Past(recall("S"), ((0, 1, 3),)))
)
OUTLIVED = Case(
    "a candidate that is still active after its recall and the next election",
    3,
    (),
    (_STANDING, _RECALLED, Past(elect("W", 1), ((0, 1, 2),))),
)
UNDONE = Case(
    "a candidate with a second ballot, after its recall",
    3,
    (),
    (Past(elect("P", 2, 2), ((0, 1),), Fate.STAYS), _RECALLED),
)
TAKEN_TERM = Case(
    "a candidate with a second ballot and one vote, and a rival",
    3,
    (elect("W", 1),),
    (Past(elect("P", 2, 2), ((2,),), Fate.STAYS),),
)
SPLIT_VOTE = Case(
    "three votes of four, and a rival",
    4,
    (),
    (Past(elect("E", 0), ((3,),), Fate.STAYS), Past(elect("P", 2), ((0, 1, 2),), Fate.STAYS)),
)


REPLAYED = Case(
    "two elections on the accept of a recaller that died",
    3,
    (elect("E0", 0), elect("E1", 1)),
    (Past(recall("S", hints=False), ((0, 1), (0,)), Fate.DIES),),
)
PENDING_VACANCY = Case(
    "an election on a vacancy that one voter has",
    3,
    (_E,),
    (Past(elect("P", 2), ((1, 2),)), Past(recall("S", hints=False), ((0, 1), (0,)), Fate.DIES)),
)
OVERTAKEN_RECALL = Case(
    "a recall of two ballots whose first accept reached one voter",
    3,
    (),
    (_WON, Past(recall("R", 2, hints=False), ((0, 1), (0,)), Fate.STAYS)),
)
OVERTAKEN_TRANSFER = Case(
    "a transfer of two ballots whose first accept reached one voter, and a rival",
    3,
    (transfer("U", 1),),
    (_WON, Past(transfer("T", 0, 2), ((0, 1), (0,)), Fate.STAYS)),
)
LOWER_BALLOT = Case(
    "two votes, a recall with a lower ballot, and a successor",
    3,
    (elect("W", 1),),
    (Past(recall("R", hints=False), ((2,),), Fate.STAYS), _STANDING),
)
SECOND_AT_ONE_VOTER = Case(
    "a candidate whose vote came second at one voter, and a query",
    3,
    (_Q,),
    (Past(elect("X", 1), ((0,),), Fate.DIES), Past(elect("E", 0), ((1, 0),), Fate.STAYS)),
)
COMPLETED_BY_RIVAL = Case(
    "two votes of five, and a rival that began to complete them",
    5,
    (),
    (Past(elect("E", 0), ((0, 1),), Fate.STAYS), Past(elect("W", 4), ((2, 0, 1), (2, 3)), Fate.DIES)),
)

USE_AND_RECALL = next(case for case in CI if case.name == "use+recall")
