"""Chooses the operator's next step.

The operator types commands that make no sense in the present state, too. But it does nothing of which the
manual says that it runs work twice: it adds running work on its own node first, gives no unit to two roles,
and unblocks no node that still works.
"""

import random
from collections.abc import Sequence

from tests.real.hosts.outages.contracts import OUTAGES
from tests.real.hosts.outages.steps import (
    SHORT_TIMEOUT_S,
    TIMEOUT_S,
    Action,
    Step,
    polity,
    set_up_again,
    shell,
)
from tests.real.hosts.outages.units import PROGRAM, health_check, main_unit
from tests.real.hosts.outages.view import (
    ADDRESSES,
    COLD,
    ELECTED,
    EXTRA,
    JOBS,
    JOBS_WITH_DB,
    LOCK,
    NODES,
    POOL,
    ROLES,
    SERVICES,
    UNITS,
    Line,
    View,
)

_KILL_AND_AWAIT = """unit={unit}; pid() {{ systemctl show -P MainPID "$unit"; }}; old=$(pid)
[ "$old" -gt 0 ] && kill -9 "$old" && while [ $(pid) = "$old" -o $(pid) = 0 ]; do sleep 0.3; done"""
_FAILOVER_LIMIT_S = 110
"""Enough for the failed health checks, and the minute that a failed service gets to stop."""


class Impossible(Exception):
    """The present state has nothing for this kind of action."""


def draw_step(rng: random.Random, view: View) -> Step:
    first = Draw(rng, view).action()
    return draw_manner(rng, view, first, favourite="db" if first.role == COLD else first.role)


def draw_manner(rng: random.Random, view: View, first: Action, favourite: str) -> Step:
    """Leaves an action alone, interrupts it, or adds a second one, mostly for the `favourite` role."""
    manner = rng.choices(["plain", "SIGINT", "SIGKILL", "pair"], [55, 10, 12, 23])[0]
    delay_s = round(0.003 * 300 ** rng.random(), 3)
    if manner == "plain" or not first.is_polity:
        return Step((first,))
    if manner != "pair":
        return Step((first,), manner, delay_s)
    if (
        first.verb == "transfer"
        and first.node != first.target
        and view.can_lose_a_voter
        and rng.random() < 0.7
    ):
        # Serf still shows the target alive when the transfer begins.
        return Step((first, Action(rng.choice(["pull plug", "reset"]), first.target)), delay_s=delay_s)
    second = Draw(rng, view, favourite).action()
    if _may_overlap(first, second):
        return Step((first, second), delay_s=delay_s)
    return Step((first,))


def _may_overlap(first: Action, second: Action) -> bool:
    """Whether each action is still responsible after the other one."""
    verbs = {first.verb, second.verb}
    words = {*first.words, *second.words}
    if "start untied" in verbs or words & {"--health-cmd=false", "--yes"}:
        return False
    if COLD in words and verbs == {"job run", "service remove"}:  # the job might start an untied unit
        return first.node != second.node
    if "--no-vote" in words and verbs.intersection(["voters remove", *OUTAGES]):
        return False
    if COLD in words and verbs & {"start", "restart"}:  # a deliberate start overrides the backup
        return False
    if verbs & {"drop http", "shut down site", "hang"}:
        return False
    if "service add" in verbs and "--keep-running" in words:
        return False
    if verbs == {"service add", "service remove"} and first.role != second.role:
        return "cache" not in words  # that name might mean another role by then
    if verbs == {"service add"} and first.role != second.role:
        return not first.line.members & second.line.members
    if second.verb in ("start", "restart"):  # the unit might be untied by then
        return first.verb not in ("service add", "service remove") or first.node != second.node
    if second.verb in OUTAGES:
        return first.node != second.node and first.verb != "voters remove"
    return verbs != {"voters remove"} and not first.target == second.target == "--no-vote"


def service_add(view: View, node: str, role: str, line: Line, *options: str) -> Action:
    old = view.machines[node].services.get(role, Line())
    drops = [f"--drop={unit}" for unit in old.units if unit not in line.units]
    interval = ["--health-interval=2"] if line.values("--health-cmd") else []
    replace = ["--replace"] if _drops_options(view, node, role, line) else []
    words = [
        f"--role={role}",
        *sorted(line.options),
        *interval,
        *drops,
        *replace,
        *options,
        "--",
        *line.units,
    ]
    return polity("service add", node, *words, role=role)


def _drops_options(view: View, node: str, role: str, line: Line) -> bool:
    """Whether the line lacks an option of the service that it changes, perhaps under another role."""
    for name, old in view.machines[node].services.items():
        if name == role or old.members & line.members:
            lacks_option = any(not line.values(option.partition("=")[0]) for option in old.options)
            if lacks_option or not set(old.values("--ip")) <= line.members:
                return True
    return False


def supervisor_of(role: str) -> str:
    """The name of its unit, for a shell."""
    return f"$(cd /etc/systemd/system; grep -l role={role} polity-service@*.service)"


def kill_supervisor(node: str, role: str) -> Action:
    return shell("kill supervisor", node, _KILL_AND_AWAIT.format(unit=supervisor_of(role)), role=role)


def start_dependent(node: str) -> Action:
    """Start the unit that pulls in the database with Wants=."""
    return Action("start", node, ("systemctl", "start", "app.service"), "db", "db.service")


def wait_for_exit(unit: str, *, after: str) -> str:
    """Return a script that causes a failure, and waits a limited time for the unit's process to exit."""
    wait = f"timeout {_FAILOVER_LIMIT_S} tail --pid=$pid -f /dev/null"
    return f"pid=$(systemctl show -P MainPID {unit}); {after}; {wait}"


def job_add(node: str, role: str, options: Sequence[str], arguments: Sequence[str] = ()) -> Action:
    service = ["--with=db"] if role in JOBS_WITH_DB else []
    return polity("job add", node, role, *options, *service, "--", PROGRAM, role, *arguments, role=role)


def first_line(rng: random.Random, role: str) -> Line:
    line = Line(rng.choice(UNITS[role])).having("--lease", 10)
    if rng.random() < 0.5:
        line = line.having("--health-cmd", health_check(role))
    if role == POOL:
        return line.having("--max", 2)
    if role == "db":
        line = line._replace(units=UNITS[role][0])
        line = line.having("--fence", rng.choice(["manual", "watchdog"]))
    if role == "vip" or rng.random() < 0.3:
        line = line.having("--ip", rng.choice(ADDRESSES[role]))
    return line


class Draw:
    """Draws one action, mostly for the `favourite` role if there is one."""

    def __init__(self, rng: random.Random, view: View, favourite: str = "") -> None:
        self._rng = rng
        self._view = view
        self._favourite = favourite

    def action(self) -> Action:
        weights = self._weights()
        while True:
            (kind,) = self._rng.choices(list(weights), list(weights.values()))
            try:
                return kind()
            except Impossible:
                del weights[kind]

    def _weights(self) -> dict:
        """What undoes an unusual state grows likelier, so that most work runs most of the time."""
        view = self._view
        return {
            self._add_new: 8,
            self._add_same: 12,
            self._add_changed: 9,
            self._add_failing_check: 1,
            self._remove: 5,
            self._keep_running: 4,
            self._reload: 2,
            self._upgrade: 1,
            self._unblock: 10 if any(view.has_problem(role, "blocked") for role in ROLES) else 1,
            self._pin: 6,
            self._unpin: 1 + 5 * len(view.marked("pinned")),
            self._pause: 4,
            self._resume: 1 + 5 * len(view.marked("paused")),
            self._drain: 2.5,
            self._undrain: 1 + 9 * len(view.marked("drained")),
            self._transfer: 5,
            self._take_away: 5,
            self._rebalance: 2,
            self._clear: 1.5,
            self._elect: 1.5,
            self._job_add: 4,
            self._job_remove: 1.5,
            self._job_run: 3,
            self._cold_backup: 4,
            self._run: 1,
            self._set_up_again: 4,
            self._vote_again: 15,
            self._without_effect: 2,
            self._recall_stranded: 15,
            self._voters: 3,
            self._voters_add: 0.5 if len(view.voters) == len(NODES) else 20,
            self._systemctl: 7,
            self._start_unmanaged: 8,
            self._start_dependent: 2,
            self._crash: 2,
            self._hang: 2,
            self._shut_down_site: 6,
            self._kill_polity: 1.5,
            self._break_or_repair: 10 if any(machine.broken for machine in view.machines.values()) else 0.7,
            self._outage: 3.5,
            self._end_outage: 30 if view.has_quorum else 150,
        }

    # Choices

    def _chance(self, probability: float) -> bool:
        return self._rng.random() < probability

    def _maybe(self, word: str, probability: float) -> list[str]:
        return [word] if self._chance(probability) else []

    def _one(self, choices, likely=()):
        """One of the choices, and mostly one of those that are also `likely`."""
        choices = list(choices)
        if not choices:
            raise Impossible
        preferred = [choice for choice in choices if choice in likely]
        return self._rng.choice(preferred if self._chance(0.85) and preferred else choices)

    def _node(self, likely=()) -> str:
        return self._one(self._view.on, likely or self._view.connected)

    def _role(self, roles=ROLES, likely=()) -> str:
        if self._favourite in roles:
            likely = [self._favourite]
        return self._one(roles, likely or [role for role in roles if self._view.row(role)])

    def _timeout(self, node: str, *, is_in_vain: bool = False) -> str:
        can_succeed = self._view.has_quorum and node in self._view.connected and not is_in_vain
        return f"--timeout={TIMEOUT_S if can_succeed else SHORT_TIMEOUT_S}"

    def _command(self, verb: str, *words: str, node="", role="", target="", is_in_vain=False) -> Action:
        node = node or self._node()
        timeout = self._timeout(node, is_in_vain=is_in_vain)
        return polity(verb, node, *words, timeout, role=role, target=target)

    def _is_stuck(self, *roles: str) -> bool:
        view = self._view
        return any(
            view.has_problem(it, "blocked") or view.may_fail(it) or view.is_stranded(it) for it in roles
        )

    # Services

    def _add(self, node: str, role: str, line: Line) -> Action:
        for other, machine in self._view.machines.items():
            of_other_roles = machine.managed - machine.members(role)
            if line.members & of_other_roles or (other != node and line.members & machine.loose):
                raise Impossible
        is_in_vain = self._is_stuck(role) or node in self._view.marked("drained")
        is_in_vain |= self._view.row(role).get("is_stopped", False)
        return service_add(self._view, node, role, line, self._timeout(node, is_in_vain=is_in_vain))

    def _service(self) -> tuple[str, str, Line]:
        view = self._view
        role = self._role()
        nodes = [node for node in view.having(role) if node in view.on]
        node = self._one(nodes, view.working(role) if self._chance(0.5) else ())
        return node, role, view.machines[node].services[role]

    def _add_new(self) -> Action:
        role = self._one(role for role in ROLES if not self._view.having(role))
        line = first_line(self._rng, role)
        running = [node for node, machine in self._view.machines.items() if machine.loose & line.members]
        return self._add(self._node(running), role, line)

    def _add_same(self) -> Action:
        _, role, line = self._service()
        behind = [node for node, machine in self._view.machines.items() if machine.services.get(role) != line]
        return self._add(self._node(behind), role, line)

    def _add_changed(self) -> Action:
        node, role, line = self._service()
        if role == POOL and self._chance(0.6):
            return self._add(node, role, line.having("--max", *([] if line.values("--max") else [2])))
        count = 0 if role == POOL else self._rng.choice([1, 1, 2, 0 if line.units else 1])
        addresses = self._rng.sample(ADDRESSES[role], count)
        changes = [
            *(line._replace(units=units) for units in UNITS[role] * 2),
            *[line.having("--ip", *addresses)] * 2,
            line.having("--lease", self._one([10, 12])),
            line.having("--prefer", self._one(NODES)),
            line.having("--fence", self._one(["manual", "watchdog", "none"])),
            line.having("--health-cmd", *([] if line.values("--health-cmd") else [health_check(role)])),
            line.having("--restarts", self._one([1, 3])),
        ]
        return self._add(node, role, self._one(new for new in changes if new != line))

    def _add_failing_check(self) -> Action:
        node, role, line = self._service()
        view = self._view
        if not (view.has_quorum and view.holder(role) == node and view.machines[node].runs(role)):
            raise Impossible
        if not view.row(role)["is_up"]:
            raise Impossible
        return self._add(node, role, line.having("--health-cmd", "false"))

    def _remove(self) -> Action:
        """Names a role or a unit. The unit `cache` may be in the role `web`."""
        node = self._node()
        name = self._role()
        services = self._view.machines[node].services
        role = next((role for role, line in services.items() if f"{name}.service" in line.units), name)
        return polity("service remove", node, name, role=role)

    def _keep_running(self) -> Action:
        """Takes the next step of the manual's procedure, or its last step too early."""
        view = self._view
        role = min(self._rng.sample(ROLES, len(ROLES)), key=lambda role: len(view.having(role)) or 9)
        nodes = [node for node in view.having(role) if node in view.on]
        node = self._one(nodes, set(nodes) - set(view.working(role)))
        option = ["--keep-running"] if node in view.working(role) else []
        return polity("service remove", node, role, *option, role=role)

    def _reload(self) -> Action:
        node, role, _ = self._service()
        if self._chance(0.2):
            return polity("service reload", node)
        return polity("service reload", node, role, role=role)

    def _upgrade(self) -> Action:
        return polity("upgrade", self._node())

    def _unblock(self) -> Action:
        role = self._role(likely=[role for role in ROLES if self._view.has_problem(role, "blocked")])
        yes = [] if self._view.working(role) else ["--yes"]
        return self._command("service unblock", role, *yes, role=role)

    # Maintenance

    def _pin(self) -> Action:
        if self._chance(0.2):
            return self._command("pin", "--all", is_in_vain=self._is_stuck(*ROLES))
        role = self._role(likely=[role for role in ROLES if role == "db" or not self._view.runs(role)])
        target = self._one(NODES) if self._chance(0.4) else ""
        option = [f"--on={target}"] if target else []
        return self._command("pin", role, *option, role=role, target=target, is_in_vain=self._is_stuck(role))

    def _unpin(self) -> Action:
        if self._chance(0.3):
            return self._command("unpin", "--all", is_in_vain=self._is_stuck(*ROLES))
        role = self._role(likely=self._view.marked("pinned"))
        return self._command("unpin", role, role=role, is_in_vain=self._is_stuck(role))

    def _pause(self) -> Action:
        role = self._role((*ROLES, *JOBS, ELECTED))
        force = self._maybe("--force", 0.2)
        return self._command("pause", role, *force, role=role, is_in_vain=self._is_stuck(role))

    def _resume(self) -> Action:
        role = self._role((*ROLES, *JOBS, ELECTED), self._view.marked("paused"))
        return self._command("resume", role, role=role)

    def _drain(self) -> Action:
        view = self._view
        target = self._one(NODES)
        force = self._maybe("--force", 0.3)
        others = view.voters.intersection(view.connected) - {target, *view.marked("drained")}
        lacks_standby = any(target in view.holders(role) and not view.standbys(role) for role in ROLES)
        is_in_vain = len(others) < 2 or (lacks_standby and not force) or self._is_stuck(*ROLES)
        return self._command("drain", target, *force, target=target, is_in_vain=is_in_vain)

    def _undrain(self) -> Action:
        target = self._one(NODES, self._view.marked("drained"))
        return self._command("undrain", target, target=target)

    def _transfer(self) -> Action:
        role = self._role((*ROLES, ELECTED))
        if self._chance(0.25):
            target = self._one(NODES)
            return self._command("transfer", role, f"--to={target}", "--force", role=role, target=target)
        target = self._one(NODES, self._view.standbys(role))
        words = role, f"--to={target}", *self._maybe("--until-up", 0.2), *self._maybe("--wait-for-jobs", 0.3)
        return self._command("transfer", *words, role=role, target=target, is_in_vain=self._is_stuck(role))

    def _take_away(self) -> Action:
        role = self._role((*ROLES, *JOBS, ELECTED))
        verb = self._one(["recall", "resign", "forget"])
        node = self._node([self._view.holder(role)] if verb == "resign" else ())
        return self._command(verb, role, node=node, role=role)

    def _recall_stranded(self) -> Action:
        role = self._one(filter(self._view.is_stranded, ROLES))
        return self._command("recall", role, role=role)

    def _rebalance(self) -> Action:
        return self._command("rebalance", is_in_vain=self._is_stuck(*ROLES))

    def _clear(self) -> Action:
        role = self._role()
        return self._command("clear", role, role=role, is_in_vain=not self._view.is_whole)

    def _elect(self) -> Action:
        return self._command("elect", ELECTED, role=ELECTED)

    # Jobs and voters

    def _job_add(self) -> Action:
        role = self._one(role for role in JOBS if role != COLD)
        node = self._node()
        schedule = self._one(["@yearly", "@monthly", "* * * * *"], ["@yearly"])
        return self._add_job(node, role, schedule)

    def _cold_backup(self) -> Action:
        node = self._one(self._view.working("db"))
        if node in self._view.having(COLD) and self._chance(0.85):
            return polity("job run", node, COLD, role=COLD)
        return self._add_job(node, COLD, "@yearly", *self._maybe("restart", 0.7))

    def _run(self) -> Action:
        node = self._node()
        words = LOCK, "--lease=10", self._timeout(node), "--", PROGRAM, LOCK
        return polity("run", node, *words, role=LOCK)

    def _add_job(self, node: str, role: str, schedule: str, *words: str) -> Action:
        return job_add(node, role, [f"--at={schedule}", "--lease=10", self._timeout(node)], words)

    def _job_remove(self) -> Action:
        role = self._role(JOBS)
        return polity("job remove", self._node(self._view.having(role)), role, role=role)

    def _job_run(self) -> Action:
        role = self._role(JOBS)
        return polity("job run", self._node(self._view.having(role)), role, role=role)

    def _voters(self) -> Action:
        """Keeps two voters, and the quorum."""
        if not self._view.can_lose_a_voter:
            raise Impossible
        target = self._one(NODES)
        choices = [
            self._command("voters remove", target, target=target),
            self._command("voters replace", target, target=target),
            self._command("voters rule", f"--min-votes={self._one([1, 2])}"),
            self._command("voters sync"),
        ]
        return self._one(choices)

    def _voters_add(self) -> Action:
        target = self._one(self._view.connected, set(NODES) - self._view.voters)
        return self._command("voters add", target, target=target)

    def _set_up_again(self) -> Action:
        view = self._view
        node = self._node()
        option = self._one(["", "--http", "--http", "--no-vote"]) if view.can_lose_a_voter else ""
        if option in view.machines[node].options:
            script = ": >/etc/polity/polity.toml; systemctl reload polity"
            return shell("drop http", node, script, target=option)
        return set_up_again(node, option, self._timeout(node, is_in_vain=not view.is_whole))

    def _vote_again(self) -> Action:
        node = self._one(node for node in NODES if "--no-vote" in self._view.machines[node].options)
        return set_up_again(node, "--vote", self._timeout(node))

    def _without_effect(self) -> Action:
        """Commands that lack their confirmation, or find nothing to do in a bootstrapped polity."""
        role = self._role()
        choices = [
            self._command("service accept-loss", role, "--yes", role=role),  # no role has a mirror
            polity("service test-fence", self._node()),
            self._command("found"),
            self._command("dissolve"),
            polity("succeed", self._node()),
            polity("voters rescue", self._node()),
        ]
        return self._one(choices)

    # systemd, and faults

    def _systemctl(self) -> Action:
        node, role, line = self._service()
        unit = self._one(line.units, SERVICES)
        verb = self._one(["start", "start", "stop", "restart", "daemon-reload"])
        if verb == "daemon-reload":
            return Action(verb, node, ("systemctl", verb))
        return Action(verb, node, ("systemctl", verb, unit), role, unit)

    def _start_unmanaged(self) -> Action:
        """Starts work that a later `add` adopts."""
        machines = self._view.machines.values()
        used = {member for machine in machines for member in (*machine.managed, *machine.running)}
        node = self._node()
        used |= self._view.machines[node].removed
        units = self._one(lines[0] for lines in UNITS.values() if lines[0] and used.isdisjoint(lines[0]))
        return Action("start untied", node, ("systemctl", "start", *units), target=units[-1])

    def _crash(self) -> Action:
        role = self._role()
        node = self._one(self._view.working(role))
        unit = self._one(sorted(self._view.machines[node].work(role).intersection(SERVICES)))
        return Action("crash", node, ("systemctl", "kill", "--signal=KILL", unit), role, unit)

    def _start_dependent(self) -> Action:
        return start_dependent(self._one(node for node in self._view.having("db") if node in self._view.on))

    def _hang(self) -> Action:
        """Make a server fail its health checks while its process keeps running."""
        view = self._view
        candidates = []
        for role in ROLES:
            if (
                main_unit(role)
                and role not in (*view.marked("pinned"), *view.unheard)
                and not view.may_fail(role)
            ):
                nodes = [node for node in view.connected if view.machines[node].runs(role)]
                candidates += [(node, role) for node in nodes if view.machines[node].has_health_check(role)]
        node, role = self._one(candidates)
        unit = main_unit(role)
        script = wait_for_exit(unit, after=f"systemctl kill --signal=USR1 {unit}")
        return shell("hang", node, script, role=role, target=unit)

    def _shut_down_site(self) -> Action:
        if not self._view.can_lose_a_voter:
            raise Impossible
        delays_s = self._rng.choices([0, 0, 1, 3, 6], k=len(NODES))
        return Action("shut down site", NODES[0], target=" ".join(map(str, delays_s)))

    def _kill_polity(self) -> Action:
        node, role, _ = self._service()
        if self._chance(0.3):
            return shell("kill agent", node, _KILL_AND_AWAIT.format(unit="polity"))
        return kill_supervisor(node, role)

    def _break_or_repair(self) -> Action:
        for node in self._view.on:
            if self._view.machines[node].broken:
                return shell("repair", node, "rm /var/broken-*")
        node = self._node()
        unit = self._one(unit for unit in SERVICES if unit != EXTRA)
        return shell("break", node, f"touch /var/broken-{unit}")

    def _outage(self) -> Action:
        if not self._view.has_quorum or not self._view.do_all_vote:
            raise Impossible
        return Action(self._one(OUTAGES), self._one(self._view.connected))

    def _end_outage(self) -> Action:
        node = self._one(node for node in NODES if node not in self._view.connected)
        return Action("reconnect" if node in self._view.on else "boot", node)
