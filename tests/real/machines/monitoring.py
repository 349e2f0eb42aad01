"""What db3 shows to people and programs: its page, its metrics and its messages."""

import json
import re
from contextlib import suppress
from urllib.request import ProxyHandler, build_opener

from tests.real.machines.site import WAIT_LIMIT_S, Site, until
from tests.support.browser import Browser

_LISTEN = "127.0.0.1:7380"


class Monitoring:
    """Restarts db3's agent with the tables that it needs."""

    def __init__(self, site: Site) -> None:
        self._site = site
        self._messages = site.folder / "messages"
        self._messages.write_text("")
        (site.folder / "db3.toml").write_text(
            f'[http]\nlisten = "{_LISTEN}"\n[notify]\nexec = "cat >>{self._messages}"\nwarn_after_s = 5\n'
        )
        site.kill_voter()
        site.start_voter()

    def synced_ratio(self) -> float:
        """Returns -1 while there is no such metric."""
        text = ""
        opener = build_opener(ProxyHandler({}))
        with suppress(OSError), self._site.network.inside():
            text = opener.open(f"http://{_LISTEN}/metrics", timeout=WAIT_LIMIT_S).read().decode()
        found = re.search(r'^polity_mirror_synced_ratio\{role="db"\} (\S+)', text, re.MULTILINE)
        return float(found[1]) if found else -1

    def expect_on_page(self, pattern: str, picture: str) -> None:
        with self._site.network.inside(), Browser(self._site.folder / "browser") as browser:
            browser.open(f"http://{_LISTEN}/")
            browser.wait_for(f"RegExp({json.dumps(pattern)}).test(document.body.innerText)")
            browser.screenshot(self._site.folder / picture)
            assert not browser.errors

    def expect_message(self, pattern: str) -> None:
        until(lambda: re.search(pattern, self._messages.read_text()), f"a message with {pattern!r}")
