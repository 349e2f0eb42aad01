"""Describes messages in one line, for logs and transcripts."""

from collections.abc import Sequence

from polity_cli.consensus import messages as m

_MAX_LISTED = 6


def _name(role: str) -> str:
    return role or "the voter list"


def _listed(texts: Sequence[str]) -> str:
    more = len(texts) - _MAX_LISTED
    return ", ".join(texts[:_MAX_LISTED]) + (f" and {more} more" if more > 0 else "")


def describe(message: m.Message | m.Reply) -> str:
    """Return a one-line description of a message."""
    match message:
        case m.Read(role=role):
            return f"read({_name(role)})"
        case m.Prepare(role=role, ballot=ballot):
            return f"prepare({_name(role)}, {ballot})"
        case m.Accept(role=role, ballot=ballot, tenure=tenure):
            return f"accept({_name(role)}, {ballot}, {tenure})"
        case m.PrepareMany(roles=roles, ballot=ballot):
            return f"prepare({_listed(roles)}, {ballot})"
        case m.AcceptMany(tenures=tenures, ballot=ballot):
            return f"accept({_listed([f'{role}: {tenure}' for role, tenure in tenures])}, {ballot})"
        case m.Stand(role=role, base=base, tenure=tenure, ballot=ballot):
            return f"stand({_name(role)}, on {base}, {tenure}, {ballot})"
        case m.Announce(role=role, ballot=ballot, tenure=tenure):
            return f"announce({_name(role)}, {ballot}, {tenure})"
        case m.Offer(digest=digest, page=page, pages=pages, chosen=chosen):
            return f"offer({digest.hex()[:6]}, page {page + 1} of {pages}{', chosen' if chosen else ''})"
        case m.Delta(base=base, digest=digest, chosen=chosen):
            return f"delta({digest.hex()[:6]} from {base.hex()[:6]}{', chosen' if chosen else ''})"
        case m.Fetch(digest=digest, page=page):
            return f"fetch({digest.hex()[:6] or 'entered'}, page {page + 1})"
        case m.ListRoles(after=after):
            return f"list-roles(after {after!r})"
        case m.ListRegisters(after=after):
            return f"list-registers(after {after!r})"
        case m.ListBallots(after=after):
            return f"list-ballots(after {after!r})"
        case m.ListTenures(role=role, before=before):
            return f"list-tenures({role}, before term {before})"
        case m.State(promised=promised, accepted=accepted, tenure=tenure, confirmed=confirmed):
            known = f", knows {confirmed} at {message.confirmed_ballot}" if confirmed.term else ""
            return f"promised {promised}, accepted {tenure} at {accepted}{known}"
        case m.Refusal(reason=reason):
            return f"refuses: {m.REASONS.get(reason, 'for a reason unknown here')}"
        case m.Page(digest=digest, page=page, pages=pages):
            return f"page {page + 1} of {pages} of {digest.hex()[:6]}" if pages else "holds no record"
        case m.Holding(epoch=epoch, complete=complete):
            return f"epoch {epoch}, {'holds' if complete else 'lacks pages of'} the record"
        case m.RoleList(roles=roles):
            return f"knows {len(roles)} roles"
        case m.RegisterList(registers=registers):
            return f"shows {len(registers)} registers"
        case m.BallotList(roles=roles):
            return f"shows the ballots of {len(roles)} roles"
        case m.TenureList(seen=seen):
            return f"has seen {len(seen)} tenures"
        case m.AskEnd(node=node, role=role):
            return f"ask-end({role}, of {node})"
        case m.Renew(role=role, node=node, term=term, lasts_s=lasts_s):
            return f"renew({role}, {node} in term {term}, for {lasts_s} s)"
        case m.RenewMany(leases=leases):
            return f"renew({_listed([f'{_name(lease.role)!r} for {lease.left_ms} ms' for lease in leases])})"
        case m.Beat(leases=leases):
            return f"beat({_listed([f'{lease.role} in term {lease.term}' for lease in leases])})"
        case m.BeatReply(kept=kept):
            return f"keeps {sum(kept)} of {len(kept)} leases"
        case m.ListLeases():
            return "list-leases"
        case m.LeaseList(leases=leases):
            return f"shows {len(leases)} leases"
        case m.AskQueue(role=role) | m.AskExcerpt(role=role):
            return f"ask-queue({role})"
        case m.Queue(queue=queue) | m.Excerpt(queue=queue):
            return f"queue({', '.join(place.node for place in queue.places)})"
        case m.AskLease(role=role):
            return f"ask-lease({role})"
        case m.Lease(node=node, term=term, left_s=left_s):
            return f"{node} has a lease in term {term} for {left_s} s" if node else "knows of no lease"
        case m.RunEnd(term=term):
            return f"its last run ended in term {term}" if term else "knows of no run that ended"
