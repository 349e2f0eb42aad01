"""Decides which Serf tags `polity agent` needs in order to show whether its node may vote."""

from collections.abc import Mapping
from contextlib import closing, suppress

from polity_cli.core.client.local import entered_record
from polity_cli.core.config.settings import DEFAULT_RPC_ADDR, Settings
from polity_cli.core.consensus.voter_list import VoterList
from polity_cli.core.membership.leave_record import LeaveRecord, LeaveStage
from polity_cli.core.transport.endpoint import events_tag, tag_name
from polity_cli.core.transport.port import LEAVING
from polity_cli.core.transport.serf_queries import VOTER_TAG, expect_tag
from polity_cli.core.transport.spares import NO_CLUSTER, auto_tag, cluster_label, leave_time_tag, zone_tag
from polity_cli.core.voter.ledger import Ledger, ledger_path
from polity_cli.errors import BadConfiguration, LedgerError
from polity_cli.serf.config import read_serf_config
from polity_cli.serf.tags import MAX_TAG_BYTES, excess_bytes
from polity_cli.system.log import logger
from polity_cli.system.shell import shell_line, shell_option


class VoterTags:
    """Tracks the voter tag, and the tag that marks a node as replaceable (`transport/spares.py`).

    `may_vote` is the agent's option --vote. `polity leave` sets the second tag to LEAVING. The agent then
    keeps that value until it exits or the leave is cancelled, even if Serf restarts, and saves the stage in
    `record`. `expect` is the option --expect, which a third tag shows until the node belongs to a cluster.
    """

    def __init__(
        self,
        settings: Settings,
        node: str,
        *,
        may_vote: bool,
        expect: int = 0,
        record: LeaveRecord | None = None,
    ) -> None:
        self._stage = LeaveStage.STAYING
        self._record = record
        self._settings = settings
        self._node = node
        self._may_vote = may_vote
        self._expect = expect
        self._has_added_expect = False
        self._auto_tag = auto_tag(settings.namespace)
        self._has_cleared_leaving = False
        """False while LEAVING may be left over from the previous agent."""
        self._is_permanent: bool | None = None

    @property
    def is_leaving(self) -> bool:
        return self._stage is not LeaveStage.STAYING

    @property
    def is_replaceable(self) -> bool:
        """Whether the node has --vote and is not a permanent voter, as of the last call of `changes`."""
        return self._may_vote and not self._is_permanent

    def resume_leave(self, tags: Mapping[str, str]) -> None:
        """Adopt the previous agent's leave, which the first call of `changes` would otherwise cancel."""
        recorded = self._record.read() if self._record else None
        if not self._may_vote:
            return
        if tags.get(self._auto_tag) == LEAVING:
            self._stage = recorded or LeaveStage.LEAVING
        elif self._auto_tag not in tags:  # Serf has restarted
            self._stage = recorded or LeaveStage.STAYING
        if self.is_leaving:
            logger.warning(
                "%s wins no elections, because `polity leave` was run on it; to undo that, run "
                "`polity leave --cancel`",
                self._node,
            )

    def changes(self, tags: Mapping[str, str]) -> dict[str, str]:
        """Return the changes that the node's current tags need. An empty value deletes a tag.

        Raises BadConfiguration if the tags cannot be set.
        """
        wanted = self._wanted_tags(tags) if self._may_vote else self._leftover_deletions(tags)
        wanted |= self._wanted_expect_tag(tags)
        if self._record is not None:
            self._record.write(self._stage)
        if not self.is_leaving:
            wanted[leave_time_tag(self._settings.namespace)] = ""
        if wanted.get(self._auto_tag) and not self.is_leaving and self._excess_bytes(tags, wanted):
            # The shorter value fitted before the bootstrap. It only costs a spare more messages.
            wanted[self._auto_tag] = NO_CLUSTER
        if excess := self._excess_bytes(tags, wanted):
            raise BadConfiguration(
                f"cannot mark {self._node} as a voter: its Serf tags would exceed {MAX_TAG_BYTES} bytes",
                hint=f"shorten this node's other tags by {excess} bytes",
            )
        return {name: value for name, value in wanted.items() if tags.get(name, "") != value}

    def _excess_bytes(self, tags: Mapping[str, str], wanted: Mapping[str, str]) -> int:
        """Return the excess without the endpoint and the zone, which `TagKeeper` drops to make room."""
        namespace = self._settings.namespace
        omitted = {tag_name(namespace), zone_tag(namespace), *(name for name in wanted if not wanted[name])}
        return excess_bytes(
            {name: value for name, value in {**tags, **wanted}.items() if name not in omitted}
        )

    def _wanted_tags(self, tags: Mapping[str, str]) -> dict[str, str]:
        namespace = self._settings.namespace
        if (value := tags.get(namespace, "")) not in ("", VOTER_TAG):
            raise BadConfiguration(
                f"cannot mark {self._node} as a voter: it already has the tag {namespace}={value}",
                hint="remove that tag from Serf, or choose another namespace for polity",
            )
        if tags.get(self._auto_tag) != LEAVING:
            self._has_cleared_leaving = True
            if self._auto_tag in tags:  # A Serf restart drops the tag, but a cancelled leave replaces it.
                self._stage = LeaveStage.STAYING
        elif self._has_cleared_leaving and not self.is_leaving:
            self._stage = LeaveStage.LEAVING

        if not value or self._auto_tag in tags:
            self._is_permanent = None
        elif self._is_permanent is None:
            self._is_permanent = self._may_be_configured()
        if self._is_permanent:
            return {}

        if not self.is_leaving:
            return {namespace: VOTER_TAG, self._auto_tag: self._label(tags)}
        # `polity leave` deletes the voter tag last, when new nodes no longer need it to find the cluster.
        if not value and self._auto_tag in tags:
            self._stage = LeaveStage.WITHDRAWN
        return {namespace: "" if self._stage is LeaveStage.WITHDRAWN else VOTER_TAG, self._auto_tag: LEAVING}

    def _label(self, tags: Mapping[str, str]) -> str:
        try:
            return cluster_label(self._voter_list())
        except LedgerError:
            # The tag needs some value, or the node would become a permanent voter.
            label = tags.get(self._auto_tag, NO_CLUSTER)
            return NO_CLUSTER if label == LEAVING else label

    def _wanted_expect_tag(self, tags: Mapping[str, str]) -> dict[str, str]:
        name = expect_tag(self._settings.namespace)
        try:
            awaits_cluster = self._expect and self._voter_list() is None
        except LedgerError:
            return {}
        if awaits_cluster:
            self._has_added_expect |= name not in tags
            return {name: str(self._expect)}
        if name not in tags or not (self._expect or self._auto_tag in tags):
            return {}
        if self._has_added_expect:  # finding Serf's configuration takes a search of all processes
            return {name: ""}
        config = read_serf_config(self._settings.rpc_addr)
        is_from_init = name in config.tags() and not config.text("tags_file")
        return {} if is_from_init else {name: ""}

    def _leftover_deletions(self, tags: Mapping[str, str]) -> dict[str, str]:
        """Delete the tags of an earlier agent with --vote. A spare must not become a permanent voter."""
        if self._auto_tag not in tags:
            return {}
        namespace = self._settings.namespace
        voter_list = None
        with suppress(LedgerError):
            voter_list = self._voter_list()
        is_spare = voter_list is not None and all(entry.node != self._node for entry in voter_list.voters)
        config = read_serf_config(self._settings.rpc_addr)
        is_configured = namespace in config.tags() and not config.text("tags_file")
        if is_spare and not is_configured:
            return {self._auto_tag: "", namespace: ""}
        return {self._auto_tag: ""}

    def _voter_list(self) -> VoterList | None:
        """Return None if the node belongs to no cluster. Raises LedgerError if that is unknown."""
        path = ledger_path(self._settings.state_dir, self._settings.namespace, self._node)
        ledger = Ledger.open_existing(path, self._node)
        if ledger is None:
            return None
        with closing(ledger):
            return entered_record(ledger)

    def _may_be_configured(self) -> bool:
        """Return False only if the voter tag was certainly set at run time, and not in Serf's files."""
        config = read_serf_config(self._settings.rpc_addr)
        is_known = bool(config.command) and not config.unreadable and not config.text("tags_file")
        return not is_known or self._settings.namespace in config.tags()


def tag_deletion(namespace: str, rpc_addr: str = DEFAULT_RPC_ADDR, token_file: str = "") -> str:
    """Return the command that deletes all of polity's tags from a node. It works without polity."""
    names = [tag(namespace) for tag in (auto_tag, tag_name, events_tag, expect_tag, leave_time_tag, zone_tag)]
    options = [shell_option("-delete", name) for name in (*names, namespace)]
    if rpc_addr != DEFAULT_RPC_ADDR:
        options.insert(0, shell_line(["-rpc-addr", rpc_addr]))
    # Other users could read the token in an option.
    token = f"SERF_RPC_AUTH=$(cat {shell_line([token_file])}) " if token_file else ""
    return f"{token}serf tags {' '.join(options)}"
