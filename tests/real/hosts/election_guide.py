"""Sets hosts up as elections.md does, for the ordinary user `ops`."""

from tests.real.hosts.tutorial import steps
from tests.real.hosts.users_serf import HOME, SERF_ENV, add_user, as_ops
from tests.support.pages import blocks

GUIDE = "docs/guides/elections.md"
RECORD_CALL = '#!/bin/sh\necho "$(hostname)" "$@" >>"/run/shared/${0##*/}"\n'


def install(host):
    """Give ops the guide's files, and stand-ins for the reader's own scripts."""
    runbook = blocks("guides/elections", "sh")[-1]
    add_user(host)
    host.do(as_ops("mkdir -p .local/bin; ln -s /opt/polity/bin/polity .local/bin/"))
    host.do("rm /usr/local/bin/polity; rm -f /usr/sbin/sendmail; chmod 777 /run/shared")
    host.install("/usr/sbin/sendmail", "#!/bin/sh\ncat >>/run/shared/mail\n", mode=0o755)
    files = {
        "runbook": runbook,
        "promote": RECORD_CALL,
        "send-report": RECORD_CALL,
        "poll-queue": RECORD_CALL,
        "update-dns": RECORD_CALL,
    }
    for name, text in files.items():
        host.install(f"{HOME}/bin/{name}", text, mode=0o755)
    host.do("systemctl enable --now cron")


def set_up(site):
    """Only this shell has Serf's address and token."""
    for name, command, shown in steps(GUIDE, "Setting up"):
        output = site[name].do(as_ops(f"{SERF_ENV} {command}"))
        assert shown[1] in output.splitlines()
