"""The list without vacant roles stays correct while voters miss messages, and commands are left unfinished.

It never omits a role that one tenure holds before and after the request, and never shows an outdated tenure.
"""

from contextlib import suppress
from random import Random

import pytest

from polity_cli.core.consensus import active_roles
from polity_cli.core.consensus.messages import Accept, ListRegisters
from polity_cli.core.consensus.tenure import VACANT
from polity_cli.core.operations.active_roles import read_active
from polity_cli.core.voter import active_names, handler
from polity_cli.core.wire.frames import REPLY_BYTES
from polity_cli.errors import NoQuorum
from polity_cli.system.clock import Deadline
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulator.memory_ledger import MemoryLedger

pytestmark = pytest.mark.slow
VOTERS = "n1", "n2", "n3"


def simulate(cluster, seeds=range(150)):
    cluster.message_bytes = REPLY_BYTES
    for seed in seeds:
        rng, role, known = Random(seed), f"role-{seed}", VACANT

        def session(rng=rng):
            node, absent = rng.sample(VOTERS, 2)
            cluster.down = {absent}
            return cluster.session(node)

        def lose_another_voter(message, rng=rng):
            if isinstance(message, Accept) and rng.random() < 0.3:
                cluster.down |= {rng.choice(VOTERS)}

        for _ in range(4):
            cluster.on_ask = lose_another_voter
            operation = session().elect if known.is_vacant else session().recall
            with suppress(NoQuorum):
                known = operation(role, deadline=Deadline(2)).tenure or known
            cluster.on_ask = lambda message: None

            listed = read_active(session(), Deadline(15)).get(role)
            if listed is not None and listed.term < known.term:
                raise Violation(f"outdated: seed {seed} lists {listed} after {known}")
            if listed is None and not known.is_vacant and session().tenure_of(role) == known:
                raise Violation(f"omitted: seed {seed} lacks {known}")
        cluster.down = set()
        cluster.session("n1").recall(role)


def test_the_list_is_correct(simulated):
    simulate(simulated(3))


def test_a_voter_that_trusts_a_proposed_vacancy_is_found(simulated, monkeypatch):
    def busy_roles(ledger, after="", limit=-1):
        return {role for role, register in ledger.registers(after, -1) if not register.tenure.is_vacant}

    monkeypatch.setattr(MemoryLedger, "busy_roles", busy_roles)
    with pytest.raises(Violation, match=r"^omitted"):
        simulate(simulated(3))


def simulate_pages(cluster, monkeypatch, seeds=range(30)):
    """Each page of a list has two roles, and is answered by another quorum."""
    monkeypatch.setattr(handler, "_MAX_LISTED_ROLES", 2)
    cluster.message_bytes = REPLY_BYTES
    for role in "abc":
        cluster.session("n1").elect(role)
    for seed in seeds:
        rng, role = Random(seed), f"role-{seed}"

        def change_the_quorum(message, rng=rng):
            if isinstance(message, ListRegisters):
                cluster.down = {rng.choice(VOTERS)}

        node, absent = rng.sample(VOTERS, 2)
        cluster.down = {absent}
        held = cluster.session(node).elect(role).tenure
        cluster.on_ask = change_the_quorum
        if read_active(cluster.session("n4"), Deadline(60)).get(role) != held:
            raise Violation(f"omitted: seed {seed} lacks {held}")
        cluster.on_ask, cluster.down = lambda message: None, set()
        cluster.session("n1").recall(role)


def test_a_list_of_several_pages_is_correct(simulated, monkeypatch):
    simulate_pages(simulated(3, 4), monkeypatch)


def test_a_voter_that_takes_later_pages_only_from_its_cache_is_found(simulated, monkeypatch):
    page = active_names.page

    def cached_page(ledger, kind, after, limit):
        names = page(ledger, kind, after, limit)
        return [name for name in names if name in ledger.short_lists[kind]]

    monkeypatch.setattr(active_names, "page", cached_page)
    with pytest.raises(Violation, match=r"^omitted"):
        simulate_pages(simulated(3, 4), monkeypatch)


def test_a_reader_that_needs_no_quorum_for_a_role_is_found(simulated, monkeypatch):
    def read(answers, voter_list, after, cut):
        registers = sorted(
            (pair for answer in answers for pair in answer.registers), key=lambda pair: pair[1].accepted
        )
        return active_roles.ActivePage({role: register.tenure for role, register in registers}, {})

    monkeypatch.setattr(active_roles, "read", read)
    with pytest.raises(Violation, match=r"^outdated"):
        simulate(simulated(3))
