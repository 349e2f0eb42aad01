"""A disk with persistent reservations, and the tools by which nodes reach it. The rules are those of tgt."""

from itertools import count
from subprocess import CompletedProcess

from polity_cli.units.storage import devices, scsi

_ILLEGAL = 5
_UNIT_ATTENTION = 6
_CONFLICT = 24
_NO_CONNECTION = 99
_TYPE = "Write Exclusive, registrants only"


class _Refused(Exception):
    """Has the exit code of the tool."""


class Target:
    """Each session is a registrant. Unlike tgt, a disk that `is_complete` can abort, and persist."""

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
            self.keys[session] = self._daemon_keys[node]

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
            return _require(self._may_write(session), _CONFLICT)
        return self._read(options) if "--in" in options else self._change(session, options)

    def _reach(self, node, device):
        way = node, device.removeprefix("/dev/")
        _require(way not in self.down, _NO_CONNECTION)
        session = self.sessions[way]
        if session in self._attention:
            self._attention.remove(session)
            raise _Refused(_UNIT_ATTENTION)
        return session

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
            _require(self.keys.get(session) == int(options["--param-rk"], 16), _CONFLICT)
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
            del self.keys[session]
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
            del self.keys[victim]
            self._attention.add(victim)

    def _clear(self):
        self.keys.clear()
        self.reserved_by = None


def _require(condition, code):
    if not condition:
        raise _Refused(code)
