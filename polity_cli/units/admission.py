"""Decides whether `polity service add` may tie these members: by the line, this node, and the cluster."""

from collections.abc import Mapping

from polity_cli.client.session import Session
from polity_cli.consensus.shell import shell_word
from polity_cli.consensus.work_locks import lock_of
from polity_cli.errors import BadInput, Unfit
from polity_cli.run.job import QUERY_TIMEOUT_S
from polity_cli.system.clock import Deadline
from polity_cli.system.stop import Stop
from polity_cli.system.systemd import State
from polity_cli.units import inspection
from polity_cli.units.definition import Definition, Fence, is_mount
from polity_cli.units.term import SHORTEST_LEASE_S
from polity_cli.units.tie import Tie, tie_of_role, ties_with

_LOOK_S = 0.1


def check_line(definition: Definition, lease_s: int, seats: int) -> None:
    """Raise BadInput if the members and options do not go together."""
    if not definition.text:
        raise BadInput("no unit and no address was given", hint="name a unit, or give --ip")
    if definition.units and lease_s < SHORTEST_LEASE_S:
        raise BadInput(
            f"a unit needs a --lease of at least {SHORTEST_LEASE_S} s", hint="give a longer --lease"
        )
    if definition.mounts and definition.fence is None:
        raise BadInput(
            f"{definition.mounts[0]} needs a --fence, because a node that is silent may still write to the "
            "disk",
            hint="with --fence watchdog such a node resets itself, and with --fence manual the role waits "
            "for a person. --fence none is only for a file system that several nodes may mount",
        )
    if seats > 1 and (definition.addresses or (definition.mounts and definition.fence != Fence.NONE)):
        raise BadInput("--max would put an address or a disk on several nodes", hint="leave out --max")


def check_node(definition: Definition, states: Mapping[str, State], state_dir: str) -> None:
    """Raise BadInput or Unfit unless a tie would keep these members off this node while it stands by."""
    inspection.check(definition, states, state_dir)


def choose_tie(definition: Definition) -> tuple[Tie, Definition]:
    """Return the tie that a line makes or changes, and the definition with its role. Raises BadInput.

    A tie keeps its name when it gets further members. Its role depends on the line alone.
    """
    has_default_role = not definition.role
    if has_default_role:
        definition = definition._replace(role=Tie.named_after(definition).stem.removesuffix(".mount"))
    known = ties_with(*definition.members)
    tie = known[0] if known else Tie.named_after(definition)
    if len(known) > 1:
        raise _taken(known[1])
    if not known and tie in Tie.all():
        raise _taken(tie)
    of_role = tie_of_role(definition.role)
    if of_role is not None and of_role != tie:
        raise _taken(of_role)
    if known:
        _check_no_unit_dropped(tie.definition(), definition)
        _check_role_kept(tie.definition(), definition, has_default_role=has_default_role)
    return tie, definition


def _taken(other: Tie) -> BadInput:
    definition = other.definition()
    return BadInput(
        f"{definition.text} has the role {definition.role} already",
        hint="name all units and addresses of a role in one `polity service add`. Each can have "
        "only one role; `polity service remove` stops it here and frees it from its role",
    )


def _check_no_unit_dropped(before: Definition, after: Definition) -> None:
    dropped = ", ".join(unit for unit in before.units if unit not in after.units)
    if dropped:
        raise BadInput(
            f"the role {before.role} guards {dropped}, which this line would let start on each node",
            hint="name each unit again. Or pause the role, and run `polity service remove` on all "
            "nodes first",
        )


def _check_role_kept(before: Definition, after: Definition, *, has_default_role: bool) -> None:
    if before.role == after.role:
        return
    if before.mounts or (has_default_role and not after.is_plain):
        raise BadInput(
            f"{before.text} has the role {before.role}, and under {after.role} it could run on a second node",
            hint=f"give --role {shell_word(before.role)} on each node",
        )


def check_cluster(
    session: Session, tie: Tie, definition: Definition, interruption: Stop, timeout_s: float
) -> list[str]:
    """Raise PolityError unless the other nodes allow this line. Returns warnings.

    This needs a quorum, without which the members would stop, and start nowhere.
    """
    role = definition.role
    tenure = session.tenure_of(role, deadline=Deadline(timeout_s))
    lasting = _new_lasting_members(tie, definition)
    if lasting and not tenure.is_paused:
        raise BadInput(
            f"other nodes may still have {', '.join(lasting)}, so {role} must not run during this change",
            hint=f"when {role} may stop, pause it with `polity pause`, repeat this "
            "`polity service add` on each node, and then use `polity resume`",
        )
    if not definition.is_plain:
        _check_holder_has_lock(session, role, interruption, timeout_s)
    return []


def _new_lasting_members(tie: Tie, definition: Definition) -> list[str]:
    """Return the new members of an existing tie that nodes with the old line would leave behind."""
    if tie not in Tie.all():
        return []
    known = tie.definition().units
    states = inspection.find([unit for unit in definition.units if unit not in known])
    return [unit for unit, state in states.items() if is_mount(unit) or state["Type"] == "oneshot"]


def _check_holder_has_lock(session: Session, role: str, interruption: Stop, timeout_s: float) -> None:
    patience = Deadline(QUERY_TIMEOUT_S)  # a holder takes its lock just after its role
    while True:
        tenure = session.tenure_of(role, deadline=Deadline(timeout_s))
        is_elsewhere = tenure.is_leased and tenure.holder != session.node
        if not is_elsewhere or session.tenure_of(lock_of(role)).holder:
            return
        if not patience.left_s() or interruption.wait(_LOOK_S):
            raise Unfit(
                f"{tenure.holder} runs {role} without checking its stops, by `polity run` or an earlier "
                "version",
                hint=f"upgrade polity on all nodes, and run this command on {tenure.holder} first",
            )
