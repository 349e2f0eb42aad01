"""`polity init` and `polity join` on hosts with systemd. `test_debian.py` follows the README with them."""

import json
import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.real.hosts.hosts import KEY, SERF, install_unit, wait_for
from tests.support.shapes import mismatches

pytestmark = pytest.mark.slow

JOIN = "polity join 10.0.0.1 </run/shared/key"
INIT = "polity init && cp /var/lib/serf/keyring /run/shared/key"
SETTINGS = "cat /etc/serf/*; ls /var/lib/polity/*.machine; systemctl show -p MainPID serf polity"
FILES = "find /etc/serf /etc/polity /var/lib/serf -type f 2>/dev/null || true"


def answer(host, command):
    found = json.loads(host.do(f"{command} --json", timeout_s=90))
    assert mismatches(found) == []
    return found


def refusal(host, command, code):
    done = host.run(command, timeout_s=90)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stderr


def drop(host, rule):
    host.do("nft flush ruleset; nft add table inet f")
    host.do(f"nft 'add chain inet f c {{ type filter hook input priority 0; {rule} drop; }}'")


def quorum(host):
    found = json.loads(host.do("polity voters --json"))
    return found["quorum"], [row["node"] for row in found["voters"] if row["enrolled"] and row["answers"]]


@pytest.mark.release
def test_each_mistake_is_explained_and_the_third_voter_bootstraps_the_cluster(new_site):
    site = new_site()
    install_unit(site)
    db1, db2, db3 = site.hosts
    waited = refusal(db2, "polity join 10.0.0.1 --timeout 2", 7)
    assert "refuses connections to TCP port 7946; waiting up to" in waited
    assert '"node_name": "db1"' in db1.do("polity init --dry-run")
    assert db1.do(FILES) == ""
    said = db1.do("polity init; cp /var/lib/serf/keyring /run/shared/key")
    (key,) = json.loads(db1.read("/var/lib/serf/keyring"))
    assert "7946 (TCP and UDP)" in said
    assert key not in said + db1.do("cat /etc/serf/*; cat /proc/[0-9]*/cmdline")
    assert db1.do("stat -c %a /var/lib/serf/keyring") == "600\n"
    serf = db1.property("serf", "MainPID")

    assert "key is missing" in refusal(db2, "polity join 10.0.0.1", 2)
    assert "uses a different encryption key" in refusal(db2, "serf keygen | polity join 10.0.0.1", 2)
    assert "name db1 is taken by the node at 10.0.0.1" in refusal(db2, f"{JOIN} --name db1", 2)
    assert "does not have the address 10.0.0.7" in refusal(db2, f"{JOIN} --address 10.0.0.7", 2)
    assert "is this machine" in refusal(db2, "polity join 10.0.0.2", 2)
    drop(db1, "tcp dport 7946")
    assert "TCP port 7946 of 10.0.0.1 does not answer" in refusal(db2, f"{JOIN} --timeout 1", 7)
    assert db2.do(FILES) == ""
    drop(db1, "iif eth0 udp dport 7946")
    assert "open UDP port 7946" in refusal(db2, JOIN, 7)
    drop(db1, "iif eth0 tcp dport 7374")
    second = answer(db2, "polity join 10.0.0.1")
    assert (second["outcome"], second["files"]) == ("waiting", [])
    assert "open TCP port 7374" in second["hint"]
    db1.do("nft flush ruleset")
    assert "needs at least 3 voters" in refusal(db2, "polity elect early", 8)

    db3.do("polity init --expect 5")  # by mistake
    assert answer(db3, JOIN)["outcome"] == "ready"
    assert quorum(db1) == (2, ["db1", "db2", "db3"])
    assert "polity-join" not in db1.do(f"{SERF} members")
    again = answer(db1, "polity init")
    assert (again["outcome"], again["files"], again["commands"]) == ("ready", [], [])
    assert db1.property("serf", "MainPID") == serf
    assert answer(db1, "polity init --key-file /run/shared/key")["files"] == []
    assert "may belong to an existing cluster" in refusal(
        db1, "polity init --expect 1 --key-file /run/shared/key", 2
    )
    assert "has a different key" in refusal(db1, "serf keygen | polity init --key-file -", 2)


@pytest.mark.alone
@pytest.mark.release
def test_an_existing_serf_keeps_its_settings_and_nodes_need_no_agent_and_no_vote(new_site):
    site = new_site()
    install_unit(site)
    db1, db2, db3 = site.hosts
    own = {
        db1: {"node_name": "one", "rpc_addr": "127.0.0.1:7000", "rpc_auth": "secret", "tags": {"rack": "7"}},
        db2: {"node_name": "two", "tags_file": "/var/tags", "event_handlers": ["user:x=true"]},
    }
    rpc = "-rpc-addr=127.0.0.1:7000 -rpc-auth=secret"
    for host, settings in own.items():
        settings |= {"bind": f"10.0.0.{host.name[2:]}", "encrypt_key": KEY}
        host.install("/etc/serf/mine.json", json.dumps(settings))
        host.do("systemctl start serf")
    wait_for(lambda: db1.run(f"serf join {rpc} 10.0.0.2").returncode == 0, 20, "the two to meet")
    db1.do(f"serf tags {rpc} -set load=low")
    serf = db2.property("serf", "MainPID")

    assert "this node is called one" in refusal(db1, "polity init --name other", 2)
    assert "polity is not set up" in refusal(db2, "polity join 10.0.0.1 --timeout 1 --allow-no-token", 8)
    assert answer(db1, "polity init --hook --expect 1")["outcome"] == "ready"
    assert answer(db2, "polity join 10.0.0.1 --allow-no-token")["outcome"] == "ready"
    (site.shared / "key").write_text(KEY)
    assert answer(db3, f"{JOIN} --hook --no-vote")["outcome"] == "ready"
    assert answer(db3, JOIN)["commands"] == []
    assert "db3 holds a" in db3.do("polity elect a")
    assert quorum(db1) == (2, ["one", "two"])
    assert [host.property("polity", "ActiveState") for host in site.hosts] == [
        "inactive",
        "active",
        "inactive",
    ]
    for host, settings in own.items():
        assert json.loads(host.read("/etc/serf/mine.json")) == settings
    tags = json.loads(db2.do(f"{SERF} members -name one -format json"))["members"][0]["tags"]
    assert (tags["rack"], tags["load"]) == ("7", "low")
    assert db2.property("serf", "MainPID") == serf
    db2.do("systemctl restart serf")  # which fails with both tags and a tags_file

    assert answer(db3, f"{JOIN} --vote --agent")["outcome"] == "ready"
    wait_for(lambda: quorum(db3) == (2, ["db3", "one", "two"]), 20, "three voters")


def test_without_systemd_the_commands_say_what_to_start_and_the_agents_bootstrap(new_site):
    site = new_site()
    for host in site.hosts:
        host.install("/etc/polity/polity.toml", "[voters]\ntend_every_s = 1\n")
        command = "polity init" if host.name == "db1" else JOIN
        found = answer(host, f"unshare -m sh -c 'mount -t tmpfs tmpfs /run/systemd; \"$@\"' - {command}")
        assert found["outcome"] == "not_started"
        assert found["by_hand"] == [
            "SERF_RPC_AUTH=$(cat /etc/polity/rpc-token) serf agent -config-dir=/etc/serf",
            "polity agent",
        ]
        for line in found["by_hand"]:
            host.do(f"setsid -f sh -c '{line}' >/dev/null 2>&1")
        wait_for(lambda: host.run(f"{SERF} members").returncode == 0, 20, "Serf")  # noqa: B023
        host.do("cp /var/lib/serf/keyring /run/shared/key")
    wait_for(lambda: site["db1"].run("polity voters").returncode == 0, 30, "the bootstrap")
    wait_for(lambda: quorum(site["db1"]) == (2, ["db1", "db2", "db3"]), 10, "all voters")


@pytest.mark.release
def test_repeating_setup_neither_creates_a_second_cluster_nor_isolates_a_node(new_site):
    site = new_site()
    install_unit(site)
    db1, db2, db3 = site.hosts
    db3.install("/etc/systemd/system/serf.service.d/a.conf", "[Service]\nExecStart=\nExecStart=serf agent\n")
    assert "custom options" in refusal(db3, "systemctl daemon-reload; polity init", 8)
    db3.install("/etc/systemd/system/serf.service.d/a.conf", "[Service]\nUser=nobody\nExecStartPre=\n")
    assert "is masked" in refusal(db3, "systemctl daemon-reload; systemctl mask serf; polity init", 8)
    db3.do("systemctl unmask serf")
    db1.do("polity init --expect 1 --hook; cp /var/lib/serf/keyring /run/shared/key; polity elect a")
    assert "still on the voter list" in answer(db1, "polity init --no-vote")["hint"]
    db1.do("polity init --vote --agent")
    db2.do(JOIN)
    db3.do(JOIN)

    # The first node is cut off, and has lost its ledger.
    db1.do("ip route add unreachable 10.0.0.2/31; systemctl kill -s KILL serf; systemctl stop polity serf")
    db1.do("rm -r /var/lib/polity /var/lib/serf/snapshot")  # Serf forgets failed nodes by itself too
    assert "may belong to a cluster" in refusal(db1, "polity init --expect 1", 8)
    assert answer(db1, "polity init")["outcome"] == "waiting"
    assert "needs at least 3 voters" in refusal(db1, "polity elect a", 8)

    # It is installed anew, with another key.
    db1.do(
        "systemctl stop polity serf; rm -r /etc/serf/* /var/lib/serf; ip route del unreachable 10.0.0.2/31"
    )
    db1.do("polity init; cp /var/lib/serf/keyring /run/shared/key")
    wait_for(lambda: "db1" not in db2.do(f"{SERF} members -status alive"), 30, "db2 to miss the old db1")
    assert "is already in another cluster" in refusal(db2, JOIN, 2)
    db2.do("systemctl stop polity serf")
    assert "belongs to a different cluster" in refusal(db2, JOIN, 8)


@pytest.mark.release
def test_two_nodes_of_one_name_do_not_both_join(new_site):
    site = new_site()
    install_unit(site)
    site["db1"].do("polity init; cp /var/lib/serf/keyring /run/shared/key")
    with ThreadPoolExecutor() as pool:
        done = list(pool.map(lambda host: host.run(f"{JOIN} --name twin", timeout_s=90), site.hosts[1:]))
    assert any("name twin is taken" in each.stderr for each in done), done


@pytest.fixture
def hosts(site_of):
    site = site_of(3)
    install_unit(site)
    for host, command in zip(site.hosts, (INIT, JOIN, JOIN), strict=True):
        host.do(command, timeout_s=90)
    return site.hosts


def last_command(message):
    return re.findall(r"`(.*?)`", " ".join(message.split()))[-1]


@pytest.mark.timeout(400)
def test_a_voter_is_renamed_only_while_the_quorum_can_do_without_it(hosts):
    db1, db2, db3 = hosts
    assert answer(db3, f"{JOIN} --name db6")["outcome"] == "ready"
    for host, command in ((db1, "polity init"), (db2, JOIN)):
        before = host.do(SETTINGS)
        for option in ("--dry-run", ""):
            said = refusal(host, f"{command} --name other {option}", 8)
            assert f"refusing to rename {host.name} to other" in said
        assert host.do(SETTINGS) == before
    assert "refusing to rename" in refusal(db2, f"{JOIN} --name db3 --dry-run", 8)  # not a name that it had
    db3.do(f"{JOIN} --name db3 --dry-run")
    db3.do("polity init --dry-run")  # beside the ledger of db3

    db2.do(last_command(said))
    assert quorum(db1) == (2, ["db1", "db2", "db6"])
    assert db1.run("polity init --name other --dry-run").stderr == ""
    db1.do("systemctl stop polity serf")
    unasked = db1.run("polity init --name other --dry-run")
    assert (unasked.returncode, "could not ask the voters" in unasked.stderr) == (0, True), unasked


@pytest.mark.release
@pytest.mark.timeout(400)
def test_new_node_is_not_refused_although_the_quorum_needs_the_old_name(hosts):
    db1, db2, db3 = hosts
    db3.do("systemctl stop polity serf")
    db2.do("sed -i '/node_name/s/db2/other/' /etc/serf/polity-node.json")
    assert "refusing to rename db2 to other" in refusal(db2, f"{JOIN} --dry-run", 8)
    db2.do(f"{JOIN} --new-node --dry-run")

    db2.do("sed -i '/node_name/s/other/db2/' /etc/serf/polity-node.json")
    db2.do("ip address delete 10.0.0.2/24 dev eth0; ip address add 10.0.0.12/24 dev eth0")
    done = db2.run(f"{JOIN} --new-node --name other --timeout 5", timeout_s=90)  # it finds no quorum
    assert "moved the files of db2" in done.stderr, done
    assert "warning: could not ask" not in done.stderr
    wait_for(lambda: "other" in db1.do(f"{SERF} members -status alive"), 60, "the new node to join Serf")


@pytest.mark.release
def test_the_only_voter_keeps_its_name(site_of):
    site = site_of(1)
    install_unit(site)
    site["db1"].do("polity init --expect 1")
    assert "`polity join` on more machines" in refusal(site["db1"], "polity init --name other", 8)


@pytest.mark.parametrize("way", ["start again", pytest.param("old names", marks=pytest.mark.release)])
@pytest.mark.timeout(400)
def test_init_refuses_beside_a_former_ledger_and_its_hint_works(hosts, way):
    db1 = hosts[0]
    db1.do("polity elect primary")
    for host in hosts:
        host.do(f"systemctl disable --now polity serf; rm /etc/serf/polity*.json; hostname new-{host.name}")
    for option in ("--dry-run", ""):
        said = refusal(db1, f"polity init {option}", 8)
        assert "polity@db1.ledger belongs to a cluster" in " ".join(said.split())
    assert db1.do("ls /etc/serf") == "polity.env\n"
    db1.do("polity init --expect 1 --dry-run")

    if way == "old names":
        db1.run("polity init --name db1 --timeout 5")  # it has no quorum yet
        for host in hosts[1:]:
            host.do(f"{JOIN} --name {host.name}", timeout_s=90)
        assert answer(db1, "polity who primary")["holder"] == "db1"
    else:
        db1.do(last_command(said))
        # The other hosts keep their ledgers, so the agent of the first one bootstraps.
        for host, command in zip(hosts, (INIT, JOIN, JOIN), strict=True):
            host.do(command, timeout_s=90)
        assert quorum(db1) == (2, ["new-db1", "new-db2", "new-db3"])


@pytest.mark.release
@pytest.mark.timeout(400)
def test_init_refuses_at_once_if_all_voters_have_a_new_node_name(hosts):
    db1 = hosts[0]
    for host in hosts:
        host.do("systemctl stop polity serf; sed -i '/node_name/s/db/new/' /etc/serf/polity-node.json")
    for host in hosts:
        host.do("systemctl start serf polity")

    def is_refused():
        return "refusing to start a new cluster as new1" in db1.run("polity init --dry-run").stderr

    wait_for(is_refused, 90, "the other voters to answer")
    assert "polity@db1.ledger" in refusal(db1, "polity elect primary", 8)
    db1.do("polity found")
    assert answer(db1, "polity init")["outcome"] == "ready"
