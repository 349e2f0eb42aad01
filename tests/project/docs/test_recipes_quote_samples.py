"""The recipes quote the same files that the sample tests and benchmarks run."""

from tests.bench.keepalived import CONFIG
from tests.real.hosts.machine import SAMPLES
from tests.real.hosts.recipe_pages import text


def _settings(file: str) -> list[str]:
    return [line for line in file.splitlines() if line and not line.startswith("#")]


def test_the_comparison_shows_the_configuration_of_keepalived() -> None:
    theirs = _settings(CONFIG.replace("10.77.", "10.0."))
    assert "\n".join(["```text", *theirs, "```"]) in text("../../getting-started/comparison")


def test_the_jobs_guide_quotes_the_cron_line_of_its_sample() -> None:
    assert f"\n{_settings((SAMPLES / 'cron.d-backup').read_text())[-1]}\n" in text("../jobs")
