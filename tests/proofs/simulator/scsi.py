"""A disk with persistent reservations, and the tools by which nodes reach it."""

from itertools import count
from subprocess import CompletedProcess

from polity_cli.services.units.storage import devices, scsi

_NOT_READY = 2
_ILLEGAL = 5
_UNIT_ATTENTION = 6
_CONFLICT = 24
_NO_CONNECTION = 99
_TYPE = "Write Exclusive, registrants only"


class _Refused(Exception):
    """Has the exit code of the tool."""


class Target:
    """Models tgt, where each session is a registrant. A disk that `is_complete` can abort and persist."""

    def __init__(self, nodes, paths=("sda",), *, is_complete=False):
        self.paths = paths
        self.keys = {}
        """By session."""
        self.reserved_by = None
        self.down = set()
        """Pairs of a node and a path."""
        self.aborted = set()
        self._numbers = count(1)
        self.sessions = {(node, path): next(self._numbers) for node in nodes for path in paths}
        self._is_complete = is_complete
        self._persists = False
        self._attention = set()
        self._daemon_keys = {}

    def attach(self, patch, run):
        """Put this disk below all mounts. `run` takes the words of a tool."""
        is_multipath = len(self.paths) > 1
        patch.setattr(devices, "sources_of", lambda definition: ["/dev/data"])
        patch.setattr(devices, "disks_below", lambda *_: ["dm-0" if is_multipath else "sda"])
        patch.setattr(devices, "is_multipath", lambda name: is_multipath)
        patch.setattr(devices, "parts_of", lambda name: list(self.paths))
        patch.setattr(devices, "path_of", lambda name: f"/dev/{name}")
        patch.setattr(devices, "uses_of", lambda name: ())
        patch.setattr(scsi, "run", run)

    def active_paths(self, node):
        return [path for path in self.paths if (node, path) not in self.down]

    def writing_paths(self, node):
        return [path for path in self.active_paths(node) if self._may_write(self.sessions[node, path])]

    def restart(self):
        self._attention = set(self.sessions.values())
        if not self._persists:
            self._clear()

    def log_in(self, node, path):
        """Begin a new session. The old one keeps its key. multipathd registers a key that the disk lists."""
        self.down.discard((node, path))
        session = self.sessions[node, path] = next(self._numbers)
        if self._daemon_keys.get(node) in self.keys.values():
            self._register(session, self._daemon_keys[node])

    def run(self, node, *words):
        try:
            return CompletedProcess(words, 0, self._answer(node, *words) or "", "")
        except _Refused as refused:
            return CompletedProcess(words, refused.args[0], "", "refused")

    def _answer(self, node, tool, *words):
        options = dict(word.partition("=")[::2] for word in words)
        if tool == "multipathd":
            states = "".join(f"{path} active\n" for path in self.active_paths(node))
            return '\treservation_key "file"\n' if "config" in options else states
        if tool == "mpathpersist":
            self._daemon_keys[node] = int(options["--param-sark"], 16)
            for path in self.active_paths(node):
                self._change(self.sessions[node, path], options)
            return ""
        session = self._reach(node, next(word for word in words if word.startswith("/dev/")))
        if tool == "sg_raw":
            return self._write(session, words)
        return self._read(options) if "--in" in options else self._change(session, options)

    def _reach(self, node, device):
        way = node, device.removeprefix("/dev/")
        _require(way not in self.down, _NO_CONNECTION)
        session = self.sessions[way]
        if session in self._attention:
            self._attention.remove(session)
            raise _Refused(_UNIT_ATTENTION)
        return session

    def _write(self, session, words):
        _require(self._may_write(session), _CONFLICT)

    def _may_write(self, session):
        return self.reserved_by is None or session in self.keys

    def _read(self, options):
        head = "  PR generation=0x1,"
        if "--report-capabilities" in options:
            return f"  Persist Through Power Loss Capable(PTPL_C): {self._is_complete:d}\n      {_TYPE}: 1\n"
        if "--read-keys" in options:
            keys = "".join(f"    {key:#x}\n" for key in self.keys.values())
            return f"{head} {len(self.keys)} registered reservation keys follow:\n{keys}"
        if self.reserved_by is None:
            return f"{head} there is NO reservation held\n"
        key = self.keys[self.reserved_by]
        return f"{head} Reservation follows:\n    Key={key:#x}\n    scope: LU_SCOPE,  type: {_TYPE}\n"

    def _change(self, session, options):
        _require(self._is_complete or not options.keys() & {"--param-aptpl", "--preempt-abort"}, _ILLEGAL)
        if "--register-ignore" not in options:
            _require(self.keys.get(session, 0) == int(options["--param-rk"], 16), _CONFLICT)
        other = int(options.get("--param-sark", "0"), 16)
        if "--clear" in options:
            self._clear()
        elif "--reserve" in options:
            _require(self.reserved_by in (None, session), _CONFLICT)
            self.reserved_by = session
        elif options.keys() & {"--preempt", "--preempt-abort"}:
            self._preempt(session, other, aborts="--preempt-abort" in options)
        else:
            self._persists = "--param-aptpl" in options
            self._register(session, other)

    def _register(self, session, key):
        self.keys[session] = key
        if not key:
            self._remove(session)
            if self.reserved_by == session:
                self.reserved_by = None

    def _preempt(self, session, key, *, aborts):
        victims = {other for other in self.keys if self.keys[other] == key}
        _require(victims, _CONFLICT)
        if self.reserved_by in victims:
            self.reserved_by = session
        if aborts:
            self.aborted |= victims
        for victim in victims - {session}:
            self._remove(victim)
            self._attention.add(victim)

    def _remove(self, session):
        del self.keys[session]

    def _clear(self):
        self.keys.clear()
        self.reserved_by = None


class LioTarget(Target):
    """Models LIO with one portal group per path. All sessions of a node on a path share one write flag."""

    def __init__(self, nodes, paths=("sda",)):
        super().__init__(nodes, paths, is_complete=True)
        self.has_directory = True
        self.saves = 0
        """How often a registration has rewritten the reservation file."""
        self.standby_paths = set()
        self._origins = {}
        self._writable = set()

    def _origin(self, session):
        """Returns the node and the path of a session, also after it has ended."""
        self._origins.update({number: origin for origin, number in self.sessions.items()})
        return self._origins[session]

    def _may_write(self, session):
        if self.reserved_by is None:
            return True
        return self._origin(session) in {self._origin(self.reserved_by), *self._writable}

    def _write(self, session, words):
        _, path = self._origin(session)
        is_mode_select = "15" in words
        if is_mode_select:
            super()._write(session, words)
            raise _Refused(_ILLEGAL)
        _require(path not in self.standby_paths, _NOT_READY)

    def _register(self, session, key):
        if session not in self.keys:
            self._writable.add(self._origin(session))
        super()._register(session, key)
        _require(self.has_directory, _NOT_READY)
        self.saves += 1

    def _preempt(self, session, key, *, aborts):
        _require(self._may_write(session), _CONFLICT)
        super()._preempt(session, key, aborts=aborts)

    def _remove(self, session):
        super()._remove(session)
        self._writable.discard(self._origin(session))

    def _clear(self):
        super()._clear()
        self._writable.clear()


def _require(condition, code):
    if not condition:
        raise _Refused(code)
