//! Reads a member's zone from `node.zone_file`. The pods of a DaemonSet share one configuration, and
//! learn their zones from the operator shortly after they are scheduled.

use std::path::Path;
use std::time::Duration;

use super::values::parse_zone;

/// How long a start waits for the file's content.
const ZONE_WAIT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the zone; an empty one if the file has only white space, stays empty, or is invalid.
pub(crate) async fn wait_for_zone(file: &Path) -> String {
    read_within(file, ZONE_WAIT).await
}

async fn read_within(file: &Path, limit: Duration) -> String {
    let written = async {
        loop {
            match std::fs::read_to_string(file) {
                Ok(text) if !text.is_empty() => return parse_zone(text.trim()),
                _ => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    };
    tokio::time::timeout(limit, written).await.ok().flatten().unwrap_or_else(|| {
        let file = file.display();
        tracing::warn!(%file, "node.zone_file has no zone; running without one until a restart");
        String::new()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_late_zone_is_used_and_a_missing_one_only_delays_the_start() {
        let file = tempfile::NamedTempFile::new().unwrap();
        assert_eq!(read_within(file.path(), POLL_INTERVAL).await, "");
        let write = async {
            tokio::time::sleep(POLL_INTERVAL * 2).await;
            std::fs::write(file.path(), "west-1\n").unwrap();
        };
        assert_eq!(tokio::join!(wait_for_zone(file.path()), write).0, "west-1");
    }
}
