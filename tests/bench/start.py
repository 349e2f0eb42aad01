"""Processor time of the processes that start often, beside the latest release in the same run."""

import os
import re
import resource
import subprocess
import sys
import time
from tempfile import TemporaryDirectory

from polity_cli.core.consensus.messages import Read
from polity_cli.core.wire import codec
from tests.support.releases import LATEST, ROOT, export

NOISE = 1.03
"""The ratio up to which a start counts as no slower than that of the latest release."""
COMMAND = "import polity_cli.__main__"
_HOOK = "from polity_cli.hook import main; main()"


def measure_start(report, rounds, node):
    """Measures the hook, `polity elect` and `polity run` on a node of a bootstrapped cluster."""
    with TemporaryDirectory() as release, TemporaryDirectory() as state_dir:
        assert export(LATEST, release), f"this checkout lacks the commit {LATEST}"
        query = {
            "POLITY_STATE_DIR": state_dir,
            "POLITY_NAMESPACE": "polity",
            "SERF_EVENT": "query",
            "SERF_QUERY_NAME": "polity",
            "SERF_SELF_NAME": "n1",
            "SERF_TAG_POLITY": "voter",
        }
        cases = (
            ("polity-hook", _HOOK, (), {**os.environ, **query}),
            ("polity elect", COMMAND, ("elect", "start"), node.env),
            ("polity run", COMMAND, ("run", "start-run", "--", "true"), node.env),
        )
        for name, program, words, env in cases:
            times = [], []
            for _ in range(rounds + 2):
                for source, taken in zip((ROOT, release), times, strict=True):
                    taken.append(processor_s(program, words, {**env, "PYTHONPATH": str(source)}))
            now, before = (taken[2:] for taken in times)  # the first rounds warm the caches
            report.ratio(f"{name}: processor time, to {LATEST}", now, before, NOISE)


def measure_commands(report, rounds, node):
    """Measures the processor time of the most frequent commands, relative to the latest release."""
    with TemporaryDirectory() as release:
        assert export(LATEST, release), f"this checkout lacks the commit {LATEST}"
        for line in ("elect start", "run start-run -- true", "who start", "status", "--help"):
            words = line.split()
            times = {ROOT: [], release: []}
            for _ in range(rounds + 2):
                for source, taken in times.items():
                    taken.append(processor_s(COMMAND, words, {**node.env, "PYTHONPATH": str(source)}))
            now, before = (taken[2:] for taken in times.values())  # the first rounds warm the caches
            report.ratio(f"polity {words[0]}: processor time, to {LATEST}", now, before, NOISE)


def processor_s(program, words, env, has_answer=True):
    command = [sys.executable, "-P", "-c", program, *words]
    payload = codec.encode(Read(bytes(8), b"", 0, ""))
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    done = subprocess.run(command, env=env, input=payload, capture_output=True, check=True)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    assert done.stdout or "run" in words or not has_answer, "there was no answer"
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def measure_elect_start(report, rounds, node):
    """Measures `polity elect`, relative to a Python that only imports the libraries that it cannot avoid."""
    baseline = "import click, msgpack, sqlite3, tomllib, logging"
    with TemporaryDirectory() as release:
        assert export(LATEST, release), f"this checkout lacks the commit {LATEST}"
        times = {(baseline, ROOT): [], (COMMAND, ROOT): [], (COMMAND, release): []}
        for _ in range(rounds):
            for (program, source), taken in times.items():
                command = [sys.executable, "-P", "-c", program, "elect", "start"]
                began = time.perf_counter()
                subprocess.run(
                    command, env={**node.env, "PYTHONPATH": str(source)}, capture_output=True, check=True
                )
                taken.append(time.perf_counter() - began)
        modules, earlier_modules = (_count_modules(COMMAND, source, node) for source in (ROOT, release))
    imports, now, before = times.values()
    report.ratio("polity elect: time, to importing its libraries", now, imports, 1.8)
    report.ratio(f"polity elect: time, to {LATEST}", now, before, NOISE)
    report.at_most(
        "polity elect: modules loaded", modules, earlier_modules, "", f"{LATEST}: {earlier_modules}"
    )


def _count_modules(program, source, node):
    command = [sys.executable, "-P", "-X", "importtime", "-c", program, "elect", "start"]
    env = {**node.env, "PYTHONPATH": str(source)}
    log = subprocess.run(command, env=env, capture_output=True, text=True, check=True).stderr
    return len(set(re.findall(r"\d \| +(\S+)$", log, re.MULTILINE)))
