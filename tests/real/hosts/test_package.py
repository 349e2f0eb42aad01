"""The built package, without a machine of its own: its form, its upgrades, and Ubuntu's versions."""

import json
import shutil
import signal
import subprocess
import sys
import urllib.request
from contextlib import suppress
from dataclasses import replace
from itertools import pairwise
from pathlib import Path

import pytest

from polity_cli import __version__
from polity_cli.devcluster import DevNode, wait_for
from polity_cli.system import precedence_units
from tests.real.hosts.machine import SAMPLES, obstacle
from tests.real.hosts.package import run
from tests.real.netns.namespace import ENV
from tests.support.clusters import ClusterFactory
from tests.support.needs import demand
from tests.support.watching import receiver, secret_file

pytestmark = pytest.mark.slow

# The versions of Ubuntu 24.04. It has Python 3.12.3, but conda-forge built that for a C library without
# O_PATH.
_PYTHON = "python=3.12"
_LIBRARIES = ("click==8.1.6", "h11==0.14.0", "prometheus-client==0.19.0", "requests==2.31.0")
_MSGPACK = "1.0.3"


@pytest.mark.release
def test_lintian_finds_no_error_and_no_warning(package: Path) -> None:
    demand(
        None if shutil.which("lintian") else "there is no `lintian` here; `scripts/setup --all` installs it"
    )
    run("lintian", "--fail-on", "error,warning", "--no-override", package)


# What dpkg writes stays in memory, and with an empty /run no systemd is there. A question fails for lack of
# an answer.
_APART = """
mount -t tmpfs tmpfs /run
for part in etc usr var; do
    mkdir -p /run/$part/new /run/$part/work
    mount -t overlay overlay -o lowerdir=/$part,upperdir=/run/$part/new,workdir=/run/$part/work /$part
done
rm -rf /etc/polity
# As on a new Debian: some machines have force-confold there, which hides the question.
rm -f /etc/dpkg/dpkg.cfg.d/*
file=/etc/polity/polity.toml
install() { dpkg --install --force-depends --force-downgrade --no-triggers "$1" >&2; }
purge() { dpkg --purge --no-triggers polity >&2; test ! -e /etc/polity; }
"""


def apart(script):
    demand(obstacle())
    command = ["unshare", "--mount", "sh", "-exc", _APART + script]
    done = subprocess.run(command, env=ENV, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.fixture
def former_package(tmp_path):
    """A package that has polity.toml as a conffile, as that of eca6b01 has."""
    root = tmp_path / "root"
    for name, text in {
        "DEBIAN/control": "Package: polity\nVersion: 0.1.0\nArchitecture: all\n",
        "DEBIAN/conffiles": "/etc/polity/polity.toml\n",
        "etc/polity/polity.toml": "# former\n",
    }.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    (root / "DEBIAN").chmod(0o755)
    run("dpkg-deb", "--build", root, tmp_path / "former.deb")
    return tmp_path / "former.deb"


def test_the_files_have_checksums_and_the_package_sorts_above_the_snapshots(package):
    assert run("env", "-C", package.parent, "sha256sum", "--check", "SHA256SUMS").count(": OK") == 3
    run("dpkg", "--compare-versions", run("dpkg-deb", "--field", package, "Version").strip(), "gt", "0.1.0")


def test_a_development_package_sorts_before_its_release(package):
    release, is_development, _ = __version__.partition(".dev")
    version = run("dpkg-deb", "--field", package, "Version").strip()
    run("dpkg", "--compare-versions", version, "lt" if is_development else "eq", release)


def test_the_package_has_the_files_for_resource_priority(package):
    contents = run("dpkg-deb", "--contents", package).split()
    assert precedence_units.texts("./usr/lib/systemd/system").keys() <= set(contents)


def test_all_commands_load_without_the_libraries_that_debian_may_lack(package, tmp_path):
    run("dpkg-deb", "--extract", package, tmp_path)
    code = "import sys; sys.modules.update(cronsim=None); from polity_cli.cli import main"
    modules = tmp_path / "usr/lib/python3/dist-packages"
    run("env", "-C", modules, sys.executable, "-c", f"{code}; main.main()", "--help")


def test_the_man_page_has_one_example_per_line_and_the_installed_paths(package, tmp_path):
    run("dpkg-deb", "--extract", package, tmp_path)
    page = run("zcat", tmp_path / "usr/share/man/man1/polity.1.gz")
    examples = page.partition(".SH DESCRIPTION")[2].partition(".SS")[0].splitlines()
    assert all(before in (".IP", ".br") for before, line in pairwise(examples) if line.startswith("polity "))
    assert "/usr/share/polity/docs/guides/elections.md" in page
    assert page.count("/docs/") == 1


def test_an_edited_conffile_survives_upgrades(package, former_package):
    steps = f"install {former_package}; echo '[http]' >>$file; install {package}; install {package}"
    assert apart(f"{steps}; cat $file; purge") == "# former\n[http]\n"


@pytest.mark.release
def test_a_purge_deletes_jobs_but_not_their_drop_ins(package):
    job = "cd /etc/systemd/system; touch polity-job@a.timer polity-job@a.env-1 polity-job@a.env-1.hashes"
    job += "; mkdir polity-job@a.service.d; touch polity-job@a.service.d/own.conf"
    copy = "mkdir polity-job-manual@a.service.d; touch polity-job-manual@a.service.d/zz-polity.conf"
    assert apart(f"install {package}; {job}; {copy}; purge; ls -d polity-job*") == "polity-job@a.service.d\n"


@pytest.mark.release
def test_only_a_first_installation_without_a_file_writes_the_sample(package):
    steps = f"install {package}; cat $file; rm $file; install {package}; test ! -e $file; purge"
    own = f"mkdir /etc/polity; echo '# mine' >$file; install {package}; cat $file"
    assert apart(f"{steps}; {own}") == (SAMPLES / "polity.toml").read_text() + "# mine\n"


def python_3_12(folder: Path) -> Path:
    """A Python 3.12 with pip, in a new environment. Skips the test if there is none to be had."""
    # The program may be a version manager's stub, or lack venv, as Debian's does.
    python = shutil.which("python3.12")
    if python and subprocess.run([python, "-c", "import ensurepip"], capture_output=True).returncode == 0:
        run(python, "-m", "venv", folder)
    elif shutil.which("micromamba"):
        channel = ("--override-channels", "--channel", "conda-forge")
        run("micromamba", "create", "--yes", "--quiet", "--prefix", folder, *channel, _PYTHON, "pip")
    else:
        pytest.skip("Ubuntu 24.04's Python is not here: the PATH has no working python3.12 and no micromamba")
    return folder / "bin/python"


def install_libraries(python: Path, folder: Path) -> None:
    """Installs Ubuntu's versions, and msgpack with its C extension, as Ubuntu has it."""
    pip = (python, "-m", "pip", "--quiet")
    run(*pip, "install", *_LIBRARIES, "cython==0.29.37", "setuptools", "wheel")
    run(*pip, "download", "--no-build-isolation", "--no-binary=:all:", "-d", folder, f"msgpack=={_MSGPACK}")
    source = folder / f"msgpack-{_MSGPACK}"
    # The generated C++ is too old for Python 3.12. Without the file, Cython generates it again.
    run("tar", "-xf", f"{source}.tar.gz", "-C", folder, "--exclude=_cmsgpack.cpp")
    # Python 3.11 has renamed four functions that this version calls.
    renamed = (f"PyFloat_{way}{size}" for way in ("Pack", "Unpack") for size in (4, 8))
    flags = " ".join(("-O0", "-fpermissive", *(f"-D_{name}={name}" for name in renamed)))
    run("env", f"CFLAGS={flags}", f"CXXFLAGS={flags}", *pip, "install", "--no-build-isolation", source)
    run(python, "-c", "import msgpack._cmsgpack")


@pytest.fixture
def programs(package: Path, tmp_path: Path) -> Path:
    """A folder with the package's programs, which use Ubuntu's versions of Python and the libraries."""
    demand(
        None if shutil.which("g++") else "there is no `g++` for msgpack; `scripts/setup --all` installs it"
    )
    python = python_3_12(tmp_path / "ubuntu")
    install_libraries(python, tmp_path)
    root = tmp_path / "root"
    run("dpkg-deb", "--extract", package, root)
    modules = run(python, "-c", "import sysconfig; print(sysconfig.get_path('purelib'))").strip()
    shutil.copytree(root / "usr/lib/python3/dist-packages", modules, dirs_exist_ok=True)
    run(python, "-W", "error", "-m", "compileall", "-q", f"{modules}/polity_cli")
    for program in (root / "usr/bin").iterdir():
        program.write_text(program.read_text().replace("#!/usr/bin/python3", f"#!{python}"))
    return root / "usr/bin"


def get(node: DevNode, path: str) -> str:
    """The body of an answer with status 200, else an empty string."""
    with suppress(OSError), urllib.request.urlopen(f"http://{listen(node)}{path}", timeout=5) as answer:
        return answer.read().decode()
    return ""


def listen(node: DevNode) -> str:
    return f"{node.rpc_addr.rpartition(':')[0]}:7380"


@pytest.mark.release
@pytest.mark.timeout(900)  # it downloads and compiles
def test_a_cluster_works_with_the_versions_of_ubuntu_24_04(
    programs: Path, cluster: ClusterFactory, tmp_path: Path
) -> None:
    def polity(node: DevNode, *words: str, code: int = 0) -> str:
        done = subprocess.run([programs / "polity", *words], env=node.env, capture_output=True, text=True)
        assert done.returncode == code, done.stderr
        assert "Warning" not in done.stderr
        return done.stdout

    env = {"PYTHONWARNINGS": "default::DeprecationWarning"}
    nodes = cluster(3, voters="agent", agent_command=(str(programs / "polity"), "agent"), env=env).nodes
    n1, n2, n3 = nodes
    with receiver() as webhook:
        watch = f'[watch]\nwebhook = "{webhook.url}"\nsecret_file = "{secret_file(tmp_path)}"\n'
        config = tmp_path / "polity.toml"
        config.write_text(f'[http]\nlisten = "{listen(n1)}"\n{watch}')
        n1.settings = replace(n1.settings, env=env | {"POLITY_CONFIG": str(config)})
        n1.kill_voter()
        n1.start_voter()
        polity(n1, "found", "--expect", "3", "--min-votes", "2", "--wait", "--timeout", "60")

        # 29 February, so that no new slot starts between the two runs.
        job = ("run", "backup", "--slot", "0 3 29 2 *", "--", "echo", "done")
        assert polity(n2, *job) == "done\n"
        assert polity(n3, *job, code=3) == ""

        service = (programs / "polity", "run", "web", "--service", "--lease", "3", "--", "sleep", "120")
        with subprocess.Popen(service, env=n1.env) as holder:
            try:
                assert json.loads(wait_for(lambda: get(n1, "/role/web"), 30, "a 200"))["holder"] == "n1"
                wait_for(lambda: 'holder="n1",role="web"' in get(n1, "/metrics"), 30, "the role's metric")
                assert "<title>" in get(n1, "/")
                assert 'polity_voters{state="answers"} 3' in polity(n2, "metrics")
                wait_for(lambda: any(b'"web"' in it.body for it in webhook.requests), 30, "the webhook")
            finally:
                holder.terminate()
        assert holder.returncode == 128 + signal.SIGTERM
        polity(n3, "who", "web", code=4)
    polity(n2, "bogus", code=2)
    for node in nodes:
        assert "Traceback" not in node.voter_log.read_text()
        assert "Warning" not in node.voter_log.read_text()
