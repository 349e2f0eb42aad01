"""Judges whether the work of the roles is being done: for `polity status`, the page, metrics and `doctor`.

An error needs proof. What a role without a record is for cannot be known, so such a role causes an error only
by a command that has failed or died in its slot. The judge asks nobody, and gets the time from its caller.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping

from polity_cli.client.seats import split_seat
from polity_cli.consensus.shell import shell_word
from polity_cli.consensus.slot import NO_SLOT
from polity_cli.consensus.uses import Kind
from polity_cli.status.evidence import with_reports
from polity_cli.status.judge_care import judge_care, with_pins
from polity_cli.status.judge_definitions import with_differences
from polity_cli.status.judge_jobs import judge_job
from polity_cli.status.judge_leases import judge_leases
from polity_cli.status.judge_nodes import Voters, is_time_known, judge_nodes, judge_voters
from polity_cli.status.judge_services import age_s, judge_service, reason_of, row_of, stuck_holders
from polity_cli.status.judge_ties import judge_ties
from polity_cli.status.work import (
    FORGOTTEN_H,
    Level,
    Maintenance,
    Problem,
    RoleFacts,
    SeatFacts,
    Work,
)
from polity_cli.system.clock import utc
from polity_cli.wire.report import NodeReport


def judge(
    roles: Iterable[RoleFacts],
    now_s: float,
    voters: Voters | None = None,
    marks: Mapping[str, SeatFacts] | None = None,
    reports: Mapping[str, NodeReport] | None = None,
    silent: Collection[str] = (),
) -> Work:
    """`now_s` is a Unix time. `marks` has the drained nodes, and `silent` those without a report."""
    problems, services, jobs, held, vacant = list[Problem](), [], [], [], []
    has_time = is_time_known(reports or {}, now_s)
    pauses: list[SeatFacts] = []
    for facts in with_reports(roles, reports or {}, marks or {}):
        seats = [seat for seat in facts.seats if seat.tenure.is_paused]
        pauses += seats
        kind = facts.use and facts.use.kind
        if kind is Kind.SERVICE:
            service, found = judge_service(with_pins(facts), now_s)
            found += judge_care(facts, now_s, reports or {})
            services.append(service)
            found += judge_leases(facts, now_s)
        elif kind is Kind.JOB or (kind is None and facts.seats[0].tenure.slot != NO_SLOT):
            job, found = judge_job(
                facts._replace(may_be_elsewhere=bool(silent)), now_s, reports or {}, is_time_known=has_time
            )
            jobs.append(job)
            if job.state != "cut_off":  # that has its own words for a holder that is gone
                found += stuck_holders(facts)
        elif seats and not any(seat.is_held for seat in facts.seats):
            found = []
        elif any(seat.is_held for seat in facts.seats):
            found = list(stuck_holders(facts))
            held.append(row_of(facts, "idle" if any(seat.idle for seat in facts.seats) else "held"))
        else:
            found = []
            vacant.append(facts.role)
        problems += with_differences(facts, found)
    problems += [*judge_nodes(reports or {}, now_s), *(judge_voters(voters) if voters else ())]
    problems += judge_ties(reports or {})
    names = {seat.name for seat in pauses}
    paused = {it.name: it for it in pauses if split_seat(it.name)[0] not in names - {it.name}}
    problems += _forgotten(marks or {}, paused, now_s)
    problems.sort(key=lambda it: it.level is not Level.ERROR)
    return Work(problems, services, jobs, held, vacant, _maintenance(marks or {}), _maintenance(paused))


def _maintenance(found: Mapping[str, SeatFacts]) -> list[Maintenance]:
    return [
        Maintenance(name, seat.log[0].reason, utc(seat.log[0].at))
        if seat.log
        else Maintenance(name, "", None)
        for name, seat in found.items()
    ]


def _forgotten(
    marks: Mapping[str, SeatFacts], paused: Mapping[str, SeatFacts], now_s: float
) -> Iterator[Problem]:
    for kind, state, command, found in (
        ("long_drain", "drained", "undrain", marks),
        ("long_pause", "paused", "resume", paused),
    ):
        for name, seat in found.items():
            if (hours := age_s(seat, now_s) // 3600) >= FORGOTTEN_H:
                time = f"for {hours:.0f} h" if seat.log else "since an unknown time"
                why = f": {reason}" if (reason := reason_of(seat, 0)) else ""
                hint = f"only if the maintenance is over, run `polity {command} {shell_word(name)}`"
                role = name if found is paused else None
                yield Problem(
                    Level.WARNING,
                    kind,
                    role,
                    f"{name} has been {state} {time}{why}",
                    hint,
                    None if role else name,
                )
