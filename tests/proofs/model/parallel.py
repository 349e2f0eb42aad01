"""Explores several cases at once: a process for each order of a case's ballots."""

import multiprocessing
from collections.abc import Iterator, Sequence

from tests.proofs.model import operations, reconfiguration
from tests.proofs.model.ids import Order
from tests.proofs.model.operations.space import OperationSpace
from tests.proofs.model.operations.transitions import ALL, Assumptions
from tests.proofs.model.reconfiguration.space import ReconfigurationSpace
from tests.proofs.model.search import Result, StateSpace, explore

Case = operations.cases.Case | reconfiguration.cases.Case

CI: tuple[Case, ...] = (*operations.cases.CI, *reconfiguration.cases.CI)
FULL: tuple[Case, ...] = (*operations.cases.FULL, *reconfiguration.cases.FULL)
FLOORS = operations.cases.FLOORS | reconfiguration.cases.FLOORS
"""Fewer states than these mean that some are not explored."""


def space_of(case: Case, order: Order, *, traced: bool = False, assume: Assumptions = ALL) -> StateSpace:
    if isinstance(case, reconfiguration.cases.Case):
        return ReconfigurationSpace(case, order)
    return OperationSpace(case, order, traced=traced, assume=assume)


def explore_all(cases: Sequence[Case], *, processes: int) -> Iterator[tuple[Case, Order, Result]]:
    """Explore every order of every case, in this order."""
    jobs = [(case, order) for case in cases for order in case.orders()]
    # A process for each, so that its memory is free again afterwards.
    context = multiprocessing.get_context("forkserver")
    context.set_forkserver_preload([__name__])
    with context.Pool(processes, maxtasksperchild=1) as pool:
        for (case, order), result in zip(jobs, pool.imap(_explore, jobs, chunksize=1), strict=True):
            yield case, order, result


def _explore(job: tuple[Case, Order]) -> Result:
    """Explore without recording the way to each state; once more, with it, after a violation."""
    case, order = job
    result = explore(space_of(case, order), limit=case.limit)
    if result.violation:
        return explore(space_of(case, order, traced=True), traced=True, limit=case.limit)
    return result
