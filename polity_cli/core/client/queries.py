"""Implements the requests that change no role: voter list, role lists, logs, leases and roll calls.

A role is *unsettled* if the replies so far do not prove its current tenure.
"""

from collections.abc import Callable, Collection, Mapping

from polity_cli.core.client.broadcast import Broadcaster, Replied
from polity_cli.core.client.explain import BOTH_QUORUMS
from polity_cli.core.client.setup_hints import missing_voters_hint
from polity_cli.core.consensus import active_roles, history, listing, survey, tally
from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.active_roles import ListKind, ListRequest
from polity_cli.core.consensus.ballot import ZERO
from polity_cli.core.consensus.drain_marks import is_mark
from polity_cli.core.consensus.epochs import RecordFetch
from polity_cli.core.consensus.history import HistoryEntry
from polity_cli.core.consensus.listing import Listing
from polity_cli.core.consensus.names import IRREGULAR_ONLY
from polity_cli.core.consensus.survey import Head
from polity_cli.core.consensus.tenure import MAX_ROLE_BYTES, MAX_TERM, VOTER_LIST, Tenure
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.transport.port import ANSWER_S, Received
from polity_cli.core.wire import codec, voter_list_codec
from polity_cli.errors import NoQuorum
from polity_cli.system.clock import Deadline, monotonic

NOBODY_ANSWERED = "no voter of this cluster answered"
_MAX_SENDS = 6
_FEW_UNSETTLED = 2
"""Up to this many unsettled roles, a query for each role is as quick as waiting for more answers."""


def learn_voter_list(
    voters: Broadcaster, *, deadline: Deadline, without_cluster: set[str] | None = None
) -> VoterList | None:
    """Return the record that the voters have entered, or None if no answering voter has entered one.

    Adds the nodes that answer without a record to `without_cluster`. Raises NoQuorum if no voter answers.
    """
    voters.start()
    tagged = {node.name for node in voters.network.members() if node.is_live_voter}
    voters.allow_slow_agent(deadline)
    without_cluster = set() if without_cluster is None else without_cluster
    unreadable: set[str] = set()

    def is_over(asks: int) -> bool:
        # Voters that Serf shows alive may only be slow.
        has_majority = 2 * len(without_cluster) > len(tagged) or not tagged
        return (asks >= 3 and has_majority) or (asks >= _MAX_SENDS and bool(without_cluster))

    for first in voters.answers(m.Fetch(voters.rng.id(), b"", 0), deadline, is_over):
        match first.reply:
            case m.Page(polity=m.NO_POLITY):
                without_cluster.add(first.node)
                if without_cluster >= tagged:
                    break
            case m.Page(pages=pages) if pages and first.node not in unreadable:
                record = _fetch_remaining_pages(voters, first, deadline, unreadable)
                if record is not None:
                    return record
    if unreadable:
        raise NoQuorum(
            f"cannot read the voter list sent by {', '.join(sorted(unreadable))}",
            hint="try again; if the error persists, upgrade polity on this node to the version that the "
            "voters run",
        )
    if without_cluster:
        return None
    members = voters.network.members()
    if not any(node.votes for node in members):
        raise NoQuorum(
            f"{NOBODY_ANSWERED}: Serf shows no node that is set up as a voter",
            hint=f"{missing_voters_hint(members)}. If voters are running, check their POLITY_NAMESPACE",
        )
    error = NoQuorum(
        NOBODY_ANSWERED,
        hint="run `polity doctor` on each voter to check that `polity agent` or Serf's event handler "
        "polity-hook is working",
    )
    error.is_unanswered = True
    raise error


def learn_record(voters: Broadcaster, digest: bytes, *, deadline: Deadline) -> VoterList | None:
    """Return the record with this digest, or None if no node sends it in time."""
    voters.start()
    unreadable: set[str] = set()
    for first in voters.answers(m.Fetch(voters.rng.id(), digest, 0), deadline, lambda asks: asks >= 3):
        match first.reply:
            case m.Page(digest=found, pages=pages) if found == digest and pages:
                record = _fetch_remaining_pages(voters, first, deadline, unreadable)
                if record is not None:
                    return record
    return None


def list_roles(
    voters: Broadcaster, voter_list: VoterList, *, beyond_ascii: str | None = None, deadline: Deadline
) -> tuple[str, ...]:
    """Return every role that was ever decided, in byte order, and perhaps some that were only requested.

    With `beyond_ascii`, the result has only names in which this prefix is followed by a non-ASCII character
    or `~`. Asking a quorum is enough, because at least one of its voters took part in every decision. Raises
    NoQuorum.
    """
    voters.start()
    voters.voter_list = voter_list
    known: set[str] = set()
    start = beyond_ascii or ""
    after = "" if beyond_ascii is None else f"{start}~"  # nothing in ASCII comes later in byte order
    while True:
        answers = _ask_quorum(
            voters,
            lambda head: m.ListRoles(*head, after),  # noqa: B023 - called at once
            m.RoleList,
            deadline,
            "`polity roles --cached` shows this node's last known state",
        )
        names, cut = tally.listed(answers)
        known.update(names)
        if cut is None or not cut.startswith(start):
            voters.check_cluster_ids(voter_list.polity)
            return tuple(sorted((name for name in known if name.startswith(start)), key=str.encode))
        after = cut


def list_irregular(voters: Broadcaster, voter_list: VoterList, *, deadline: Deadline) -> set[str] | None:
    """Return the irregular names (`consensus/names.py`) and perhaps others, or None if they do not fit.

    Raises NoQuorum.
    """
    voters.start()
    voters.voter_list = voter_list
    answers = _ask_quorum(
        voters,
        lambda head: m.ListRoles(*head, IRREGULAR_ONLY),
        m.RoleList,
        deadline,
        "`polity roles --cached` shows this node's last known state",
    )
    if any(answer.more for answer in answers):
        answers = _with_late_replies(voters, answers, voters.voter_list, deadline, voters.ask_again_s())
    complete = {answer.voter: answer.roles for answer in answers if not answer.more}
    voters.check_cluster_ids(voter_list.polity)
    return set().union(*complete.values()) if voters.voter_list.is_quorum(complete) else None


def list_holders(
    voters: Broadcaster, voter_list: VoterList, *, deadline: Deadline, until: str = ""
) -> tuple[dict[str, Tenure], list[str]] | None:
    """Return the current tenure of every role, and the roles on which an operation is under way.

    With `until`, a role is sure to be included only if it sorts before that name, and starts with all but
    its last character.

    Returns None if each role must be queried separately, because a register does not fit into an answer.
    Raises NoQuorum.
    """
    voters.start()
    voters.voter_list = voter_list
    if until and (page := _list_range(voters, until, deadline)):
        voters.check_cluster_ids(voter_list.polity)
        return page.tenures, page.unsettled
    after = until[:-2].rstrip()
    tenures: dict[str, Tenure] = {}
    unsettled: list[str] = []
    while True:
        answers = _ask_for_registers(voters, ListRequest(ListKind.ALL, after), deadline)
        page = _merge_register_lists(voters, answers, deadline)
        if page is None:
            return None
        tenures |= page.tenures
        unsettled += page.unsettled
        if page.cut is None or (until and page.cut.encode() >= until.encode()):
            voters.check_cluster_ids(voter_list.polity)
            return tenures, unsettled
        after = page.cut


def _list_range(voters: Broadcaster, until: str, deadline: Deadline) -> Listing | None:
    """Return the roles that `ListKind.IN_RANGE` selects, or None unless one reply has them all."""
    request = ListRequest(ListKind.IN_RANGE, until)
    if len(request.text.encode()) > MAX_ROLE_BYTES:
        return None
    answers = _ask_for_registers(voters, request, deadline)
    page = _merge_register_lists(voters, answers, deadline)
    return page if page is not None and page.cut is None else None


def list_active(
    voters: Broadcaster, voter_list: VoterList, *, with_recent: bool = False, deadline: Deadline
) -> Mapping[str, Tenure | None] | None:
    """Return the roles of a short list (`consensus/active_roles.py`), with None for each unsettled one.

    Returns None if a register does not fit into an answer. Raises NoQuorum.
    """
    voters.start()
    voters.voter_list = voter_list
    kind = ListKind.WITH_RECENT if with_recent else ListKind.WITH_LEASED
    listed = active_roles.ActivePage({}, {})
    after: str | None = ""
    while after is not None:
        request = ListRequest(kind if len(after.encode()) < MAX_ROLE_BYTES else ListKind.ALL, after)
        answers = _ask_for_registers(voters, request, deadline)
        cut = active_roles.cut_of(answers)
        if cut is not None and cut <= after:
            return None
        page = _merge_active_lists(voters, answers, after, cut, deadline)
        listed.tenures.update(page.tenures)
        listed.idle.update(page.idle)
        after = cut
    voters.check_cluster_ids(voter_list.polity)
    return active_roles.without_old_roles(listed) if with_recent else listed.tenures


def _merge_active_lists(
    voters: Broadcaster, answers: list[m.RegisterList], after: str, cut: str | None, deadline: Deadline
) -> active_roles.ActivePage:
    """Like `_merge_register_lists`, for the roles of a short list after `after` and up to `cut`."""
    voter_list = voters.voter_list
    assert voter_list is not None
    page = active_roles.read(answers, voter_list, after, cut)
    if sum(tenure is None for tenure in page.tenures.values()) <= _FEW_UNSETTLED:
        return page
    answers = _with_late_replies(voters, answers, voter_list, deadline, voters.ask_again_s())
    return active_roles.read(answers, voter_list, after, cut)


def _ask_for_registers(voters: Broadcaster, request: ListRequest, deadline: Deadline) -> list[m.RegisterList]:
    advice = "`polity roles --cached` shows this node's last known state"
    return _ask_quorum(
        voters, lambda head: m.ListRegisters(*head, request.text), m.RegisterList, deadline, advice
    )


def _merge_register_lists(
    voters: Broadcaster, answers: list[m.RegisterList], deadline: Deadline
) -> Listing | None:
    """Merge the answers of a quorum, and wait for more answers if many roles remain unsettled.

    A voter that is new or was away knows few roles, so its short list tends to arrive first.
    """
    voter_list = voters.voter_list
    assert voter_list is not None
    page = listing.read(answers, voter_list, most_unsettled=_FEW_UNSETTLED)
    if page is None:
        answers = _with_late_replies(voters, answers, voter_list, deadline, voters.ask_again_s())
        page = listing.read(answers, voter_list)
    if page is not None and len(page.unsettled) > _FEW_UNSETTLED and voter_list.epoch > 1:
        # Horizons only rise: a voter that shows none now had none when it made its list.
        states = _ask_quorum(voters, lambda head: m.Read(*head, VOTER_LIST), m.State, deadline, "try again")
        page = listing.read(
            answers, voter_list, {state.voter for state in states if state.confirmed_ballot == ZERO}
        )
    return page


def _with_late_replies[R: (m.RoleList, m.RegisterList, m.TenureList, m.Lease, m.LeaseList, m.State)](
    voters: Broadcaster, answers: list[R], voter_list: VoterList, deadline: Deadline, wait_s: float
) -> list[R]:
    """Return the answers of a quorum, plus the answers of other voters that arrive within `wait_s`."""
    answers = list(answers)
    silent = voters.alive(voter_list.voters) - {answer.voter for answer in answers}
    until_s = min(deadline.at_s, monotonic() + wait_s)
    while silent and monotonic() < until_s and not voters.stop.is_set():
        node, reply = voters.listen(until_s) or ("", None)
        if (
            isinstance(reply, type(answers[0]))
            and reply.attempt == answers[0].attempt
            and reply.voter in silent
            and voter_list.node_of(reply.voter) == node
        ):
            voters.watch(Replied(node, reply, True))
            silent -= {reply.voter}
            answers.append(reply)
    return answers


def list_tenures(
    voters: Broadcaster,
    voter_list: VoterList,
    role: str,
    *,
    current: Tenure | None,
    limit: int,
    fills_gaps: bool = False,
    earliest: bool = False,
    deadline: Deadline,
) -> list[HistoryEntry]:
    """Return the latest tenures of a role, newest first, that a quorum knows to be chosen.

    The `current` tenure is included even if no voter has learned yet that it is chosen. New voters lack the
    early tenures, and may be a quorum: with `fills_gaps`, the other voters are then awaited. For
    `earliest` see `history.merged`. Raises NoQuorum.
    """
    voters.start()
    voters.voter_list = voter_list
    pages: list[tuple[HistoryEntry, ...]] = []
    before = MAX_TERM
    while True:
        answers = _ask_quorum(
            voters,
            lambda head: m.ListTenures(*head, role, before),  # noqa: B023 - called at once
            m.TenureList,
            deadline,
            "`polity log --cached ROLE` shows this node's copy of the log",
        )
        if fills_gaps and voters.voter_list.epoch > 1 and _has_gaps(role, pages, answers, current, limit):
            answers = _with_late_replies(voters, answers, voters.voter_list, deadline, ANSWER_S)
        elif earliest and voters.voter_list.epoch > 1:
            answers = _with_late_replies(voters, answers, voters.voter_list, deadline, voters.ask_again_s())
        before = history.cut_of((answer.seen, answer.more) for answer in answers)
        # Some voters list tenures of lower terms already. The next query asks all voters for those.
        pages += [tuple(seen for seen in answer.seen if seen.term >= before) for answer in answers]
        entries = history.merged(pages, current, earliest=earliest)
        if not before or len(entries) > limit:
            voters.check_cluster_ids(voter_list.polity)
            return entries[:limit]


def _has_gaps(
    role: str,
    pages: list[tuple[HistoryEntry, ...]],
    answers: list[m.TenureList],
    current: Tenure | None,
    limit: int,
) -> bool:
    entries = history.merged([*pages, *(answer.seen for answer in answers)], current)[:limit]
    if current is not None and current.term > (entries[0].term if entries else 0):
        return True
    # A new voter accepts the current tenure without its reason. That of a drain can protect a node's vote.
    if is_mark(role) and entries and entries[0].holder and not entries[0].reason:
        return True
    is_last_page = not any(answer.more for answer in answers)
    return bool(history.missing(entries)) or (is_last_page and history.lacks_start(entries, limit))


def ask_end(
    voters: Broadcaster, role: str, node: str, *, cluster_id: bytes, deadline: Deadline
) -> int | None:
    """Return the term in which a command for the role last exited on `node`.

    Returns 0 if there is none, or if that voter belongs to another cluster, whose terms are unrelated.
    Returns None if the voter does not reply.
    """
    voters.start()
    query = m.AskEnd(voters.rng.id(), node, role)
    for received in voters.answers(query, deadline, lambda asks: asks >= 2):
        if received.node == node and isinstance(received.reply, m.RunEnd):
            return received.reply.term if received.reply.polity == cluster_id else 0
    return None


def renew(
    voters: Broadcaster,
    voter_list: VoterList,
    role: str,
    node: str,
    term: int,
    lasts_s: int,
    *,
    deadline: Deadline,
) -> None:
    """Record a lease with a quorum; see `roles/run/handover.py`. Raises NoQuorum."""
    _send_lease_query(voters, voter_list, lambda head: m.Renew(*head, role, node, term, lasts_s), deadline)


def leases(voters: Broadcaster, voter_list: VoterList, role: str, *, deadline: Deadline) -> list[m.Lease]:
    """Return the latest lease of a role that each voter of a quorum knows. Raises NoQuorum."""
    return _send_lease_query(voters, voter_list, lambda head: m.AskLease(*head, role), deadline)


def list_leases(voters: Broadcaster, voter_list: VoterList, *, deadline: Deadline) -> list[m.LeaseList]:
    """Return the running leases and places that each voter of a quorum knows. Raises NoQuorum."""
    voters.start()
    voters.voter_list = voter_list
    return _ask_quorum(voters, lambda head: m.ListLeases(*head), m.LeaseList, deadline, "try again")


def _send_lease_query(
    voters: Broadcaster, voter_list: VoterList, ask: Callable[[Head], m.LeaseQuery], deadline: Deadline
) -> list[m.Lease]:
    voters.start()
    voters.voter_list = voter_list
    return _ask_quorum(voters, ask, m.Lease, deadline, "jobs and services need a quorum to run")


def roll_call(
    voters: Broadcaster,
    *,
    deadline: Deadline,
    enough: Callable[[set[str]], bool],
    awaited: Collection[str] = (),
) -> dict[str, m.Page]:
    """Return the nodes that answer as voters, each with the first page of the record it has entered.

    Ends early if `enough` accepts the nodes so far. The `awaited` nodes may be busy, so they are asked
    more often.
    """
    voters.start()
    present: dict[str, m.Page] = {}

    def is_over(asks: int) -> bool:
        return asks >= (survey.QUICK_ASKS if present.keys() >= set(awaited) else _MAX_SENDS)

    for node, reply in voters.answers(m.Fetch(voters.rng.id(), b"", 0), deadline, is_over):
        if isinstance(reply, m.Page):
            present[node] = reply
        if enough({*present, *voters.rollbacks.found}):
            break
    return present


def is_quorum(voter_list: VoterList, pages: Mapping[str, m.Page]) -> bool:
    """Return whether these answers to a roll call come from a quorum of the listed voters."""
    return voter_list.is_quorum(listed_voters_in(voter_list, pages))


def listed_voters_in(voter_list: VoterList, pages: Mapping[str, m.Page]) -> set[bytes]:
    """Return the IDs of the listed voters that have given these answers to a roll call."""
    return {
        page.voter
        for node, page in pages.items()
        if page.polity in (voter_list.polity, m.NO_POLITY) and voter_list.node_of(page.voter) == node
    }


def _fetch_remaining_pages(
    voters: Broadcaster, first: Received, deadline: Deadline, unreadable: set[str]
) -> VoterList | None:
    """Fetch the other pages of the record of which `first` is the first page, from any node.

    Returns None if a page does not arrive or the record cannot be read. In the latter case the nodes that
    sent its pages are added to `unreadable`, and the next attempt ignores their pages.
    """
    node, page = first
    assert isinstance(page, m.Page)
    record_fetch = RecordFetch(page.attempt, page.digest)
    sources = {node}
    try:
        learned = record_fetch.take(page, voter_list_codec)
        while isinstance(learned, RecordFetch) and learned.pages:
            record_fetch = learned._replace(attempt=voters.rng.id())
            for other, reply in voters.answers(record_fetch.message, deadline, lambda asks: asks >= 3):
                learned = None if other in unreadable else record_fetch.take(reply, voter_list_codec)
                if learned is not None:
                    sources.add(other)
                    break
            else:
                return None
        if not isinstance(learned, RecordFetch):
            return learned
    except codec.Garbled:
        voters.network.undecodable += 1
    unreadable |= sources
    return None


def _ask_quorum[R: (m.RoleList, m.RegisterList, m.TenureList, m.Lease, m.LeaseList, m.State)](
    voters: Broadcaster,
    ask: Callable[[Head], m.Query],
    kind: type[R],
    deadline: Deadline,
    advice: str,
) -> list[R]:
    """Return the answers of a quorum, in the newest epoch that one of its voters knows.

    `ask` builds the query from its first fields. Raises NoQuorum, with `advice` as the advice in its hint.
    """
    assert voters.voter_list is not None
    alive = voters.alive(voters.voter_list.voters)
    voters.allow_slow_agent(deadline)
    first = survey.start(
        ask,
        kind,
        voters.voter_list,
        alive=alive,
        now_s=monotonic(),
        rng=voters.rng,
        pace=voters.pace(),
    )
    last = voters.drive(
        survey,
        first,
        deadline,
        cluster_id=voters.voter_list.polity,
        adjust=lambda state: state._replace(pace=voters.pace()),
    )
    voters.voter_list = last.voter_list
    assert last.outcome is not None
    if last.outcome.is_quorum:
        return [answer for answer in last.outcome.answers if isinstance(answer, kind)]
    have = last.progress.have
    silent = last.progress.silent
    needed = f"but {BOTH_QUORUMS}" if last.voter_list.is_joint else f"{last.progress.need} are needed"
    raise NoQuorum(
        f"{have} of {len(last.voters)} voters answered, {needed}; no answer from {', '.join(silent)}",
        hint=f"see `polity voters`; {advice}",
    )
