"""Where settings come from, in which order, and the errors for invalid ones."""

import builtins
import os
import tomllib
from pathlib import Path

import pytest

from polity_cli.core.config import environment, settings
from polity_cli.errors import BadConfiguration, BadInput
from tests.support.ledgers import as_user

ALL = """
rpc_addr = "10.0.0.3:7373"
state_dir = "/from/file"
namespace = "from-file"
"""


@pytest.fixture
def write(tmp_path: Path) -> Path:
    """A configuration file with everything but the token."""
    path = tmp_path / "polity.toml"
    path.write_text(ALL)
    return path


@pytest.fixture
def bare(tmp_path: Path) -> dict[str, str]:
    """An environment without any settings, and without a configuration file in the user's home."""
    return {"XDG_CONFIG_HOME": str(tmp_path / "no-config"), "XDG_STATE_HOME": str(tmp_path / "state")}


def load_text(tmp_path: Path, text: str | bytes) -> settings.Settings:
    path = tmp_path / "polity.toml"
    path.write_bytes(text if isinstance(text, bytes) else text.encode())
    return settings.load(config=str(path), environ={})


# Precedence.


@pytest.mark.parametrize(
    ("key", "variable"),
    [("rpc_addr", "SERF_RPC_ADDR"), ("state_dir", "POLITY_STATE_DIR"), ("namespace", "POLITY_NAMESPACE")],
)
def test_options_override_the_environment_which_overrides_the_file(
    write: Path, key: str, variable: str
) -> None:
    file_only = settings.load(config=str(write), environ={})
    assert getattr(file_only, key) in ALL
    environ = {variable: "from-environment"}
    assert getattr(settings.load(config=str(write), environ=environ), key) == "from-environment"
    options = {key: "from-option"}
    chosen = settings.load(config=str(write), environ=environ, **options)
    assert getattr(chosen, key) == "from-option"


def test_unset_settings_have_their_defaults(bare: dict[str, str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os.path, "exists", lambda path: False)
    chosen = settings.load(environ=bare)
    assert (chosen.rpc_addr, chosen.namespace) == ("127.0.0.1:7373", "polity")
    assert (chosen.rpc_auth, chosen.config) == (None, None)


def test_a_configuration_that_is_masked_by_a_link_to_dev_null_is_empty(tmp_path: Path) -> None:
    masked = tmp_path / "polity.toml"
    masked.symlink_to(os.devnull)
    environ = {"POLITY_CONFIG": str(masked), "POLITY_STATE_DIR": "/kept"}
    assert settings.load(environ=environ).state_dir == "/kept"
    assert environment.load_for_voter(environ) == ("/kept", "polity")


@pytest.mark.parametrize(("uid", "expected"), [(0, "/var/lib/polity"), (1000, "/state/of/user/polity")])
def test_the_state_directory_of_a_user_is_in_the_home_directory(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, uid: int, expected: str
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr(os, "geteuid", lambda: uid)
    chosen = settings.load(config=os.devnull, environ={"XDG_STATE_HOME": "/state/of/user"})
    assert chosen.state_dir == expected


def test_an_empty_variable_counts_as_unset(write: Path) -> None:
    environ = {"SERF_RPC_ADDR": "", "POLITY_STATE_DIR": "", "POLITY_NAMESPACE": "", "SERF_RPC_AUTH": ""}
    chosen = settings.load(config=str(write), environ=environ)
    assert (chosen.rpc_addr, chosen.state_dir, chosen.namespace) == (
        "10.0.0.3:7373",
        "/from/file",
        "from-file",
    )
    assert chosen.rpc_auth is None


def test_the_configuration_file_comes_from_the_option_then_the_environment_then_the_user(
    tmp_path: Path, bare: dict[str, str]
) -> None:
    home = Path(bare["XDG_CONFIG_HOME"]) / "polity"
    home.mkdir(parents=True)
    paths = {name: home / f"{name}.toml" for name in ("flag", "environment", "polity")}
    for name, path in paths.items():
        path.write_text(f'namespace = "{name}"')
    environ = {**bare, "POLITY_CONFIG": str(paths["environment"])}
    assert settings.load(config=str(paths["flag"]), environ=environ).namespace == "flag"
    assert settings.load(environ=environ).namespace == "environment"
    if not os.path.exists("/etc/polity/polity.toml"):
        chosen = settings.load(environ=bare)
        assert (chosen.namespace, chosen.config) == ("polity", str(paths["polity"]))


# Errors in the file.


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('namespac = "x"', "unknown setting 'namespac'"),
        ('[namespace]\nname = "x"', "namespace must be a string"),
        ("rpc_addr = 7373", "rpc_addr must be a string"),
        ('state_dir = ""', "state_dir must be a string"),
        ("state_dir = [1]", "state_dir must be a string"),
        ("namespace = polity", "is not valid TOML"),
        ('namespace = "a"\nnamespace = "b"', "is not valid TOML"),
        (b'namespace = "\xff"', "is not UTF-8"),
        (b"\xff\xfe\x00n", "is not UTF-8"),
    ],
)
def test_an_error_names_the_file_and_the_problem(tmp_path: Path, text: str | bytes, message: str) -> None:
    with pytest.raises(BadConfiguration, match=message) as caught:
        load_text(tmp_path, text)
    assert str(tmp_path / "polity.toml") in str(caught.value)
    assert caught.value.exit_code == 8


def test_the_hint_for_an_unknown_setting_lists_the_known_ones(tmp_path: Path) -> None:
    with pytest.raises(BadConfiguration) as caught:
        load_text(tmp_path, 'color = "blue"')
    assert "rpc_addr, rpc_auth_file, rpc_user, state_dir, namespace" in caught.value.hint


@pytest.mark.parametrize("by_flag", [True, False])
def test_a_missing_file_is_an_error_if_it_was_named(tmp_path: Path, by_flag: bool) -> None:
    path = str(tmp_path / "missing.toml")
    with pytest.raises(BadConfiguration, match="No such file") as caught:
        settings.load(config=path if by_flag else None, environ={} if by_flag else {"POLITY_CONFIG": path})
    assert "--config" in caught.value.hint


def test_a_folder_instead_of_a_file_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(BadConfiguration, match="cannot read"):
        settings.load(config=str(tmp_path), environ={})


def test_a_file_that_this_user_may_not_read_is_an_error(write: Path) -> None:
    write.chmod(0)

    def load() -> settings.Settings:
        return settings.load(config=str(write), environ={})

    if os.geteuid() == 0:  # root may read everything
        kind, text, _ = as_user(65534, load)
        assert (kind, "Permission denied" in text) == ("BadConfiguration", True), text
    else:
        with pytest.raises(BadConfiguration, match="Permission denied"):
            load()


def test_an_empty_file_is_valid(tmp_path: Path) -> None:
    assert load_text(tmp_path, "").namespace == "polity"


# The token.


def token_of(path: Path, text: str) -> str:
    path.write_text(text)
    return str(path)


def test_the_token_comes_from_the_option_then_the_environment_then_the_file(
    tmp_path: Path,
) -> None:
    config = tmp_path / "polity.toml"
    in_file = token_of(tmp_path / "file", " from file\n")
    config.write_text(f'rpc_auth_file = "{in_file}"')
    flag = token_of(tmp_path / "flag", "from flag\n")
    environ = {"SERF_RPC_AUTH": "from environment"}
    assert settings.load(config=str(config), environ={}).rpc_auth == "from file"
    assert settings.load(config=str(config), environ=environ).rpc_auth == "from environment"
    chosen = settings.load(rpc_auth_file=flag, config=str(config), environ=environ)
    assert chosen.rpc_auth == "from flag"


@pytest.mark.parametrize(
    ("content", "message"), [(None, "cannot read"), (b"\xff", "cannot read"), (b" \n", "is empty")]
)
@pytest.mark.parametrize("by_flag", [True, False])
def test_a_token_file_without_a_token_is_an_error(
    tmp_path: Path, content: bytes | None, message: str, by_flag: bool
) -> None:
    path = tmp_path / "token"
    if content is not None:
        path.write_bytes(content)
    config = tmp_path / "polity.toml"
    config.write_text("" if by_flag else f'rpc_auth_file = "{path}"')
    with pytest.raises(BadConfiguration, match=message) as caught:
        settings.load(rpc_auth_file=str(path) if by_flag else None, config=str(config), environ={})
    assert str(path) in str(caught.value)


# The namespace.


@pytest.mark.parametrize("name", ["a", "polity", "Team-7_x.y", "x" * 32])
def test_valid_namespaces_are_accepted(name: str) -> None:
    assert environment.check_namespace(name) == name


@pytest.mark.parametrize("name", ["", "x" * 33, "a b", "a:b", "a=b", "ä", "a\n", "a/b", "a,b"])
def test_invalid_namespaces_are_rejected(name: str, write: Path) -> None:
    with pytest.raises(BadInput) as caught:
        environment.check_namespace(name)
    assert "1 to 32" in caught.value.hint
    if name:
        with pytest.raises(BadInput):
            settings.load(namespace=name, config=str(write), environ={})
        with pytest.raises(BadInput):
            environment.load_for_voter({"POLITY_STATE_DIR": "/x", "POLITY_NAMESPACE": name})


# The hook.


def test_the_hook_reads_no_file_if_the_environment_has_both_settings(
    write: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def touched(*args: object, **options: object) -> None:
        raise AssertionError("a file was read")

    monkeypatch.setattr(builtins, "open", touched)
    monkeypatch.setattr(os.path, "exists", touched)
    environ = {"POLITY_STATE_DIR": "/mine", "POLITY_NAMESPACE": "mine", "POLITY_CONFIG": str(write)}
    assert environment.load_for_voter(environ) == ("/mine", "mine")


@pytest.mark.parametrize(
    ("environ", "expected"),
    [
        ({}, ("/from/file", "from-file")),
        ({"POLITY_STATE_DIR": "/mine"}, ("/mine", "from-file")),
        ({"POLITY_NAMESPACE": "mine"}, ("/from/file", "mine")),
    ],
)
def test_the_hook_reads_the_settings_that_the_environment_lacks_from_the_file(
    write: Path, environ: dict[str, str], expected: tuple[str, str]
) -> None:
    given = {**environ, "POLITY_CONFIG": str(write)}
    assert environment.load_for_voter(given) == expected
    chosen = settings.load(environ=given)
    assert (chosen.state_dir, chosen.namespace) == expected


def test_the_hook_and_the_commands_have_the_same_defaults(bare: dict[str, str]) -> None:
    given = {**bare, "POLITY_CONFIG": os.devnull}
    chosen = settings.load(environ=given)
    assert environment.load_for_voter(given) == (chosen.state_dir, chosen.namespace)


def test_an_invalid_file_is_an_error_for_the_hook_too(tmp_path: Path) -> None:
    path = tmp_path / "polity.toml"
    path.write_text("nonsense")
    with pytest.raises(BadConfiguration, match="not valid TOML"):
        environment.load_for_voter({"POLITY_CONFIG": str(path)})


def test_the_hint_for_a_wrong_type_is_valid_toml(tmp_path: Path) -> None:
    with pytest.raises(BadConfiguration) as caught:
        load_text(tmp_path, "rpc_addr = 1")
    assert tomllib.loads(caught.value.hint.removeprefix("write ")) == {"rpc_addr": "..."}


# The table [voters].


def test_the_voters_table_configures_reconciliation(tmp_path: Path) -> None:
    assert load_text(tmp_path, "").reconcile == settings.ReconcileSettings(20.0, 900.0, None)
    text = "[voters]\ntend_every_s = 5\nleave_grace_s = 60.5\nstrike_failed_after_s = 86400\n"
    assert load_text(tmp_path, text).reconcile == settings.ReconcileSettings(
        5, 60.5, 86400, explicit={"leave_grace_s", "strike_failed_after_s"}
    )


def test_the_polity_tend_variable_overrides_the_voters_table(write: Path) -> None:
    write.write_text("[voters]\ntend_every_s = 5\nleave_grace_s = 60\n")
    loaded = settings.load(config=str(write), environ={"POLITY_TEND": "0"})
    assert loaded.reconcile == settings.ReconcileSettings(0.0, 60, explicit={"leave_grace_s"})


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("voters = 3", "voters must be a table"),
        ("[voters]\nleave_grace = 3", "unknown setting 'voters.leave_grace'"),
        (
            '[voters]\nleave_grace_s = "3 weeks"',
            "line 2, voters.leave_grace_s must be a number of seconds, not '3 weeks'",
        ),
        ("[voters]\nleave_grace_s = -1", "leave_grace_s must be a number"),
        ("[voters]\nleave_grace_s = nan", "leave_grace_s must be a number"),
        ("[voters]\ntend_every_s = true", "tend_every_s must be a number"),
    ],
)
def test_an_invalid_voters_table_is_rejected(tmp_path: Path, text: str, expected: str) -> None:
    with pytest.raises(BadConfiguration) as caught:
        load_text(tmp_path, text)
    assert expected in str(caught.value)
    assert str(tmp_path) in str(caught.value)
    assert caught.value.hint


@pytest.mark.parametrize("value", ["soon", "-1", "inf"])
def test_an_invalid_polity_tend_variable_is_an_error(value: str) -> None:
    with pytest.raises(BadConfiguration, match="in POLITY_TEND, tend_every_s must be a number"):
        settings.load(config=os.devnull, environ={"POLITY_TEND": value})


def test_an_empty_polity_tend_variable_is_unset_and_0_means_never_for_both_intervals(tmp_path: Path) -> None:
    path = tmp_path / "polity.toml"
    path.write_text('[voters]\ntend_every_s = 0\nstrike_failed_after_s = 0\nleave_grace_s = "10 min"')
    loaded = settings.load(config=str(path), environ={"POLITY_TEND": ""})
    assert loaded.reconcile == settings.ReconcileSettings(
        0, 600, None, explicit={"leave_grace_s", "strike_failed_after_s"}
    )


def test_the_hook_ignores_the_voters_table(tmp_path: Path) -> None:
    path = tmp_path / "polity.toml"
    path.write_text('state_dir = "/from/file"\n[voters]\ntend_every_s = 5\n')
    assert environment.load_for_voter({"POLITY_CONFIG": str(path)}) == ("/from/file", "polity")


def test_the_log_level_is_checked(tmp_path: Path) -> None:
    path = tmp_path / "polity.toml"
    path.write_text('log_level = "DEBUG"')
    assert settings.load(config=str(path), environ={}).log_level == "debug"
    path.write_text('\nlog_level = "loud"')
    with pytest.raises(BadConfiguration, match="line 2, 'loud' is not a valid log level") as caught:
        settings.load(config=str(path), environ={})
    assert caught.value.hint == "use one of debug, info, warning, error"


def test_has_roles_detects_configured_roles(tmp_path: Path) -> None:
    path = tmp_path / "polity.toml"
    for text, expected in (("", False), ("[voters]\n", False), ("[roles.x]\n", True)):
        path.write_text(text)
        assert settings.has_roles({"POLITY_CONFIG": str(path)}) is expected
        assert environment.load_for_voter({"POLITY_CONFIG": str(path), "POLITY_STATE_DIR": "/x"})[0] == "/x"


def test_the_state_directory_of_a_user_without_a_home_is_not_relative(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Otherwise each folder in which polity was started would get a ledger, and so another voter."""
    monkeypatch.delenv("HOME", raising=False)
    monkeypatch.setattr(os, "getuid", lambda: 54321)
    monkeypatch.setattr(os, "geteuid", lambda: 54321)
    assert settings.load(config=os.devnull, environ={}).state_dir == "/nonexistent/polity"
    assert settings.load(config=os.devnull, environ={"POLITY_STATE_DIR": "/kept"}).state_dir == "/kept"


def test_whitespace_and_quotes_around_a_variable_do_not_count(tmp_path):
    """As in a file of variables that Windows has saved, or that Docker reads, which keeps the quotes."""
    (tmp_path / "token").write_text("secret")
    environ = {
        "SERF_RPC_ADDR": "127.0.0.1\r",
        "POLITY_STATE_DIR": f'"{tmp_path}/state"\r',
        "POLITY_RPC_AUTH_FILE": f" {tmp_path}/token\r",
        "POLITY_NAMESPACE": "team",
        "POLITY_CONFIG": "/dev/null\r",
    }
    loaded = settings.load(environ=environ)
    assert (loaded.rpc_addr, loaded.state_dir, loaded.rpc_auth) == (
        "127.0.0.1",
        f"{tmp_path}/state",
        "secret",
    )
    assert environment.load_for_voter(environ) == (loaded.state_dir, "team")


def test_empty_variables_count_as_unset(monkeypatch):
    names = ("POLITY_STATE_DIR", "POLITY_NAMESPACE", "POLITY_CONFIG", "POLITY_TEND", "POLITY_RPC_AUTH_FILE")
    names += ("SERF_RPC_ADDR", "SERF_RPC_AUTH", "XDG_STATE_HOME", "XDG_CONFIG_HOME", "HOME")
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    for name in names:
        monkeypatch.delenv(name, raising=False)
    unset = settings.load(environ=os.environ), environment.load_for_voter(os.environ)
    for name in names:
        monkeypatch.setenv(name, "")
    assert (settings.load(environ=os.environ), environment.load_for_voter(os.environ)) == unset
    assert unset[0].state_dir.endswith("/.local/state/polity")
