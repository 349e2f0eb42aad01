"""`polity agent --install` with real cron, systemd and pipx. `tests/agent/install/` has the details."""

import json
import os
import re
import shlex
import shutil
import sys

import pytest

from tests.real.hosts.hosts import set_up, wait_for
from tests.real.hosts.sources import offer_sources, upgrade_step
from tests.real.hosts.users_serf import HOME, SERF_ENV, TOKEN, add_user, as_ops, start_serf
from tests.support.needs import demand
from tests.support.pages import blocks

pytestmark = pytest.mark.slow
INSTALL = "polity agent --install"
SHELL = f"export {SERF_ENV} XDG_STATE_HOME=~/state XDG_CONFIG_HOME=~/config;"
"""The variables of a login shell, none of which cron and systemd have."""
FIRST_ELECTION = "polity found --expect 1 --wait; polity elect primary"
USER_MANAGERS = """
cd /etc/systemd/system
for unit in dbus.service dbus.socket user@.service user-runtime-dir@.service; do
    cp /lib/systemd/system/$unit .
done
printf '[Unit]\\nAfter=dbus.service\\n[Service]\\nBusName=org.freedesktop.login1\\n' >logind.service
echo ExecStart=/lib/systemd/systemd-logind >>logind.service
printf '%s required pam_permit.so\\n' account session >/etc/pam.d/systemd-user
mkdir user@.service.d
printf '[Service]\\nEnvironment=XDG_RUNTIME_DIR=/run/user/%%i\\nUnsetEnvironment=SYSTEMD_UNIT_PATH\\n' \\
    >user@.service.d/host.conf
rm -f /usr/share/dbus-1/system-services/org.freedesktop.PolicyKit1.service
systemctl add-wants multi-user.target dbus.service logind.service
systemctl start dbus logind
"""
"""Gives a host logind, but no polkit, so that only root can let a user linger."""


def agents(host):
    """Return the agents, without their children, which at first have the same command line."""
    pairs = [line.split() for line in host.do("ps -eo pid=,ppid=,args=").splitlines()]
    found = {pid: parent for pid, parent, *words in pairs if "agent" in words and "--vote" in words}
    return [pid for pid, parent in found.items() if parent not in found]


def only_agent(host):
    """Return the agent. Each minute, cron's entry briefly runs a process with the same command line."""
    found = []

    def is_alone():
        found[:] = agents(host)
        return len(found) == 1

    wait_for(is_alone, 20, "exactly one agent", seen=lambda: host.do("ps -ef"))
    return found[0]


def crontab(host):
    return host.run("crontab -u ops -l").stdout


def write_crontab(host, text):
    host.do(as_ops(f"printf %s {shlex.quote(text)} | crontab -"))


def remove_cron(host):
    host.do("rm /usr/local/lib/systemd/system/cron.service; systemctl daemon-reload")


def power_cut(site):
    for host in site.hosts:
        site.pull_plug(host)
    for host in site.hosts:
        site.plug_in(host)
        start_serf(host)


def wait_for_holder(host, user=as_ops):
    """Wait until the agent has returned with its votes, for a command without the shell's variables."""
    who = user("polity who -q primary --timeout 3")
    wait_for(lambda: agents(host) and host.run(who).stdout == "db1\n", 90, "the agent", seen=host.log)


@pytest.fixture
def site(site_of):
    made = site_of(1)
    add_user(made["db1"])
    start_serf(made["db1"])
    return made


def test_cron_restarts_the_agent_with_the_settings_of_the_shell(site):
    (host,) = site.hosts
    host.do("systemctl enable --now cron")
    own = "MAILTO=ops\n# mine\n0 4 * * * ~/bin/backup 50\\%\n"
    write_crontab(host, own)
    host.do(as_ops(f"{SHELL} {INSTALL} --zone a & {INSTALL} --zone a; wait $!; {FIRST_ELECTION}"))
    entry = "/usr/local/bin/polity agent --vote --expect 3 --zone a --detach"
    assert crontab(host) == f"{own}@reboot {entry}\n* * * * * {entry}\n"
    (token_file,) = host.do(f"grep -rlF {TOKEN} {HOME}/.config /var/spool/cron").split()
    assert host.do(f"stat -c %a {token_file}") == "600\n"
    assert 'rpc_user = "ops"' in host.read(f"{HOME}/.config/polity/polity.toml")

    before = only_agent(host)
    for shell in SHELL, "":
        assert host.do(as_ops(f"{shell} {INSTALL}")).startswith("the agent is already running")
    assert only_agent(host) == before
    assert "restarted the agent" in host.do(as_ops(f"{INSTALL} --expect 4"))
    assert crontab(host).count("--vote --expect 4 --zone a --detach") == 2
    host.do("mount -t tmpfs tmpfs /root")
    before = only_agent(host)
    for option in "--install", "--uninstall":
        assert "belongs to another user" in host.run(f"HOME=/root {SERF_ENV} polity agent {option}").stderr
    host.do("echo '@reboot polity agent --detach' | crontab -")
    assert "belongs to another user" in host.do(f"HOME=/root {SERF_ENV} polity agent --uninstall")
    assert (host.do("crontab -l"), only_agent(host)) == ("", before)

    power_cut(site)
    wait_for_holder(host)
    assert "--expect 4 --zone a`" in host.do(as_ops("polity agent --uninstall"))
    assert (crontab(host), agents(host)) == (own, [])
    assert host.do(f"find {HOME} -name '*.ledger'") == f"{HOME}/state/polity/polity@db1.ledger\n"


def restart_warning(host):
    findings = json.loads(host.run(as_ops("polity doctor --json")).stdout)["findings"]
    return next((finding for finding in findings if finding["check"] == "restart"), None)


def test_doctor_notices_that_nothing_would_restart_the_agent(site):
    (host,) = site.hosts
    host.do("systemctl start cron")
    host.do(as_ops(f"{SHELL} {INSTALL} --zone a"))
    entries = crontab(host)
    assert restart_warning(host) is None
    write_crontab(host, "0 4 * * * backup\n")
    warning = restart_warning(host)
    assert "your crontab has no entry" in warning["text"]
    host.do(as_ops(f"polity agent --stop; {re.search('`(.*?)`', warning['advice'])[1]}"))
    assert (restart_warning(host), crontab(host)) == (None, f"0 4 * * * backup\n{entries}")
    host.do("systemctl stop cron")
    assert "cron is not running" in restart_warning(host)["text"]
    host.do(as_ops("polity agent --uninstall"))
    assert restart_warning(host) is None


def test_a_deleted_installation_is_noticed_and_its_agent_is_replaced(site):
    """The copy differs from the host's installation only in its interpreter's path."""
    (host,) = site.hosts
    host.do("systemctl start cron")
    copy = f"""
        mkdir -p old/bin; cp /opt/polity/pyvenv.cfg old; ln -s /opt/polity/lib old
        cp -p {os.path.realpath(sys.executable)} old/bin/python
        sed '1s,.*,#!{HOME}/old/bin/python,' /opt/polity/bin/polity >old/bin/polity; chmod +x old/bin/polity
    """
    host.do(as_ops(f"{copy}\n{SERF_ENV} old/bin/{INSTALL}"))
    assert restart_warning(host) is None
    host.do(as_ops("rm old/bin/python"))
    failure = restart_warning(host)
    assert (failure["level"], f"{HOME}/old/bin/polity" in failure["text"]) == ("FAIL", True)
    assert "restarted the agent" in host.do(as_ops(re.search("`(.*?)`", failure["advice"])[1]))
    assert restart_warning(host) is None


def test_an_agent_from_the_shell_is_replaced_by_one_with_the_environment_of_cron(site):
    (host,) = site.hosts
    host.do("systemctl start cron")
    shell = "export PATH=~/bin:$PATH MINE=1;"
    host.do(as_ops(f"{SHELL} {INSTALL}; crontab -r; polity agent --stop"))
    host.do(as_ops(f"{shell} polity agent --vote --expect 3 --detach"))
    write_crontab(host, "OURS=1\n")
    assert "restarted the agent" in host.do(as_ops(f"{shell} {INSTALL}"))

    def environment():
        (pid,) = agents(host)
        variables = host.do(as_ops(f"cat /proc/{pid}/environ")).split("\0")
        return sorted(text for text in variables if not text.startswith(("PWD=", "_=", "SHLVL=")))

    first = environment()
    host.do(as_ops("polity agent --stop"))
    host.do("systemctl stop cron; rm /run/crond.reboot; systemctl start cron")
    wait_for(lambda: "is running" in host.run(as_ops("polity doctor")).stdout, 90, "cron's agent")
    assert environment() == first
    assert "OURS=1" in first


def test_uninstall_needs_no_token_and_mentions_what_the_node_keeps(site):
    (host,) = site.hosts
    host.do("systemctl start cron")
    host.do(as_ops(f"{SHELL} {INSTALL}; {FIRST_ELECTION}; rm ~/.config/polity/*token"))
    output = host.do(as_ops("polity agent --uninstall"))
    assert (crontab(host), agents(host)) == ("", [])
    assert "db1 may still hold primary" in output
    assert "db1 is still a voter" in output
    assert "SERF_RPC_AUTH" not in output


def test_the_command_that_deletes_the_tags_has_the_saved_address_and_token(site):
    (host,) = site.hosts
    host.do("systemctl start cron")
    host.do(as_ops(f"{SHELL} {INSTALL}; {FIRST_ELECTION}"))
    output = host.do(as_ops("polity agent --uninstall"))
    assert TOKEN not in output
    assert "polity" in host.do(f"{SERF_ENV} serf members")
    host.do(as_ops(output.splitlines()[-1].split("`")[1]))
    assert "polity" not in host.do(f"{SERF_ENV} serf members")


def test_a_refused_installation_changes_nothing(site):
    (host,) = site.hosts
    host.do("systemctl start cron")

    def refusal(command, code=8):
        listing = f"find {HOME} /var/spool/cron/crontabs -printf '%p %s\\n' | grep -v serf.log"
        before = host.do(listing)
        done = host.run(as_ops(command))
        assert (done.returncode, host.do(listing), agents(host)) == (code, before, []), done.stderr
        return done.stderr

    assert "token" in refusal(f"{SERF_ENV} SERF_RPC_AUTH=wrong {INSTALL}", 7)
    assert "not a writable directory" in refusal(f"{SERF_ENV} {INSTALL} --state-dir /srv/votes")
    assert f"HOME={HOME}" in refusal(f"HOME=/tmp {SERF_ENV} {INSTALL}")
    host.install("/etc/polity/polity.toml", 'rpc_addr = "127.0.0.1:1"\n')
    hint = refusal(f"{SERF_ENV} {INSTALL}")

    variable = re.search(r"POLITY_CONFIG=(\S+)", hint)
    host.do(as_ops(f"mkdir -p .config/polity; touch {variable[1]}"))
    write_crontab(host, f"{variable[0]}\n")
    host.do(as_ops(f"export {variable[0]}; {SERF_ENV} {INSTALL}; {FIRST_ELECTION}"))


def test_an_unreadable_crontab_is_kept_and_the_agent_still_starts(site_of):
    (host,) = site_of(1).hosts
    add_user(host)
    start_serf(host, encrypt_key="")
    host.do("systemctl start cron")
    write_crontab(host, "0 4 * * * backup\n")
    host.do("chown root /var/spool/cron/crontabs/ops")
    done = host.run(as_ops(f"{SERF_ENV} {INSTALL} --zone a"))
    assert (done.returncode, len(agents(host)), crontab(host)) == (8, 1, "0 4 * * * backup\n")
    assert "`crontab -l` failed" in done.stderr
    assert "Serf has no encryption key" in done.stderr

    host.do("chown ops /var/spool/cron/crontabs/ops")
    assert "already running" in host.do(as_ops(INSTALL))
    assert crontab(host).count("--zone a") == 2


def test_without_cron_a_user_unit_runs_the_agent_after_a_power_cut(site):
    (host,) = site.hosts
    remove_cron(host)
    host.do(USER_MANAGERS)
    done = host.run(as_ops(f"{SHELL} {INSTALL} --zone a"))
    assert (done.returncode, len(agents(host))) == (8, 1), done.stderr
    assert "which take effect once cron runs" in done.stdout
    host.do(as_ops(FIRST_ELECTION))
    host.do(re.search(r"`sudo (.*?)`", done.stderr)[1])
    assert "installed the systemd unit" in host.do(as_ops(f"{SHELL} {INSTALL}"))
    assert host.do(as_ops(INSTALL)).startswith("the agent is already running")
    assert crontab(host) == ""

    power_cut(site)
    wait_for_holder(host)
    (pid,) = agents(host)
    assert re.fullmatch(r"ops .* --zone a\n", host.do(f"ps -o user=,args= {pid}"))
    assert restart_warning(host) is None
    host.do("chown root /var/spool/cron/crontabs/ops")
    assert "did not check your crontab" in host.do(as_ops("polity agent --uninstall"))
    assert (agents(host), host.do(f"find {HOME}/.config -name '*.service'")) == ([], "")


def test_without_cron_root_gets_a_system_unit(site):
    (host,) = site.hosts
    remove_cron(host)
    host.do("mkdir /var/root; sed -i '/^root:/s,:/root:,:/var/root:,' /etc/passwd")  # an empty home

    def as_root(script):
        return f"export HOME=/var/root; {script}"

    host.do(as_root(f"{SERF_ENV} {INSTALL}; {FIRST_ELECTION}"))
    assert "restarted the agent" in host.do(as_root(f"{INSTALL} --zone a"))
    power_cut(site)
    wait_for_holder(host, as_root)
    assert [host.property("polity-agent", "MainPID")] == agents(host)
    assert host.do(as_ops(f"{SERF_ENV} {INSTALL}")).startswith("nothing was changed")
    host.do(as_root("polity agent --uninstall"))
    assert (agents(host), host.property("polity-agent", "LoadState")) == ([], "not-found")


def test_a_node_that_init_has_set_up_is_left_alone(site_of):
    site = site_of(1)
    (host,) = site.hosts
    add_user(host)
    set_up(site, "--expect=1")
    host.do("systemctl start cron")
    pid = host.property("polity", "MainPID")
    for step in "true", "systemctl disable polity":
        host.do(step)
        for command in INSTALL, as_ops(INSTALL), f"{SERF_ENV} {INSTALL}", "polity agent --uninstall":
            assert host.do(command).startswith("nothing was changed")
    assert (host.property("polity", "MainPID"), host.do("ls /var/spool/cron/crontabs")) == (pid, "")


@pytest.mark.release
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("tool", ["pipx", "uv"])
def test_the_previous_readmes_cluster_is_upgraded_and_then_survives_a_power_cut(site_of, tool):
    """db1 and db2 have cron. db3 has only systemd, and its agent was started by hand."""
    demand(None if shutil.which("pipx") else "pipx is not installed")
    site = site_of(3)
    db1, db2, db3 = site.hosts
    offer_sources(site)
    install = {"pipx": "pipx install", "uv": "uv tool install"}[tool]
    (upgrade,) = [line for line in upgrade_step("With pipx", r"\$ ") if install in line]
    detach = "polity agent --vote --expect 3 --detach"
    for host in site.hosts:
        add_user(host)
        start_serf(host)
        host.do(
            as_ops(f"cp -r /run/shared/old source; cd source; {install} --python python3.15 ."),
            timeout_s=400,
        )
        host.do(as_ops(f"{SERF_ENV}\n{blocks('guides/handlers', 'sh')[0]}"))
        host.do(as_ops(f"XDG_STATE_HOME=~/state {detach}"))
    election = "* * * * * ~/.local/bin/polity elect report --quiet --take-over && true\n"
    for host in db1, db2:
        write_crontab(host, f"@reboot ~/.local/bin/{detach}\n* * * * * ~/.local/bin/{detach}\n{election}")
        host.do("systemctl enable --now cron")
    remove_cron(db3)
    db3.do(f"{USER_MANAGERS}\nloginctl enable-linger ops")
    db1.do(as_ops("polity elect primary --wait --timeout 50"))

    for host in site.hosts:
        before = agents(host)
        host.do(as_ops("rm -rf source; cp -r /run/shared/new source"))
        assert "restarted the agent" in host.do(as_ops(f"cd source; {upgrade}"), timeout_s=400)
        assert agents(host) != before
        host.do(as_ops("polity voters --ready --wait --timeout 50"))
        assert "already running" in host.do(as_ops(INSTALL))
    entry = f"{HOME}/.local/bin/{detach}"
    assert crontab(db1) == f"@reboot {entry}\n* * * * * {entry}\n{election}"

    power_cut(site)
    for host in site.hosts:
        wait_for_holder(host)
    db1.do(as_ops("polity voters --ready --wait --timeout 50"))
    assert "db1 holds primary (term 1)" in db3.run(as_ops("polity elect primary")).stderr
