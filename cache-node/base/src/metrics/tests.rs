//! Names and values in the Prometheus text format.

use super::*;

#[test]
fn all_names_are_distinct_and_prefixed() {
    let m = Metrics::new().unwrap();
    let edge = EdgeMetrics::new(&m).unwrap();
    OriginMetrics::new(&m).unwrap();
    TransferMetrics::new(&m).unwrap();
    StoreMetrics::new(&m).unwrap();
    DirectoryMetrics::new(&m).unwrap();
    IndexMetrics::new(&m).unwrap();
    ModeMetrics::new(&m).unwrap();
    DrainMetrics::new(&m).unwrap();
    RefusalMetrics::new(&m).unwrap();
    AdminMetrics::new(&m).unwrap();
    TelemetryMetrics::new(&m).unwrap();
    SiteMetrics::new(&m).unwrap().keep(["docs"]);
    MemberMetrics::new(&m).unwrap().info.with_label_values(&["node", "1.2.3", "zone-1"]).set(1);
    edge.requests.of(Tier::Peer).inc();
    let text = String::from_utf8(m.text().unwrap()).unwrap();
    assert!(text.contains("shoal_edge_requests_total{tier=\"peer\"} 1"), "{text}");
    let info = "shoal_member_info{role=\"node\",version=\"1.2.3\",zone=\"zone-1\"} 1";
    assert!(text.contains(info), "{text}");
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        assert!(line.starts_with("shoal_") || line.starts_with("process_"), "{line}");
    }
}

#[test]
fn bytes_of_peers_are_told_by_zone() {
    let m = Metrics::new().unwrap();
    let transfer = TransferMetrics::new(&m).unwrap();
    transfer.received(5, true);
    transfer.received(7, false);
    let text = String::from_utf8(m.text().unwrap()).unwrap();
    for line in [
        "shoal_peer_zone_bytes_total{zone=\"same\"} 5",
        "shoal_peer_zone_bytes_total{zone=\"other\"} 7",
        "shoal_peer_bytes_total{direction=\"in\"} 12",
    ] {
        assert!(text.lines().any(|found| found == line), "{line} is not in:\n{text}");
    }
}

#[test]
fn a_site_has_its_series_as_long_as_it_is_there() {
    let m = Metrics::new().unwrap();
    let sites = SiteMetrics::new(&m).unwrap();
    let edge = EdgeMetrics::new(&m).unwrap().by_site(sites.clone());
    let origin = OriginMetrics::new(&m).unwrap().by_site(sites.clone());
    let lines = || {
        let text = String::from_utf8(m.text().unwrap()).unwrap();
        text.lines().filter(|line| line.starts_with("shoal_site_")).count()
    };
    assert_eq!(lines(), 0);
    sites.keep(["docs", "apt"]);
    let each = lines() / 2;
    let by_status = 2 * StatusClass::ALL.len() + StaleReason::ALL.len();
    assert_eq!(each, by_status + 2 * Tier::ALL.len() + 5, "at zero, before anybody asked");
    edge.answered(Some("docs"), Tier::Disk, 200, Duration::ZERO).add(7);
    edge.answered(Some("never-heard-of"), Tier::Disk, 200, Duration::ZERO).add(7);
    origin.of("docs").received(5);
    let docs = sites.of("docs").unwrap();
    assert_eq!(docs.requests.of(Tier::Disk).get(), 1);
    assert_eq!(docs.response_bytes.of(Tier::Disk).get(), 7);
    assert_eq!((docs.origin_bytes.get(), origin.bytes.get()), (5, 5));
    assert_eq!(edge.response_bytes.of(Tier::Disk).get(), 14, "the node's sum has all of it");
    sites.keep(["apt"]);
    assert_eq!(lines(), each);
    edge.answered(Some("docs"), Tier::Disk, 200, Duration::ZERO).add(7);
    assert_eq!(lines(), each, "a request that outlives its site brings no series back");
}
