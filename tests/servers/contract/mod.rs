//! The contract that every store must fulfil: one suite, run on each store.
//!
//! `fixture.rs` starts the stores and injects faults. Behaviour that is specific to one store is tested in that store's
//! module. The cases of `queues.rs` need a store with a queue, and are run by `order.rs`.

mod acquire;
#[cfg(any(feature = "etcd", feature = "postgres", feature = "zookeeper"))]
mod addresses;
mod bursts;
pub mod fixture;
mod hold;
mod holders;
mod jobs;
#[cfg(target_os = "linux")]
#[cfg(any(feature = "etcd", feature = "postgres", feature = "zookeeper"))]
mod late_grants;
mod many_marks;
mod outages;
pub mod queues;
mod round_trips;
mod service;
mod sets;
pub mod tickets;
mod traffic;

use fixture::Fixture;

/// Runs each case on each store.
macro_rules! suite {
    ($($file:ident: $($case:ident)*;)*) => {
        suite!(@ redis_five Fixture::redis(5); $($file: $($case)*;)*);
        suite!(@ on_sentinel Fixture::sentinel(), #[support::tier(full, "takes seconds to start")]; $($file: $($case)*;)*);
        suite!(@ on_cluster Fixture::sharded(), #[support::tier(full, "takes seconds to start")]; $($file: $($case)*;)*);
        #[cfg(feature = "postgres")]
        suite!(@ on_postgres_pooler Fixture::pooled(), #[support::tier(full, "takes seconds to start")]; $($file: $($case)*;)*);
        suite!(@ redis_one Fixture::redis(1); $($file: $($case)*;)*);
        #[cfg(feature = "test-util")]
        suite!(@ memory Fixture::memory(5); $($file: $($case)*;)*);
        #[cfg(feature = "postgres")]
        suite!(@ on_postgres Fixture::postgres(); $($file: $($case)*;)*);
        #[cfg(feature = "etcd")]
        suite!(@ on_etcd Fixture::etcd(); $($file: $($case)*;)*);
        #[cfg(feature = "zookeeper")]
        suite!(@ on_zookeeper Fixture::zookeeper(); $($file: $($case)*;)*);
    };
    (@ $store:ident $fixture:expr; $($file:ident: $($case:ident)*;)*) => {
        suite!(@ $store $fixture, #[cfg(test)]; $($file: $($case)*;)*);
    };
    (@ $store:ident $fixture:expr, #[$tier:meta]; $($file:ident: $($case:ident)*;)*) => {
        mod $store {
            use super::*;

            $($(
                #[$tier]
                #[test]
                fn $case() {
                    $file::$case(&$fixture);
                }
            )*)*
        }
    };
}

suite! {
    acquire:
        only_one_of_two_clients_gets_the_lock
        lock_is_not_reentrant
        release_wakes_the_waiter_promptly
        cancelled_waiter_leaves_nothing_behind
        abandoned_lock_expires_with_its_lease
        arbitrary_byte_names_are_distinct_locks
        increments_under_the_lock_are_never_lost_and_fencing_tokens_grow;
    hold:
        guard_is_extended_beyond_its_ttl
        ttl_of_an_hour_is_granted
        detached_lock_can_be_attached_by_another_client
        attaching_a_lock_with_a_forged_fencing_token_is_refused
        forced_release_is_noticed_by_the_holder
        close_releases_all_locks
        cancelled_run_keeps_the_lock_for_its_held
        status_and_list_show_the_holders
        lock_left_to_expire_stays_held_for_the_given_time
        end_of_a_minimum_wakes_the_waiter;
    tickets:
        ticket_is_renewed_and_released
        release_wins_beside_renewals;
    holders:
        holder_is_named;
    sets:
        fencing_token_of_a_lock_set_exceeds_earlier_tokens_of_its_locks
        simultaneous_try_acquires_have_exactly_one_winner
        try_finds_the_only_free_permit
        semaphore_admits_one_holder_per_permit;
    jobs:
        job_runs_once_and_another_host_retries_a_failed_run
        job_completion_records_can_be_listed_deleted_and_expired
        election_watcher_sees_each_leaders_value_and_resignation
        fill_once_and_wait_until_free_work_across_clients;
    service:
        drain_finishes_a_run_and_another_timer_goes_on
        campaign_passes_the_lead_after_its_step;
    bursts:
        bursts_of_records_fail_no_call;
    traffic:
        busy_traffic_keeps_the_promises;
    outages:
        hung_store_is_reported_in_time
        fail_open_work_goes_on_without_the_store
        fail_open_work_goes_on_with_a_slow_store
        only_locked_work_keeps_its_minimum
        minimum_survives_a_release_that_is_cancelled_in_a_hang
        tokens_grow_across_store_crashes
        release_during_an_outage_takes_effect_after_it;
}
