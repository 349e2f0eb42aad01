"""The duration of `polity job apply` with many jobs in a real crontab, beside one `polity job add`."""

import shlex

from tests.real.hosts.election_guide import install, set_up
from tests.real.hosts.machine import Site
from tests.real.hosts.users_serf import HOME, as_ops, start_serf

_JOBS = 100
_AIM = 3


def measure_job_apply(report, rounds):
    with Site(3) as site:
        for host in site.hosts:
            install(host)
            start_serf(host)
        set_up(site)
        host = site.hosts[0]
        host.do(as_ops("polity voters --ready --wait --timeout 60"), timeout_s=90)

        def duration_s(command):
            timed = f"TIMEFORMAT=%R; time {command} >/dev/null"
            return float(host.do(as_ops(f"bash -c {shlex.quote(timed)} 2>&1")))

        host.do(as_ops("crontab -l >without-jobs"))
        single, new, unchanged = [], [], []
        for number in range(rounds + 1):
            entries = (f"# polity: r{number}-{job}\n{job % 60} 3 29 2 * echo {job}\n" for job in range(_JOBS))
            host.install(f"{HOME}/jobs.cron", "".join(entries))
            single.append(duration_s(f"polity job add r{number} --at '0 3 29 2 *' --shell 'echo one'"))
            host.do(as_ops(f"polity job remove r{number}"))
            new.append(duration_s("polity job apply jobs.cron"))
            unchanged.append(duration_s("polity job apply jobs.cron"))
            host.do(as_ops("crontab without-jobs; rm -r .local/state/polity/jobs"))
        for what, times in (("new", new), ("unchanged", unchanged)):  # the first round warms the caches
            report.ratio(f"applying {_JOBS} {what} jobs, to one `job add`", times[1:], single[1:], _AIM)
