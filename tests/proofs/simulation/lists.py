"""Lists of all roles, by the shipped client on the simulated network, and a judge of what they show."""

from polity_cli.core.client import queries
from polity_cli.core.client.broadcast import Broadcaster
from polity_cli.core.consensus.machine import Randomness
from polity_cli.core.consensus.tenure import VACANT
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.errors import NoQuorum
from polity_cli.system.clock import Deadline
from tests.proofs.checkers.operation import Violation
from tests.proofs.simulation.checker import Checker

WAIT_LIMIT_S = 1.5


def list_roles(checker: Checker, home: str, known: VoterList, rng: Randomness) -> None:
    """List all roles from the node `home`, while all else goes on. Raises Violation for an untrue list.

    Each role must be shown with a tenure that was the newest chosen one at some instant since the list began.
    Lists leave out roles that nobody uses, so it is all the same how such a role is shown, or whether at all.
    """
    net = checker.net
    terms = {role: max((t.term for t in it.chosen.values()), default=0) for role, it in checker.roles.items()}
    checker.say(lambda: f"{home}: lists all roles")
    port = net.port(home)
    try:
        found = queries.list_holders(Broadcaster(port, rng=rng), known, deadline=Deadline(WAIT_LIMIT_S))
    except NoQuorum:
        found = None
    finally:
        port.close()
    if found is None:
        return
    tenures, unsettled = found
    checker.events["list"] += 1
    checker.say(lambda: f"{home}: LISTED {', '.join(f'{role} {it}' for role, it in tenures.items())}")
    for role in sorted(checker.roles.keys() - unsettled):
        shown = tenures.get(role, VACANT)
        since = [t for t in (VACANT, *checker.roles[role].chosen.values()) if t.term >= terms.get(role, 0)]
        if not any(it == shown or (it.is_unused and shown.is_unused) for it in since):
            raise Violation(f"S3: a list shows {role} as {shown}, and it was {', '.join(map(str, since))}")
