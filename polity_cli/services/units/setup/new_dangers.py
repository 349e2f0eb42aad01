"""Refuses a definition that introduces a danger (`dropins/dangers.py`), but never an existing service.

Refusing a repeated command or another standby would not remove the danger. It would only leave the service
without a standby, perhaps while a node is being replaced.
"""

from collections.abc import Iterator, Sequence

from polity_cli.core.client.session import Session
from polity_cli.core.consensus.uses import Kind
from polity_cli.core.operations import uses
from polity_cli.core.operations.reports import read_reports
from polity_cli.core.operations.retirement import silent_nodes
from polity_cli.core.wire.fence import Fence
from polity_cli.core.wire.managed_services import managed_services_by_role
from polity_cli.errors import BadInput
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.dropins import inspection
from polity_cli.services.units.dropins.dangers import Danger, dangers_of
from polity_cli.services.units.managed_service import ManagedService
from polity_cli.system.clock import Deadline


def check(
    session: Session,
    service: ManagedService,
    definition: Definition,
    dangers: Sequence[Danger],
    deadline: Deadline,
) -> None:
    """Raise BadInput unless the service already has each danger on some node. Raises PolityError."""
    if not dangers:
        return
    existing = set(_definitions_in_cluster(session, definition, deadline))
    if service.command():
        existing.add(_basics(service.definition().units, service.definition().fence))
    known = {danger.subject for old in existing for danger in dangers_of(old, inspection.look(old.units))}
    new = [danger for danger in dangers if danger.subject not in known]
    if new:
        raise BadInput(f"nothing was changed: {new[0].text}", hint=new[0].hint)


def _definitions_in_cluster(
    session: Session, definition: Definition, deadline: Deadline
) -> Iterator[Definition]:
    role = session.name_of(definition.role, deadline=deadline)
    reports = read_reports(session, roles=[role])
    works = managed_services_by_role(reports).get(role, {}).values()
    for work in works:
        yield _basics([member for member in work.members if "/" not in member], work.fence)
    if not works and silent_nodes(session, reports, deadline):
        use = uses.read(session, role, deadline)
        if use is not None and use.kind is Kind.SERVICE:  # its nodes are down, so assume that they agree
            yield _basics(definition.units, definition.fence)


def _basics(units: Sequence[str], fence: str | None) -> Definition:
    """Return a definition with only what a report shows, which does not include whether `none` was chosen."""
    return Definition("", tuple(units), fence=None if fence == Fence.NONE else fence or None)
