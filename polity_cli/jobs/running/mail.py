"""Mails the output of a run through sendmail, as cron does for an entry."""

import binascii
import os
import pwd
import shutil
import subprocess
from collections.abc import Sequence
lazy from tempfile import TemporaryFile

from polity_cli.errors import Unfit
from polity_cli.jobs.definitions import environment
from polity_cli.jobs.definitions.addresses import addresses_in, is_address
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.running import program
from polity_cli.jobs.schedulers.names import name_of

MAX_BYTES = 1 << 20
_END_BYTES = 64 << 10
"""How much of a cut mail is from the end of the output, where errors usually are."""
_CUT = b"\n[polity: %d bytes of output are left out here]\n"
_MAX_LINE_BYTES = 998
"""SMTP allows no longer line, and Exim refuses to relay one."""
_SENDMAIL_WAIT_S = 45
"""Enough for a slow relay. A timer cannot start the job's next run meanwhile."""


class Transcript:
    """Collects output for a mail, in bounded memory."""

    def __init__(self) -> None:
        self._start = bytearray()
        self._end = b""
        self._size = 0

    def put(self, data: bytes) -> None:
        self._start += data[: MAX_BYTES - len(self._start)]
        self._end = (self._end + data[-_END_BYTES:])[-_END_BYTES:]
        self._size += len(data)

    def text(self) -> bytes:
        """Return at most `MAX_BYTES`, with a mark in place of what did not fit."""
        if self._size <= MAX_BYTES:
            return bytes(self._start)
        kept = MAX_BYTES - _END_BYTES - len(_CUT % self._size)
        return bytes(self._start[:kept]) + _CUT % (self._size - kept - _END_BYTES) + self._end


def sendmail_path() -> str | None:
    """Find sendmail. The job's own PATH is ignored, as it is by cron."""
    return shutil.which("sendmail", path=f"{environment.PATH}:/usr/lib")


def send(job: JobDefinition, output: bytes, exit_code: int) -> None:
    """Mail a run's output as the job's user, unless there is no sendmail. Raises PolityError."""
    sendmail = sendmail_path()
    if sendmail is None:
        return
    addresses = addresses_in(job.mail_to or "")
    account = program.account_running(job.user)
    message = _message(job, account.pw_name, addresses, output, exit_code)
    # -i keeps a line with a single dot from ending the mail. -odi delivers in the foreground, because systemd
    # kills what the unit leaves behind.
    try:
        _run(program.as_user(job.user, [sendmail, "-i", "-odi", *addresses]), account, message)
    except OSError as error:
        raise Unfit(f"cannot pass it to {sendmail}: {error.strerror}") from None


def _message(job: JobDefinition, user: str, addresses: Sequence[str], output: bytes, exit_code: int) -> bytes:
    variables = job.variables
    sender = variables.get("MAILFROM", "")
    result = f" (failed with status {exit_code})" if exit_code else ""
    encoding = variables.get("CONTENT_TRANSFER_ENCODING", "8bit")
    if encoding == "8bit" and (b"\0" in output or max(map(len, output.split(b"\n"))) > _MAX_LINE_BYTES):
        encoding, output = "quoted-printable", binascii.b2a_qp(output)
    headers = {
        "From": sender if is_address(sender) else user,
        "To": ", ".join(addresses),
        # It starts like cron's, so that existing mail filters apply.
        "Subject": f"Cron <{user}@{os.uname().nodename}> polity job {name_of(job.role)}{result}",
        "Auto-Submitted": "auto-generated",
        "MIME-Version": "1.0",
        "Content-Type": variables.get("CONTENT_TYPE", "text/plain; charset=UTF-8"),
        "Content-Transfer-Encoding": encoding,
    }
    lines = [f"{name}: {' '.join(value.split())}\n" for name, value in headers.items()]
    return os.fsencode("".join(lines)) + b"\n" + output


def _run(argv: Sequence[str], account: pwd.struct_passwd, message: bytes) -> None:
    """Run sendmail. Raises Unfit or OSError.

    It gets files instead of pipes. It then has the whole mail even if polity is killed, and a
    process that it leaves behind cannot keep polity waiting.
    """
    name = account.pw_name
    environ = {"PATH": environment.PATH, "HOME": account.pw_dir, "LOGNAME": name, "USER": name}
    with TemporaryFile() as mail, TemporaryFile() as answer:
        mail.write(message)
        mail.seek(0)
        process = subprocess.Popen(argv, stdin=mail, stdout=answer, stderr=answer, env=environ)
        try:
            status = process.wait(_SENDMAIL_WAIT_S)
        except subprocess.TimeoutExpired:  # it is not killed, because it may still deliver the mail
            raise Unfit(f"sendmail has not finished after {_SENDMAIL_WAIT_S} s") from None
        if status:
            answer.seek(0)
            said = " ".join(answer.read(500).decode(errors="replace").split())
            raise Unfit(f"sendmail exited with status {status}{f': {said}' if said else ''}")
