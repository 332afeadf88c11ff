"""Which members of a service's spec are applied, and the tests that show it, for the documents.

`traces/service-members-1.50.txt` lists all members that API 1.50 knows.  A row here is for one of
them and all below it, unless they have a row of their own.
"""

from typing import Literal, NamedTuple

Answer = Literal["yes", "partly", "no"]


class Row(NamedTuple):
    """An answer, what is missing, and the test that shows it as FILE::FUNCTION below tests/."""

    answer: Answer
    missing: str
    test: str


_FIELDS = "e2e/services/test_service_fields.py::test_a_container_has_all_settings_of_its_service"
_FILES = "e2e/services/test_secrets.py::test_files_have_owner_and_mode_and_are_only_on_nodes_that_need_them"
_REFUSED = "unit/cluster/executor/payloads/test_create_payload.py::test_unsupported_settings_are_rejected_by_name"
_NEWER = "unit/cluster/executor/payloads/test_create_payload.py::test_settings_that_need_a_newer_engine_are_rejected_by_older_ones"
_NOT_THERE = (
    "unit/cluster/commands/test_service_validation.py::test_an_unsupported_setting_is_rejected"
)
_MOUNTS = (
    "unit/cluster/executor/payloads/test_create_payload.py::test_mounts_of_each_type_are_translated"
)
_SECURITY = "unit/cluster/executor/payloads/test_create_payload.py::test_security_options_are_set"
_NAMES = "unit/cluster/network/names/test_dns_records.py::test_a_container_finds_the_names_of_all_its_networks"
_NETS = "e2e/networks/test_stack_networks.py"
_PORTS = "e2e/ports/test_published_ports.py"
_OPTIONS = "e2e/networks/test_container_settings.py::test_driver_options_of_a_network_endpoint_reach_the_engine"
_JOINED = f"{_NETS}::test_names_resolve_to_tasks_on_all_hosts_in_rotation"
_OLD_NETWORKS = "unit/cluster/api/payloads/test_services.py::test_top_level_networks_are_moved_into_the_task_template"
_LIFE = "compat/test_swarm_commands.py::test_a_service_is_created_updated_and_removed"
_UPDATE = "e2e/services/test_updates.py::test_an_update_replaces_two_tasks_at_a_time_with_a_delay"
_ROLLBACK = "e2e/services/test_updates.py::test_a_failed_update_is_rolled_back_automatically"
_JOB = "e2e/services/test_jobs.py::test_a_replicated_job_completes"
_DELAY = "e2e/nodes/test_healing.py::test_an_exited_container_is_replaced_after_the_restart_delay"
_ATTEMPTS = "e2e/nodes/test_healing.py::test_restarts_stop_after_the_maximum_number_of_attempts"
_PLATFORMS = "unit/cluster/scheduler/test_filters.py::test_the_platform_must_match"
_GENERIC = "unit/cluster/scheduler/test_filters.py::test_generic_resources_are_counted_by_kind"
_OTHER_SPECS = (
    "unit/cluster/api/payloads/test_services.py::test_plugin_and_attachment_services_are_rejected"
)
_ENGINE = "needs engine API {}; older engines reject the task"

_CONTAINER = "TaskTemplate.ContainerSpec"
_MOUNT = f"{_CONTAINER}.Mounts[]"

FIELDS: dict[str, Row] = {
    "Name": Row("yes", "", _LIFE),
    "Labels": Row("yes", "", _LIFE),
    "Mode.Replicated": Row("yes", "", _LIFE),
    "Mode.Global": Row("yes", "", "e2e/nodes/test_nodes.py::test_a_global_service_runs_on_every_suitable_node"),
    "Mode.ReplicatedJob": Row("yes", "", _JOB),
    "Mode.GlobalJob": Row(
        "yes", "", "e2e/services/test_jobs.py::test_a_deployment_waits_until_its_job_has_completed"
    ),
    "UpdateConfig": Row("yes", "", _UPDATE),
    "RollbackConfig": Row("yes", "", _ROLLBACK),
    "EndpointSpec.Mode": Row(
        "yes",
        "",
        "unit/cluster/allocator/test_networks.py::test_a_service_of_mode_dnsrr_has_no_address_of_its_own",
    ),
    "EndpointSpec.Ports[]": Row(
        "yes",
        "ingress mode supports only TCP and UDP",
        f"{_PORTS}::test_every_node_accepts_connections_and_the_server_sees_the_client",
    ),
    "Networks[]": Row("yes", "used where TaskTemplate.Networks is empty", _OLD_NETWORKS),
    "TaskTemplate.Networks[]": Row("yes", "must be a cluster network, `host` or `none`", _JOINED),
    "TaskTemplate.Networks[].Aliases[]": Row("yes", "", _NAMES),
    "TaskTemplate.Networks[].DriverOpts": Row("yes", "passed on to the engine", _OPTIONS),
    "TaskTemplate.ForceUpdate": Row("yes", "", _LIFE),
    "TaskTemplate.Runtime": Row("partly", "must be `container`", _OTHER_SPECS),
    "TaskTemplate.PluginSpec": Row("no", "not supported: 501", _OTHER_SPECS),
    "TaskTemplate.NetworkAttachmentSpec": Row("no", "not supported: 501", _OTHER_SPECS),
    "TaskTemplate.LogDriver": Row("yes", "", _FIELDS),
    "TaskTemplate.Resources.Limits": Row("yes", "", _FIELDS),
    "TaskTemplate.Resources.Reservations": Row(
        "yes", "", "unit/cluster/scheduler/test_filters.py::test_reservations_of_existing_tasks_count"
    ),
    "TaskTemplate.Resources.Reservations.GenericResources[]": Row("yes", "", _GENERIC),
    "TaskTemplate.RestartPolicy.Condition": Row("yes", "", _ATTEMPTS),
    "TaskTemplate.RestartPolicy.Delay": Row("yes", "", _DELAY),
    "TaskTemplate.RestartPolicy.MaxAttempts": Row("yes", "", _ATTEMPTS),
    "TaskTemplate.RestartPolicy.Window": Row(
        "yes", "", "unit/cluster/orchestrator/test_restart_policy.py::test_the_window_ends_with_the_task"
    ),
    "TaskTemplate.Placement.Constraints[]": Row(
        "yes", "", "e2e/nodes/test_nodes.py::test_tasks_are_placed_by_labels_and_constraints"
    ),
    "TaskTemplate.Placement.Preferences[]": Row(
        "yes", "", "unit/cluster/scheduler/test_preferences.py::test_upper_levels_are_balanced_first"
    ),
    "TaskTemplate.Placement.MaxReplicas": Row(
        "yes", "", "unit/cluster/scheduler/test_filters.py::test_max_replicas_counts_only_tasks_of_the_same_service"
    ),
    "TaskTemplate.Placement.Platforms[]": Row("yes", "", _PLATFORMS),
    _CONTAINER: Row("yes", "", _FIELDS),
    f"{_CONTAINER}.Healthcheck.StartInterval": Row(
        "yes", "Docker Engines before 25 use the ordinary interval; a warning says so",
        "unit/cluster/commands/test_service_warnings.py::test_engines_without_start_interval_are_named",
    ),
    f"{_CONTAINER}.Isolation": Row("partly", "only default; the others are for Windows", _REFUSED),
    f"{_CONTAINER}.Privileges.CredentialSpec": Row("no", "for Windows: the task is rejected", _REFUSED),
    f"{_CONTAINER}.Privileges.SELinuxContext": Row("yes", "", _SECURITY),
    f"{_CONTAINER}.Privileges.AppArmor": Row("yes", "", _SECURITY),
    f"{_CONTAINER}.Secrets[]": Row("yes", "", _FILES),
    f"{_CONTAINER}.Configs[]": Row("yes", "", _FILES),
    f"{_CONTAINER}.Configs[].Runtime": Row(
        "no",
        "not supported: 501",
        "unit/cluster/commands/test_secrets_configs.py::test_configs_for_the_runtime_are_rejected",
    ),
    f"{_MOUNT}.Type": Row("partly", "bind, volume and tmpfs; cluster is not supported: 501", _NOT_THERE),
    f"{_MOUNT}.Consistency": Row("yes", "", _MOUNTS),
    f"{_MOUNT}.ImageOptions": Row("no", "not supported: the task is rejected", _REFUSED),
    f"{_MOUNT}.BindOptions.NonRecursive": Row("yes", "", _MOUNTS),
    f"{_MOUNT}.BindOptions.CreateMountpoint": Row("yes", _ENGINE.format("1.42"), _NEWER),
    f"{_MOUNT}.BindOptions.ReadOnlyForceRecursive": Row("yes", _ENGINE.format("1.44"), _NEWER),
    f"{_MOUNT}.BindOptions.ReadOnlyNonRecursive": Row("yes", _ENGINE.format("1.44"), _NEWER),
    f"{_MOUNT}.VolumeOptions.Subpath": Row("yes", _ENGINE.format("1.45"), _NEWER),
    f"{_MOUNT}.TmpfsOptions.Options[][]": Row(
        "yes", "", "unit/cluster/executor/payloads/test_extension_payload.py::test_options_of_a_tmpfs_go_where_all_engines_take_them"
    ),
}  # fmt: skip

_DOCKER_CLI = (
    "e2e/clients/test_docker_clients.py::test_the_docker_cli_deploys_scales_and_removes_a_stack"
)
_LOCKED = "e2e/nodes/test_identity.py::test_a_locked_manager_needs_its_key_while_its_tasks_continue"
_PASSED_ON = "compat/test_engine_passthrough.py::test_version_and_info_show_engine_and_cluster"
_EVENTS = "compat/test_events.py::test_past_events_of_cluster_and_engine_are_sorted_by_time"
_OF_FILES = (
    "compat/test_swarm_commands.py::test_secrets_and_configs_are_created_inspected_and_removed"
)
_FILE_UPDATES = (
    "unit/cluster/api/test_requests.py::test_recorded_requests_for_secrets_and_configs_succeed"
)
_OF_NETWORKS = "compat/test_swarm_commands.py::test_cluster_networks_are_listed_beside_local_ones"
_PLAIN = "e2e/networks/test_plain_containers.py::test_running_containers_can_be_connected_and_disconnected"
_OF_NODES = "compat/test_swarm_commands.py::test_nodes_are_listed_and_updated"
_LOGS = "e2e/monitoring/test_logs.py::test_lines_of_all_hosts_are_in_one_log"
_LEAVE = "e2e/nodes/test_membership.py::test_a_manager_leaves_only_with_force_and_its_cluster_can_be_restored"
_JOIN = "e2e/nodes/test_membership.py::test_an_invalid_token_is_refused_and_changes_nothing"

OPERATIONS: dict[str, str] = {
    "GET /_ping": _PASSED_ON,
    "HEAD /_ping": _DOCKER_CLI,
    "GET /version": _PASSED_ON,
    "GET /info": _PASSED_ON,
    "GET /events": _EVENTS,
    "GET /distribution/{image}/json": "e2e/images/test_registry.py::test_nodes_pull_with_the_credentials_of_the_service",
    "GET /swarm": "compat/test_swarm_commands.py::test_settings_are_changed",
    "POST /swarm/init": "compat/test_swarm_commands.py::test_init_prints_the_join_command_and_is_refused_twice",
    "POST /swarm/join": _JOIN,
    "POST /swarm/leave": _LEAVE,
    "POST /swarm/update": "compat/test_swarm_commands.py::test_settings_are_changed",
    "GET /swarm/unlockkey": _LOCKED,
    "POST /swarm/unlock": _LOCKED,
    "GET /nodes": _OF_NODES,
    "GET /nodes/{id}": _OF_NODES,
    "POST /nodes/{id}/update": _OF_NODES,
    "DELETE /nodes/{id}": _OF_NODES,
    "GET /services": _LIFE,
    "POST /services/create": _LIFE,
    "GET /services/{id}": _LIFE,
    "POST /services/{id}/update": _LIFE,
    "DELETE /services/{id}": _LIFE,
    "GET /services/{id}/logs": _LOGS,
    "GET /tasks": _DOCKER_CLI,
    "GET /tasks/{id}": "e2e/services/test_unhealthy_tasks.py::test_connections_go_to_the_best_tasks_and_none_is_stopped",
    "GET /tasks/{id}/logs": _LOGS,
    "GET /networks": _OF_NETWORKS,
    "GET /networks/{id}": _OF_NETWORKS,
    "POST /networks/create": _OF_NETWORKS,
    "DELETE /networks/{id}": _OF_NETWORKS,
    "POST /networks/prune": _OF_NETWORKS,
    "POST /networks/{id}/connect": _PLAIN,
    "POST /networks/{id}/disconnect": _PLAIN,
    **{
        f"{operation}{rest}": _OF_FILES
        for kind in ("secrets", "configs")
        for operation, rest in (
            (f"GET /{kind}", ""),
            (f"POST /{kind}", "/create"),
            (f"GET /{kind}", "/{id}"),
            (f"DELETE /{kind}", "/{id}"),
        )
    },
    **{f"POST /{kind}/{{id}}/update": _FILE_UPDATES for kind in ("secrets", "configs")},
}  # fmt: skip
"""The 43 operations of the swarm part of the API, each with a test that carries it out."""

_REVISIONS = "e2e/stacks/test_stacks.py::test_each_deployment_is_a_revision_that_can_be_restored"
_LEASES = "e2e/stacks/test_stacks.py::test_an_operator_can_break_the_lock_of_a_deployment"
_ALERTS = "unit/cluster/features/alerts/test_routes.py::test_a_receiver_is_added_tested_and_removed_and_its_url_is_never_shown"
_ELSEWHERE = (
    "e2e/backups/test_offsite_backups.py::test_a_destroyed_cluster_comes_back_on_other_hosts"
)
_VOLUME_DATA = "e2e/volumes/test_volumes.py::test_a_database_keeps_its_rows_while_its_volume_moves"
_DATA_ROLLBACK = (
    "e2e/managers/test_data_rollback.py::test_one_command_brings_back_the_column_and_the_image"
)
_YESTERDAY = "e2e/backups/test_backups.py::test_a_ruined_volume_goes_back_to_yesterday"
_WHOLE_STACK = (
    "e2e/backups/test_stack_backups.py::test_one_block_brings_back_all_storage_of_a_stack"
)
_REHEARSAL = (
    "e2e/backups/test_offsite_backups.py::test_a_rehearsal_says_what_one_command_brings_back"
)
_STAGING = "e2e/backups/test_restore_to.py::test_staging_gets_files_and_dumps_and_production_notices_nothing"
_RECOVERY = "e2e/backups/test_recovery.py::test_a_database_and_files_have_all_writes_from_before_their_backups"
_PATHS = (
    "unit/cluster/features/volumes/test_routes.py"
    "::test_the_node_of_a_path_is_named_listed_for_its_stack_and_forgotten"
)
_VOLUMES = (
    "unit/cluster/features/volumes/test_routes.py::test_volumes_are_listed_filtered_and_forgotten"
)
_TOKENS = "unit/cluster/api/serving/test_token_access.py::test_an_invalid_or_removed_token_gets_status_401"
_TRIALS = "unit/cluster/api/routes/test_trials.py::test_a_trial_needs_the_permission_of_its_action"
_ACTIONS = "unit/cluster/api/test_viewers.py::test_scaling_and_restarting_from_the_dashboard_keep_variables"
_RENEWED = (
    "e2e/hosts/test_expired_certificates.py"
    "::test_one_command_brings_back_a_cluster_that_was_off_for_months"
)
_TOKENS_SHOWN = (
    "unit/cluster/api/serving/test_token_access.py::test_a_token_is_shown_only_when_it_is_created"
)
_CLUSTER_BACKUP = (
    "e2e/nodes/test_identity.py::test_a_cluster_is_restored_from_its_backup_on_another_host"
)

_IMAGES = "unit/cluster/features/registry/test_routes.py::test_a_pushed_image_is_pinned_by_its_name"
_BLOBS = "unit/cluster/features/registry/test_routes.py::test_an_interrupted_push_is_continued"

_REACHED = "e2e/clients/test_remote_containers.py::test_commands_have_equal_results_on_local_and_remote_tasks"
_ENTERED = (
    "e2e/clients/test_remote_containers.py::test_a_terminal_behaves_as_on_the_host_of_the_task"
)
_NAMED = "unit/cluster/api/routes/test_task_containers.py::test_a_container_of_another_node_has_several_names"

OWN_OPERATIONS: dict[str, str] = {
    "GET /containers/json": "compat/test_engine_passthrough.py::test_the_task_filter_distinguishes_task_containers",
    "POST /containers/create": _PLAIN,
    "GET /containers/{id}/json": _REACHED,
    "GET /containers/{id}/top": _REACHED,
    "GET /containers/{id}/stats": _REACHED,
    "GET /containers/{id}/logs": _REACHED,
    "GET /containers/{id}/changes": _REACHED,
    "POST /containers/{id}/exec": _REACHED,
    "HEAD /containers/{id}/archive": _REACHED,
    "GET /containers/{id}/archive": _REACHED,
    "PUT /containers/{id}/archive": _REACHED,
    "POST /containers/{id}/restart": _REACHED,
    "POST /containers/{id}/kill": _REACHED,
    "POST /containers/{id}/pause": _REACHED,
    "POST /containers/{id}/unpause": _REACHED,
    "POST /containers/{id}/port-forward": "e2e/clients/test_port_forward.py::test_psql_and_pg_dump_reach_a_private_database_over_ssh",
    "POST /containers/{id}/wait": _NAMED,
    "POST /containers/{id}/attach": _NAMED,
    "GET /containers/{id}/attach/ws": _NAMED,
    "POST /containers/{id}/resize": _NAMED,
    "GET /containers/{id}/export": _NAMED,
    "POST /containers/{id}/start": _NAMED,
    "POST /containers/{id}/stop": _NAMED,
    "POST /exec/{id}/start": _ENTERED,
    "POST /exec/{id}/resize": _ENTERED,
    "GET /exec/{id}/json": _ENTERED,
    "POST /volumes/prune": "compat/test_older_engine.py::test_named_volumes_are_pruned_only_with_all",
    "GET /stacks": "unit/cluster/api/serving/test_token_access.py::test_lists_show_only_the_stacks_of_the_token",
    "GET /stacks/{name}": "e2e/stacks/test_stacks.py::test_two_deployments_do_not_interleave",
    "GET /stacks/{name}/logs": "unit/cluster/api/test_log_stream.py::test_a_stack_has_one_log",
    "GET /stacks/{name}/revisions": _REVISIONS,
    "GET /stacks/{name}/revisions/{number}": _REVISIONS,
    "POST /stacks/{name}/deploy": _REVISIONS,
    "POST /stacks/{name}/try": "unit/cluster/rules/test_refusals.py::test_a_dry_run_names_what_only_the_managers_know",
    "GET /stacks/{name}/rollout": "e2e/stacks/test_deploy_exit_codes.py::test_a_detached_update_that_crashes_returns_by_itself_and_runs_no_job",
    "GET /stackyard/wait": "e2e/stacks/test_deploy_exit_codes.py::test_a_detached_update_that_crashes_returns_by_itself_and_runs_no_job",
    "POST /stacks/{name}/rollback": _REVISIONS,
    "POST /stacks/{name}/remove": "unit/cluster/api/test_stack_removal.py::test_a_stack_goes_with_one_request_and_its_networks_with_another",
    "POST /stacks/{name}/lease": _LEASES,
    "DELETE /stacks/{name}/lease": _LEASES,
    "POST /stacks/{name}/preview": "e2e/previews/test_previews.py::test_nothing_remains_of_previews_that_expire_while_their_leader_is_off",
    "DELETE /stacks/{name}/preview": "e2e/previews/test_previews.py::test_nothing_remains_of_previews_that_expire_while_their_leader_is_off",
    "POST /stackyard/certificate/inspect": _RENEWED,
    "POST /stackyard/certificate/provisional": _RENEWED,
    "POST /stackyard/certificate/issue": _RENEWED,
    "POST /stackyard/certificate/install": _RENEWED,
    "GET /stackyard/tokens": _TOKENS_SHOWN,
    "GET /stackyard/tokens/{id}": _TOKENS_SHOWN,
    "POST /stackyard/tokens/create": _TOKENS_SHOWN,
    "POST /stackyard/tokens/{id}/rotate": _TOKENS,
    "POST /stackyard/tokens/{id}/confirm": (
        "unit/cluster/api/serving/test_token_access.py"
        "::test_a_disabled_token_is_refused_until_it_is_confirmed"
    ),
    "DELETE /stackyard/tokens/{id}": _TOKENS,
    "GET /stackyard/volumes": _VOLUMES,
    "DELETE /stackyard/volumes/{name}": _VOLUMES,
    "DELETE /stackyard/volumes/{name}/copies": (
        "e2e/backups/test_backups.py::"
        "test_backups_begin_with_a_deployment_survive_kills_and_stay_until_they_are_removed"
    ),
    "POST /stackyard/volumes/{name}/backup": (
        "e2e/backups/test_backups.py::"
        "test_backups_begin_with_a_deployment_survive_kills_and_stay_until_they_are_removed"
    ),
    "GET /stacks/{name}/backups": _DATA_ROLLBACK,
    "POST /stacks/{name}/backups": _DATA_ROLLBACK,
    "GET /stacks/{name}/data-rollback": _DATA_ROLLBACK,
    "POST /stacks/{name}/data-rollback/job": _DATA_ROLLBACK,
    "GET /stackyard/volumes/{name}/backups/{id}": _YESTERDAY,
    "POST /stackyard/volumes/{name}/backups/{id}/restore": _YESTERDAY,
    "DELETE /stackyard/volumes/{name}/backups/{id}": _YESTERDAY,
    "GET /stackyard/stack-restores/{name}": _WHOLE_STACK,
    "POST /stackyard/stack-restores/{name}": _WHOLE_STACK,
    "GET /stackyard/volumes/{name}/undo": _WHOLE_STACK,
    "POST /stackyard/volumes/{name}/undo": _WHOLE_STACK,
    "GET /stackyard/nodes/{id}/drain": (
        "simulation/test_drained_stacks.py::test_the_trial_of_a_drain_foretells_it_and_changes_nothing"
    ),
    "GET /stackyard/nodes/{id}/front-warnings": (
        "unit/cluster/locality/test_fronts.py::test_commands_warn_and_a_move_asks_a_person"
    ),
    "GET /stackyard/volumes/{name}/load": _VOLUMES,
    "GET /stackyard/elsewhere/restore": _REHEARSAL,
    "POST /stackyard/elsewhere/rehearsal": _REHEARSAL,
    "POST /stackyard/volumes/{name}/verify-offsite": _REHEARSAL,
    "GET /stackyard/volumes/{name}/restore-to/{target}": _STAGING,
    "POST /stackyard/volumes/{name}/restore-to/{target}": _STAGING,
    "POST /stacks/{name}/data-from/{source}/try": "unit/cluster/api/test_preview_data_trial.py::test_a_dry_run_checks_the_backups",
    "POST /stacks/{name}/data-from/{source}": "e2e/previews/test_previews.py::test_a_preview_begins_with_the_backups_of_staging",
    "POST /stackyard/volumes/{name}/use": _VOLUMES,
    "PUT /stackyard/project-paths/{name}": "unit/cluster/features/volumes/test_path_table.py::test_records_are_stored_listed_and_audited_once",
    "POST /stackyard/volumes/{name}/compare": "unit/cluster/features/volumes/test_comparisons.py::test_the_route_says_why_no_node_can_compare",
    "POST /stackyard/volumes/{name}/take-over": "e2e/project_files/test_take_overs.py::test_a_directory_is_a_volume_like_any_other_and_is_marked_when_its_data_leaves",
    "POST /stackyard/paths/use": _PATHS,
    "DELETE /stackyard/paths": _PATHS,
    "POST /stackyard/volumes/{name}/move": _VOLUME_DATA,
    "GET /stackyard/volumes/{name}/recovery": _RECOVERY,
    "POST /stackyard/volumes/{name}/prove": "e2e/backups/test_restore_tests.py::test_a_database_is_verified_on_a_clone_and_a_damaged_file_turns_it_red",
    "POST /stackyard/volumes/{name}/recover": _RECOVERY,
    "GET /stackyard/volumes/{name}/archive": _VOLUME_DATA,
    "POST /stackyard/volumes/{name}/fill": "unit/cluster/features/volumes/test_first_fills.py::test_the_route_needs_the_lease",
    "POST /stackyard/volumes/{name}/load": _VOLUME_DATA,
    "GET /stackyard/volume-jobs/{id}": _VOLUME_DATA,
    "POST /stackyard/volume-jobs/{id}/cancel": ("e2e/backups/test_mistakes.py::test_an_interrupt_cancels_a_restore_and_a_lost_connection_does_not"),
    "POST /stackyard/volume-jobs/{id}/data": _VOLUME_DATA,
    "GET /ui/session": "unit/cluster/api/test_dashboard.py::test_a_user_of_the_socket_has_a_session_without_signing_in",
    "GET /metrics": "unit/cluster/api/test_metrics.py::test_a_manager_shows_the_cluster_and_its_engine",
    "POST /stackyard/services/{id}/scale": _ACTIONS,
    "POST /stackyard/services/{id}/scale/try": _TRIALS,
    "POST /stackyard/services/{id}/rollback/try": _TRIALS,
    "POST /stacks/{name}/rollback/try": _TRIALS,
    "POST /stackyard/services/{id}/restart": _ACTIONS,
    "POST /stackyard/tasks/stop-timeout": "unit/cluster/api/test_stop_timeouts.py::test_the_time_reaches_the_node_only_with_the_order_to_stop",
    "POST /stackyard/images/remove": "e2e/compose/test_every_option.py::test_images_are_built_as_the_options_say",
    "POST /stackyard/runs": "e2e/compose/test_run.py::test_input_output_options_and_exit_code_are_passed_on",
    "POST /stackyard/runs/{id}": "e2e/compose/test_run.py::test_input_output_options_and_exit_code_are_passed_on",
    "DELETE /stackyard/runs/{id}": "e2e/compose/test_run.py::test_input_output_options_and_exit_code_are_passed_on",
    "POST /stackyard/services/{id}/pull": "e2e/images/test_registry.py::test_nodes_have_a_new_image_before_the_first_task_is_replaced",
    "POST /stackyard/services/{id}/run": "e2e/services/test_cron_jobs.py::test_jobs_run_at_their_times_and_by_hand_but_never_by_a_deployment",
    "POST /stackyard/services/{id}/redeploy": (
        "unit/cluster/api/test_viewers.py::test_a_redeployed_service_gets_the_current_digest_of_its_tag"
    ),
    "POST /stackyard/tasks/{id}/restart": "unit/cluster/api/test_viewers.py::test_a_task_is_restarted_only_by_callers_who_may_deploy_it",
    "GET /stackyard/audit": "unit/cluster/api/test_audit.py::test_the_log_is_filtered_by_stack_time_and_number",
    "POST /stackyard/backup": _CLUSTER_BACKUP,
    "POST /stackyard/restore": _CLUSTER_BACKUP,
    "GET /stackyard/elsewhere": _ELSEWHERE,
    "POST /stackyard/elsewhere": _ELSEWHERE,
    "DELETE /stackyard/elsewhere": _ELSEWHERE,
    "GET /stackyard/elsewhere/generations": _ELSEWHERE,
    "DELETE /stackyard/elsewhere/generations": (
        "integration/test_offsite_forget.py::test_snapshots_are_deleted_with_their_data"
    ),
    "POST /stackyard/elsewhere/pause": _ELSEWHERE,
    "POST /stackyard/elsewhere/restore": _ELSEWHERE,
    "POST /stackyard/elsewhere/restore-cluster": _ELSEWHERE,
    "GET /stackyard/elsewhere/restore-cluster/{id}": _ELSEWHERE,
    "POST /stackyard/elsewhere/resume": _ELSEWHERE,
    "POST /stackyard/elsewhere/save": _ELSEWHERE,
    "GET /stackyard/networks/{id}/counters": "e2e/networks/test_doctor.py::test_counters_of_a_network_come_from_all_its_nodes",
    "GET /stackyard/images": _IMAGES,
    "GET /stackyard/digests": "unit/stack/cli/test_round_trips.py::test_the_registries_of_a_stack_are_asked_side_by_side",
    "GET /stackyard/images/nodes": "unit/cluster/features/registry/test_routes.py::test_only_used_images_survive_a_prune",
    "POST /stackyard/images/built": "e2e/images/test_cleanup.py::test_a_node_removes_its_old_builds_and_their_cache_but_not_a_users",
    "POST /stackyard/images/push": _IMAGES,
    "POST /stackyard/images/prune": "unit/cluster/features/registry/test_routes.py::test_only_used_images_survive_a_prune",
    "GET /stackyard/images/blobs/{digest}": _BLOBS,
    "GET /stackyard/images/blobs/{digest}/content": "unit/cluster/features/registry/test_routes.py::test_a_token_reads_only_the_blobs_of_images_that_it_may_run",
    "POST /stackyard/images/blobs/{digest}": _BLOBS,
    "GET /stackyard/changes": "unit/cluster/api/test_changes.py::test_the_first_response_is_complete_and_later_ones_are_differences",
    "GET /stackyard/usage": "unit/cluster/features/usage/test_routes.py::test_the_newest_samples_are_listed_by_node_and_task",
    "GET /stackyard/usage/history": "unit/cluster/features/usage/test_routes.py::test_a_history_has_a_value_or_null_for_each_time",
    "GET /stackyard/entry": "e2e/proxy/test_proxy.py::test_domains_are_served_and_keep_their_certificates_when_the_proxys_node_is_lost",
    "POST /stackyard/entry/renew": "integration/test_proxy_orders.py::test_renew_tries_again_at_once_and_replaces_the_key",
    "GET /stackyard/logs": "e2e/monitoring/test_kept_logs.py::test_the_first_crash_is_found_once_after_deployments_a_stop_and_a_power_cut",
    "GET /stackyard/logs/limits": "unit/cluster/features/logs/test_routes.py::test_limits_are_shown_changed_one_by_one_and_audited",
    "POST /stackyard/logs/limits": "unit/cluster/features/logs/test_routes.py::test_limits_are_shown_changed_one_by_one_and_audited",
    "DELETE /stackyard/logs/stacks/{name}": "e2e/monitoring/test_kept_logs.py::test_a_token_reads_only_its_present_stack_and_a_deletion_reaches_an_absent_node",
    "GET /stackyard/alerts": _ALERTS,
    "POST /stackyard/alerts": _ALERTS,
    "DELETE /stackyard/alerts/{name}": _ALERTS,
    "POST /stackyard/alerts/{name}/test": _ALERTS,
    "POST /stackyard/paths": "unit/cluster/api/test_node_paths.py::test_nodes_say_which_paths_they_have",
    "GET /stackyard/nodes/{id}/loss": "e2e/managers/test_dashboard.py::test_a_killed_leader_has_the_foretold_effects",
    "GET /stackyard/dependences": "e2e/managers/test_dashboard.py::test_a_killed_leader_has_the_foretold_effects",
    "POST /stackyard/volumes/{name}/offsite-backup": "e2e/managers/test_dashboard.py::test_backups_are_shown_with_their_age_and_taken_by_a_button",
    "POST /stackyard/tokens/{id}/revoke": "unit/cluster/api/serving/test_token_grants.py::test_a_token_trades_root_access_for_what_its_file_needs",
    "POST /stackyard/tokens/{id}/grant": "unit/cluster/api/serving/test_token_port.py::test_a_token_gets_more_rights_and_keeps_its_text",
    "POST /stackyard/diagnosis": "e2e/networks/test_doctor.py::test_closed_ports_are_found_between_the_affected_nodes",
}  # fmt: skip
"""The other operations that are served here, the project's own among them."""
