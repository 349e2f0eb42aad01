"""The stack of container.md under a real Docker: adopted, moved, crashed, and without power.

A bind mount of one folder stands for the shared disk. The watchdog device resets nothing.
"""

import pytest

from tests.real.hosts import docker_hosts, fake_watchdog
from tests.real.hosts.docker_hosts import FOLDER, IMPORT_IMAGE, recipe_file, recipe_line, runs_web
from tests.real.hosts.hosts import set_up, wait_for
from tests.support.needs import demand

pytestmark = [pytest.mark.release, pytest.mark.timeout(900)]
MOUNT = f"[Mount]\nWhat=/run/shared/disk\nWhere={FOLDER}\nOptions=bind\n"
WEB = "$(docker ps -q --filter label=com.docker.compose.service=web)"
WAIT_LIMIT_S = 150


class Shop:
    """A site whose db1 runs the stack with `restart: unless-stopped`, so far without polity."""

    def __init__(self, site, compose, settings, *, is_attached=False):
        self.site = site
        self.disk = site.shared / "disk"
        (self.disk / "data").mkdir(parents=True)
        self.set_policy("unless-stopped")
        unit = recipe_file("ini").replace("docker compose", compose)
        if is_attached:
            unit = unit.replace("Type=oneshot\nRemainAfterExit=yes\n", "").replace("up -d\n", "up\n")
        set_up(site)
        for host in site.hosts[:2]:
            fake_watchdog.install(host)
            host.install("/etc/systemd/system/var-shop.mount", MOUNT)
            host.install("/etc/systemd/system/shop.service", unit)
            docker_hosts.install(host, settings)
        start = (
            f"systemctl start var-shop.mount; systemctl start docker; {IMPORT_IMAGE}; systemctl start shop"
        )
        site["db1"].do(start, timeout_s=WAIT_LIMIT_S)
        wait_for(self.starts, WAIT_LIMIT_S, "the first start")

    def set_policy(self, policy):
        (self.disk / "compose.yaml").write_text(recipe_file("yaml").replace('"no"', f'"{policy}"'))

    def starts(self):
        log = self.disk / "data" / "starts"
        return log.read_text().split() if log.exists() else []

    def status(self):
        return self.site["db3"].run("polity status --all").stdout

    def add(self, line):
        for host in self.site.hosts[:2]:
            output = host.do(f"{line} --timeout {WAIT_LIMIT_S} 2>&1", timeout_s=WAIT_LIMIT_S)
            assert "to move it too" not in output
        self.wait_until_well()

    def wait_until_well(self):
        self.wait_for_status("polity status --strict")

    def wait_for_status(self, script):
        done = self.site["db3"].run(f"until {script}; do sleep 2; done", timeout_s=WAIT_LIMIT_S)
        assert done.returncode == 0, self.status()

    def expect_start(self, host, fault):
        """The fault must lead to a start on this host, by which time the other has no container."""
        count = len(self.starts())
        fault()
        wait_for(lambda: self.starts()[count:], WAIT_LIMIT_S, f"a start on {host.name}", seen=self.status)
        assert [other.name for other in self.site.hosts if runs_web(other)] == [host.name]

    def transfer(self, host):
        line = f"polity transfer shop --to {host.name} --until-up --timeout {WAIT_LIMIT_S}"
        self.expect_start(host, lambda: self.site["db3"].do(line, timeout_s=WAIT_LIMIT_S))


@pytest.mark.parametrize("is_attached", [False, True], ids=["detached", "attached"])
@pytest.mark.parametrize("compose", ["docker compose", "docker-compose"], ids=["plugin", "standalone"])
def test_a_stack_stays_on_one_node(site_of, compose, is_attached):
    demand(docker_hosts.obstacle(compose))
    site = site_of(3)
    db1, db2, _ = site.hosts
    shop = Shop(site, compose, {"storage-driver": "vfs"}, is_attached=is_attached)
    db2.do(f"systemctl start docker; {IMPORT_IMAGE}")
    line = recipe_line("Compose")

    db1.do(db1.run(line).stderr.split("`")[-2])  # the hint's command
    assert 'set `restart: "no"` for web' in db1.run(line).stderr
    shop.set_policy("no")
    shop.add(line)
    assert shop.starts() == ["db1"]

    shop.transfer(db2)
    shop.expect_start(db1, lambda: db2.do(f"docker stop {WEB}"))
    shop.wait_for_status("polity status")

    db1.do(f"docker update --restart=unless-stopped {WEB}; systemctl daemon-reload")
    shop.wait_for_status("polity status --json | grep -q unguarded")
    shop.expect_start(db2, lambda: site.pull_plug(db1))
    site.plug_in(db1)
    wait_for(
        lambda: db1.read(f"{FOLDER}/data/starts"), WAIT_LIMIT_S, "Docker to start a stray, without the disk"
    )
    wait_for(lambda: not runs_web(db1), WAIT_LIMIT_S, "the end of the stray", seen=shop.status)
    shop.wait_for_status("polity status | grep -q 'not protected against split brain on db1'")

    shop.wait_for_status("polity who shop --json | grep -q 'waiting.*db1'")
    db1.do(f"docker start {WEB.replace('-q', '-aq')}")
    wait_for(lambda: not runs_web(db1), WAIT_LIMIT_S, "the end of a person's stray", seen=shop.status)
    assert shop.starts() == ["db1", "db2", "db1", "db2"]
    assert runs_web(db2)


@pytest.mark.parametrize("live_restore", [False, True], ids=["plain", "live-restore"])
def test_the_docker_engine_moves_with_its_data(site_of, live_restore):
    demand(docker_hosts.obstacle("docker compose"))
    site = site_of(3)
    db1, db2, _ = site.hosts
    shop = Shop(site, "docker compose", {"data-root": f"{FOLDER}/docker", "live-restore": live_restore})
    db1.do("docker run -d --name other --network host --entrypoint busybox localhost/web sleep 9999")
    shop.add(recipe_line("Moving Docker with the service"))
    assert shop.starts() == ["db1"]

    shop.transfer(db2)  # which never had the image
    assert not db1.run("pgrep -f '^busybox sleep 9999'").stdout
    shop.expect_start(db1, lambda: site.pull_plug(db2))
    site.plug_in(db2)
    shop.wait_until_well()
    assert not runs_web(db2)

    shop.expect_start(db2, lambda: db1.do("systemctl kill --kill-who=main --signal=KILL docker"))
    shop.wait_for_status("polity status")
    for host in (db1, db2):
        host.do("polity service remove shop", timeout_s=WAIT_LIMIT_S)
        assert not runs_web(host)
