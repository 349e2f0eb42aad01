"""Checks that the peer still has the disk recorded as up to date, before this node discards any data."""

from polity_cli.core.client.session import Session
from polity_cli.core.operations.reports import alive_nodes, read_reports
from polity_cli.core.wire.mirrors import DiskMatch, MirrorState, has_mirror
from polity_cli.services.units.storage.mirror.rules import PeerCopy


def copy_on(session: Session, node: str, resource: str) -> PeerCopy:
    """Return what is known about the copy on `node`, which the mark names. Raises PolityError."""
    if node not in alive_nodes(session):  # it may even be a former name of this node
        return PeerCopy.UNKNOWN
    report = read_reports(session, [node], fresh_s=None).get(node)
    if report is None:
        # A node without `polity agent` never reports, so the mark is all the evidence there is. Its
        # supervisor refuses to connect if it finds that its disk does not match.
        return PeerCopy.CURRENT
    for work in report.work:
        if not (has_mirror(work) and work.mirror == resource):
            continue
        if work.mirror_state in (MirrorState.DOWN, MirrorState.DISKLESS):
            return PeerCopy.UNKNOWN
        match work.mirror_disk_match:
            case DiskMatch.CONFIRMED:
                return PeerCopy.CURRENT
            case DiskMatch.UNCONFIRMED:
                return PeerCopy.UNCONFIRMED
    return PeerCopy.UNKNOWN
