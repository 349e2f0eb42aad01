"""The built package, without a machine of its own: its form, its Python and its upgrades."""

import re
import shutil
import subprocess
import sys
from itertools import pairwise
from pathlib import Path

import pytest

from polity_cli import __version__
from polity_cli.system import precedence_units
from tests.real.hosts.machine import ROOT, SAMPLES, obstacle
from tests.real.hosts.package import BUNDLE, PYTHON, run, with_another_python
from tests.real.netns.namespace import ENV
from tests.support.needs import demand

pytestmark = pytest.mark.slow


@pytest.mark.release
def test_lintian_finds_no_error_and_no_warning(package: Path) -> None:
    demand(
        None if shutil.which("lintian") else "there is no `lintian` here; `scripts/setup --all` installs it"
    )
    run("lintian", "--fail-on", "error,warning", package)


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


@pytest.fixture(scope="module")
def unpacked(package, tmp_path_factory):
    root = tmp_path_factory.mktemp("unpacked")
    run("dpkg-deb", "--extract", package, root)
    return root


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


def test_the_bundle_names_none_of_the_builders_paths(unpacked):
    python = run("scripts/packaging/find-python").strip()
    certificates = run(python, "-c", "import ssl; print(ssl.get_default_verify_paths().openssl_capath)")
    paths = (bytes(Path(certificates.strip()).parents[1]), bytes(ROOT / "polity_cli"))
    files = [it for it in (unpacked / BUNDLE).rglob("*") if it.is_file(follow_symlinks=False)]
    assert [it for it in files if any(path in it.read_bytes() for path in paths)] == []


def test_certificates_and_time_zones_are_debians(unpacked):
    code = """import certifi, os, ssl, zoneinfo
paths = ssl.get_default_verify_paths()
print(paths.openssl_cafile, paths.openssl_capath, os.readlink(certifi.where()), zoneinfo.TZPATH[0])"""
    assert run(unpacked / BUNDLE / "bin/python", "-IB", "-c", code).split() == [
        "/usr/lib/ssl/cert.pem",
        "/usr/lib/ssl/certs",
        "/etc/ssl/certs/ca-certificates.crt",
        "/usr/share/zoneinfo",
    ]


def test_only_openssl_is_bundled_and_the_other_c_libraries_are_dependencies(unpacked):
    bundle = unpacked / BUNDLE
    bundled = {it.name for it in bundle.rglob("lib*.so*")}
    assert bundled == {"libcrypto.so.3", "libssl.so.3"}
    sections = run("readelf", "--dynamic", bundle / "bin/python", *bundle.rglob("*.so"))
    needed = set(re.findall(r"Shared library: \[(lib.*)\]", sections)) - bundled
    glibc = {"libc.so.6", "libdl.so.2", "libm.so.6", "libpthread.so.0", "librt.so.1", "libutil.so.1"}
    assert needed - glibc == {"libffi.so.8", "libgcc_s.so.1", "libsqlite3.so.0", "libz.so.1"}


def test_each_bundled_part_has_its_version_and_its_licence(unpacked):
    about = unpacked / "usr/share/doc/polity"
    python, openssl, *libraries = (about / "bundled-versions").read_text().splitlines()
    assert python.startswith(f"Python 3.{sys.version_info.minor}.")
    assert openssl.startswith("OpenSSL 3.")
    assert f"polity {__version__}" in libraries
    licences = (about / "copyright").read_text()
    assert "PYTHON SOFTWARE FOUNDATION LICENSE" in licences
    for library in libraries:
        assert f"{library.replace('-', '_').replace(' ', '-')}.dist-info/licenses/" in licences


def test_the_man_page_has_one_example_per_line_and_the_installed_paths(unpacked):
    page = run("zcat", unpacked / "usr/share/man/man1/polity.1.gz")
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


_CHILD = """from polity_cli.system.programs import python_command
import subprocess
subprocess.run([*python_command(), "--version"], check=True)
"""


def test_the_callers_python_variables_are_ignored_also_by_child_interpreters(package, tmp_path):
    (tmp_path / "click.py").write_text("raise SystemExit('the wrong click')")
    (tmp_path / "child.py").write_text(_CHILD)
    condition = re.search(r"'(.*);", (ROOT / "scripts/packaging/serf.conf").read_text().split("ExecCond")[1])[
        1
    ]
    steps = f"""install {package}; cd {tmp_path}
export PYTHONPATH={tmp_path} PYTHONHOME=/nowhere PYTHONEXECUTABLE=/nowhere/python
/usr/bin/polity --version
$(sed -n '1s/^#!//p' /usr/bin/polity) child.py
{condition}
/usr/bin/polity serf-config"""
    *versions, config = apart(steps).split("\n", 2)
    assert versions == [f"polity {__version__}"] * 2
    assert " /usr/bin/polity-hook" in config


def test_a_process_keeps_its_python_through_upgrades_and_then_the_copy_is_deleted(package, tmp_path):
    later = with_another_python(package, tmp_path)
    code = "print(flush=True); input(); import asyncio, requests, ssl; ssl.create_default_context()"
    steps = f"""install {package}; cd /run; mkfifo started go
{PYTHON} -I -c '{code}' >started <go &
exec 3<started 4>go; read -r _ <&3
install {later}; {PYTHON} -c 'import sys; sys.is_later'
ls /usr/lib/polity/copies | wc -l
echo >&4; wait $!
install {later}; ls /usr/lib/polity/copies | wc -l
purge; test ! -e /usr/lib/polity"""
    assert apart(steps).split() == ["2", "1"]
