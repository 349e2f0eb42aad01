"""Questions to the voters that change no role: the electorate, roles, their logs, leases, and who answers."""

from collections.abc import Callable, Collection, Iterator
from typing import TypeVar

from polity_cli.client.broadcast import Broadcaster, Got
from polity_cli.consensus import history, listing, survey, tally
from polity_cli.consensus import messages as m
from polity_cli.consensus.ballot import ZERO
from polity_cli.consensus.electorate import Electorate
from polity_cli.consensus.epochs import Learning
from polity_cli.consensus.history import HistoryEntry
from polity_cli.consensus.listing import Listing
from polity_cli.consensus.survey import Head
from polity_cli.consensus.tenure import ELECTORATE, MAX_TERM, Tenure
from polity_cli.errors import NoQuorum
from polity_cli.transport.port import Received
from polity_cli.wire import codec, electorate_codec

R = TypeVar("R", m.RoleList, m.RegisterList, m.TenureList, m.Lease, m.State)

NOBODY_ANSWERED = "no voter of this cluster answered"
_MOST_ASKS = 6
_FEW_UNSETTLED = 2
"""If a list leaves this few roles open, a query for each is as quick as waiting for more answers."""
_OLD_VERSION_S = 3.0
"""How long to wait for answers to a question that voters of earlier versions do not know."""


class Queries(Broadcaster):
    """Questions to the voters. `electorate` is the newest record that the last operation has met."""

    electorate: Electorate | None = None

    def learn_electorate(self, *, timeout_s: float) -> Electorate | None:
        """Return the record that the voters have entered; None if no answering voter has entered one.

        Raises NoQuorum if no voter answers.
        """
        deadline = self._begin(timeout_s)
        voters = {node.name for node in self.network.members() if node.votes and node.status == "alive"}
        unfounded: set[str] = set()
        unreadable: set[str] = set()

        def is_over(asks: int) -> bool:
            # Voters that Serf shows alive may only be slow.
            return asks >= 3 and (bool(unfounded) or not voters)

        for first in self._answers(m.Fetch(self.rng.id(), b"", 0), deadline, is_over):
            match first.reply:
                case m.Page(polity=m.NO_POLITY):
                    unfounded.add(first.node)
                    if unfounded >= voters:
                        break
                case m.Page(pages=pages) if pages and first.node not in unreadable:
                    record = self._complete(first, deadline, unreadable)
                    if record is not None:
                        return record
        if unreadable:
            raise NoQuorum(
                "no voter sent a record of the electorate that this node can read, "
                f"not even {', '.join(sorted(unreadable))}",
                hint="try again; if this goes on, polity here may be of an older version than theirs",
            )
        if unfounded:
            return None
        raise NoQuorum(
            NOBODY_ANSWERED,
            hint="check with `polity doctor` that voters run (the hook in Serf's configuration, or an "
            "agent), and that --namespace (POLITY_NAMESPACE) is theirs",
        )

    def learn_record(self, digest: bytes, *, timeout_s: float) -> Electorate | None:
        """Return the record with this digest; None if no node sends it in time."""
        deadline = self._begin(timeout_s)
        unreadable: set[str] = set()
        for first in self._answers(m.Fetch(self.rng.id(), digest, 0), deadline, lambda asks: asks >= 3):
            match first.reply:
                case m.Page(digest=found, pages=pages) if found == digest and pages:
                    record = self._complete(first, deadline, unreadable)
                    if record is not None:
                        return record
        return None

    def list_roles(
        self, electorate: Electorate, *, beyond_ascii: str | None = None, timeout_s: float
    ) -> tuple[str, ...]:
        """Return every role that was ever decided, in byte order, and perhaps some that were only asked for.

        With `beyond_ascii`, only names that begin with this text and go on with a character beyond ASCII, or
        with `~`. Asks a quorum, since every decision has left a trace with one of its voters. Raises
        NoQuorum.
        """
        deadline = self._begin(timeout_s)
        self.electorate = electorate
        known: set[str] = set()
        start = beyond_ascii or ""
        after = "" if beyond_ascii is None else f"{start}~"  # nothing in ASCII comes later in byte order
        while True:
            answers = self._of_quorum(
                lambda head: m.ListRoles(*head, after),  # noqa: B023 - called at once
                m.RoleList,
                deadline,
                "`polity roles --cached` shows what this node remembers",
            )
            names, cut = tally.listed(answers)
            known.update(names)
            if cut is None or not cut.startswith(start):
                self._report_other_polities(electorate.polity)
                return tuple(sorted((name for name in known if name.startswith(start)), key=str.encode))
            after = cut

    def list_holders(
        self, electorate: Electorate, *, timeout_s: float
    ) -> tuple[dict[str, Tenure], list[str]] | None:
        """Return the current tenure of every role, and the roles on which an operation is under way.

        None if each role needs a question of its own: too few voters have a version that lists registers, or
        a register does not fit into an answer. Raises NoQuorum.
        """
        deadline = self._begin(timeout_s)
        self.electorate = electorate
        found: dict[str, Tenure] = {}
        unsettled: list[str] = []
        after = ""
        while True:
            first = not after
            try:
                answers = self._of_quorum(
                    lambda head: m.ListRegisters(*head, after),  # noqa: B023 - called at once
                    m.RegisterList,
                    min(deadline, self._clock() + _OLD_VERSION_S) if first else deadline,
                    "`polity roles --cached` shows what this node remembers",
                )
            except NoQuorum:
                if first and self._clock() < deadline:
                    return None
                raise
            page = self._listing(answers, deadline)
            if page is None:
                return None
            found |= page.tenures
            unsettled += page.unsettled
            if page.cut is None:
                self._report_other_polities(electorate.polity)
                return found, unsettled
            after = page.cut

    def _listing(self, answers: list[m.RegisterList], deadline: float) -> Listing | None:
        """Merge the answers of a quorum, and find out more if they leave many roles open.

        A voter that is new or was away knows few roles, and so it answers first.
        """
        electorate = self.electorate
        assert electorate is not None
        page = listing.read(answers, electorate, most_unsettled=_FEW_UNSETTLED)
        if page is None:
            answers = self._with_late(answers, electorate, deadline)
            page = listing.read(answers, electorate)
        if page is not None and len(page.unsettled) > _FEW_UNSETTLED and electorate.epoch > 1:
            # Horizons only rise: a voter that shows none now had none when it made its list.
            states = self._of_quorum(lambda head: m.Read(*head, ELECTORATE), m.State, deadline, "try again")
            page = listing.read(
                answers, electorate, {it.voter for it in states if it.confirmed_ballot == ZERO}
            )
        return page

    def _with_late(
        self, answers: list[m.RegisterList], electorate: Electorate, deadline: float
    ) -> list[m.RegisterList]:
        """Return the answers of a quorum, with those of the other voters that follow soon."""
        silent = self._alive(electorate.voters) - {answer.voter for answer in answers}
        until_s = min(deadline, self._clock() + self._ask_again_s())
        while silent and self._clock() < until_s and not self.should_stop():
            node, reply = self._listen(until_s) or ("", None)
            if (
                isinstance(reply, m.RegisterList)
                and reply.attempt == answers[0].attempt
                and reply.voter in silent
                and electorate.node_of(reply.voter) == node
            ):
                self._watch(Got(node, reply, True))
                silent -= {reply.voter}
                answers = [*answers, reply]
        return answers

    def list_tenures(
        self, electorate: Electorate, role: str, *, current: Tenure | None, limit: int, timeout_s: float
    ) -> list[HistoryEntry]:
        """Return the latest tenures of a role, newest first, that a quorum knows to be chosen.

        The `current` tenure is included even if no voter has heard that it is chosen. Raises NoQuorum.
        """
        deadline = self._begin(timeout_s)
        self.electorate = electorate
        pages: list[tuple[HistoryEntry, ...]] = []
        before = MAX_TERM
        while True:
            answers = self._of_quorum(
                lambda head: m.ListTenures(*head, role, before),  # noqa: B023 - called at once
                m.TenureList,
                deadline,
                "`polity log --cached ROLE` shows what this node remembers",
            )
            before = history.cut_of((answer.seen, answer.more) for answer in answers)
            # Some voters list tenures of lower terms already. The next question asks all voters for those.
            pages += [tuple(seen for seen in answer.seen if seen.term >= before) for answer in answers]
            found = history.merged(pages, current)
            if not before or len(found) > limit:
                self._report_other_polities(electorate.polity)
                return found[:limit]

    def ask_end(self, role: str, node: str, *, polity: bytes, timeout_s: float) -> int | None:
        """Return the term in which a command for the role last ended on `node`.

        0 if none has ended there or its voter belongs to another polity, whose terms mean nothing here; None
        if the voter does not answer.
        """
        deadline = self._begin(timeout_s)
        query = m.AskEnd(self.rng.id(), node, role)
        for received in self._answers(query, deadline, lambda asks: asks >= 2):
            if received.node == node and isinstance(received.reply, m.RunEnd):
                return received.reply.term if received.reply.polity == polity else 0
        return None

    def renew(
        self, electorate: Electorate, role: str, node: str, term: int, lasts_s: int, *, timeout_s: float
    ) -> None:
        """Make a quorum know a lease; see `run/handover.py`. Raises NoQuorum."""
        self._leases(electorate, lambda head: m.Renew(*head, role, node, term, lasts_s), timeout_s)

    def leases(self, electorate: Electorate, role: str, *, timeout_s: float) -> list[m.Lease]:
        """Return the latest lease of a role that each voter of a quorum knows. Raises NoQuorum."""
        return self._leases(electorate, lambda head: m.AskLease(*head, role), timeout_s)

    def _leases(
        self, electorate: Electorate, ask: Callable[[Head], m.LeaseQuery], timeout_s: float
    ) -> list[m.Lease]:
        deadline = self._begin(timeout_s)
        self.electorate = electorate
        return self._of_quorum(ask, m.Lease, deadline, "no command runs without a quorum")

    def roll_call(
        self, *, timeout_s: float, enough: Callable[[set[str]], bool], awaited: Collection[str] = ()
    ) -> dict[str, m.Page]:
        """Return the nodes that answer as voters, each with the first page of the record it has entered.

        Ends early if `enough` accepts the nodes so far. The `awaited` nodes may be busy, so they are asked
        more often.
        """
        deadline = self._begin(timeout_s)
        present: dict[str, m.Page] = {}

        def is_over(asks: int) -> bool:
            return asks >= (survey.QUICK_ASKS if present.keys() >= set(awaited) else _MOST_ASKS)

        for node, reply in self._answers(m.Fetch(self.rng.id(), b"", 0), deadline, is_over):
            if isinstance(reply, m.Page):
                present[node] = reply
            if enough({*present, *self.rollbacks.found}):
                break
        return present

    def _answers(self, query: m.Query, deadline: float, is_over: Callable[[int], bool]) -> Iterator[Received]:
        """Send a query, repeat it while voters are silent, and yield the answers until the deadline.

        `is_over` gets the number of times the query was sent, and may end this before it is sent again.
        """
        asks, ask_at = 0, self._clock()
        answered: set[str] = set()
        while True:
            now_s = self._clock()
            if now_s >= deadline or self.should_stop() or (now_s >= ask_at and is_over(asks)):
                return
            if now_s >= ask_at:
                self._ask(query, again=asks > 0)
                asks += 1
                ask_at = now_s + self._ask_again_s() * survey.wait_factor(asks)
            received = self._listen(min(ask_at, deadline))
            if received is not None and received.reply.attempt == query.attempt:
                self._watch(Got(received.node, received.reply, True))
                if received.node not in answered:  # others may answer soon
                    answered.add(received.node)
                    ask_at = max(ask_at, self._clock() + self._ask_again_s())
                yield received

    def _complete(self, first: Received, deadline: float, unreadable: set[str]) -> Electorate | None:
        """Fetch the other pages of the record of which `first` is the first page, from any node.

        None if a page does not arrive or the record cannot be read. In the latter case the nodes that sent
        its pages are added to `unreadable`, and the next attempt ignores their pages.
        """
        node, page = first
        assert isinstance(page, m.Page)
        learning = Learning(page.attempt, page.digest)
        sources = {node}
        try:
            learned = learning.take(page, electorate_codec)
            while isinstance(learned, Learning) and learned.pages:
                learning = learned._replace(attempt=self.rng.id())
                for other, reply in self._answers(learning.message, deadline, lambda asks: asks >= 3):
                    learned = None if other in unreadable else learning.take(reply, electorate_codec)
                    if learned is not None:
                        sources.add(other)
                        break
                else:
                    return None
            if not isinstance(learned, Learning):
                return learned
        except codec.Garbled:
            self.network.undecodable += 1
        unreadable |= sources
        return None

    def _of_quorum(
        self,
        ask: Callable[[Head], m.Query],
        kind: type[R],
        deadline: float,
        otherwise: str,
    ) -> list[R]:
        """Return the answers of a quorum, in the newest epoch that one of its voters knows.

        `ask` makes the question from its first fields. Raises NoQuorum, whose hint says what to do
        `otherwise`.
        """
        assert self.electorate is not None
        alive = self._alive(self.electorate.voters)
        begun = survey.start(
            ask,
            kind,
            self.electorate,
            alive=alive,
            now_s=self._clock(),
            rng=self.rng,
            pace=self._pace(),
        )
        ended = self._run(survey, begun, deadline, polity=self.electorate.polity, adjust=self._paced)
        self.electorate = ended.electorate
        assert ended.outcome is not None
        if ended.outcome.is_quorum:
            return [answer for answer in ended.outcome.answers if isinstance(answer, kind)]
        have, silent = ended.progress.have, ended.progress.silent
        raise NoQuorum(
            f"{have} of {len(ended.voters)} voters answered, {ended.progress.need} are needed; "
            f"no answer from {', '.join(silent)}",
            hint=f"see `polity voters`; {otherwise}",
        )
