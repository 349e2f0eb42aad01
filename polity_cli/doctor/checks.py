"""Runs the checks of `polity doctor` in order: configuration, Serf, the local voter, the voter list, roles.

A check is skipped if it needs something that an earlier check found missing.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, suppress

from polity_cli.core.client.client import Client
from polity_cli.core.client.connect import connect_to_serf
from polity_cli.core.client.local import node_name, voter_nodes
from polity_cli.core.client.session import Session, SessionOptions
from polity_cli.core.config.settings import DEFAULT_RPC_ADDR, Settings, namespace_option
from polity_cli.core.config.voter_tag import tag_obstacle
from polity_cli.core.membership.unused_ledgers import find_unused_ledgers
from polity_cli.core.operations.bootstrap import known_record
from polity_cli.core.transport.serf_queries import VOTER_TAG, expect_tag
from polity_cli.core.transport.served_serf import OtherSerfCluster, check_same_serf
from polity_cli.core.voter.identity import Identity
from polity_cli.core.voter.ledger import ledger_path
from polity_cli.doctor.address import check_address, configured_address, join_command, running_address
from polity_cli.doctor.agent_process import check_agent_process, other_agent_user
from polity_cli.doctor.agent_version import check_agent_version
from polity_cli.doctor.configuration import check_http, check_reloaded
from polity_cli.doctor.direct import check_direct
from polity_cli.doctor.exposure import (
    UNREAD_TOKEN_HINT,
    check_encryption,
    check_rpc_token,
    check_secrets,
    check_tags_file,
)
from polity_cli.doctor.finding import FAIL, OK, WARN, Finding
from polity_cli.doctor.handlers import check_handlers
from polity_cli.doctor.holders import check_holders
from polity_cli.doctor.identity import suspected_clone_error
from polity_cli.doctor.jobs import check_jobs
from polity_cli.doctor.keys import check_keys
from polity_cli.doctor.node import (
    check_hook,
    check_ledger,
    check_state_dir,
    check_voter,
    former_names,
    own_ledger,
)
from polity_cli.doctor.notify import check_notify
from polity_cli.doctor.serf_unit import serf_failure
from polity_cli.doctor.stop_order import check_stop_order
from polity_cli.doctor.tables import check_roles, check_tables, check_voters_table, roles_to_check
from polity_cli.doctor.units import check_units
from polity_cli.doctor.voter_list import check_voter_list
from polity_cli.errors import (
    BadConfiguration,
    BadInput,
    LedgerError,
    SerfAuthError,
    SerfError,
    SerfUnreachable,
)
from polity_cli.serf.client import SerfClient
from polity_cli.serf.config import read_serf_config
from polity_cli.serf.member_status import MemberStatus
from polity_cli.serf.types import Member
from polity_cli.system.disks import HUNG_S, hung_disk
from polity_cli.system.shell import shell_word


def run_checks(load: Callable[[], Settings]) -> list[Finding]:
    """Return all findings about this node.

    If `load` raises for invalid settings, that is the only finding.
    """
    try:
        settings = load()
    except (BadConfiguration, BadInput) as error:
        return [Finding("configuration", FAIL, str(error), error.hint)]
    findings = [
        Finding(
            "configuration",
            OK,
            ", ".join(settings.config_files) or "no file; using options, environment variables and defaults",
        )
    ]
    findings += [Finding("roles", OK, policy.summary) for policy in settings.roles]
    client, hung = Client(settings), hung_disk(settings.state_dir)
    is_hung = client.avoid_hung_disk(HUNG_S)
    agent_user = other_agent_user(settings)
    findings += (
        [Finding("disk", FAIL, str(hung), hung.hint)] if is_hung else check_state_dir(settings, agent_user)
    )
    handlers: Mapping[str, str] = frozendict()
    try:
        with client, connect_to_serf(settings) as serf:
            handlers = serf.stats().get("event_handlers", {})
            findings += _check_without_disk(client) if is_hung else _check_cluster(settings, serf, agent_user)
            findings += check_keys(serf)
    except SerfError as error:
        findings += _check_absent_serf(settings, error)
    except OtherSerfCluster as error:
        return [*findings, Finding("agent", FAIL, str(error), error.hint)]
    findings += check_agent_process(settings, is_disk_hung=is_hung)
    return [*findings, *check_units(), *check_jobs(), check_hook(settings, handlers)]


def _check_without_disk(client: Client) -> Iterator[Finding]:
    """Run the checks that do not need the local disk."""
    with client.session() as session:
        findings = list(check_voter_list(session, False, (), client.settings.reconcile.max_voters))
        yield from findings
        yield from check_holders(session, has_quorum=_has_quorum(findings))


def _has_quorum(findings: Sequence[Finding]) -> bool:
    return any(finding.check == "quorum" and finding.level != FAIL for finding in findings)


def _check_absent_serf(settings: Settings, error: SerfError) -> Iterator[Finding]:
    """Report a Serf error.

    Add the likely causes if the unreachable RPC address is that of this machine's Serf agent.
    """
    config = read_serf_config(settings.rpc_addr)
    is_configured = (config.text("rpc_addr") or DEFAULT_RPC_ADDR) == settings.rpc_addr
    if not (isinstance(error, SerfUnreachable) and is_configured):
        is_unread = isinstance(error, SerfAuthError) and settings.rpc_auth == config.text("rpc_auth")
        yield Finding(
            "serf", FAIL, str(error), UNREAD_TOKEN_HINT if is_unread and is_configured else error.hint
        )
        return
    if clone_error := suspected_clone_error(settings, config):
        causes = [Finding("machine", FAIL, str(clone_error), clone_error.hint)]
    else:
        causes = list(check_address(config, address)) if (address := configured_address(config)) else []
    failure = serf_failure()
    hint = "see below" if any(cause.level == FAIL for cause in causes) else (failure or error).hint
    yield Finding("serf", FAIL, f"{error}. {failure}" if failure else str(error), hint)
    yield from causes


def _check_cluster(settings: Settings, serf: SerfClient, agent_user: str | None) -> Iterator[Finding]:
    """Run the checks that need the Serf agent. Raises SerfError if the agent fails."""
    node = node_name(serf)
    members = serf.members()
    alive = sum(member.status == MemberStatus.ALIVE for member in members)
    yield Finding(
        "serf", OK, f"the Serf agent of {node} answers at {settings.rpc_addr}; nodes alive: {alive}"
    )
    check_same_serf(serf, settings, node)
    me = next((member for member in members if member.name == node), None)
    tags = me.tags if me else {}
    config = read_serf_config(settings.rpc_addr)
    # Serf's configuration files may belong to another Serf agent, or be unreadable for this user.
    clone_error = Identity(settings.state_dir, settings.namespace, node).copy_error(join_command(config))
    if clone_error := clone_error or (
        suspected_clone_error(settings, config) if config.text("node_name") == node else None
    ):
        yield Finding("machine", FAIL, str(clone_error), clone_error.hint)
        return
    if me and (address := running_address(config, settings.rpc_addr, me)):
        others = [member for member in members if member.name != node]
        is_alone = expect_tag(settings.namespace) in tags and not join_command(config, others)
        findings = list(check_address(config, address, others, is_alone=is_alone))
        yield from findings
        if any(finding.level == FAIL for finding in findings):
            return  # no answer can reach this node, so the remaining checks would be misleading
        yield from check_stop_order(settings.rpc_addr, me, others)
    if me:
        yield from check_encryption(settings, serf, me.addr)
    yield from check_rpc_token(settings, config, node)
    yield from check_tags_file(settings, config)
    yield from check_secrets(settings, config)
    votes = tags.get(settings.namespace) == VOTER_TAG
    yield _check_tag(settings, node, members)
    ledger_findings = list(check_ledger(settings, node, votes, agent_user))
    yield from ledger_findings
    if votes:
        has_ledger = all(finding.level != FAIL for finding in ledger_findings)
        yield from check_voter(settings, serf, node, has_ledger=has_ledger, agent_user=agent_user)
    yield from check_direct(settings, serf, node)
    yield from check_handlers(serf, config)
    yield check_voters_table(settings.reconcile)
    yield from check_tables(settings, node, serf.stats().get("event_handlers", {}))
    with Client(settings, serf=serf, uses_ledger=False) as client:  # the ledger may be damaged
        client.read_disk(node)
        with client.session() as session:
            findings = list(
                check_voter_list(session, votes, former_names(settings, node), settings.reconcile.max_voters)
            )
            findings += _check_unused_ledgers(settings, session, members)
            findings += check_notify(settings, session)
            findings += check_http(settings, session)
            findings += check_reloaded(settings, session)
            findings += check_agent_version(session)
    yield from findings
    if ledger := own_ledger(settings, node):
        with closing(ledger), suppress(LedgerError):
            yield from check_roles(settings, roles_to_check(settings, ledger))
    has_quorum = _has_quorum(findings)
    with (
        suppress(LedgerError),
        Client(settings, serf=serf) as client,
        client.session(options=SessionOptions(keeps_to_own_cluster=has_quorum)) as session,
    ):
        yield from check_holders(session, has_quorum=has_quorum)


def _check_unused_ledgers(
    settings: Settings, session: Session, members: Sequence[Member]
) -> Iterator[Finding]:
    with suppress(LedgerError):  # `check_state_dir` reports an unreadable directory
        if unused := find_unused_ledgers(
            settings, [member.name for member in members], known_record(session)
        ):
            yield Finding("old ledgers", WARN, unused.text, unused.hint)


def _check_tag(settings: Settings, node: str, members: Sequence[Member]) -> Finding:
    """Check the voter tag.

    A missing tag is assumed to be intentional, unless the node is on the voter list or no node has the tag.
    """
    tag = f"the tag {settings.namespace}={VOTER_TAG}"
    tagged = {member.name for member in members if member.tags.get(settings.namespace) == VOTER_TAG}
    if node in tagged:
        return Finding("tag", OK, f"{node} has {tag}")
    advice = tag_obstacle(settings) or (
        f"to make it a voter, run `polity agent --install --vote{namespace_option(settings.namespace)}`. "
        "If polity has set up this node's Serf, run `polity join ADDRESS --vote` instead"
    )
    if node in (voter_nodes(ledger_path(settings.state_dir, settings.namespace, node), node) or ()):
        advice += f". If it should no longer vote, run `polity voters remove {shell_word(node)}`"
        return Finding("tag", WARN, f"{node} is on the voter list, but does not have {tag}", advice)
    if not tagged:
        return Finding(
            "tag", WARN, f"no node is set up as a voter: neither {node} nor any other node has {tag}", advice
        )
    return Finding("tag", OK, f"{node} can hold roles, but does not vote, because it does not have {tag}")
