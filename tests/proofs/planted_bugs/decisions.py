"""Plants a bug in the rule of one mode of the supervisor."""

from polity_cli.services.units.supervisor.rules.decide import RULES
from polity_cli.services.units.supervisor.rules.decision import Decision


def alter_decisions(patch, mode, alter):
    """Replace each decision of this mode by `alter(decision, facts)`. Its transitions stay."""
    shipped = RULES[mode]

    def rule(state, facts):
        result = shipped(state, facts)
        return alter(result, facts) if isinstance(result, Decision) else result

    patch.setitem(RULES, mode, rule)


def alter_facts(patch, mode, alter):
    """Show `alter(facts)` to the rule of this mode."""
    shipped = RULES[mode]
    patch.setitem(RULES, mode, lambda state, facts: shipped(state, alter(facts)))


def with_timers(decision, **times):
    return decision._replace(timers=decision.timers._replace(**times))
