"""The selection of tests on real engines that `scripts/test quick` runs.

It touches every feature in about ten minutes on two cores. That allows for some 700 seconds of CPU
time, which `.lab/results/` shows for each test after a run. A test runs in the part that has its file
(see `engine_parts.py`), so it has the same engines as in the full run.
"""

import dataclasses

from tools.checks.engine_parts import PARTS, Part, files_of

QUICK = "quick"
"""The word that names the selection on the command line."""

OF_FEATURES = {
    "alerts": (
        "tests/e2e/backups/test_power_cut.py::test_one_printed_command_brings_a_plain_site_back",
    ),
    "backups": (
        "tests/e2e/backups/test_backups.py::test_a_ruined_volume_goes_back_to_yesterday",
        "tests/e2e/backups/test_offsite_backups.py::test_a_destroyed_cluster_comes_back_on_other_hosts",
        "tests/e2e/backups/test_restore_tests.py::test_a_database_is_verified_on_a_clone_and_a_damaged_file_turns_it_red",
    ),
    "cron": (
        "tests/e2e/services/test_cron_jobs.py::test_jobs_run_at_their_times_and_by_hand_but_never_by_a_deployment",
    ),
    "doctor": (
        "tests/e2e/networks/test_doctor.py::test_a_healthy_cluster_lacks_only_managers_and_the_diagnosis_leaves_nothing_behind",
        "tests/e2e/networks/test_doctor.py::test_closed_ports_are_found_between_the_affected_nodes",
    ),
    "logs": (
        "tests/e2e/monitoring/test_kept_logs.py::test_the_first_crash_is_found_once_after_deployments_a_stop_and_a_power_cut",
    ),
    "previews": (
        "tests/e2e/previews/test_previews.py::test_a_preview_keeps_its_data_through_a_build_that_outlasts_its_lifetime",
    ),
    "proxy": (
        "tests/e2e/proxy/test_proxy.py::test_domains_are_served_and_keep_their_certificates_when_the_proxys_node_is_lost",
    ),
    "registry": (
        "tests/e2e/images/test_images.py::test_a_project_with_builds_runs_on_all_nodes",
        "tests/e2e/images/test_registry.py::test_nodes_pull_with_the_credentials_of_the_service",
    ),
    "run": (
        "tests/e2e/compose/test_run.py::test_input_output_options_and_exit_code_are_passed_on",
    ),
    "usage": ("tests/e2e/monitoring/test_usage.py::test_a_manager_shows_the_usage_of_all_nodes",),
    "volumes": (
        "tests/e2e/volumes/test_volumes.py::test_volumes_of_services_are_saved_in_one_pause_and_leave_a_drained_node_together",
        "tests/e2e/volumes/test_shared_volumes.py::test_replicas_write_to_one_volume_through_an_update_and_a_move",
    ),
}
"""The tests of each package of `cluster/features/`."""

OF_THE_CORE = (
    # Deployments
    "tests/e2e/stacks/test_deploy.py::test_hello_runs_on_every_host_is_listed_and_a_repeated_deployment_changes_nothing",
    "tests/e2e/stacks/test_deploy.py::test_a_removed_stack_is_gone_when_the_command_returns",
    "tests/e2e/services/test_updates.py::test_a_failed_update_is_rolled_back_automatically",
    "tests/e2e/services/test_hooks.py::test_a_failed_step_keeps_the_old_version_running",
    "tests/e2e/stacks/test_dependencies.py::test_a_service_starts_and_updates_after_its_dependency_is_healthy",
    "tests/e2e/services/test_jobs.py::test_a_deployment_waits_until_its_job_has_completed",
    "tests/e2e/services/test_secrets.py::test_secrets_and_configs_of_a_compose_file_are_mounted",
    "tests/e2e/stacks/test_stacks.py::test_each_deployment_is_a_revision_that_can_be_restored",
    "tests/e2e/stacks/test_stacks.py::test_one_failed_service_rolls_back_the_whole_deployment",
    # Compose projects and their data
    "tests/e2e/compose/test_compose_projects.py::test_projects_run_from_a_machine_that_is_no_node",
    "tests/e2e/compose/test_compose_verbs.py::test_the_commands_of_a_readme_have_the_results_of_docker_compose",
    "tests/e2e/project_files/test_volume_fills.py::test_edits_arrive_and_written_files_stay_through_transfers",
    "tests/e2e/volumes/test_anonymous_volumes.py::test_data_outlasts_every_command_but_down_with_its_option",
    "tests/e2e/project_files/test_take_overs.py::test_a_directory_is_a_volume_like_any_other_and_is_marked_when_its_data_leaves",
    # Networks
    "tests/e2e/networks/test_stack_networks.py::test_names_resolve_to_tasks_on_all_hosts_in_rotation",
    "tests/e2e/ports/test_published_ports.py::test_every_node_accepts_connections_and_the_server_sees_the_client",
    "tests/e2e/networks/test_encryption.py::test_the_listener_finds_the_canary_of_a_plain_network_and_port_but_not_of_an_encrypted_one",
    "tests/e2e/networks/test_ipv6_networks.py::test_enable_ipv6_alone_gives_addresses_names_and_a_virtual_address",
    "tests/e2e/networks/test_isolation.py::test_containers_reach_their_own_stack_and_no_other_container",
    # Nodes and managers
    "tests/e2e/nodes/test_nodes.py::test_a_drained_node_loses_its_tasks_and_gets_new_ones_when_active",
    "tests/e2e/nodes/test_healing.py::test_tasks_of_a_host_that_lost_power_are_replaced",
    "tests/e2e/nodes/test_identity.py::test_the_root_is_rotated_while_a_node_is_away",
    "tests/e2e/nodes/test_identity.py::test_a_cluster_is_restored_from_its_backup_on_another_host",
    "tests/e2e/managers/test_manager_faults.py::test_a_cluster_survives_the_loss_of_its_leader",
    "tests/e2e/managers/test_manager_roles.py::test_a_worker_is_promoted_and_demoted",
    # Clients
    "tests/e2e/clients/test_docker_clients.py::test_the_docker_cli_deploys_scales_and_removes_a_stack",
    "tests/e2e/monitoring/test_logs.py::test_lines_of_all_hosts_are_in_one_log",
    "tests/e2e/clients/test_ssh.py::test_both_clients_work_over_ssh",
    "tests/e2e/clients/test_port_forward.py::test_psql_and_pg_dump_reach_a_private_database_over_ssh",
    "tests/e2e/managers/test_tokens.py::test_a_token_works_at_every_manager_until_it_is_removed",
    "tests/e2e/managers/test_dashboard_dialogs.py::test_buttons_change_services_and_nodes",
)

QUICK_TESTS = (*OF_THE_CORE, *(test for tests in OF_FEATURES.values() for test in tests))


def quick_parts() -> list[Part]:
    """Return the parts that have tests of the selection, each with only those tests."""
    parts = []
    for part in PARTS:
        files = files_of(part)
        tests = tuple(test for test in QUICK_TESTS if test.partition("::")[0] in files)
        if tests:
            parts.append(dataclasses.replace(part, selection=tests))
    return parts
