"""Each row of the manual's table of who can do what has tests."""

import re

from tests.docs.command_lines import ROOT

TESTS = {
    "A member of the Serf cluster": [
        "cluster/test_voter_processes.py::test_valid_messages_from_other_clusters_and_epochs_change_nothing",
        "client/test_records.py::test_a_new_node_joins_the_cluster_that_it_has_queried",
    ],
    "A user with access to Serf's RPC port": [
        "transport/test_access.py::test_the_token_is_enough_to_ask_and_to_subscribe",
        "cluster/test_other_users.py::test_the_end_of_another_users_hold_is_recorded",
    ],
    "A user who chooses a role name": [
        "docs/test_names_in_commands.py::test_samples_pages_and_help_texts_quote_names",
        "docs/test_names_in_commands.py::test_hints_quote_names",
    ],
    "A local user without the RPC token": [
        "cluster/test_serf_client.py::test_every_command_requires_the_token",
        "serf/test_listener.py::test_another_user_gets_no_token",
        "setup/test_files.py::test_a_file_that_receives_a_secret_is_made_private",
        "transport/test_access.py::test_a_client_with_a_wrong_proof_of_the_token_gets_no_data",
        "transport/test_access.py::test_an_impostor_learns_nothing_and_locks_nobody_out",
        "transport/exchange/test_listener.py::test_only_its_own_user_reaches_the_agent",
        "voter/test_permissions.py::test_a_new_ledger_is_private_from_the_start",
    ],
    "A group with write access to the ledger": [
        "voter/test_permissions.py::test_only_those_who_may_write_a_ledger_may_open_it",
    ],
    "The [hook]": [
        "test_hook.py::test_the_answer_is_the_only_output_and_is_in_the_ledger",
        "test_hook.py::test_an_invalid_message_is_logged_but_neither_answered_nor_recorded",
    ],
    "The `only_if` and `exec` commands": [
        "hosts/test_hardening.py::test_the_unit_is_confined_and_commands_and_other_users_still_work",
    ],
    "An [HTTP client]": [
        "http/test_server.py::test_each_request_gets_the_expected_status_and_body",
        "http/test_server.py::test_a_request_flood_is_limited_to_a_third_of_the_time",
    ],
    "A third-party website": [
        "http/test_hosts.py::test_a_browser_request_with_an_unknown_host_name_is_rejected",
        "http/test_hosts.py::test_checks_and_prometheus_may_use_any_name",
    ],
    "A host that can reach port 7374": [
        "transport/exchange/test_server.py::test_an_unauthenticated_peer_gets_no_data",
        "transport/exchange/test_limits.py::test_silent_peers_neither_keep_an_agent_out_nor_displace_it",
    ],
    "A node that was locked out by a key rotation": [
        "transport/test_tokens.py::test_an_old_token_loses_its_connection_and_a_healthy_peer_keeps_its_own",
        "cluster/test_agent_guards.py::test_a_short_lease_survives_a_key_change_and_a_reload",
    ],
}


def test_each_row_has_tests_that_exist():
    section = (ROOT / "docs/operations/security.md").read_text().partition("\n## Who can do what\n")[2]
    rows = re.findall(r"^\| (.*?) \|", section.partition("\n## ")[0], re.MULTILINE)[2:]
    for row, (who, tests) in zip(rows, TESTS.items(), strict=True):
        assert row.startswith(who)
        assert tests
        for test in tests:
            path, name = test.split("::")
            assert f"\ndef {name}(" in (ROOT / "tests" / path).read_text(), test
