"""`polity init`, `join` and generated lines on a Serf cluster that an ordinary user runs."""

import json

import pytest

from tests.real.hosts.hosts import wait_for
from tests.real.hosts.users_serf import (
    HOME,
    RPC_ADDR,
    SERF_ENV,
    TOKEN,
    add_user,
    as_ops,
    start_serf,
    wait_for_serf,
)


@pytest.fixture
def host(site_of):
    (host,) = site_of(1).hosts
    add_user(host)
    start_serf(host)
    return host


@pytest.mark.slow
def test_init_and_join_create_no_second_cluster_if_serf_is_already_running(host):
    for command in ("polity init", "polity join 10.0.0.2 --no-key"):
        done = host.run(command)
        assert done.returncode == 8
        assert f"add `--rpc-addr {RPC_ADDR}`" in done.stderr
    assert host.run("polity init --rpc-addr 127.0.0.1:9999").returncode == 7
    host.do(f"SERF_RPC_ADDR={RPC_ADDR} POLITY_RPC_USER=ops polity init")
    host.do("test ! -e /var/lib/serf/keyring; test ! -e /etc/serf/polity.json")
    assert 'rpc_user = "ops"' in host.read("/etc/polity/polity.toml")
    assert f"answers at {RPC_ADDR}" in host.run(as_ops("polity doctor")).stdout
    assert "correct rpc_addr in that file" in host.run("polity init --rpc-addr 127.0.0.1:9999").stderr


@pytest.mark.slow
def test_the_hook_votes_as_the_user_of_serf(host):
    notes = host.run(f"polity serf-config --rpc-addr {RPC_ADDR}").stderr
    assert "`install -d -o ops /var/lib/polity`" in notes
    assert "Serf requires an RPC token" in notes

    init = f"polity init --hook --expect 1 --rpc-addr {RPC_ADDR} --json"
    refusal = host.run(init)
    assert (refusal.returncode, 'set rpc_user = "ops"' in refusal.stderr) == (7, True)
    (restart,) = json.loads(host.do(f"POLITY_RPC_USER=ops {init}"))["by_hand"]
    host.do(f"kill $(cat {HOME}/serf.pid)")
    wait_for(lambda: host.run(f"kill -0 $(cat {HOME}/serf.pid)").returncode, 30, "Serf to exit")
    host.do(f"setsid -f >/dev/null 2>&1 {restart}")
    wait_for_serf(host)
    assert "rack=7" in host.do(f"{SERF_ENV} serf members")
    assert json.loads(host.do(init, timeout_s=90))["outcome"] == "ready"
    assert host.do("stat -c %U /var/lib/polity/*.ledger") == "ops\n"
    assert host.do(as_ops("polity elect primary --timeout 50")) == "db1 holds primary (term 1)\n"


@pytest.mark.slow
def test_a_job_in_a_crontab_reaches_the_users_serf(host):
    host.do("rmdir /run/systemd/system")  # polity then finds no systemd
    add = "polity job add backup --at @yearly -- echo ran"
    assert "does not inherit SERF_RPC_AUTH" in host.run(as_ops(f"{SERF_ENV} {add}")).stderr
    host.install(f"{HOME}/.config/polity/token", TOKEN)
    host.install(f"{HOME}/.config/polity/polity.toml", f'rpc_addr = "{RPC_ADDR}"\nrpc_auth_file = "token"')
    host.do(
        as_ops("setsid -f polity agent --vote >agent.log 2>&1; polity found --expect 1 --wait --timeout 50")
    )
    host.do(as_ops(add))
    assert "job from-cron backup" in host.do(as_ops("crontab -l"))
    assert host.do(as_ops("polity job run backup")) == "ran\n"


@pytest.mark.slow
def test_an_installation_trusts_the_running_serf_once_and_names_its_user(host):
    host.do("mkdir /var/root; sed -i '/^root:/s,:/root:,:/var/root:,' /etc/passwd")  # an empty home
    host.do("systemctl start cron")
    install = f"HOME=/var/root {SERF_ENV} polity agent --install"
    refusal = host.run(f"{SERF_ENV} polity members")
    assert (refusal.returncode, "runs as the user ops" in refusal.stderr) == (7, True)

    assert "Serf's user is saved as ops" in host.do(install)
    assert "db1" in host.do("HOME=/var/root polity members")

    host.do("sed -i s/ops/nobody/ $(grep -rl ^rpc_user /etc/polity /var/root)")
    assert "runs as the user ops" in host.run(install).stderr
