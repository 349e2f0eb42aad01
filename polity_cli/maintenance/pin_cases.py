"""What `polity pin` finds on a seat, and whether it may pin that now."""

from collections.abc import Mapping
from typing import NamedTuple

from polity_cli.client.reports import read_reports
from polity_cli.client.seats import split_seat
from polity_cli.client.session import Session
from polity_cli.consensus.drain_marks import mark_of
from polity_cli.consensus.history import unhealthy_spell
from polity_cli.consensus.shell import shell_word
from polity_cli.consensus.tenure import Tenure
from polity_cli.consensus.work_locks import lock_of
from polity_cli.errors import StillWorking
from polity_cli.hints import WAIT_LONGER, Hint
from polity_cli.maintenance.patience import Obstacle, blocked, soon
from polity_cli.run import disk_pins, pins
from polity_cli.run.work_lock import is_in_use, node_with_work, strays
from polity_cli.wire.report import STEADY_S, Origin, Phase, WorkReport

AT_WORK = (Phase.STARTING, Phase.UP)
WAIT_FOR_NODE = WAIT_LONGER + "; `polity status` shows what the node does"


class Case(NamedTuple):
    """`supervisors` has the report of each node on which the seat's supervisor runs."""

    seat: str
    role: Tenure
    lock: Tenure
    supervisors: Mapping[str, WorkReport]

    @property
    def changing_hands(self) -> Obstacle:
        return Obstacle(f"{self.seat} is changing hands", hint=WAIT_FOR_NODE)

    @property
    def seats(self) -> int:
        return max((work.seats for work in self.supervisors.values()), default=1)


def supervisors_of(session: Session, seat: str, nodes: list[str] | None = None) -> dict[str, WorkReport]:
    """Return the reports of the seat's supervisors on these nodes, or else on all."""
    reports = read_reports(session, nodes, roles=[seat, split_seat(seat)[0]], fresh_s=None, deadline=soon())
    return {
        node: work
        for node, report in reports.items()
        for work in report.work
        if work.is_running and work.origin == Origin.TIE
    }


def why_idle(session: Session, case: Case) -> str:
    """Return why a seat is neither at work nor on its way to a node, or ""."""
    if disk_pins.is_pause_or_its_request(case.role):
        return "is paused"
    if disk_pins.is_request(case.role) or _keeps_failing(session, case):
        return "fails again and again"
    if not case.lock.is_vacant or case.role.is_leased:
        return ""
    if split_seat(case.seat)[1] <= case.seats and any(_may_take(session, case, n) for n in case.supervisors):
        return ""
    return "runs on no node"


def _keeps_failing(session: Session, case: Case) -> bool:
    """Return whether the standbys wait before their next try. After one failure the service only moves."""
    if not case.role.is_vacant:
        return False
    log = session.tenures(case.seat, current=case.role, deadline=soon())
    spell = unhealthy_spell(log)
    return len(spell) > 1 and spell[0] == log[0]


def _may_take(session: Session, case: Case, node: str) -> bool:
    work = case.supervisors[node]
    if work.phase in AT_WORK:
        return work.seat == case.seat
    return work.phase in (Phase.STANDBY, Phase.STOPPING) and not _is_drained(session, node)


def _is_drained(session: Session, node: str) -> bool:
    return not session.tenure_of(mark_of(node), deadline=soon()).is_vacant


def check_lock_is_heeded(session: Session, case: Case) -> None:
    """Raise StillWorking if another node might start the work without the lock."""
    others = pins.contenders(session, case.seat, soon()) - {case.lock.holder}
    if ignorers := pins.lock_ignorers(session, case.seat, others, soon()):
        raise StillWorking(
            f"{case.seat} cannot be pinned: {', '.join(ignorers)} might start it in spite of a pin",
            hint="each node that stands by needs `polity service add`, a current version and a running agent",
        )


# A service that is at work


def obstacle_to_pin(session: Session, case: Case, on: str | None) -> Obstacle | None:
    """Return what a pin must wait for. Raises StillWorking if waiting would not help."""
    seat, role, lock, supervisors = case
    if lock.holder is None:
        return case.changing_hands
    work = supervisors.get(lock.holder)
    if work is None:
        return Obstacle(
            f"{lock.holder} does not report on {seat}", hint="a pin needs `polity agent` on the holder"
        )
    if not work.can_reload:
        raise _too_old(seat, lock.holder)
    is_at_work = role.holder == lock.holder and work.phase in AT_WORK
    if not (is_at_work and is_in_use(session, lock_of(seat), lock, soon())):
        return case.changing_hands
    is_elsewhere = on not in (None, lock.holder)
    # A pin would leave the later members down. And a start that fails frees the role for another node.
    if (work.is_starting or is_elsewhere) and work.phase_s < STEADY_S:
        return Obstacle(f"{seat} is starting on {lock.holder}", hint=WAIT_FOR_NODE)
    if is_elsewhere:
        raise StillWorking(
            f"{seat} runs on {lock.holder}, so it cannot be pinned to {on}",
            hint=Hint(
                "leave out --on, or first transfer or pause the service",
                for_library="name no node, or first transfer or pause the service",
            ),
        )
    return None


def _too_old(seat: str, node: str) -> StillWorking:
    return StillWorking(
        f"{seat} cannot be pinned: its supervisor on {node} is of an earlier version",
        hint=f"upgrade polity on {node}; `polity service reload` there names the next step",
    )


# A service that fails or is paused


def obstacle_to_request(session: Session, case: Case) -> Obstacle | None:
    """Return an obstacle while earlier work may be left. The supervisor would wait for that too."""
    if node := node_with_work(session, lock_of(case.seat), case.lock, soon()):
        return blocked(case.seat, node)
    for _, node in strays(session, [case.seat], soon()):
        return blocked(case.seat, node)
    return None


def node_for_disk(session: Session, case: Case, on: str | None) -> str:
    """Return the node that should get a disk pin, if possible this one. Raises StillWorking."""
    nodes = [on] if on else sorted(case.supervisors, key=lambda n: (n != case.role.holder, n != session.node))
    refusals = []
    for node in nodes:
        refusal = _refusal_of(session, case, node)
        if refusal is None:
            return node
        refusals.append(refusal)
    raise refusals[0] if refusals else nothing_to_pin(case.seat)


def _refusal_of(session: Session, case: Case, node: str) -> StillWorking | None:
    work = case.supervisors.get(node)
    if work is None:
        why = "no supervisor reports from there"
        hint = "name a node that is up, runs `polity agent`, and has the service of `polity service add`"
    elif not work.can_pin_disk:
        return _too_old(case.seat, node)
    elif work.phase == Phase.STOPPED:
        why = "somebody has stopped it there, so that node does not stand by"
        hint = f"while the role is paused, `systemctl start` of its service on {node} only lets it stand by"
    elif work.phase in (Phase.UNFIT, Phase.BLOCKED):
        why = work.why
        hint = Hint(
            f"run `polity doctor` on {node}, or choose another node with --on",
            for_library=f"run `polity doctor` on {node}, or choose another node",
        )
    elif _is_drained(session, node):
        why = "that node is drained"
        hint = Hint(
            "undrain it, or choose another node with --on", for_library="undrain it, or choose another node"
        )
    else:
        return None
    return StillWorking(f"{case.seat} cannot be pinned to {node}: {why}", hint=hint)


def nothing_to_pin(role: str) -> StillWorking:
    return StillWorking(
        f"{role} runs on no node, so there is nothing to pin", hint="`polity status` says why"
    )


def unpin_words(seat: str) -> str:
    return f"polity unpin {shell_word(split_seat(seat)[0])}"
