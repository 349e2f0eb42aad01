"""A new process finds each module under the name that it had in 0.10.0."""

import pickle
import subprocess
import sys
from importlib import import_module
from importlib.util import find_spec

import pytest

from polity_cli import Tenure
from polity_cli.old_names import MOVED, new_name
from tests.support.commands import environment
from tests.support.releases import BEFORE_TIERS, OLD_MODULES, ROOT, check_old_names, exported


@pytest.mark.parametrize("old", MOVED)
def test_both_names_give_the_same_object(old):
    assert import_module(old) is import_module(MOVED[old])
    assert import_module(old).__spec__.name == MOVED[old]


def test_each_form_of_import_works():
    import polity_cli.consensus.tenure
    from polity_cli import consensus
    from polity_cli.run import hold
    from polity_cli.run.standby import Standby

    assert polity_cli.consensus.tenure.Tenure is consensus.tenure.Tenure is Tenure
    assert (hold.Hold, Standby) == (polity_cli.Hold, polity_cli.Standby)


def test_a_package_that_polity_has_imported_is_still_an_attribute():
    program = "import polity_cli; assert polity_cli.Tenure is polity_cli.consensus.tenure.Tenure"
    subprocess.run([sys.executable, "-c", program], check=True)


@pytest.mark.parametrize("name", ["polity_cli.runner", "polity_cli.serf.client", "run", "polity_cli"])
def test_other_names_are_left_alone(name):
    assert new_name(name) is None


def test_a_missing_module_is_reported_by_the_name_that_was_asked_for():
    assert find_spec("polity_cli.run.missing") is None
    with pytest.raises(ModuleNotFoundError, match=r"'polity_cli\.run\.missing'"):
        import_module("polity_cli.run.missing")


def test_python_m_runs_a_module_by_its_old_name(tmp_path):
    (config := tmp_path / "polity.toml").write_text("colour = 'red'")
    env = environment(POLITY_CONFIG=str(config), POLITY_HOOK_LOG=str(tmp_path / "log"))
    command = [sys.executable, "-P", "-m", "polity_cli.failover.hook_process", tmp_path, "polity", "user"]
    done = subprocess.run(command, env=env, capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (1, "")
    assert "colour" in (tmp_path / "log").read_text()


@pytest.mark.slow
def test_a_pickle_of_the_release_loads(tmp_path):
    program = "import os, pickle, polity_cli; os.write(1, pickle.dumps(polity_cli.Tenure(3, 'n1', b'')))"
    data = subprocess.check_output([sys.executable, "-c", program], cwd=exported(BEFORE_TIERS, tmp_path))
    assert b"polity_cli.consensus.tenure" in data
    tenure = pickle.loads(data)
    assert (type(tenure), tenure.term, tenure.holder) == (Tenure, 3, "n1")


@pytest.mark.slow
def test_the_wheel_has_every_module_name_of_the_release(wheel, tmp_path):
    check_old_names(sys.executable, wheel, tmp_path)


@pytest.mark.slow
def test_the_wheel_consists_of_the_package_and_the_old_modules(wheel):
    def files(folder):
        paths = [path for path in folder.rglob("*") if path.is_file() and path.suffix != ".pyc"]
        return {path.relative_to(folder) for path in paths}

    assert not files(ROOT / "polity_cli") & files(OLD_MODULES)
    assert files(wheel / "polity_cli") == files(ROOT / "polity_cli") | files(OLD_MODULES)
