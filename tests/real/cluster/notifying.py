"""A local cluster whose agents notify a receiver on loopback."""

import re

from polity_cli.devcluster import wait_for

SERVICE = ("run", "web", "--service", "--lease", "5", "--")


class Inbox:
    """Its `answer` is for `receiver`. While it `is_down`, it refuses the messages."""

    def __init__(self):
        self.messages, self.heartbeats, self.is_down = [], 0, False

    def answer(self, request):
        if self.is_down:
            return 503
        if request.body:
            self.messages.append(request.body.decode())
        else:
            self.heartbeats += 1
        return 204

    @property
    def entries(self):
        """Such as `FAIL down`."""
        found = re.findall(r"^\[polity\] (\w+) .*?\.md#(\w+)", "\n".join(self.messages), re.M | re.S)
        return [" ".join(it) for it in found]

    def wait_for(self, *entries):
        wait_for(
            lambda: set(entries) <= set(self.entries), 120, f"{entries}", seen=lambda: str(self.messages)
        )


def configured(folder, url):
    """The environment of nodes with a table [notify]."""
    path = folder / "polity.toml"
    path.write_text(f'[notify]\nurl = "{url}"\nheartbeat_url = "{url}"\nformat = "text"\n')
    return {"POLITY_CONFIG": str(path)}


def leader_of(nodes):
    def leaders():
        said = {it: re.findall(r"notify: (\w+) node sends", it.voter_log.read_text()) for it in nodes.running}
        found = [node for node, words in said.items() if words[-1:] == ["this"]]
        return len(found) == 1 and found[0]

    return wait_for(leaders, 60, "one leader")
