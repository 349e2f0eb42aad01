"""docs/guides/library.md: its examples run, in order, and print what the page says they print."""

import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from polity_cli.devcluster import DevCluster, wait_for

_PAGE = Path(__file__).parents[3] / "docs/guides/library.md"
_EXAMPLE = re.compile(r"^```python\n(.*?)^```$", re.MULTILINE | re.DOTALL)
_PRINTED = re.compile(r"  # -> (.*)$", re.MULTILINE)

pytestmark = pytest.mark.serf


def _examples() -> list[str]:
    return _EXAMPLE.findall(_PAGE.read_text(encoding="utf-8"))


@pytest.fixture(scope="module", params=["this", pytest.param("newest", marks=pytest.mark.release)])
def python(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The Python of the tests, or the newest one of conda-forge with polity in it."""
    if request.param == "this":
        return Path(sys.executable)
    if not shutil.which("micromamba"):
        pytest.skip("the newest Python is not here: the PATH has no micromamba")
    folder = tmp_path_factory.mktemp("python") / "env"
    channel = ("--override-channels", "--channel", "conda-forge")
    subprocess.run(["micromamba", "create", "-yq", "--prefix", folder, *channel, "python", "pip"], check=True)
    subprocess.run([folder / "bin/python", "-m", "pip", "--quiet", "install", _PAGE.parents[2]], check=True)
    return folder / "bin/python"


@pytest.fixture(scope="module")
def cluster(python: Path) -> Iterator[DevCluster]:
    """A new cluster for each Python, because the examples print terms."""
    with DevCluster(5, voters="agent") as made:
        for node in made.nodes:
            wait_for(
                lambda log=node.voter_log: log.exists() and "voting as" in log.read_text(),
                20,
                f"{node.name} to vote",
            )
        bootstrapped = made["n1"].polity("found")
        assert bootstrapped.returncode == 0, bootstrapped.stderr
        yield made


def test_there_are_examples() -> None:
    assert len(_examples()) > 7


@pytest.mark.slow
def test_the_examples_do_what_the_page_says(cluster: DevCluster, python: Path) -> None:
    """Each example goes on where the previous one has ended."""
    for code in _examples():
        _check(code, cluster, python)


def _check(code: str, cluster: DevCluster, python: Path) -> None:
    line = _PAGE.read_text(encoding="utf-8").split(code)[0].count("\n")
    done = subprocess.run(
        [python, "-I", "-W", "error::DeprecationWarning", "-c", "\n" * line + code],
        env=cluster["n1"].env,
        capture_output=True,
        text=True,
        timeout=120,
    )
    assert (done.returncode, done.stdout.splitlines()) == (0, _PRINTED.findall(code)), done.stderr
    assert "Traceback" not in done.stderr
