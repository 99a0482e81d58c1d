//! Tests autoscaling as a closed loop over four simulated days: the operator's decision changes the
//! pool, whose eviction and miss curves produce the next decision's metrics. With `--nocapture`, each
//! scenario prints its node hours and origin bytes beside those of the best fixed size.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod pool;
mod scenario;

use pool::OBJECTS_PER_STORE;
use scenario::{DAY, HOUR, ScalingScenario};

/// Equally popular objects that need three nodes.
const OBJECTS: u64 = OBJECTS_PER_STORE * 5 / 2;
const RATE: u64 = 12;

const STEADY: ScalingScenario = ScalingScenario {
    name: "steady",
    first_size: 1,
    rate: |_| RATE,
    object: |_, random| random % OBJECTS,
    keep_cache_s: 90_000,
    purge_at: None,
    restart_every: None,
};

/// Eight quiet hours, then a morning, a peak that needs five nodes, and an evening.
const DAILY: ScalingScenario = ScalingScenario {
    name: "daily cycle",
    rate: |minute| match minute % DAY / HOUR {
        0..8 => u64::from(minute.is_multiple_of(30)),
        14 => 170,
        _ => RATE,
    },
    ..STEADY
};

/// Zipf's law with an exponent of 1, over ten stores' worth of objects.
fn select_skewed(_: u64, random: u64) -> u64 {
    ((10 * OBJECTS_PER_STORE) as f64).powf(random as f64 / u64::MAX as f64) as u64
}

/// Whether a minute is in the first `hours` of the third day.
fn is_in_event(minute: u64, hours: u64) -> bool {
    (2 * DAY..2 * DAY + hours * HOUR).contains(&minute)
}

#[test]
fn pool_grows_until_its_content_fits_and_stays() {
    assert_eq!(STEADY.run().list_steps(), [1, 2, 3]);
    let forgetful =
        ScalingScenario { name: "steady, kept for an hour", keep_cache_s: 3_600, ..STEADY };
    assert_eq!(forgetful.run().list_steps(), [1, 2, 3]);
}

#[test]
fn pool_grows_for_content_that_is_read_in_a_cycle() {
    let scenario = ScalingScenario {
        name: "steady, in a cycle",
        object: |minute, random| (minute * RATE / 3 + random % (RATE / 3)) % OBJECTS,
        ..STEADY
    };
    assert_eq!(scenario.run().list_steps(), [1, 2, 3]);
}

#[test]
fn oversized_pool_shrinks_to_its_content() {
    let scenario = ScalingScenario { name: "steady, too large", first_size: 8, ..STEADY };
    assert_eq!(scenario.run().list_steps(), [8, 4, 3]);
}

#[test]
fn size_never_turns_back_under_a_skewed_load() {
    let steps = ScalingScenario { name: "steady, Zipf", object: select_skewed, ..STEADY }
        .run()
        .list_steps();
    assert!(steps.len() > 2 && steps.is_sorted(), "{steps:?}");
}

#[test]
fn cache_outlasts_nights_and_restarts_of_the_operator() {
    let restarted =
        ScalingScenario { name: "daily cycle, restarts", restart_every: Some(7 * HOUR), ..DAILY };
    for scenario in [DAILY, restarted] {
        for day in scenario.run().sizes.chunks(DAY as usize).skip(1) {
            assert_eq!((day.iter().min(), day.iter().max()), (Some(&3), Some(&5)));
        }
    }
}

#[test]
fn short_keep_time_gives_up_the_cache_at_night() {
    let scenario =
        ScalingScenario { name: "daily cycle, kept for an hour", keep_cache_s: 3_600, ..DAILY };
    assert_eq!(scenario.run().sizes[(DAY + 7 * HOUR) as usize], 1);
}

#[test]
fn nodes_for_a_flash_crowd_leave_soon_after_it() {
    let scenario = ScalingScenario {
        name: "flash crowd",
        rate: |minute| if is_in_event(minute, 1) { 300 } else { RATE },
        object: |minute, random| {
            let is_crowd = is_in_event(minute, 1) && (random >> 32) % 300 >= RATE;
            random % if is_crowd { 3 } else { OBJECTS }
        },
        ..STEADY
    };
    let sizes = scenario.run().sizes;
    assert_eq!([5, 2 * HOUR].map(|after| sizes[(2 * DAY + after) as usize]), [8, 3]);
}

#[test]
fn crawler_adds_no_node() {
    let scenario = ScalingScenario {
        name: "crawler",
        rate: |minute| if is_in_event(minute, 6) { 3 * RATE } else { RATE },
        object: |minute, random| {
            let is_crawler = is_in_event(minute, 6) && !(random >> 32).is_multiple_of(3);
            if is_crawler { random } else { random % OBJECTS }
        },
        ..STEADY
    };
    assert_eq!(scenario.run().list_steps(), [1, 2, 3]);
}

#[test]
fn purge_of_everything_leaves_the_size_unchanged() {
    let scenario = ScalingScenario { name: "purge", purge_at: Some(2 * DAY), ..STEADY };
    assert_eq!(scenario.run().list_steps(), [1, 2, 3]);
}
