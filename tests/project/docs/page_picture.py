"""Takes the README's picture of the page:
`.venv/bin/python -m tests.project.docs.page_picture docs/page.png`.
"""

import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from polity_cli.devcluster import DevCluster, wait_for
from tests.support.browser import Browser
from tests.support.http_nodes import AGENT_WITH_HTTP, ask, url_of

OPTIONS = {"voters": "agent", "agent_command": AGENT_WITH_HTTP, "name_prefix": "db"}
FOREVER = ("--", "sleep", "1000")
WIDTH = 1200


def polity(node, *words):
    done = node.polity(*words)
    assert done.returncode == 0, done.stderr


def row_of(node, role):
    return next((row for row in ask(node, "/status")[1]["roles"] if row["role"] == role), {})


@contextmanager
def at_work(cluster: DevCluster) -> Iterator[None]:
    """Found a polity, and run a service with two standbys, a nightly job and a role that was handed over."""
    db1, db2, db3 = cluster.nodes
    polity(db1, "found", "--expect", "3", "--min-votes", "2", "--wait")
    polity(db1, "elect", "scheduler")
    polity(db1, "transfer", "scheduler", "--to", "db3", "--reason", "kernel upgrade of db1")
    with ExitStack() as runs:
        runs.enter_context(db2.popen("run", "backup", "--slot", "0 3 * * *", *FOREVER))
        for node in (db1, db2, db3):
            runs.enter_context(node.popen("run", "web", "--service", "--lease", "20", *FOREVER))
            wait_for(lambda: db1.polity("who", "web").returncode == 0, 30, "a holder of web")
        wait_for(lambda: len(row_of(db1, "web").get("waiting") or ()) == 2, 60, "two standbys")
        yield


def main(path: str) -> None:
    with (
        DevCluster(3, **OPTIONS) as cluster,
        at_work(cluster),
        tempfile.TemporaryDirectory() as folder,
        Browser(Path(folder) / "profile") as browser,
    ):
        browser.open(url_of(cluster["db1"]), width=WIDTH)
        browser.wait_for("document.querySelector('#jobs')?.innerText.includes('running')")
        bottom = browser.run("document.querySelector('#held').getBoundingClientRect().bottom")
        browser.run("document.documentElement.style.scrollbarWidth = 'none'")
        browser.emulate(width=WIDTH, height=round(bottom) + 20)
        browser.screenshot(path)


if __name__ == "__main__":
    main(sys.argv[1])
