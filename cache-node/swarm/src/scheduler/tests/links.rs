//! Simulated network connections with fair sharing: a connection divides its rate equally among its
//! transfers, and any share that a transfer cannot use goes to the others. Time passes in steps; in
//! each, senders and then receivers adjust their shares to the other side's.
//!
//! Invariant: in no step does a connection carry more than its rate.

/// A chunk in transit.
#[derive(Clone, Debug)]
pub(super) struct Flow {
    pub(super) from: usize,
    pub(super) to: usize,
    pub(super) request: u64,
    pub(super) chunk: u32,
    /// Remaining bytes.
    pub(super) bytes: f32,
}

/// One outgoing and one incoming connection per host.
pub(super) struct Links {
    /// What a connection carries in one step.
    step_bytes: f32,
    /// Per host: its uploads, and the senders of its downloads.
    uploads: Vec<Vec<Flow>>,
    senders: Vec<Vec<usize>>,
    /// Per host: the most bytes that one upload, and one download, gets in a step.
    up_share: Vec<f32>,
    down_share: Vec<f32>,
}

impl Links {
    /// Creates connections that carry `step_bytes` per step in each direction.
    pub(super) fn new(hosts: usize, step_bytes: f32) -> Self {
        let uploads = vec![Vec::new(); hosts];
        let senders = vec![Vec::new(); hosts];
        let shares = vec![step_bytes; hosts];
        Self { step_bytes, uploads, senders, up_share: shares.clone(), down_share: shares }
    }

    /// Starts a transfer.
    pub(super) fn add(&mut self, flow: Flow) {
        self.senders[flow.to].push(flow.from);
        self.uploads[flow.from].push(flow);
    }

    /// The transfers that a host sends.
    pub(super) fn uploads(&self, host: usize) -> &[Flow] {
        &self.uploads[host]
    }

    /// Drops all transfers of a host.
    pub(super) fn sever(&mut self, host: usize) {
        self.uploads[host].clear();
        self.senders[host].clear();
        self.uploads.iter_mut().for_each(|flows| flows.retain(|flow| flow.to != host));
        self.senders.iter_mut().for_each(|senders| senders.retain(|from| *from != host));
    }

    /// Lets one step pass, and returns the completed transfers.
    pub(super) fn step(&mut self) -> Vec<Flow> {
        let mut limits = Vec::new();
        for (share, flows) in self.up_share.iter_mut().zip(&self.uploads) {
            limits.clear();
            limits.extend(flows.iter().map(|flow| self.down_share[flow.to]));
            *share = fair_share(self.step_bytes, &limits);
        }
        for (share, senders) in self.down_share.iter_mut().zip(&self.senders) {
            limits.clear();
            limits.extend(senders.iter().map(|from| self.up_share[*from]));
            *share = fair_share(self.step_bytes, &limits);
        }
        let mut completed = Vec::new();
        for (share, flows) in self.up_share.iter().zip(&mut self.uploads) {
            let bytes = |flow: &Flow| share.min(self.down_share[flow.to]);
            // Receivers may have raised their shares since the sender chose its own.
            let share = (self.step_bytes / flows.iter().map(bytes).sum::<f32>()).min(1.0);
            flows.iter_mut().for_each(|flow| flow.bytes -= bytes(flow) * share);
            completed.extend(flows.extract_if(.., |flow| flow.bytes < 1.0));
        }
        for flow in &completed {
            self.senders[flow.to].retain(|from| *from != flow.from);
        }
        completed
    }
}

/// The most that one transfer gets of `bytes`, if the other sides limit the transfers to `limits`.
fn fair_share(bytes: f32, limits: &[f32]) -> f32 {
    let mut share = bytes / limits.len().max(1) as f32;
    let mut limited = 0;
    loop {
        let lower =
            |limit: &f32| (usize::from(*limit < share), if *limit < share { *limit } else { 0.0 });
        let (count, taken) = limits.iter().map(lower).fold((0, 0.0), |a, b| (a.0 + b.0, a.1 + b.1));
        if count == limits.len() {
            // Any transfer may use the unused capacity.
            return bytes - taken + limits.iter().copied().fold(0.0, f32::max);
        }
        if count <= limited {
            return share;
        }
        share = (bytes - taken) / (limits.len() - count) as f32;
        limited = count;
    }
}

#[test]
fn rate_unused_by_a_busy_receiver_goes_to_others() {
    let mut links = Links::new(6, 100.0);
    for (from, to) in [(0, 4), (1, 4), (2, 4), (3, 4), (0, 5)] {
        links.add(Flow { from, to, request: 0, chunk: 0, bytes: 3_000.0 });
    }
    let ends = (1..=200).flat_map(|step| links.step().into_iter().map(move |flow| (flow.to, step)));
    let ends: Vec<(usize, u32)> = ends.collect();
    assert!(matches!(ends[0], (5, 40..=41)), "three quarters of the sender's rate: {ends:?}");
    assert_eq!(ends[1..], [(4, 120); 4], "a quarter of the receiver's rate each");
}
