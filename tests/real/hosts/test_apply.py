"""`polity job apply` and --mail-to on real hosts, under both schedulers."""

import email
import json
import re
import subprocess

import pytest

from tests.real.hosts import election_guide
from tests.real.hosts.hosts import set_up, wait_for
from tests.real.hosts.users_serf import HOME, SERF_ENV, add_user, as_ops, start_serf
from tests.support.needs import demand
from tests.support.releases import V0_14_0, exported
from tests.support.shapes import mismatches

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

"""The last release without --mail-to."""
NEVER = "0 3 29 2 *"
SENDMAIL = """#!/bin/sh
case "$*" in *broken*) echo no relay; exit 75; esac
{ echo "X-User: $(id -un)"; cat; } >/run/shared/mail-$(hostname)-$$
"""
MAILED = """MAILTO=team@example.com
# polity: report {user}
* * * * * echo "sales $POLITY_SLOT"
# polity: failing
* * * * * echo "no luck $POLITY_SLOT" >&2; exit 7
# polity: silent
* * * * * exit 3
# polity: private --private-output
* * * * * echo s3cret; exit 4
# polity: undelivered --mail-to broken
* * * * * echo lost
MAILTO=""
# polity: unmailed --retries 1 --retry-delay 1
* * * * * echo noise; exit 5
"""
EXIM_CONFIGURATION = """keep_environment =
primary_hostname = db1
begin routers
everyone:
  driver = accept
  transport = mailbox
begin transports
mailbox:
  driver = appendfile
  file = /var/mail/all
  user = Debian-exim
  envelope_to_add
"""


def apply(host, text, options="", shell=str):
    host.install("/tmp/jobs.cron", text)
    answer = json.loads(host.run(shell(f"polity job apply --json {options} - </tmp/jobs.cron")).stdout)
    assert mismatches(answer) == []
    return answer


def outcomes(answer):
    return {job["role"]: job["outcome"] for job in answer["jobs"]}


def start(site, scheduler):
    """Set up the hosts for a scheduler, and return the function that runs a command as the jobs' owner."""
    if scheduler == "timers":
        for host in site.hosts:
            add_user(host)
        set_up(site)
        return str
    for host in site.hosts:
        election_guide.install(host)
        start_serf(host)
    election_guide.set_up(site)
    return as_ops


def test_root_moves_a_users_crontab_into_timers_and_renames_a_job(site_of):
    site = site_of(3)
    db1, db2, _ = site.hosts
    start(site, "timers")
    table = (
        f"# polity: dump --user ops\n{NEVER} echo 100\\%\n# polity: slow\n{NEVER} touch /tmp/on; sleep 600\n"
    )
    db1.do("echo '@daily echo 100\\% >/dev/null' | crontab -u ops -")
    assert "the crontab of ops still has `@daily echo" in apply(db1, table)["errors"][0]
    db1.do("crontab -u ops -r")

    db1.install(
        "/usr/local/bin/systemctl",
        '#!/bin/sh\necho "$@" >>/tmp/calls\nexec /bin/systemctl "$@"\n',
        mode=0o755,
    )
    assert outcomes(apply(db1, table)) == {"dump": "added", "slow": "added"}
    assert len(re.findall(r"\b(?:enable|daemon-reload)\b", db1.read("/tmp/calls"))) == 1
    assert not apply(db1, table)["changed"]
    assert db1.do("polity job run dump").startswith("100%\n")

    (error,) = apply(db2, table.replace("sleep 600", "sleep 1"))["errors"]
    assert error.startswith("line 4: slow already exists on db1, with another command")
    assert apply(db2, table)["changed"]
    assert "differ" not in db2.run("polity status").stdout

    elections = "primary", "dns"
    for role in elections:
        db1.do(f"polity elect {role} --lease 5; polity recall {role}")
    errors = apply(db1, "".join(f"# polity: {role}\n@daily true\n" for role in elections))["errors"]
    assert ["it is recorded as an election" in error for error in errors] == [True, True]

    renamed = table.replace("slow", "nap")
    assert "use --prune" in apply(db1, renamed)["errors"][0]
    db1.do("setsid -f polity job run slow >/dev/null 2>&1")
    wait_for(lambda: db1.run("test -e /tmp/on").returncode == 0, 60, "the run")
    assert apply(db1, renamed, "--prune")["exit_code"] == 3
    assert db1.property("polity-job@slow.timer", "ActiveState") == "active"
    db1.do("systemctl stop polity-job-manual@slow")
    assert outcomes(apply(db1, renamed, "--prune")) == {
        "dump": "unchanged",
        "nap": "added",
        "slow": "removed",
    }
    assert "so it is retired" in apply(db2, renamed, "--prune")["jobs"][-1]["details"][0]
    assert "slow" not in db1.do("ls -R /etc/systemd/system; polity job list")


@pytest.mark.parametrize("scheduler", ["crontab", "timers"])
def test_only_the_winner_mails_and_only_what_cron_would(site_of, scheduler):
    site = site_of(3)
    shell = start(site, scheduler)
    db1, db2, _ = site.hosts
    for host in (db1, db2):
        host.do("rm -f /usr/sbin/sendmail; chmod 777 /run/shared")
        host.install("/usr/sbin/sendmail", SENDMAIL, mode=0o755)
        assert apply(host, MAILED.format(user="--user ops" * (scheduler == "timers")), shell=shell)["changed"]

    def mails():
        return [email.message_from_bytes(path.read_bytes()) for path in site.shared.glob("mail-*")]

    def bodies():
        return [mail.get_payload() for mail in mails()]

    wait_for(lambda: any("sales" in body for body in bodies()), 150, "the report", seen=db1.log)
    for host in (db1, db2):  # the other jobs have started in the same second
        host.do("systemctl stop cron 'polity-job@*.timer'")
    runners = "pgrep -f 'job (from-cron|supervise) '"
    for host in (db1, db2):
        wait_for(
            lambda host=host: host.run(runners).returncode == 1, 90, "the end of the runs", seen=host.log
        )

    own = [mail for mail in mails() if mail["To"] == "team@example.com"]
    assert {(mail["Subject"].partition("> ")[2], mail.get_payload().split()[0]) for mail in own} == {
        ("polity job report", "sales"),
        ("polity job failing (failed with status 7)", "no"),
    }
    assert {mail["X-User"] for mail in own if "report" in mail["Subject"]} == {"ops"}
    outputs = re.findall(r"(?:sales|no luck) \S+", "".join(bodies()))
    assert len(set(outputs)) == len(outputs) == len(own)
    assert not re.search("s3cret|noise|unmailed|silent", "".join(bodies()))
    reports = "".join(bodies()) if scheduler == "crontab" else db1.log() + db2.log()
    assert (
        "cannot mail the output of undelivered to broken: sendmail exited with status 75: no relay" in reports
    )
    assert "exited with status 0" in db1.do(shell("polity job logs undelivered"))

    count = len(mails())
    assert "sales" in db1.do(shell("polity job run report"))
    assert len(mails()) == count


@pytest.mark.release
@pytest.mark.parametrize("scheduler", ["crontab", "timers"])
def test_exim_delivers_the_output(site_of, scheduler):
    site = site_of(3)
    shell = start(site, scheduler)
    db1 = site.hosts[0]
    # Installing the package would give all other tests a sendmail.
    fetched = subprocess.run(["apt-get", "download", "exim4-daemon-light", "libidn12"], cwd=site.shared)
    demand("cannot download Exim" if fetched.returncode else None)
    db1.install("/etc/exim4/exim4.conf", EXIM_CONFIGURATION)
    db1.do(
        """for package in /run/shared/*.deb; do dpkg-deb --extract $package /tmp/exim; done
        cp /tmp/exim/usr/lib/*/libidn* /usr/local/lib; ldconfig
        install -m 4755 /tmp/exim/usr/sbin/exim4 /usr/sbin; ln -sf exim4 /usr/sbin/sendmail
        id Debian-exim || useradd --badname --system Debian-exim
        install -d -o Debian-exim -g Debian-exim /var/spool/exim4 /var/log/exim4 /var/mail"""
    )
    table = "MAILTO=a@example.com,ops\n# polity: report\n* * * * * printf 'café\\n.\\n'; seq 500000\n"
    assert apply(db1, table, shell=shell)["changed"]
    log = "cat /var/log/exim4/*log"
    wait_for(
        lambda: "Completed" in db1.run(log).stdout,
        150,
        "the mail",
        seen=lambda: db1.log() + db1.run(log).stdout,
    )
    _, first, second, *_ = re.split(r"(?m)^From .*\n", db1.read("/var/mail/all"))
    assert re.findall("Envelope-to: (.*)", first + second) == ["a@example.com", "ops@db1"]
    assert re.search(r"\n\ncafé\n\.\n1\n(?s:.*)bytes of output are left out(?s:.*)\n500000\n", first)


def test_apply_says_so_if_the_file_has_replaced_the_crontab_and_an_older_release_runs_its_jobs(site_of):
    site = site_of(1)
    (host,) = site.hosts
    election_guide.install(host)
    start_serf(host)
    host.do(as_ops(f"{SERF_ENV} polity agent --install; polity found --expect 1 --wait"))
    host.install(f"{HOME}/jobs.cron", f"MAILTO=team\n# polity: report\n{NEVER} echo done by $MAILTO\n")
    refusal = host.run(as_ops("crontab jobs.cron; polity job apply jobs.cron")).stderr
    assert "your crontab still has" in refusal
    (reinstall,) = re.findall(r"nothing will start the agent .* run `(.*?)`", refusal)
    host.do(as_ops(f"crontab -r; {reinstall}"))
    assert host.do(as_ops("polity job apply jobs.cron 2>&1")) == "report: added\n"

    old = f"PYTHONPATH=/run/shared/{exported(V0_14_0, site.shared).name} polity"
    assert "--mail-to" not in host.do(as_ops(f"{old} job add --help"))
    assert "done by team" in host.do(as_ops(f"{old} job from-cron report --report report.json"))
