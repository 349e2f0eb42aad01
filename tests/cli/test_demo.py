"""The guided tour: every command has the expected result, and the page is served until Ctrl-C."""

from __future__ import annotations

import json
import re
import signal
import subprocess
import sys
import urllib.request
from urllib.error import HTTPError

import pytest


@pytest.mark.serf
@pytest.mark.slow
def test_the_tour_ends_with_a_page_and_a_cluster_to_play_with():
    command = [sys.executable, "-m", "polity_cli", "demo", "-n", "4", "--keep"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as demo:
        seen = ""
        for line in demo.stdout:
            seen += line
            if "To see the page" in line:
                break
        else:
            pytest.fail(seen)
        address = re.search(r"http://127\S+", seen).group()
        with urllib.request.urlopen(address, timeout=10) as page:
            assert b"polity" in page.read()
        with pytest.raises(HTTPError) as refused:
            urllib.request.urlopen(f"{address}role/backup", timeout=10)
        assert (refused.value.code, json.load(refused.value)["error"]) == (503, "n2 holds it")
        export, settings, elect = re.findall(r"^  ((?:export|polity) .*)", seen, re.MULTILINE)[-3:]
        done = subprocess.run(["sh", "-ec", f"{export}\n{settings}\n{elect}"], capture_output=True, text=True)
        assert done.stdout == "n1 holds mine (term 1)\n", done.stderr
        assert "4 of 4 voters answer, 1 may fail. backup: n2" in seen
        demo.send_signal(signal.SIGINT)
        assert "stopped" in demo.stdout.read()
        assert demo.wait(10) == 0
