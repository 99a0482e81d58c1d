//! Tests for recording samples and for merging the recorders of several processes.

use proptest::prelude::*;

use super::*;

const MS: fn(u64) -> Duration = Duration::from_millis;

fn sample(object: usize, failure: Option<FailureKind>) -> RequestSample {
    RequestSample {
        edge: 1,
        object,
        kind: RequestKind::Whole,
        version: 0,
        audited: false,
        intended: Duration::from_millis(100),
        sent: Duration::from_millis(150),
        first_byte: Some(Duration::from_millis(160)),
        finished: Duration::from_millis(1200),
        received_bytes: 10,
        cache_status: CacheStatus::default(),
        resent: 1,
        status: Some(200),
        compared: false,
        is_as_logged: None,
        failure: failure.map(|kind| RequestFailure::new(kind, "seen")),
    }
}

#[test]
fn latency_counts_from_the_intended_moment() {
    let mut recorder = SampleRecorder::default();
    recorder.record(sample(2, None), false);
    assert_eq!(recorder.latency.max_us() / 1000, 1100);
    assert_eq!(recorder.first_byte.max_us() / 1000, 60);
    assert_eq!(recorder.send_lag.max_us() / 1000, 50);
    assert_eq!(recorder.count_versions_per_object(), BTreeMap::from([(2, 1)]));
    assert_eq!(recorder.timeline.seconds[1].requests.verified, 1);
    assert_eq!(recorder.edges[1].received_bytes, 10);
}

#[test]
fn a_request_is_verified_failed_or_abandoned() {
    let mut recorder = SampleRecorder::default();
    recorder.record(sample(0, None), false);
    recorder.record(sample(0, Some(FailureKind::Closed)), false);
    recorder.record(sample(0, Some(FailureKind::Closed)), true);
    recorder.record_unsent(0, Duration::from_secs(9), "no room".to_owned());
    assert_eq!((recorder.verified, recorder.failures(), recorder.abandoned), (1, 2, 1));
    assert_eq!(recorder.failures_of(FailureKind::Closed), 1);
    assert_eq!(recorder.failures_of(FailureKind::Unsent), 1);
    assert_eq!(recorder.latency.count(), 1, "only verified requests have a latency");
    assert_eq!((recorder.received_bytes, recorder.resent), (30, 3));
}

#[test]
fn kinds_and_versions_are_counted_separately() {
    let mut recorder = SampleRecorder::default();
    for (kind, version, failure) in [
        (RequestKind::Range, 0, None),
        (RequestKind::Range, 1, None),
        (RequestKind::Range, 1, Some(FailureKind::Stale)),
        (RequestKind::Whole, 1, None),
    ] {
        let audited = version == 1;
        recorder.record(RequestSample { kind, version, audited, ..sample(0, failure) }, false);
    }
    let ranges = &recorder.kinds[&RequestKind::Range];
    assert_eq!((ranges.latency.count(), ranges.failed, ranges.received_bytes), (2, 1, 30));
    assert_eq!(recorder.kinds.len(), 2);
    assert_eq!(
        (recorder.count_versions_per_object(), recorder.audited),
        (BTreeMap::from([(0, 2)]), 3)
    );
}

#[test]
fn failure_examples_are_capped_per_kind() {
    let mut recorder = SampleRecorder::default();
    for &kind in FailureKind::VARIANTS {
        (0..50).for_each(|_| recorder.record(sample(0, Some(kind)), false));
    }
    for &kind in FailureKind::VARIANTS {
        let alike = recorder.examples.iter().filter(|example| example.failure.kind == kind);
        assert_eq!(alike.count(), FAILURE_EXAMPLES_PER_KIND_MAX);
    }
    assert_eq!(recorder.failures(), 400);
    assert_eq!(recorder.take_recent().len(), RECENT_FAILURES_MAX);
    assert!(recorder.take_recent().is_empty(), "each failure is returned once");
}

fn numbered_sample(number: u64, latency_us: u64) -> RequestSample {
    let at = MS(10 * number);
    let failed = latency_us.is_multiple_of(7);
    RequestSample {
        edge: usize::try_from(number % 3).unwrap(),
        object: usize::try_from(number % 11).unwrap(),
        kind: if number.is_multiple_of(2) { RequestKind::Whole } else { RequestKind::Range },
        version: u32::try_from(number % 5 / 4).unwrap(),
        audited: number.is_multiple_of(5),
        intended: at,
        sent: at + MS(1),
        first_byte: Some(at + MS(2)),
        finished: at + MS(2) + Duration::from_micros(latency_us),
        received_bytes: number,
        resent: 0,
        status: Some(if failed { 503 } else { 200 }),
        compared: !failed,
        is_as_logged: None,
        cache_status: CacheStatus::parse(["a; hit; detail=memory"].into_iter()),
        failure: failed.then(|| RequestFailure::new(FailureKind::Status, number.to_string())),
    }
}

fn recorder(samples: impl Iterator<Item = RequestSample>) -> SampleRecorder {
    let mut recorder = SampleRecorder::default();
    samples.for_each(|sample| recorder.record(sample, false));
    recorder
}

/// The recorder as JSON, without the recent failures that only the progress display uses.
fn comparable_json(recorder: &SampleRecorder) -> serde_json::Value {
    let mut all = serde_json::to_value(recorder).unwrap();
    let mut touched: Vec<_> = recorder.touched.iter().collect();
    touched.sort();
    all["touched"] = serde_json::to_value(touched).unwrap();
    all["recent"] = serde_json::Value::Null;
    all
}

proptest! {
    // Each case writes and reads dozens of whole histograms.
    #![proptest_config(ProptestConfig::with_cases(12))]
    #[test]
    fn merged_shares_equal_a_single_recorder(
        latencies in proptest::collection::vec(0_u64..90_000_000, 1..200),
    ) {
        let samples = || latencies.iter().zip(0..).map(|(us, number)| numbered_sample(number, *us));
        let whole = recorder(samples());
        let mut merged = SampleRecorder::default();
        for share in 0..3 {
            let own = samples().enumerate().filter(|(number, _)| number % 3 == share);
            let part = recorder(own.map(|(_, sample)| sample));
            let text = serde_json::to_string(&part).unwrap();
            let read: SampleRecorder = serde_json::from_str(&text).unwrap();
            prop_assert_eq!(comparable_json(&read), comparable_json(&part), "as it was written");
            merged.absorb(read, &[0, 1, 2], Duration::ZERO);
        }
        let mut merged = comparable_json(&merged);
        let mut whole = comparable_json(&whole);
        // A single recorder keeps failures in arrival order; a merged one sorts them by time.
        let ours = merged["examples"].take();
        let theirs = whole["examples"].take();
        prop_assert_eq!(ours.as_array().unwrap().len(), theirs.as_array().unwrap().len());
        prop_assert_eq!(merged, whole);
    }
}

#[test]
fn merging_shifts_times_and_maps_edge_numbers() {
    let mut merged = recorder([numbered_sample(1, 1000)].into_iter());
    let later = recorder([numbered_sample(0, 7000), numbered_sample(1, 1000)].into_iter());
    merged.absorb(later, &[4, 1, 2], Duration::from_secs(2));
    let seconds = &merged.timeline.seconds;
    let counts: Vec<_> =
        seconds.iter().map(|second| (second.requests.verified, second.requests.failed)).collect();
    assert_eq!(counts, [(1, 0), (0, 0), (1, 1)]);
    assert_eq!(merged.edges.iter().map(|edge| edge.verified).collect::<Vec<_>>(), [0, 2, 0, 0, 0]);
    assert_eq!((merged.edges[4].failed, merged.examples[0].edge), (1, Some(4)));
    assert_eq!(merged.examples[0].at, Duration::from_millis(2009));
    assert_eq!(merged.count_versions_per_object(), BTreeMap::from([(1, 1)]));
    assert_eq!(merged.course.stretches.len(), 3);
}
