"""Facts about roles, written by hand, for the judge and the screen."""

from polity_cli.core.consensus.drain_marks import mark_of
from polity_cli.core.consensus.endings import ending_of
from polity_cli.core.consensus.history import entry_of
from polity_cli.core.consensus.places import Place
from polity_cli.core.consensus.tenure import EXITED, PINNED, Tenure
from polity_cli.core.consensus.uses import Kind, RoleUse
from polity_cli.core.consensus.work_locks import lock_of
from polity_cli.monitoring.status import evaluation as shipped
from polity_cli.monitoring.status.work import RoleFacts, SeatFacts
from polity_cli.monitoring.view.view import StandbyNote, View
from polity_cli.roles.run.reasons import ended_with
from polity_cli.roles.run.slots.runs import SlotOutcome, SlotRun

TODAY, YESTERDAY = "2026-11-24T03:00Z", "2026-11-23T03:00Z"
SLOT_AT = 1_795_489_200
"""The time of TODAY."""
NOW = SLOT_AT + 3600
SERVICE, NIGHTLY = RoleUse(Kind.SERVICE), RoleUse(Kind.JOB, line="0 3 * * *", zone="UTC")


def held(node, ago_s=9000):
    return node, ago_s, "", None


def ended(code, ago_s, reason=None):
    return None, ago_s, ended_with(code) if reason is None else reason, code


def vacated(reason, ago_s):
    return None, ago_s, reason, None


def crashes(count, ago_s=5, each_s=2, reason=None):
    """Tenures of db1, db2, ... that have ended with 1, the latest `ago_s` ago."""
    ends_s = [ago_s + each_s * number for number in reversed(range(count))]
    pairs = [(held(f"db{n}", end_s + each_s), ended(1, end_s, reason)) for n, end_s in enumerate(ends_s, 1)]
    return [step for pair in pairs for step in pair]


def seat(*steps, name="web", **fields):
    """`steps` are the tenures, oldest first."""
    log = []
    for term, (holder, ago_s, reason, code) in enumerate(steps, 1):
        tenure = Tenure(term, holder, b"claim" if code is None else EXITED + bytes([code]))
        log.insert(0, entry_of(tenure, NOW - ago_s, is_chosen=True, reason=reason))
    return SeatFacts(name, tenure, log=log)._replace(**fields)


def service(*steps, role="web", use=SERVICE, waiting=("db2", "db3"), unfit=None, **fields):
    return RoleFacts(role, use, [seat(*steps, name=role, **fields)], waiting, unfit or {})


def job(fate=SlotOutcome.ENDED, code=0, slot=TODAY, *, role="backup", use=NIGHTLY, reason="", **fields):
    is_running = fate is SlotOutcome.RUNNING
    end = (None, None) if is_running else (SLOT_AT + 60, code if fate is SlotOutcome.ENDED else None)
    run = SlotRun(slot, fate, "db2", 1, SLOT_AT, *end, reason, ending=ending_of(reason))
    tenure = (
        Tenure(1, "db2", b"claim", slot=slot) if is_running else Tenure(2, None, b"claim", b"", slot, slot)
    )
    return RoleFacts(role, use, [SeatFacts(role, tenure, runs=[run], **fields)], [])


def evaluate(roles, now_s, voters=None, marks=None, reports=None, silent=()):
    """Judge these facts, together with the view that a survey would have read for them."""
    reports = reports or {}
    registers, queues, notes = {}, {}, {}
    nodes = {*reports, *silent}
    drained = set(marks or ())
    for facts in roles:
        for found in facts.seats:
            registers[found.name] = found.tenure
            if found.pin:
                registers[lock_of(found.name)] = Tenure(1, found.pin.node, PINNED)
            elif found.left_on:
                registers[lock_of(found.name)] = Tenure(1, found.left_on, b"claim")
        queued = [*(facts.waiting or ()), *facts.drained]
        if facts.waiting is not None:
            queues[facts.role] = [Place(node, 0, 2, 0) for node in queued]
        notes[facts.role] = {
            node: StandbyNote(why, node in facts.strays) for node, why in facts.unfit.items()
        }
        nodes.update(queued, facts.unfit)
        drained.update(facts.drained)
    registers |= {mark_of(node): Tenure(1, node, b"claim") for node in drained}
    view = View(registers, dict.fromkeys(nodes, "alive"), reports, queues, notes, silent)
    return shipped.evaluate(roles, view, now_s, voters, marks)
