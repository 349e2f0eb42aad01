"""Checks whether a program on this node uses the tables of the configuration file."""

import json
from collections import Counter
from collections.abc import Collection, Iterator, Mapping

from polity_cli.core.client.local import roles_ignoring_case, tenure_in
from polity_cli.core.config.paths import file_of
from polity_cli.core.config.settings import ReconcileSettings, Settings, namespace_option
from polity_cli.core.consensus.names import composed, invisible_in
from polity_cli.core.membership.policy import REPLACE_AFTER_S
from polity_cli.core.voter.ledger import Ledger
from polity_cli.core.voter.serf_handlers import WITHOUT_ROLES
from polity_cli.doctor.finding import OK, WARN, Finding
from polity_cli.errors import BadInput
from polity_cli.roles.watch.webhook import read_secret
from polity_cli.system.locks import is_locked
from polity_cli.system.shell import shell_word


def check_tables(settings: Settings, node: str, handlers: Mapping[str, str]) -> Iterator[Finding]:
    """Check [watch] and [roles.NAME]. `handlers` has the command that Serf runs for each event."""
    has_hook = f"query:{settings.namespace}" in handlers

    def has_agent(kind: str) -> bool:
        """Return whether an agent holds the lock `kind`.

        On a node without the hook, an agent is assumed to run.
        """
        return not has_hook or is_locked(file_of(settings.state_dir, settings.namespace, node, kind))

    if settings.watch is not None and settings.watch.secret_file is not None:
        try:
            read_secret(settings.watch.secret_file)
        except BadInput as error:
            yield Finding("watch", WARN, str(error), error.hint)
    if settings.watch is not None and not has_agent("watch.lock"):
        yield Finding(
            "watch",
            WARN,
            f"the [watch] table in {settings.file_with('watch')} has no effect, because `polity agent` is "
            "not running",
            "if this node uses polity-hook instead, run `polity watch` as a service with the same settings",
        )
    # Serf reports only one handler for each event, and that handler may not be the hook.
    has_member_events = any(
        event.startswith(("member-failed", "*")) and WITHOUT_ROLES not in command
        for event, command in handlers.items()
    )
    if settings.failover_roles and not has_member_events and not has_agent("succession"):
        table = f"roles.{settings.failover_roles[0].role}"
        yield Finding(
            "succession",
            WARN,
            f"[{table}] in {settings.file_with(table)} has no effect, because Serf "
            "does not start polity-hook with that file when a node fails",
            "update Serf's configuration with the output of `polity "
            f"serf-config{namespace_option(settings.namespace)}`, and restart Serf",
        )


def check_voters_table(limits: ReconcileSettings) -> Finding:
    """Describe the automatic changes to the voter list that the [voters] table configures."""
    text = "none, because tend_every_s is 0"
    if limits.tend_every_s:
        left = f"after {limits.leave_grace_s:g} s" if limits.leave_grace_s else "at once"
        failed = (
            "stay" if limits.strike_failed_after_s is None else f"after {limits.strike_failed_after_s:g} s"
        )
        text = f"voters that left Serf are removed {left}, failed ones {failed}"
        text += ", but a voter is kept if removing it would reduce fault tolerance"
        text += f". Nodes with `polity agent --vote` are added up to {limits.max_voters} voters"
        if not limits.explicit:
            text += f", and are replaced by a spare after {REPLACE_AFTER_S:g} s"
    return Finding("automatic changes", OK, text)


def roles_to_check(settings: Settings, ledger: Ledger) -> list[str]:
    """Return the roles in use that have an irregular name, or whose name is like such a name or a table's."""
    irregular = ledger.irregular_roles()
    names = {*irregular, *map(composed, irregular)}
    for policy in settings.roles:
        names.update(roles_ignoring_case(ledger, policy.role))
    return [role for role in sorted(names) if not tenure_in(ledger, role).is_unused]


def check_roles(settings: Settings, roles: Collection[str]) -> Iterator[Finding]:
    """Check the names of the `roles` in use, and report [roles.NAME] tables that match no role."""
    used = Counter(map(composed, roles))
    for name, forms in sorted(used.items()):
        if forms > 1:
            text = (
                f"an earlier version of polity stored {forms} Unicode forms of the name {name} as separate "
                "roles"
            )
            yield Finding(
                "roles", WARN, text, f"when {name} is vacant, `polity forget {shell_word(name)}` removes one"
            )
    for role in filter(invisible_in, roles):
        text = f"the name of the role {role} has an invisible character, {invisible_in(role)}"
        yield Finding("roles", WARN, text, f"to refer to this role in bash, type {shell_word(role)}")
    for policy in settings.roles:
        if composed(policy.role) in used:
            continue
        alike = sorted(role for role in roles if settings.misspelt_table(role) == policy.role)
        if alike:
            # An invisible character is shown as an escape sequence that TOML accepts.
            is_pasted = invisible_in(alike[0]) is not None
            why = "which has an invisible character" if is_pasted else "because names are case-sensitive"
            text = f"[roles.{policy.role}] does not apply to {shell_word(alike[0])}, {why}"
            name = json.dumps(alike[0], ensure_ascii=is_pasted)
            path = settings.file_with(f"roles.{policy.role}")
            yield Finding("roles", WARN, text, f"write [roles.{name}] in {path}")
        elif invisible := invisible_in(policy.role):
            text = f"[roles.{policy.role}] matches no role in use: its name has an invisible character"
            yield Finding("roles", WARN, text, f"retype the name without {invisible}")
        else:
            yield Finding("roles", OK, f"[roles.{policy.role}] is for a role that no node has held yet")
