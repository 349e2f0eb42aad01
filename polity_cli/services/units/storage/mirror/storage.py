"""Implements the `Storage` interface for a disk that DRBD replicates between two nodes."""

import errno
import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import cached_property
from math import inf
from typing import override

from polity_cli.core.client.client import Client
from polity_cli.core.client.session import Session
from polity_cli.core.wire.managed_services import Effect, ServiceProblem
from polity_cli.errors import BadInput, Unfit
from polity_cli.services.units.definition import Definition
from polity_cli.services.units.storage import devices
from polity_cli.services.units.storage.interface import Access, Condition, Storage
from polity_cli.services.units.storage.mirror import drbd, findings, handler, identity, nfs, resources, rules
from polity_cli.services.units.storage.mirror.keeper import MirrorController
from polity_cli.services.units.storage.mirror.resources import Resource
from polity_cli.services.units.storage.mirror.rules import Current
from polity_cli.system.clock import Deadline, boottime_s
from polity_cli.system.log import logger
from polity_cli.system.stop import Stop

_DRBD_HINT = "see `drbdadm dump` and `journalctl -k`"
_PROMOTION_TIMEOUT_S = 60.0
"""How long to retry a promotion. DRBD may need 42 s to notice that the old primary is gone."""
_PREEMPT_S = 15.0
"""A peer that is still primary after this time has a running kernel, but nothing that will demote it."""
_DEMOTION_TIMEOUT_S = 3.0
"""How long to retry a demotion, which fails while udev or blkid has the device open."""
_STALLED_S = 5.0
"""Frozen writes are reported after this time. The handler usually needs a fraction of it."""
_DISCONNECT_TIMEOUT_S = 10.0
"""How long a shutdown waits for the peer."""
_CONFIG_READ_INTERVAL_S = 10.0
"""The interval between reads of DRBD's files. A new error in them breaks the handlers until the next read."""


class MirrorStorage(Storage):
    """Storage on a DRBD mirror. `mirrored` lists the DRBD devices below the mounts."""

    check_s = 1.0
    wait_limit_s = 3 * _PROMOTION_TIMEOUT_S
    needs_release = True
    predicts_failures = True
    left_over_risk = "may freeze its writes when the link fails"

    def __init__(self, definition: Definition, mirrored: Sequence[str]) -> None:
        self._definition = definition
        self._mirrored = mirrored
        self._configuration_problem: ServiceProblem | None = None
        self._next_reading_s = -inf

    def resource(self) -> Resource:
        """Read DRBD's files. Raises Unfit."""
        return resources.find_supported(devices.sources_of(self._definition))

    @cached_property
    def _controller(self) -> MirrorController:
        try:
            resource = self.resource()
        except Unfit:
            # Watching, thawing and demoting a resource that is up needs no configuration.
            running = resources.find_running(self._mirrored[0])
            if running is None:
                raise
            resource = running
        return MirrorController(resource, self._definition.role)

    def _read_configuration(self, *, force: bool = False) -> None:
        controller = self._controller
        if boottime_s() < self._next_reading_s and not force:
            return
        try:
            controller.reconfigure(resources.find(self._mirrored[0]))
            self._configuration_problem = None
        except Unfit as error:
            self._configuration_problem = ServiceProblem(Effect.UNFIT, str(error), error.hint)
        self._next_reading_s = boottime_s() + _CONFIG_READ_INTERVAL_S

    # For commands and the inspection

    @override
    def admit(self, node: str) -> list[str]:
        resource = self.resource()
        for problem in resources.problems(resource):
            raise BadInput(problem.text, hint=problem.hint)
        replica = drbd.observe(resource.minor)
        if replica.is_primary and not (replica.is_up_to_date and replica.sees_peer_disk):
            raise Unfit(
                f"{resource.name} is primary on {node}, but polity cannot verify that this copy is up to "
                "date",
                hint="first connect both DRBD nodes, with their disks attached; /proc/drbd should show "
                "cs:Connected",
            )
        return [f"{problem.text}; {problem.hint}" for problem in resources.warnings(resource)]

    @override
    def problems(self) -> Iterator[ServiceProblem]:
        try:
            resource = self.resource()
            yield from resources.problems(resource)
            yield from resources.warnings(resource)
            with suppress(OSError):  # the supervisor reports a disk that it cannot read
                if identity.needs_resize(resource.minor):
                    yield findings.pending_resize(resource.name)
        except Unfit as error:
            yield ServiceProblem(Effect.UNFIT, str(error), error.hint)

    @override
    def problems_without_fence(self) -> Iterator[ServiceProblem]:
        for resource in map(resources.find, self._mirrored):
            if not resources.guards_itself(resource):
                yield ServiceProblem(
                    Effect.DOUBTFUL,
                    f"DRBD's resource {resource.name} has neither fencing nor a quorum, so a stale copy can "
                    "take over, and confirmed writes are then lost",
                    "use --fence disk on each node; `polity service add` prints the settings that DRBD "
                    "needs. To keep another fence, set up DRBD's own `fencing` or `quorum`",
                )

    @override
    def prove_refusal(self, node: str) -> list[str]:
        resource = self.resource()
        for problem in resources.problems(resource):
            raise Unfit(problem.text, hint=problem.hint)
        device = f"/dev/drbd{resource.minor}"
        try:
            os.close(os.open(device, os.O_WRONLY))
        except OSError as error:
            if error.errno != errno.EROFS:
                raise Unfit(
                    f"the fence was not tested: {error}",
                    hint=f"check that /proc/drbd lists device {resource.minor} as Secondary and Connected, "
                    "and repeat the test. If it does not, run `polity doctor`",
                ) from None
            return [f"{device} refuses writes from {node}, and DRBD uses polity as its fence-peer handler"]
        raise Unfit(
            f"the fence test failed: {device} accepts writes from {node}, which is only a standby",
            hint=f"run `drbdadm secondary {resource.name}` on {node}, and repeat the test",
        )

    @override
    def is_fenced(self) -> bool:
        return any(resources.find(device).asks_polity for device in self._mirrored)

    @override
    def forget(self) -> None:
        """Clear `was_proven`, because nothing will notice if this replica falls behind."""
        for device in self._mirrored:
            handler.forget_proof(resources.find(device).name)

    @override
    def unfence(self, session: Session) -> None:
        raise Unfit("DRBD keeps calling polity until you change its `fencing` and `fence-peer` settings")

    # For the supervisor

    @override
    def check_standby(self, client: Client) -> Condition:
        self.release(client)  # a manually promoted replica would prevent the holder from starting
        self._read_configuration()
        view = self._controller.check(client, is_working=False)
        return self._condition(self._local_obstacle() if view.may_promote else findings.obstacle(view))

    def _local_obstacle(self) -> ServiceProblem | None:
        """Return why the handler could not record a promotion of this node, if there is a reason."""
        controller = self._controller
        if controller.note_error:
            return findings.unsaved_note(controller.resource.name, controller.note_error)
        if not controller.is_disk_known:
            return findings.unidentified(controller.resource.name, controller.identity_error)
        return self._configuration_problem

    @override
    def take(self, access: Access, *, is_in_use: bool) -> None:
        controller = self._controller
        self._read_configuration(force=True)
        if not is_in_use:  # `add` has just checked the settings of a service that it adopts
            problem = self._configuration_problem or next(resources.problems(controller.resource), None)
            if problem:
                raise Unfit(problem.text, hint=problem.hint)
        deadline = Deadline(_PROMOTION_TIMEOUT_S)
        wait_deadline = Deadline(_PREEMPT_S)
        while True:
            access.confirm()
            current = controller.update_mark(access.client, is_working=True)
            if not controller.view.may_promote:
                problem = findings.obstacle(controller.view)
                raise Unfit(problem.text, hint=problem.hint)
            if controller.view.replica.is_primary:
                return
            if not wait_deadline.left_s() and rules.may_preempt(current, controller.view.replica):
                controller.disconnect()
            try:
                controller.command("primary", *(["--force"] if current is Current.ACCEPTED else []))
            except Unfit:
                if not deadline.left_s():
                    raise
                access.over.wait(self.check_s)

    @override
    def check_holder(self, access: Access) -> Condition:
        try:
            controller = self._controller
            self._read_configuration()
            view = controller.check(access.client, is_working=True)
        except (Unfit, OSError) as error:  # DRBD itself freezes the writes if they become unsafe
            text = f"polity cannot check the mirror: {error}"
            return Condition(problems=(ServiceProblem(Effect.DOUBTFUL, text, _DRBD_HINT),))
        if controller.frozen_s >= _STALLED_S:
            controller.may_thaw(access.client)
        must_stop = view.current is not None and rules.must_stop(view.current, view.replica)
        return self._condition(findings.obstacle(view) if must_stop else None)

    @override
    def assist_stop(self, client: Client, silence: Callable[[], None]) -> None:
        controller = self._controller
        if not controller.observe().is_frozen or controller.may_thaw(client):
            return
        # No writer can exit and nothing can be unmounted until the frozen writes complete. DRBD will report
        # them as successful, so first make sure that no client is told.
        silence()
        if nfs.is_member(self._definition):
            nfs.close_sockets()
        logger.warning(
            "%s: resuming the suspended writes, now that the writing processes have been killed",
            controller.resource.name,
        )
        controller.command("resume-io")

    @override
    def release(self, client: Client) -> None:
        if not drbd.has_primary():  # so an error in DRBD's files does not block a standby
            return
        controller = self._controller
        replica = controller.observe()
        if not replica.is_primary:
            return
        if replica.is_frozen:
            controller.command("resume-io")
        if rules.must_disconnect(replica):
            controller.disconnect()
        self._demote()
        if controller.observe().is_primary:
            raise Unfit(
                f"{controller.resource.name} is still primary",
                hint="DRBD cannot demote a device that is in use: look for it with `findmnt` and `fuser "
                "-vm /dev/drbd[0-9]*`",
            )

    def _demote(self) -> None:
        deadline = Deadline(_DEMOTION_TIMEOUT_S)
        while deadline.left_s():
            with suppress(Unfit):
                self._controller.command("secondary")
                return
            Stop().wait(self.check_s)
        self._controller.command("secondary")

    @override
    def prepare_shutdown(self) -> None:
        """Disconnect cleanly, so that the holder's writes do not have to wait for a timeout."""
        if not self._controller.observe().is_primary:
            drbd.run("drbdsetup", "down", self._controller.resource.name, timeout_s=_DISCONNECT_TIMEOUT_S)

    def _condition(self, unfit: ServiceProblem | None) -> Condition:
        controller = self._controller
        problems = [self._configuration_problem] if self._configuration_problem else []
        if not problems:
            problems += resources.errors_elsewhere(controller.resource)
        if controller.is_stuck:
            problems.append(findings.stuck_resync(controller.resource.name))
        if controller.repair_error:
            problems.append(ServiceProblem(Effect.DOUBTFUL, controller.repair_error, _DRBD_HINT))
        if controller.note_error:
            problems.append(findings.unsaved_note(controller.resource.name, controller.note_error))
        if controller.identity_error:
            problems.append(findings.unidentified(controller.resource.name, controller.identity_error))
        return Condition(
            problems=tuple(problems),
            fields=findings.fields_of(
                controller.view, is_stalled=controller.is_stuck or controller.frozen_s >= _STALLED_S
            ),
            unfit=unfit,
        )
