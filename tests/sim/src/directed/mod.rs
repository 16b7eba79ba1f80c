//! The counterexamples that shaped the protocol. Each scenario steers a cluster into the situation in which an earlier
//! version of the rules failed, and continues from there; the checkers would detect the old outcome. Each scenario is a
//! test (tests/directed.rs), and `cargo xtask sim --mutants` runs them against the mutants.

use crate::queue::{MS, Micros, S};
use crate::{Accident, Options, World};
use quorate::base::{NodeId, NodeSet, Phase, View};
use quorate::cluster::Action;
use quorate::disk::NodeFlags;
use quorate::scsi::PrCommand;
use quorate::scsi::target::Personality;
use quorate::wire::Message;

mod arbitration;
mod detector;
mod drain;
mod frames;
mod gates;
mod growth;
mod lockspaces;
mod losses;
mod luns;
mod multipath;
mod no_harm;
mod nvme;
mod orders;
mod outages;
mod path_jobs;
mod paths;
mod pauses;
mod plock_bench;
mod plock_holders;
mod plock_pool;
mod plock_service;
mod returned_keys;
mod services;
mod services_placement;
mod services_plans;
mod signed;
mod slots;
mod strangers;
mod taints;
mod watchdog;

use arbitration::*;
use detector::*;
use drain::*;
use frames::*;
use gates::*;
use growth::*;
use lockspaces::*;
use losses::*;
use luns::*;
use multipath::*;
use no_harm::*;
use nvme::*;
use orders::*;
use outages::*;
use path_jobs::*;
use paths::*;
use pauses::*;
use plock_holders::*;
use plock_pool::*;
use plock_service::*;
use returned_keys::*;
use services::*;
use services_placement::*;
use services_plans::*;
use signed::*;
use slots::*;
use strangers::*;
use taints::*;
use watchdog::*;

/// A directed scenario.
pub struct Scenario {
    /// The name of its test. It begins with the number of its invariant, counterexample or fault.
    pub name: &'static str,
    /// Runs the scenario. Panics if an invariant is violated or the situation is not reached.
    pub play: fn(),
}

/// Passes the names of all scenarios to a macro, which makes the table here and the tests in tests/directed.rs.
#[macro_export]
macro_rules! each_directed_scenario {
    ($then:ident) => {
        $then! {
            a1_superseded_coordinator_answers_no_joiner,
            a1_answer_needs_a_new_check_and_new_keys,
            a1_joiner_without_a_key_gets_no_answer,
            a2_missing_key_is_no_fence_while_register_in_flight,
            a2_node_that_has_left_registers_no_more,
            a2_key_of_a_leaver_arrives_after_the_last_read,
            a2_dead_node_with_an_order_waits_for_the_operator,
            a2_cold_quorum_orders_no_registration,
            a2_ordered_key_that_was_read_is_not_forgotten,
            a4_no_activation_before_all_members_stopped,
            a4_member_that_never_acknowledges_is_evicted,
            a5_clone_is_detected,
            b1_superseded_coordinator_preempts_no_successor,
            b1_check_follows_the_last_register,
            b3_new_incarnation_keeps_slot_contents,
            b10_check_asks_the_nodes_that_outvote_the_qdisk,
            c1_preempt_of_missing_key_is_no_eviction,
            c3_only_evicted_keys_are_preempted,
            c3_unknown_key_is_evicted_and_then_removed,
            c4_abandoned_view_excludes_no_node,
            d2_coordinator_that_cannot_fence_yields,
            d3_coordinator_without_quorum_delays_no_node,
            f1_proposal_of_dead_incarnation_does_not_block,
            f2_registrations_lost_during_proof_are_read_again,
            f3_lost_key_is_not_checked_endlessly,
            f3_keys_that_are_restored_reset_no_node,
            f3_key_that_is_restored_after_a_refusal_resets_no_node,
            f4_reserve_refused_as_not_ready_reads_keys,
            f5_qdisk_replaced_before_activation_is_dropped,
            f52_new_qdisk_with_bad_slot_is_dropped,
            f19_old_key_list_is_no_lost_registration,
            f20_open_order_is_not_extended_to_other_disks,
            f21_key_lost_again_is_not_reported,
            f21_foreign_reservation_causes_no_busy_loop,
            f22_possibly_evicted_node_does_not_register,
            f22_order_of_forgotten_view_is_void,
            f22_no_activation_with_open_gate_without_key,
            f23_own_slot_is_read_between_writes,
            f24_incarnation_without_clock_is_written_first,
            f25_coordinator_with_later_incarnation_resets,
            f25_member_with_later_incarnation_is_evicted,
            f26_report_is_answered_once,
            f26_open_gate_gets_no_further_answer,
            f29_term_that_loses_qdisk_starts_again,
            f33_remapped_lun_is_used_again,
            f35_coordinator_without_data_disk_delegates_fence,
            f36_members_count_qdisk_only_with_coordinator,
            f39_slow_qdisk_does_not_prevent_agreement,
            f40_returning_nodes_are_not_evicted,
            f47_unanswered_probe_blocks_no_node,
            f48_pause_of_three_seconds_evicts_no_node,
            f49_node_paused_during_prepare_stays_member,
            f52_own_pause_is_not_silence_of_others,
            f56_owner_waits_while_others_repair_its_slot,
            i6_answer_under_an_older_view_opens_no_gate,
            i6_answer_of_a_superseded_coordinator_opens_no_gate,
            i6_joiner_that_may_be_evicted_opens_no_gate,
            f65_answer_to_an_earlier_report_opens_no_gate,
            f65_coordinator_that_registers_again_needs_a_new_view,
            f67_foreign_disk_with_stray_slots_is_not_used,
            f67_header_is_repaired_only_right_after_a_read,
            f67_nodes_that_boot_together_need_no_header,
            f67_one_node_makes_no_duplicate,
            f67_two_excursions_of_a_path_make_no_duplicate,
            f68_mixed_holders_cost_one_change_of_coordinator,
            f68_first_disk_still_decides_a_race,
            f31_joiner_that_lost_nothing_gets_no_order,
            f31_coordinator_that_lost_nothing_gets_no_order,
            i8_coordinator_registers_again_last,
            keys_node_with_the_previous_key_joins,
            keys_member_hears_the_key_that_it_has_staged,
            split_old_read_of_the_qdisk_gives_no_votes,
            i3_other_reservation_is_no_proof,
            i3_disk_without_a_reservation_is_not_proven,
            b2_acceptance_counts_only_after_a_promise,
            b2_view_after_a_power_cut_has_a_higher_name,
            c2_lost_reservation_is_taken_again,
            config_change_needs_both_quorums,
            i1_first_view_waits_for_all,
            i1_cold_votes_need_the_qdisk_or_all_nodes,
            i1_proposal_below_the_promise_is_refused,
            i2_check_before_last_fence_does_not_count,
            i4_queued_writes_end_before_the_activation,
            i4_lost_answer_to_a_preempt_shortens_no_wait,
            i4_successor_waits_for_the_same_writes,
            i4_coordinator_that_has_just_booted_waits_for_an_older_abort,
            i4_rebooted_member_has_queued_writes_too,
            i4_key_that_is_listed_again_restarts_the_wait,
            i4_key_that_is_listed_again_restarts_the_wait_of_its_disk,
            i4_timer_of_an_earlier_term_is_void,
            i4_no_abort_ends_writes_without_a_reservation,
            i4_clock_that_jumps_drains_nothing,
            i4_joins_and_clean_leaves_wait_for_nothing,
            i4_leaver_with_a_disk_fault_is_waited_for,
            i4_long_drain_is_no_failure_to_fence,
            i4_drain_is_raised_in_a_running_cluster,
            i4_coordinator_yields_although_its_drains_restart,
            i4_key_that_comes_back_is_removed_with_an_alarm,
            i4_alarm_outlives_its_witness,
            i4_key_that_comes_back_is_removed_from_any_disk,
            i4_key_that_keeps_coming_back_causes_no_view,
            i4_earlier_key_that_comes_back_leaves_no_member_without_access,
            i4_refused_abort_is_no_answer,
            i4_each_incarnation_needs_its_own_answer,
            i4_each_disk_needs_its_own_answer,
            i4_each_disk_has_the_wait_of_its_own_target,
            i4_own_earlier_incarnation_is_waited_for,
            i4_base_that_was_not_active_costs_a_wait,
            i4_first_view_without_a_history_costs_a_wait,
            i4_key_of_no_member_is_waited_for,
            i4_earlier_key_of_a_leaver_is_waited_for,
            i4_second_victim_restarts_the_wait,
            i4_missing_reservation_restarts_the_wait,
            i4_member_leaves_a_returned_key_to_a_fence_in_progress,
            i4_earlier_key_stays_until_its_member_is_evicted,
            i5_evicted_node_resets_when_told,
            i5_joiner_that_may_be_evicted_does_not_register,
            i5_member_with_an_open_gate_never_unregisters,
            q1_promise_not_on_disk_may_be_lost,
            q2_no_command_while_slot_write_is_overdue,
            q3_torn_slot_writes_spare_valid_copy,
            q4_unreadable_own_slot_waits_for_view_without_disk,
            q5_second_writer_of_own_slot_is_a_clone,
            q6_wiped_disk_resets_no_node_and_is_not_written,
            q7_new_disk_counts_once_adopted,
            q9_redirected_path_is_no_clone,
            t2_forged_record_disturbs_no_running_cluster,
            t2_forged_record_prevents_no_start,
            t2_damaged_slot_of_absent_node_is_repaired,
            t2_operator_confirms_owner_of_lost_slot_is_off,
            t2_view_that_was_given_up_with_a_slot_is_fenced,
            t2_wiped_disk_is_not_used,
            t2_two_nodes_repair_the_header_and_a_slot,
            s1_stronger_side_survives,
            s2_side_with_qdisk_survives,
            s3_without_qdisk_no_side_survives,
            s4_score_ranks_but_never_resets,
            s5_one_way_cuts_end_like_others,
            s6_undecided_split_is_decided_later,
            s7_failing_disks_reset_no_node,
            w1_node_without_network_reads_its_eviction,
            w2_watchdog_resets_node_without_network_and_qdisk,
            w3_watchdog_resets_hanging_agent,
            w4_next_coordinator_awaits_both_leases,
            w5_no_activation_without_announcement,
            w6_late_join_answer_opens_no_gate,
            w7_rebooted_victim_is_not_awaited,
            w8_qdisk_lost_by_all_resets_no_node,
            w9_cold_start_awaits_missing_node,
            w10_foreign_qdisk_renews_no_node,
            w11_adopted_disk_takes_announcements,
            w12_heartbeats_extend_the_lease,
            w13_slow_read_renews_from_its_start,
            w14_first_read_of_a_slot_does_not_date_it,
            w15_cold_quorum_awaits_unknown_members,
            f50_all_nodes_write_and_fence_after_power_cut,
            f50_earlier_keys_are_removed_in_any_order,
            f50_lone_holder_waits_for_another_node,
            f51_registration_without_access_is_renewed,
            f53_release_by_hand_costs_no_node_its_access,
            m1_path_that_registers_late_carries_no_write,
            m2_register_of_a_path_is_not_repeated,
            m3_renewed_path_registers_outside_the_map,
            m4_gate_waits_for_unregistered_paths_to_leave_the_map,
            m5_ordered_registration_takes_one_path,
            m6_fault_of_one_path_harms_no_member,
            m7_all_paths_write_after_a_power_cut,
            m8_random_faults_of_paths_keep_the_invariants,
            m9_no_order_of_jobs_undoes_a_fence,
            u1_node_with_refused_slot_is_admitted,
            u2_cold_start_with_stale_reservation,
            u2_early_keys_are_registered_in_turn,
            u3_no_early_key_while_a_view_is_alive,
            u4_preempted_early_key_is_not_repeated,
            u5_early_key_of_reachable_node_is_not_evicted,
            u6_member_with_refused_slot_checks_its_key,
            u7_node_without_clock_waits_for_its_slot,
            u9_gate_stays_closed_while_writes_are_refused,
            h1_leaving_node_waits_for_its_commands,
            h2_coordinator_is_evicted_on_request,
            h3_coordinator_leaves,
            h3_last_members_do_not_wait_for_each_other,
            h3_leaving_coordinator_proposes_no_view,
            h4_watchdog_of_confirmed_node_is_not_awaited,
            h5_confirmation_excludes_later_incarnations,
            h6_replaced_slot_confirms_no_fence,
            h6_candidate_to_be_fenced_gives_up,
            h6_candidate_that_leaves_gives_up,
            e1_short_silence_loses_no_node,
            e2_restarting_switch_resets_no_node,
            e3_node_booted_behind_silent_switch_evicts_none,
            e4_node_without_its_disk_is_not_dead,
            o6_foreign_key_does_not_prevent_recovery,
            o6_foreign_key_does_not_prevent_restart,
            o6_victim_with_foreign_key_is_not_fenced,
            o6_forged_key_excludes_no_node,
            o7_repeatedly_failing_node_is_kept_out,
            b8_old_images_form_no_cluster,
            f53_paused_node_learns_of_abandoned_configuration,
            f54_images_of_different_age_form_a_cluster,
            f66_coordinator_that_no_view_may_admit_makes_way,
            t1_copied_cluster_resets_no_node,
            t1_copied_cluster_disturbs_no_start,
            t3_copied_node_does_not_disturb_original,
            t1_replayed_dead_coordinator_delays_no_start,
            t1_replayed_dead_coordinator_is_evicted,
            t1_replay_is_not_amplified,
            t1_starting_node_learns_its_incarnation,
            t1_peers_tell_an_incarnation_from_its_slot,
            t1_node_with_lower_incarnation_is_told,
            t1_unacquainted_nodes_hear_each_other_soon,
            t1_restored_earlier_incarnation_is_told,
            t8_few_replies_to_a_flood,
            t8_few_replies_to_flood_of_earlier_incarnation,
            t8_flood_hardly_delays_a_start,
            b8_removed_nodes_stay_out,
            b8_removed_node_with_most_votes_stays_out,
            e5_accidents_reset_no_node,
            e6_bouncing_disk_path_evicts_no_node,
            e7_switch_that_returns_port_by_port_resets_no_node,
            e7_pair_without_its_router_evicts_nobody,
            o6_highest_plausible_key_excludes_no_node,
            t2_operator_gives_up_own_lost_slot,
            e8_silence_of_one_suspect_time_resets_no_node,
            locks_late_start_of_an_older_change_is_ignored,
            locks_repeated_start_is_ignored,
            reservation_of_lvm_is_refused_with_the_reason,
            locks_report_counts_with_all_its_pages,
            locks_report_without_room_is_awaited_again,
            locks_most_lockspaces_and_disks_recover,
            locks_one_lockspace_too_many_is_refused,
            locks_orders_for_an_earlier_stay_are_ignored,
            locks_mount_that_cannot_start_is_refused,
            locks_evicted_peer_is_disconnected_without_a_start,
            locks_start_of_an_older_view_is_ignored,
            locks_start_waits_for_the_activation,
            locks_announced_report_is_awaited,
            locks_stopped_kernel_needs_another_change,
            e9_coordinator_acts_first_after_a_wait,
            f55_qdisk_with_a_members_lost_slot_is_dropped,
            b8_no_view_by_an_outdated_configuration,
            b8_view_of_an_unknown_configuration_is_not_accepted,
            b8_promise_that_names_a_missing_configuration_ends_the_term,
            b8_node_with_a_key_is_not_removed,
            e10_repeated_disk_failures_delay_an_eviction_once,
            e11_dead_majority_gets_no_grace_period,
            e12_survivors_take_turns_after_a_wait,
            e13_pause_behind_a_silent_switch_resets_no_node,
            e14_candidate_waits_for_returning_nodes,
            t3_node_without_disks_still_votes,
            o6_keys_that_change_during_the_proof_are_read_again,
            a6_register_with_unknown_result_is_not_repeated,
            v1_first_start_follows_the_activation_within_50_ms,
            v1_start_that_hangs_is_stopped_before_the_next,
            v1_move_waits_for_a_slow_start,
            v1_order_is_withdrawn_before_another_is_given,
            v1_overtaken_report_is_ignored,
            v2_renamed_service_waits_for_its_old_name,
            v2_changed_service_is_stopped_by_its_old_definition,
            v2_reordered_services_keep_running,
            v2_new_view_voids_orders_and_reports,
            v2_holder_waits_for_an_old_definition_elsewhere,
            v3_stuck_service_resets_one_node_only,
            v3_typed_stop_resets_only_with_force,
            v3_drain_resets_no_node,
            v3_shutdown_and_configuration_reset_no_node,
            v3_no_reset_that_would_do_harm,
            v3_no_reset_without_quorum,
            v4_service_found_on_one_node_is_kept,
            v4_service_found_during_a_pause_is_adopted,
            v4_service_on_two_nodes_is_stopped_on_both,
            v5_owner_without_quorum_keeps_its_service,
            v5_address_is_withdrawn_before_the_takeover,
            v5_late_list_of_keys_renews_no_lease,
            v5_outside_service_waits_for_its_evicted_owner,
            v5_outside_service_does_not_wait_after_a_shutdown,
            v6_stop_outlives_all_nodes_that_knew_of_it,
            v6_freeze_halts_an_older_start,
            v6_frozen_service_is_left_alone,
            v6_stop_without_quorum_holds,
            v7_service_leaves_a_dead_path_only_by_a_fence,
            v7_stop_on_a_dead_path_hands_nothing_over,
            v7_tainted_node_that_leaves_is_drained,
            v7_outage_that_ends_resets_no_node,
            v7_taint_outlives_a_configuration_and_a_jump,
            v7_no_eviction_that_would_do_harm,
            v7_no_reset_beside_a_service_that_runs_nowhere_else,
            v7_healthy_service_is_stopped_before_the_reset,
            v7_starts_that_keep_failing_do_not_delay_the_reset,
            v7_order_that_comes_after_the_taint_resets_no_node,
            v7_disk_that_fails_under_load_resets_one_node,
            v7_other_failures_need_no_fence,
            v7_taint_counts_from_the_end_of_the_outage,
            v7_outage_during_a_start_taints,
            v7_outage_under_a_stuck_service_taints,
            v7_outage_under_a_mount_by_hand_taints,
            v7_taint_of_a_removed_service_lasts_as_long,
            v7_node_that_leaves_with_the_taint_of_a_removed_service_is_drained,
            v7_changed_service_inherits_the_taint,
            v7_renamed_service_keeps_its_taint_while_it_waits,
            v7_crash_on_a_drained_node_ends_in_a_failover,
            v7_failback_does_not_undo_a_reset,
            v7_taint_of_a_removed_service_lasts_its_window,
            v7_stop_waits_for_an_answer_of_each_disk,
            v7_service_is_not_held_up_by_a_drained_node,
            v7_services_are_not_held_up_by_two_taints,
            v7_start_on_working_disks_gets_its_time,
            v7_mount_by_hand_does_not_get_around_a_taint,
            v6_restart_happens_once_per_request,
            v5_renamed_outside_service_waits_too,
            v3_new_rival_resets_no_node,
            v3_changed_service_resets_only_with_force,
            v6_stop_without_quorum_outlasts_older_requests,
            place_service_fails_back_only_if_configured,
            place_no_failback_after_a_failure,
            place_move_holds_until_the_service_ends_there,
            place_services_are_spread_after_a_cold_start,
            place_rivals_stay_apart,
            place_new_rivals_are_separated,
            place_drain_outlasts_a_reboot,
            place_restarts_come_before_a_move,
            place_pauses_grow,
            place_old_failures_delay_no_failover,
            place_last_node_does_not_pause_after_a_crash,
            place_crashes_do_not_lengthen_a_pause,
            place_partly_started_service_moves_to_a_node_that_returns,
            place_failed_start_keeps_the_earlier_resources,
            s2_stray_is_stopped_once_and_the_owner_never,
            s2_passing_finding_stops_nothing,
            s2_mount_behind_a_stray_is_a_conflict,
            s2_mount_behind_a_hung_probe_is_a_conflict,
            s2_failed_probe_confirms_no_conflict,
            s3_eviction_outlasts_a_change_of_owner,
            s3_restart_keeps_its_node_from_a_reset,
            s6_dead_disk_begins_no_move_that_needs_a_view,
            s6_dead_disk_hides_no_conflict,
            s10_required_mount_is_checked_without_a_disk,
            s2_lone_stray_is_tainted,
            s2_unconfirmed_finding_bars_a_mount,
            s2_strays_are_stopped_before_a_failover,
            s2_stuck_stray_costs_the_owner_nothing,
            s3_failed_failback_pins_the_service,
            s3_failed_restart_resets_only_for_a_failback,
            s3_untried_service_resets_no_node,
            s3_record_outlives_the_owner,
            s3_healthy_services_come_before_a_reset,
            s4_pause_in_a_check_restarts_nothing,
            s4_long_repair_runs_once,
            s6_dead_disk_suspends_only_its_services,
            s7_tie_goes_to_the_side_of_the_clients,
            s7_first_port_waits_for_the_second,
            s7_tie_delays_neither_a_death_nor_an_operator,
            s8_stuck_definition_blocks_only_what_it_may_hold,
            s8_address_of_a_stuck_definition_waits,
            v5_take_over_does_not_outlast_the_return,
            v5_node_that_joins_waits_before_it_adds_an_address,
            s3_late_order_does_not_cost_the_quorum,
            s3_no_reset_that_would_bring_nothing_back,
            s2_stray_beside_an_owner_takes_no_taint,
            s2_one_of_two_strays_is_not_adopted,
            s2_conflict_stops_the_daemons_behind_a_mount,
            s2_failed_probe_clears_no_finding,
            place_blip_of_all_links_moves_nothing,
            s2_failed_stop_of_a_stray_bars_no_failover,
            place_upgrade_stops_nothing_that_cannot_start,
            s2_unconfirmed_finding_bars_no_restart,
            s3_node_that_gave_up_is_no_heir,
            s3_failback_does_not_undo_a_reset,
            s10_service_runs_only_with_its_required_mount,
            s10_preference_to_be_apart_keeps_nothing_down,
            place_upgrade_is_no_failure,
            place_unfit_node_is_skipped,
            place_outage_of_the_owner_moves_the_service,
            place_outage_of_all_moves_nothing,
            place_short_outage_of_everything_restarts_nothing,
            place_rival_waits_until_an_order_is_withdrawn,
            n1_slow_abort_is_awaited,
            n2_lost_answer_to_an_abort_is_no_proof,
            n3_abort_of_an_earlier_coordinator_is_no_proof,
            n4_fence_after_a_loss_of_keys_waits_for_keyless_writes,
            p1_tolerated_pause_is_one_number,
            p2_announced_pause_is_tolerated,
            p3_each_peer_is_tolerated_what_it_has_needed,
            p4_node_that_leaves_during_a_pause_is_lost_once,
            p5_data_disks_drain_together,
            p6_rejoin_waits_for_no_heartbeat,
            p7_network_may_return_after_an_announced_pause,
            p8_view_changes_wait_for_an_announced_pause,
            p9_cancelled_announcement_is_repeated,
            g1_disk_comes_fences_goes_and_comes_again,
            g1_pending_disk_holds_up_nothing,
            g1_register_of_an_evicted_member_is_awaited,
            g1_disk_must_be_shown_to_be_another_lun,
            g1_disk_of_another_cluster_is_only_read,
            g1_disk_is_drained_before_its_use,
            g1_all_members_and_nobody_else_can_write,
            g1_evicted_key_is_removed_before_the_use,
            g1_register_without_a_result_is_never_repeated,
            g2_disk_stays_while_a_member_uses_it,
            g2_keys_go_from_all_paths,
            g2_key_of_an_old_session_is_left_behind,
            g2_removal_is_over_where_the_key_is_lost,
            g2_an_active_disk_has_to_stay,
            g2_reservation_outlasts_a_fenced_machine,
            g2_withdrawn_disk_renews_no_lease,
            g3_dead_disk_is_given_up_and_added_again,
            g3_dead_disk_is_given_up_at_a_cold_start,
            g3_all_members_cut_the_disk_off,
            g3_some_disks_cannot_be_given_up,
            g4_disks_are_fenced_at_the_same_time,
            g4_fence_goes_on_when_the_qdisk_answers,
            g5_all_nodes_restart_in_turn_without_a_wait,
            g5_disk_fault_or_watchdog_needs_a_reboot,
            p1_locks_of_a_former_member_last_until_its_fence,
            p1_nothing_is_served_before_all_have_reported,
            p1_file_is_shared_only_after_its_recall,
            p1_request_that_crosses_a_delegation_counts_once,
            p1_news_of_an_earlier_opening_is_void,
            p1_lock_that_a_close_overtakes_is_refused,
            p1_answers_keep_the_order_of_their_requests,
            p1_requests_for_a_file_start_in_order,
            p1_downgrade_in_doubt_comes_first,
            p1_waiting_downgrade_in_doubt_comes_first,
            p1_downgrade_in_doubt_outlasts_an_unlock_in_doubt,
            p1_downgrade_with_a_conflict_is_not_repeated,
            p1_release_in_doubt_is_left_out_of_the_report,
            p1_frames_of_an_earlier_term_or_incarnation_are_void,
            p1_dense_worlds_have_one_holder,
            p2_allowances_fit_into_the_smallest_pool,
            p2_greedy_user_leaves_room_on_every_node,
            p2_unused_allowance_is_given_back,
            p2_owner_and_user_have_caps,
            p2_next_owner_of_a_number_has_its_own_cap,
            p2_requests_of_an_owner_wait_for_each_other,
            p2_unlock_that_cannot_split_succeeds,
            p2_unlock_splits_in_a_full_pool,
            p1_ranges_of_other_owners_conflict,
            p2_coordinator_without_room_is_silent,
            p2_usage_ends_with_its_incarnation,
            fcntl_unused_cost_no_frame,
            fcntl_cost_two_frames_or_none,
            fcntl_fill_frames_under_load,
            fcntl_500_waiters_get_no_error,
            fcntl_deadlock_is_found_by_its_last_request,
            fcntl_restarted_wait_gets_no_earlier_answer,
            fcntl_end_with_their_lockspace,
        }
    };
}

macro_rules! table {
    ($($name:ident),* $(,)?) => {
        /// All scenarios.
        pub const ALL: &[Scenario] = &[$(Scenario { name: stringify!($name), play: $name }),*];
    };
}

each_directed_scenario!(table);

fn node(id: u8) -> NodeId {
    NodeId::new(id).unwrap()
}

fn set(ids: &[u8]) -> NodeSet {
    ids.iter().map(|&id| node(id)).collect()
}

fn register(command: &PrCommand) -> bool {
    matches!(command, PrCommand::Register { .. })
}

/// Matches a command that removes a key. The probe for the abort names the sender's own key, and removes none.
fn fences(command: &PrCommand) -> bool {
    matches!(command, PrCommand::PreemptAbort { own, victim } | PrCommand::Preempt { own, victim } if own != victim)
}

fn preempts(action: &Action) -> bool {
    matches!(action, Action::Pr { command, .. } if fences(command))
}

fn unregisters(action: &Action) -> bool {
    matches!(action, Action::Pr { command: PrCommand::Unregister { .. }, .. })
}

fn proposes(action: &Action) -> bool {
    matches!(action, Action::Send { message: Message::Accept { .. }, .. })
}

fn accepts(action: &Action) -> bool {
    matches!(action, Action::Send { message: Message::Accepted { .. }, .. })
}

fn prepares(action: &Action) -> bool {
    matches!(action, Action::Send { message: Message::Prepare { .. }, .. })
}

/// Matches the first action by which this coordinator tells other nodes, by frame or qdisk, that its view is active.
fn activates(leader: NodeId) -> impl Fn(&Action) -> bool {
    let own = move |view: &View| view.coordinator() == Some(leader);
    move |action| match action {
        Action::Send { message: Message::Commit { view, phase }, .. } => *phase == Phase::Active && own(view),
        Action::QdiskWrite { slot, .. } => {
            slot.phase == Phase::Active && slot.accepted.is_some_and(|proposal| own(&proposal.view))
        }
        _ => false,
    }
}

/// A cluster in which only the nodes in `on` boot.
fn world(nodes: u8, on: &[u8]) -> World {
    let mut world =
        World::new(Options { trace: std::env::var_os("SIM_TRACE").is_some(), ..Options::calm(nodes, true) });
    (1..=nodes).filter(|id| !on.contains(id)).for_each(|id| world.keep_off(node(id)));
    world
}

/// A cluster whose nodes are all members. Returns the coordinator and the others.
fn all_in(options: Options) -> (World, NodeId, Vec<NodeId>) {
    let all: NodeSet = (1..=options.nodes).map(node).collect();
    let mut world = World::new(Options { trace: std::env::var_os("SIM_TRACE").is_some(), ..options });
    reach(&mut world, "all are members", |world| world.all_in(all));
    let leader = led_by(&world, node(1)).unwrap().coordinator().unwrap();
    let others = all.without(NodeSet::of(leader)).iter().collect();
    (world, leader, others)
}

/// Runs until the condition holds. A violation on the way is reported instead.
fn reach(world: &mut World, what: &str, condition: impl Fn(&World) -> bool) {
    if !world.run_until_exactly(30 * S, condition) {
        holds(world);
        print_trace(world);
        panic!("not reached: {what}");
    }
}

fn print_trace(world: &World) {
    if std::env::var_os("SIM_TRACE").is_some() {
        world.story().iter().for_each(|line| println!("{line}"));
    }
}

/// Runs until the node is about to perform a matching action, and leaves it paused there.
fn pause_at(world: &mut World, node: NodeId, before: impl Fn(&Action) -> bool + 'static) {
    world.pause_before(node, before);
    reach(world, "about to act", |world| world.is_paused(node));
}

/// Like `pause_at`, but lets the node continue.
fn stop(world: &mut World, node: NodeId, before: impl Fn(&Action) -> bool + 'static) {
    pause_at(world, node, before);
    world.resume(node);
}

/// Checks that the node performs no matching action for this long. It may do so afterwards.
#[track_caller]
fn check_never(world: &World, node: NodeId, length: Micros, action: impl Fn(&Action) -> bool + 'static) {
    let mut world = world.clone();
    world.pause_before(node, action);
    assert!(!world.run_until(length, |world| world.is_paused(node)), "node {node} has acted");
    holds(&world);
}

fn holds(world: &World) {
    if let Some(violation) = &world.checker.violation {
        print_trace(world);
        panic!("{} at {} us: {}", violation.checker, violation.at, violation.text);
    }
}

/// Runs an accident scenario with the first 30 seeds.
fn check_accident(accident: Accident) {
    for seed in 1..=30 {
        if let Some(violation) = crate::run(Options::draw_for_accident(seed, accident)).violation {
            panic!("{} at {} us of {accident:?}, seed {seed}: {}", violation.checker, violation.at, violation.text);
        }
    }
}

/// Heals all faults. All nodes must become members again, and no invariant may have been violated.
fn check_recovery(mut world: World) {
    world.heal();
    let nodes = world.options().nodes;
    let all: NodeSet = (1..=nodes).map(node).collect();
    reach(&mut world, "all nodes are members again", |world| world.all_in(all));
    world.run_to(world.now() + 2 * S);
    print_trace(&world);
    holds(&world);
}

/// Checks that no node repeats a command in a busy loop.
fn check_no_busy_loop(world: &mut World) {
    let (nodes, steps) = (u64::from(world.options().nodes), world.counters.steps);
    world.run_to(world.now() + 2 * S);
    let steps = world.counters.steps - steps;
    assert!(steps < 200 * nodes, "{steps} core steps in two seconds");
}

/// The view that this node knows.
fn led_by(world: &World, by: NodeId) -> Option<View> {
    world.view_of(by).map(|(view, _)| view)
}

/// A1: a superseded coordinator answers a joiner's report from cached state, and the gate of an evicted node opens. The
/// reply needs a leadership check that began after the report had arrived.
fn a1_superseded_coordinator_answers_no_joiner() {
    let mut world = world(3, &[1, 3]);
    reach(&mut world, "1 and 3 are members", |world| world.all_in(set(&[1, 3])));
    let old = led_by(&world, node(1)).unwrap().coordinator().unwrap();
    let new = if old == node(1) { node(3) } else { node(1) };
    let joiner = node(2);
    world.hold(joiner, register);
    world.power_on(joiner, 0);
    reach(&mut world, "the joiner's REGISTER in flight", |world| {
        world.holds_some(joiner) && led_by(world, old).is_some_and(|view| view.members.contains(joiner))
    });
    reach(&mut world, "activated with the joiner", |world| {
        world.view_of(old).is_some_and(|(view, phase)| phase == Phase::Active && view.members.contains(joiner))
    });
    // Now all three nodes are members of an active view, and the joiner's REGISTER is still in flight.
    world.pause(old, false);
    world.pause(joiner, false);
    // The joiner must not learn of the next view before it reports, neither by frame nor by qdisk.
    world.cut(&[new], &[joiner], true);
    world.hang_qdisk(joiner, world.now() + 20 * S);
    world.pause_before(new, activates(new));
    reach(&mut world, "the new coordinator is paused before it announces the activation", |world| world.is_paused(new));
    world.release_held(joiner);
    world.run_to(world.now() + 50 * MS);
    world.resume(joiner);
    world.run_to(world.now() + 50 * MS);
    world.resume(old);
    world.run_to(world.now() + 700 * MS);
    assert!(!world.gate_open(joiner), "the gate of an evicted joiner is open");
    world.resume(new);
    world.run_to(world.now() + 5 * S);
    holds(&world);
    check_recovery(world);
}

/// A4: a view is active although a member still works under an older one. Every member has to stop that work first.
fn a4_no_activation_before_all_members_stopped() {
    let mut world = world(3, &[1, 3]);
    reach(&mut world, "1 and 3 are members", |world| world.all_in(set(&[1, 3])));
    let leader = led_by(&world, node(1)).unwrap().coordinator().unwrap();
    let other = if leader == node(1) { node(3) } else { node(1) };
    let deaf = move |action: &Action| {
        matches!(action, Action::Send { message: Message::Commit { view, phase: Phase::Committed }, .. }
            if view.members.contains(node(2)))
    };
    world.pause_before(leader, deaf);
    world.power_on(node(2), 0);
    reach(&mut world, "committed with node 2, not yet announced", |world| world.is_paused(leader));
    // The other member accepted the view but never learns that it is committed, so it continues under the old one.
    world.cut(&[other], &[leader, node(2)], true);
    world.hang_qdisk(other, world.now() + 3 * S);
    world.resume(leader);
    world.run_to(world.now() + 8 * S);
    holds(&world);
    check_recovery(world);
}

/// B1: an unregistered coordinator commits, is superseded, resumes, registers, and preempts the members of the newer
/// active view. After its REGISTER it must check again before it preempts.
fn b1_superseded_coordinator_preempts_no_successor() {
    let mut world = world(2, &[1]);
    world.cut(&[node(1)], &[node(2)], true);
    world.hold(node(1), register);
    reach(&mut world, "node 1 committed, its REGISTER in flight", |world| world.holds_some(node(1)));
    world.pause(node(1), false);
    world.pause_before(node(2), activates(node(2)));
    world.power_on(node(2), 0);
    reach(&mut world, "node 2 has completed its proof", |world| world.is_paused(node(2)));
    world.release_held(node(1));
    world.run_to(world.now() + 100 * MS);
    assert!(world.keys(0).contains(&world.key_of(node(1))), "the late key is not registered");
    world.resume(node(2));
    reach(&mut world, "2 active", |world| world.gate_open(node(2)));
    // The newer view on the qdisk becomes readable late, and only the check makes node 1 wait for it.
    world.hang_qdisk(node(1), world.now() + 2 * S);
    world.resume(node(1));
    world.run_to(world.now() + 5 * S);
    holds(&world);
    assert!(world.gate_open(node(2)) && world.keys(0).contains(&world.key_of(node(2))), "the newer view was preempted");
    check_recovery(world);
}

/// B3: a proposer loses the contents of its slot when it reboots, including a promise and an accepted view.
fn b3_new_incarnation_keeps_slot_contents() {
    let mut world = world(2, &[1]);
    world.cut(&[node(1)], &[node(2)], true);
    reach(&mut world, "node 1 has written the view that it accepted", |world| {
        world.slot_on_disk(node(1)).is_some_and(|slot| slot.accepted.is_some())
    });
    let before = world.slot_on_disk(node(1)).unwrap();
    world.power_off(node(1));
    world.power_on(node(1), 0);
    reach(&mut world, "the new incarnation has written its slot", |world| {
        world.slot_on_disk(node(1)).is_some_and(|slot| slot.incarnation > before.incarnation)
    });
    let after = world.slot_on_disk(node(1)).unwrap();
    assert!(after.promised >= before.promised && after.sequence > before.sequence);
    assert!(
        after.accepted.is_some_and(|new| new.view.id >= before.accepted.unwrap().view.id),
        "the accepted view is lost"
    );
    check_recovery(world);
}

/// C1: the victim's key is already gone, and the target answers PREEMPT with RESERVATION CONFLICT. A healthy
/// coordinator mistook that for its own eviction, which only its own missing key would prove.
fn c1_preempt_of_missing_key_is_no_eviction() {
    let mut world = world(2, &[1]);
    let (leader, victim) = (node(1), node(2));
    // The first member holds the reservation. If the victim held it, the target would answer differently.
    reach(&mut world, "node 1 is a member", |world| world.all_in(NodeSet::of(leader)));
    world.power_on(victim, 0);
    reach(&mut world, "both are members", |world| world.all_in(set(&[1, 2])));
    let key = world.key_of(leader);
    world.pause_before(leader, preempts);
    world.power_off(victim);
    reach(&mut world, "about to preempt", |world| world.is_paused(leader));
    world.remove_key(victim, 0);
    world.resume(leader);
    reach(&mut world, "the survivor activated alone", |world| world.all_in(NodeSet::of(leader)));
    assert_eq!(world.keys(0), [key], "the survivor was reset");
    check_recovery(world);
}

/// C3: a superseded coordinator mistakes the key of its successor for a foreign one. It may preempt only keys that its
/// own committed view evicts.
fn c3_only_evicted_keys_are_preempted() {
    // With quorum, the coordinator makes a view that evicts the key. Without quorum it can only wait.
    for helpless in [false, true] {
        let mut world = world(2, &[1]);
        world.cut(&[node(1)], &[node(2)], true);
        reach(&mut world, "node 1 registered", |world| {
            world.status_of(node(1)).is_some_and(|status| status.flags.contains(NodeFlags::REGISTERED))
        });
        // The leadership check is a write of the node's own slot, already in flight, and a read of all slots. The node
        // is paused right after it.
        stop(&mut world, node(1), |action| matches!(action, Action::QdiskRead { .. }));
        world.pause_before(node(1), |action| matches!(action, Action::Pr { command: PrCommand::ReadKeys, .. }));
        reach(&mut world, "node 1 paused before it reads the keys", |world| world.is_paused(node(1)));
        world.pause_before(node(2), preempts);
        world.power_on(node(2), 0);
        reach(&mut world, "node 2 registered, and paused before it preempts", |world| world.is_paused(node(2)));
        let successor = world.key_of(node(2));
        if helpless {
            world.fail_heuristics(node(1));
        }
        world.resume(node(1));
        world.run_to(world.now() + 2 * S);
        assert!(world.keys(0).contains(&successor), "the successor's key was preempted");
        world.resume(node(2));
        reach(&mut world, "2 active", |world| world.gate_open(node(2)));
        holds(&world);
        check_recovery(world);
    }
}

/// A5: a snapshot is started beside its original, and both write to the same slot.
fn a5_clone_is_detected() {
    let mut world = world(2, &[1, 2]);
    reach(&mut world, "both are members", |world| world.all_in(set(&[1, 2])));
    world.clone_writes(node(2));
    world.run_to(world.now() + 2 * S);
    holds(&world);
    assert_eq!(world.counters.self_fences.get("clone"), Some(&1), "the clone was not detected");
    check_recovery(world);
}

/// D2: a coordinator that cannot reach a data disk cannot fence. It must yield its role to another node.
fn d2_coordinator_that_cannot_fence_yields() {
    let mut world = world(3, &[1, 2, 3]);
    reach(&mut world, "all are members", |world| world.all_in(set(&[1, 2, 3])));
    let leader = led_by(&world, node(1)).unwrap().coordinator().unwrap();
    let others: Vec<NodeId> = set(&[1, 2, 3]).iter().filter(|other| *other != leader).collect();
    let (victim, successor) = (others[0], others[1]);
    world.hang_disk(leader, 0, world.now() + 300 * S);
    world.power_off(victim);
    reach(&mut world, "the victim is fenced by another node", |world| {
        world.view_of(successor).is_some_and(|(view, phase)| phase == Phase::Active && !view.members.contains(victim))
    });
    check_recovery(world);
}

/// D3: a coordinator that lost its quorum and its links still writes to the qdisk. Nodes that boot now must not wait
/// for it.
fn d3_coordinator_without_quorum_delays_no_node() {
    let mut world = world(3, &[1, 2, 3]);
    reach(&mut world, "all are members", |world| world.all_in(set(&[1, 2, 3])));
    let leader = led_by(&world, node(1)).unwrap().coordinator().unwrap();
    let others: Vec<NodeId> = set(&[1, 2, 3]).iter().filter(|other| *other != leader).collect();
    world.fail_heuristics(leader);
    world.cut(&[leader], &others, true);
    others.iter().for_each(|other| world.power_off(*other));
    others.iter().for_each(|other| world.power_on(*other, 2 * S));
    let rest: NodeSet = others.iter().copied().collect();
    reach(&mut world, "the others are members without it", |world| world.all_in(rest));
    check_recovery(world);
}
