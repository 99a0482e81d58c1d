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
    SiteMetrics::new(&m).unwrap().set_sites(["docs"]);
    MemberMetrics::new(&m).unwrap().info.with_label_values(&["node", "1.2.3", "zone-1"]).set(1);
    edge.requests.get(ResponseSource::Peer).inc();
    let text = String::from_utf8(m.text().unwrap()).unwrap();
    assert!(text.contains("shoal_edge_requests_total{tier=\"peer\"} 1"), "{text}");
    let info = "shoal_member_info{role=\"node\",version=\"1.2.3\",zone=\"zone-1\"} 1";
    assert!(text.contains(info), "{text}");
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        assert!(line.starts_with("shoal_") || line.starts_with("process_"), "{line}");
    }
}

#[test]
fn peer_bytes_are_counted_by_zone() {
    let m = Metrics::new().unwrap();
    let transfer = TransferMetrics::new(&m).unwrap();
    transfer.count_received_bytes(5, true);
    transfer.count_received_bytes(7, false);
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
fn site_series_exist_while_the_site_is_configured() {
    let m = Metrics::new().unwrap();
    let sites = SiteMetrics::new(&m).unwrap();
    let edge = EdgeMetrics::new(&m).unwrap().by_site(sites.clone());
    let origin = OriginMetrics::new(&m).unwrap().by_site(sites.clone());
    let lines = || {
        let text = String::from_utf8(m.text().unwrap()).unwrap();
        text.lines().filter(|line| line.starts_with("shoal_site_")).count()
    };
    assert_eq!(lines(), 0);
    sites.set_sites(["docs", "apt"]);
    let each = lines() / 2;
    let by_status = 2 * StatusClass::ALL.len() + StaleReason::ALL.len();
    assert_eq!(
        each,
        by_status + 2 * ResponseSource::ALL.len() + ClientLimit::ALL.len() + 8,
        "all series exist before the first request"
    );
    edge.record_response(Some("docs"), ResponseSource::Disk, 200, Duration::ZERO).add(7);
    edge.record_response(Some("never-heard-of"), ResponseSource::Disk, 200, Duration::ZERO).add(7);
    origin.for_site("docs").count_received_bytes(5);
    let docs = sites.get("docs").unwrap();
    assert_eq!(docs.requests.get(ResponseSource::Disk).get(), 1);
    assert_eq!(docs.response_bytes.get(ResponseSource::Disk).get(), 7);
    assert_eq!((docs.origin_bytes.get(), origin.bytes.get()), (5, 5));
    assert_eq!(
        edge.response_bytes.get(ResponseSource::Disk).get(),
        14,
        "the node's total includes unknown sites"
    );
    sites.set_sites(["apt"]);
    assert_eq!(lines(), each);
    edge.record_response(Some("docs"), ResponseSource::Disk, 200, Duration::ZERO).add(7);
    assert_eq!(lines(), each, "a request that outlives its site brings no series back");
}

#[test]
fn only_generated_client_errors_are_refusals() {
    let m = Metrics::new().unwrap();
    let sites = SiteMetrics::new(&m).unwrap();
    let edge = EdgeMetrics::new(&m).unwrap().by_site(sites.clone());
    sites.set_sites(["docs"]);
    for source in ResponseSource::ALL {
        for status in [301, 304, 403, 429, 502] {
            edge.record_response(Some("docs"), source, status, Duration::ZERO).add(0);
        }
    }
    assert_eq!(sites.get("docs").unwrap().refusals.get(), 2);
    assert_eq!(sites.get("docs").unwrap().own_redirects.get(), 1);
}

#[test]
fn uncached_series_appear_on_first_use_and_end_with_their_site() {
    let m = Metrics::new().unwrap();
    let sites = SiteMetrics::new(&m).unwrap();
    let text = || String::from_utf8(m.text().unwrap()).unwrap();
    sites.set_sites(["docs"]);
    assert!(!text().contains("uncached"));
    let docs = sites.get("docs").unwrap();
    docs.count_uncached("no_store");
    docs.count_uncached("no_store");
    let line = r#"shoal_uncached_responses_total{reason="no_store",site="docs"} 2"#;
    assert!(text().contains(line), "{}", text());
    assert_eq!(docs.list_uncached()["no_store"], 2);
    sites.set_sites(["apt"]);
    docs.count_uncached("private");
    assert!(!text().contains("uncached"), "{}", text());
}
