"""Checks that the rules for drastic steps work in a healthy group, whose node names are its host names."""

from tests.real.hosts.hosts import wait_for
from tests.real.samples.groups import LIMIT_S

RESCUE = "polity voters rescue --i-know-that-decisions-may-be-lost"
_LOCK = "cd /tmp; setsid -f polity run migration --wait-for 600 -- sh -c '{}' </dev/null >/dev/null 2>&1"


def check_evidence_rules(first, second):
    """Each argument runs a shell script on another node, and returns its output."""

    def wait_for_output(node, script, text):
        wait_for(lambda: text in node(f"{script} 2>&1 || true"), LIMIT_S, text)

    refusal = first(f"{RESCUE} --node $(hostname) 2>&1 || true")
    assert "still has a quorum" in refusal, refusal

    second("mkdir -p /etc/polity; printf '[roles.cache]\\nrecall = true\\n' >>/etc/polity/polity.toml")
    second("polity agent --reload")
    second_name = second("hostname").strip()
    wait_for_output(first, "polity who cache", f"{second_name} holds cache")

    first(_LOCK.format("touch began; until test -e finish; do sleep 0.2; done; touch finished"))
    wait_for_output(first, "ls /tmp", "began")
    second(_LOCK.format("true"))
    wait_for_output(first, "polity who migration", f"waiting: {second_name}")
    timeout = first("polity drain --timeout 10 2>&1 || true")
    assert "migration is still running" in timeout, timeout
    first("touch /tmp/finish; polity drain; test -e /tmp/finished; polity undrain")
