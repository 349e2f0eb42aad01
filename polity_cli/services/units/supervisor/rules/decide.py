"""Computes the next decision by calling the rule for the supervisor's current mode.

`Mode` describes each mode. Two of them give up the role: RELEASING after the resources have stopped, and
LET_GO while they keep running unmanaged.
"""

from collections.abc import Callable
from logging import DEBUG

from polity_cli.services.units.supervisor.record import Mode
from polity_cli.services.units.supervisor.rules import changes, ending, idle, request_rules, working
from polity_cli.services.units.supervisor.rules.decision import Decision, LogLine, RuleState, Transition
from polity_cli.services.units.supervisor.rules.facts import Facts

RULES: dict[Mode, Callable[[RuleState, Facts], Decision | Transition]] = {
    Mode.UNFIT: idle.unfit,
    Mode.STANDING_BY: idle.standing_by,
    Mode.ADOPTING: idle.adopting,
    Mode.WITHDRAWING: idle.withdrawing,
    Mode.STOPPED: idle.stopped,
    Mode.AWAITING_LOCK: idle.awaiting_lock,
    Mode.RUNNING: working.running,
    Mode.PINNED: working.pinned,
    Mode.STOPPING: ending.stopping,
    Mode.BLOCKED: ending.blocked,
    Mode.RELEASING: ending.releasing,
    Mode.HANDING_OVER: ending.handing_over,
    Mode.LET_GO: ending.let_go,
    Mode.ENDED: ending.ended,
}


def decide(state: RuleState, facts: Facts) -> Decision:
    """Follow the transitions to the mode that fits the facts, and return its decision.

    Two more rules then apply in every mode. One keeps or rolls back a pending change of the definition,
    and the other refuses a local command's request that has waited too long.
    """
    log_lines: list[LogLine] = []
    result = RULES[state.mode](idle.after_manual_start(state, facts), facts)
    while isinstance(result, Transition):
        log_lines += [LogLine(DEBUG, f"{facts.spec.role}: {result.why}"), *result.log_lines]
        result = RULES[result.mode](result.state._replace(mode=result.mode, since_s=facts.now_s), facts)
    decision = result._replace(log_lines=(*log_lines, *result.log_lines))
    return request_rules.refuse_overdue_request(changes.with_change_verdict(decision, facts), facts)
