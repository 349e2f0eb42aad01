"""The sample dashboard on a real Prometheus that scrapes real agents: each panel has data.

One agent is scraped as the sample rules advise for a large cluster.
"""

import json
import shutil
import socket
import time
import urllib.parse
import urllib.request
from contextlib import closing
from pathlib import Path

import pytest

from polity_cli.core.consensus.places import Place
from polity_cli.devcluster import wait_for
from polity_cli.devcluster.children import Children
from polity_cli.system.clock import Deadline
from tests.real.cluster.commands import OK
from tests.real.netns.namespace import ENV
from tests.support.http_nodes import AGENT_WITH_HTTP, PORT, host_of
from tests.support.needs import demand
from tests.support.sessions import session_on

DASHBOARD = Path(__file__).parents[3] / "docs" / "samples" / "grafana-dashboard.json"


@pytest.mark.slow
def test_each_panel_of_the_dashboard_has_data(cluster, tmp_path):
    if shutil.which("prometheus", path=ENV["PATH"]) is None:
        demand("there is no `prometheus` here; `scripts/setup --all` installs it")
    n1, *_ = nodes = cluster(3, voters="agent", agent_command=AGENT_WITH_HTTP).nodes
    assert n1.polity("found", "--min-votes", "3", "--wait").returncode == OK
    assert n1.polity("elect", "web").returncode == OK
    assert n1.polity("run", "backup", "--slot-id", "7", "--", "true").returncode == OK
    with session_on(n1) as session:
        session.leases.renew_place("web", Place("n3", 0, 2, 0), 600, deadline=Deadline(10))
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = "{}:{}".format(*free.getsockname())
    *targets, other = (f"{host_of(n)}:{PORT}" for n in nodes)
    groups = [{"targets": targets}, {"targets": [other], "labels": {"__metrics_path__": "/node-metrics"}}]
    jobs = [{"job_name": "polity", "static_configs": groups}]
    (tmp_path / "config").write_text(
        json.dumps({"global": {"scrape_interval": "1s"}, "scrape_configs": jobs})
    )

    def ask(query):
        parameters = urllib.parse.urlencode({"query": query.replace("$__rate_interval", "10s")})
        try:
            with urllib.request.urlopen(f"http://{address}/api/v1/query?{parameters}", timeout=5) as answer:
                return [(row["metric"], row["value"][1]) for row in json.load(answer)["data"]["result"]]
        except OSError:  # it is not ready yet, or does not like the query
            return []

    with closing(Children()) as children, (tmp_path / "log").open("w") as log:
        files = f"--config.file={tmp_path}/config", f"--storage.tsdb.path={tmp_path}/data"
        command = ["prometheus", *files, f"--web.listen-address={address}"]
        children.spawn(command, env=ENV, stdout=log, stderr=log)
        wait_for(lambda: ask("sum(polity_has_quorum)") == [({}, "2")], 30, "the cluster's metrics")
        wait_for(lambda: ask("sum(polity_ledger_healthy)") == [({}, "3")], 30, "the metrics of each node")
        assert ask("count(polity_has_quorum)") == [({}, "2")]
        time.sleep(1)  # times of changes are whole seconds
        assert n1.polity("transfer", "web", "--to", "n2").returncode == OK
        for panel in json.loads(DASHBOARD.read_text())["panels"]:
            for target in panel["targets"]:
                wait_for(lambda: ask(target["expr"]), 30, f"data for {panel['title']}")  # noqa: B023
                print(panel["title"], ask(target["expr"]))
