//! Kills the leader repeatedly, and measures the time until a write that started after the kill is
//! acknowledged.
//!
//! New writes start every few milliseconds at every surviving super-node, and the first
//! acknowledgement counts. This measures the tier's recovery, not a client that waits on the wrong
//! super-node.

use std::time::Duration;

use anyhow::Result;
use futures::stream::{FuturesUnordered, StreamExt};
use shoal_load::clock::Clock;
use shoal_load::sample::{LatencyHistogram, Times};

use super::{IndexBench, SESSIONS_DEADLINE, log_progress, ms, results::Failovers};
use crate::tier::wire;

/// Interval between writes to one super-node.
const WRITE_EVERY: Duration = Duration::from_millis(5);
/// Maximum writes in flight.
const WRITES_MAX: usize = 4_096;
/// A failover counts as failed after this long without an acknowledgement.
const ACK_DEADLINE: Duration = Duration::from_secs(30);
/// Pause between the tier's recovery and the next kill.
const RECOVERY_PAUSE: Duration = Duration::from_secs(2);

impl IndexBench<'_> {
    pub(super) async fn failovers(&mut self) -> Result<Failovers> {
        if self.tier.super_nodes.len() < 3 {
            return Err(self.unhealthy(0, "a failover needs at least three super-nodes"));
        }
        log_progress(&format!("killing the leader {} times", self.scenario.kills));
        let mut acknowledged = LatencyHistogram::default();
        let mut rejoin_times = LatencyHistogram::default();
        let mut each_ms = Vec::new();
        let mut failures = 0;
        for _ in 0..self.scenario.kills {
            if self.stop.is_cancelled() {
                break;
            }
            let leader = self.wait_leader().await?;
            match self.kill(leader).await? {
                Some(time) => {
                    acknowledged.record(time);
                    each_ms.push(ms(time));
                    log_progress(&format!("acknowledged again after {} ms", ms(time)));
                }
                None => failures += 1,
            }
            self.tier.restart(leader).await?;
            rejoin_times.record(self.wait_until_writable(leader).await?);
            self.fleet.wait_open(0, SESSIONS_DEADLINE).await?;
            tokio::time::sleep(RECOVERY_PAUSE).await;
        }
        Ok(Failovers {
            records: self.records(),
            times: Times::from(&acknowledged),
            each_ms,
            back_times: Times::from(&rejoin_times),
            failures,
            failure: (failures > 0).then(|| format!("nothing acknowledged for {ACK_DEADLINE:?}")),
        })
    }

    /// Kills super-node number `leader`, and returns the time until the next acknowledged write.
    async fn kill(&mut self, leader: usize) -> Result<Option<Duration>> {
        let others: Vec<_> = (0..self.tier.super_nodes.len()).filter(|at| *at != leader).collect();
        let member = self.members.get(1);
        let objects = [self.holdings.object(0)];
        let write = async |at| wire::announce(member.channel_to(at), member.id, &objects).await;
        // Open the connections before the kill.
        for &at in &others {
            write(at).await?;
        }
        let mut writes = FuturesUnordered::new();
        let mut ticker = tokio::time::interval(WRITE_EVERY);
        let clock = Clock::start();
        self.tier.super_nodes[leader].process.kill_now()?;
        let first = async {
            loop {
                tokio::select! {
                    Some(Ok(())) = writes.next() => return clock.now(),
                    _ = ticker.tick() => if writes.len() < WRITES_MAX {
                        writes.extend(others.iter().map(|at| write(*at)));
                    },
                }
            }
        };
        Ok(tokio::time::timeout(ACK_DEADLINE, first).await.ok())
    }
}
